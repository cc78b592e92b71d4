//! The time of a check's last status change comes from the log entry, never from the local clock.

use super::*;
use tribune_types::txn::{CatalogVerb, TxnCheckOp, TxnOp, TxnRequest};
use tribune_types::{CheckDefinition, Timestamp};

/// Stamps a command as if the leader had proposed it at this Unix time.
fn stamped_at(second: i64, mut command: Command) -> Command {
    command.stamp(Timestamp::from_unix(second));
    command
}

fn since(fixture: &StoreFixture) -> i64 {
    fixture.query(|snapshot, ws| snapshot.node_checks(ws, "n")).1[0].since.unix()
}

#[test]
fn since_changes_only_when_the_status_changes() {
    let mut fixture = StoreFixture::new();
    let report =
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
        fixture.apply_ok(stamped_at(second, report(status, output)));
        assert_eq!(since(&fixture), expected, "{status} {output}");
    }
    let op = TxnCheckOp { verb: CatalogVerb::Set, check: check("n", "c", "passing") };
    let ops = vec![TxnOp { check: Some(op), ..Default::default() }];
    fixture.apply(stamped_at(600, Command::Txn(TxnRequest { ops, ..Default::default() })));
    assert_eq!(since(&fixture), 600);
    fixture.apply_ok(report("critical", "from a leader that sends no timestamp"));
    assert_eq!(fixture.query(|snapshot, ws| snapshot.node_checks(ws, "n")).1[0].since, Timestamp::default());
}

#[test]
fn since_of_a_session_check_follows_its_sessions() {
    let mut fixture = StoreFixture::new();
    let definition = CheckDefinition { session_name: "leader".into(), ..Default::default() };
    let follower = HealthCheck { kind: "session".into(), definition: definition.into(), ..check("n", "c", "critical") };
    fixture.apply_ok(stamped_at(100, with_check("n", follower)));
    fixture.apply_ok(stamped_at(200, create(Session { name: "leader".into(), ..session("n", "s") })));
    assert_eq!(since(&fixture), 200);
    fixture.apply_ok(stamped_at(300, create(Session { name: "leader".into(), ..session("n", "t") })));
    assert_eq!(since(&fixture), 200);
    fixture.apply_ok(stamped_at(400, destroy("s")));
    assert_eq!(since(&fixture), 400);
}
