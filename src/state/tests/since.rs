//! The time of a check's last status change comes from the log entry, never from the local clock.

use super::*;
use tribune_types::txn::{CatalogVerb, TxnCheckOp, TxnOp, TxnRequest};
use tribune_types::{CheckDefinition, Timestamp};

/// Stamps a command as if the leader had proposed it at this Unix time.
fn at(second: i64, mut command: Command) -> Command {
    command.stamp(Timestamp::from_unix(second));
    command
}

fn since(scene: &Scene) -> i64 {
    scene.ask(|snapshot, ws| snapshot.node_checks(ws, "n")).1[0].since.unix()
}

#[test]
fn a_state_begins_when_it_differs_from_the_one_before() {
    let mut scene = Scene::new();
    let told =
        |status: &str, output: &str| with_check("n", HealthCheck { output: output.into(), ..check("n", "c", status) });
    // Time, status, output, expected `since`.
    let cases = [
        (100, "passing", "", 100),
        (200, "passing", "slower", 100),
        (300, "critical", "gone", 300),
        (400, "", "still gone", 300),
        (500, "warning", "back", 500),
    ];
    for (second, status, output, expected) in cases {
        scene.done(at(second, told(status, output)));
        assert_eq!(since(&scene), expected, "{status} {output}");
    }
    let op = TxnCheckOp { verb: CatalogVerb::Set, check: check("n", "c", "passing") };
    let ops = vec![TxnOp { check: Some(op), ..Default::default() }];
    scene.apply(at(600, Command::Txn(TxnRequest { ops, ..Default::default() })));
    assert_eq!(since(&scene), 600);
    scene.done(told("critical", "from a leader that sends no timestamp"));
    assert_eq!(scene.ask(|snapshot, ws| snapshot.node_checks(ws, "n")).1[0].since, Timestamp::default());
}

#[test]
fn a_check_that_follows_sessions_changes_with_them() {
    let mut scene = Scene::new();
    let definition = CheckDefinition { session_name: "leader".into(), ..Default::default() };
    let follower = HealthCheck { kind: "session".into(), definition: definition.into(), ..check("n", "c", "critical") };
    scene.done(at(100, with_check("n", follower)));
    scene.done(at(200, create(Session { name: "leader".into(), ..session("n", "s") })));
    assert_eq!(since(&scene), 200);
    scene.done(at(300, create(Session { name: "leader".into(), ..session("n", "t") })));
    assert_eq!(since(&scene), 200);
    scene.done(at(400, destroy("s")));
    assert_eq!(since(&scene), 400);
}
