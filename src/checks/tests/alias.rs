//! Alias checks against a fake source.

use super::*;

fn view(status: &str) -> AliasView {
    let check = AliasedCheck {
        check_id: "c".into(),
        name: "c".into(),
        service_id: "web".into(),
        status: status.into(),
        output: "why".into(),
        ..AliasedCheck::default()
    };
    AliasView { index: 7, service_ids: ["web".into()].into(), checks: vec![check] }
}

#[tokio::test]
async fn local_changes_are_followed() {
    let (source, _remote) = fake_alias_source();
    let env = CheckEnv { alias: source.clone(), ..env() };
    for node in ["", "here"] {
        *source.local.lock() = AliasView::default();
        let mut check = run_in(&env, json!({"AliasService": "web", "AliasNode": node}));
        assert_eq!(check.next().await, result(Critical, format!("Service web could not be found on node {node}")));
        for (status, expected) in [
            ("passing", result(Passing, "All checks passing.")),
            ("warning", result(Warning, "Aliased check \"c\" failing: why")),
            ("critical", result(Critical, "Aliased check \"c\" failing: why")),
        ] {
            *source.local.lock() = view(status);
            source.changes.send_modify(|version| *version += 1);
            assert_eq!(check.next().await, expected);
        }
    }
}

#[tokio::test]
async fn remote_nodes_are_queried() {
    let (source, remote) = fake_alias_source();
    let mut check = run_in(&CheckEnv { alias: source, ..env() }, json!({"AliasService": "web", "AliasNode": "there"}));
    remote.send(Ok(view("passing"))).expect("the check is querying");
    assert_eq!(check.next().await, result(Passing, "All checks passing."));
    remote.send(Err(Error::no_leader())).expect("the check is querying");
    assert_eq!(check.next().await, result(Critical, "Failure checking aliased node or service: No cluster leader"));
}
