//! Tests that writes need permission on what they actually change, and that reads do not leak
//! hidden data.

use super::acl::{MANAGER, named, server_with_acls, set_policy, token};
use super::*;
use tribune_messages::cluster::EventFireRequest;
use tribune_types::acl::{AclPolicy, AclToken};

/// A server with a node `victim`, its service `payments`, a check of each, and a session.
async fn server_with_victim() -> (Server, String) {
    let server = server_with_acls().await;
    let service = NodeService { id: "pay-1".into(), service: "payments".into(), port: 80, ..Default::default() };
    let passing_check = |id: &str, service: &str| {
        let (check_id, service_id) = (id.into(), service.into());
        Arc::new(HealthCheck { check_id, service_id, status: "passing".into(), ..Default::default() })
    };
    let request = RegisterRequest {
        node: "victim".into(),
        id: OTHER_ID.into(),
        address: "10.0.0.9".into(),
        service: Some(Arc::new(service)),
        checks: Some(vec![passing_check("disk", ""), passing_check("pay-check", "pay-1")]),
        token: MANAGER.into(),
        ..Default::default()
    };
    server.call::<CatalogRegister>(request).await.expect("registered");
    let session = Session { node: "victim".into(), ..Default::default() };
    let session = SessionRequest { session, token: MANAGER.into(), ..Default::default() };
    let session = server.call::<SessionApply>(session).await.expect("created");
    let dir_ent = DirEntry { key: "secret".into(), value: "v".into(), ..Default::default() };
    server.call::<KvsApply>(KvRequest { dir_ent, token: MANAGER.into(), ..Default::default() }).await.expect("stored");
    (server, session)
}

/// The secret of a token with these rules.
async fn caller(server: &Server, rules: &str) -> String {
    let name = format!("rules-{}", tribune_env::uuid());
    let policy = AclPolicy { name: name.clone(), rules: rules.into(), ..Default::default() };
    set_policy(server, policy).await.expect("stored");
    token(server, AclToken { policies: named(&name), ..Default::default() }).await.secret_id
}

/// Asserts that the victim's node, service, checks and session are unchanged.
fn assert_untouched(server: &Server, session: &str, after: &str) {
    let state = server.store().snapshot();
    let owner = |id: &str| state.check("victim", id).map(|check| check.service_id.clone());
    assert_eq!(state.node_with_id(OTHER_ID).map(|node| node.node.clone()).as_deref(), Some("victim"), "{after}");
    let service = state.instance("victim", "pay-1").map(|service| service.service.clone());
    assert_eq!(service.as_deref(), Some("payments"), "{after}");
    assert_eq!((owner("disk").as_deref(), owner("pay-check").as_deref()), (Some(""), Some("pay-1")), "{after}");
    assert!(state.session(&mut tribune_state::WatchSet::none(), session).1.is_some(), "{after}");
}

const MINE: &str =
    r#"node "mine" { policy = "write" } service "mine" { policy = "write" } session "mine" { policy = "write" }"#;

#[tokio::test]
async fn a_registration_needs_the_permission_for_what_it_replaces() {
    let (server, session) = server_with_victim().await;
    let mine = caller(&server, MINE).await;
    let my_service =
        |id: &str| Some(Arc::new(NodeService { id: id.into(), service: "mine".into(), ..Default::default() }));
    let check = |id: &str, service_id: &str| {
        let (check_id, service_id, service_name) = (id.into(), service_id.into(), "mine".into());
        Some(Arc::new(HealthCheck { check_id, service_id, service_name, ..Default::default() }))
    };
    let proxy = NodeService {
        kind: "connect-proxy".into(),
        service: "mine".into(),
        port: 1,
        proxy: service::ConnectProxyConfig { destination_service_name: "payments".into(), ..Default::default() }.into(),
        ..Default::default()
    };
    let on_victim = RegisterRequest { node: "Victim".into(), skip_node_update: true, ..Default::default() };
    let cases = [
        (
            "a node with the id of another",
            RegisterRequest {
                node: "mine".into(),
                id: OTHER_ID.into(),
                address: "10.0.0.1".into(),
                ..Default::default()
            },
        ),
        ("an instance in the place of another", RegisterRequest { service: my_service("pay-1"), ..on_victim.clone() }),
        ("the same in a different case", RegisterRequest { service: my_service("PAY-1"), ..on_victim.clone() }),
        ("a proxy for another service", RegisterRequest { service: Some(Arc::new(proxy)), ..on_victim.clone() }),
        (
            "the check of another service",
            RegisterRequest { service: my_service("m"), check: check("Pay-Check", "m"), ..on_victim.clone() },
        ),
        (
            "the check of a node",
            RegisterRequest { service: my_service("m"), check: check("disk", "m"), ..on_victim.clone() },
        ),
        ("a new check of a node, by name", RegisterRequest { check: check("new", ""), ..on_victim.clone() }),
    ];
    for (what, request) in cases {
        let request = RegisterRequest { token: mine.clone(), ..request };
        let error = server.call::<CatalogRegister>(request).await.expect_err(what);
        assert!(error.is_denial(), "{what}: {}", error.message);
        assert_untouched(&server, &session, what);
    }
    let allowed = RegisterRequest { service: my_service("m"), check: check("m", "m"), token: mine, ..on_victim };
    server.call::<CatalogRegister>(allowed).await.expect("an instance of the caller's service may be on any node");
}

#[tokio::test]
async fn every_verb_of_a_transaction_has_its_permission() {
    let (server, session) = server_with_victim().await;
    let mine = caller(&server, MINE).await;
    let service = |verb, id: &str| {
        let service = NodeService { id: id.into(), service: "mine".into(), ..Default::default() };
        TxnOp { service: Some(TxnServiceOp { verb, node: "victim".into(), service }), ..Default::default() }
    };
    let check = |verb, id: &str, service_id: &str| {
        let (check_id, service_id, service_name) = (id.into(), service_id.into(), "mine".into());
        let check = HealthCheck { node: "victim".into(), check_id, service_id, service_name, ..Default::default() };
        TxnOp { check: Some(TxnCheckOp { verb, check }), ..Default::default() }
    };
    let node = |verb, name: &str, id: &str| {
        let node = Node { node: name.into(), id: id.into(), address: "10.0.0.1".into(), ..Default::default() };
        TxnOp { node: Some(TxnNodeOp { verb, node }), ..Default::default() }
    };
    let ended = TxnSessionOp {
        verb: CatalogVerb::Delete,
        session: Session { id: session.to_uppercase(), ..Default::default() },
    };
    let mut ops = vec![TxnOp { session: Some(ended), ..Default::default() }];
    for verb in [CatalogVerb::Set, CatalogVerb::Cas, CatalogVerb::Delete, CatalogVerb::DeleteCas] {
        ops.extend([
            node(verb, "victim", ""),
            node(verb, "mine", OTHER_ID),
            service(verb, "Pay-1"),
            check(verb, "disk", "m"),
            check(verb, "PAY-CHECK", "m"),
            check(verb, "new", ""),
        ]);
    }
    let keys = [KvOp::Set, KvOp::Cas, KvOp::Lock, KvOp::Unlock, KvOp::Delete, KvOp::DeleteCas, KvOp::DeleteTree];
    for verb in keys.into_iter().chain([KvOp::CheckIndex, KvOp::CheckSession, KvOp::CheckNotExists]) {
        let dir_ent = DirEntry { key: "secret".into(), session: session.clone(), ..Default::default() };
        ops.push(TxnOp { kv: Some(TxnKvOp { verb, dir_ent }), ..Default::default() });
    }
    for token in [mine, String::new()] {
        let request = TxnRequest { ops: ops.clone(), token, ..Default::default() };
        let errors = server.call::<TxnApply>(request).await.expect("call succeeds").errors.expect("rejected");
        assert_eq!(errors.len(), ops.len(), "{errors:?}");
        assert!(errors.iter().all(|error| error.what.starts_with("Permission denied")), "{errors:?}");
        assert_untouched(&server, &session, "a transaction");
    }
}

#[tokio::test]
async fn getting_something_hidden_fails_as_if_it_did_not_exist() {
    let (server, _) = server_with_victim().await;
    let mine = caller(&server, MINE).await;
    let get = |key: &str, node: &str, service: &str, check: &str| {
        let dir_ent = DirEntry { key: key.into(), ..Default::default() };
        let verb = CatalogVerb::Get;
        let target = Node { node: node.into(), ..Default::default() };
        let instance = NodeService { id: service.into(), ..Default::default() };
        let health = HealthCheck { node: "victim".into(), check_id: check.into(), ..Default::default() };
        [
            TxnOp { kv: Some(TxnKvOp { verb: KvOp::Get, dir_ent }), ..Default::default() },
            TxnOp { node: Some(TxnNodeOp { verb, node: target }), ..Default::default() },
            TxnOp {
                service: Some(TxnServiceOp { verb, node: "victim".into(), service: instance }),
                ..Default::default()
            },
            TxnOp { check: Some(TxnCheckOp { verb, check: health }), ..Default::default() },
        ]
    };
    let pairs = get("secret", "victim", "pay-1", "disk").into_iter().zip(get("absent", "absent", "absent", "absent"));
    for (hidden, absent) in pairs {
        let read = async |op: &TxnOp| {
            let query = QueryOptions { token: mine.clone(), ..Default::default() };
            let request = TxnReadRequest { ops: vec![op.clone()], query, ..Default::default() };
            let reply = server.call::<TxnRead>(request).await.expect("call succeeds");
            (reply.errors.expect("rejected").remove(0).what, reply.meta.results_filtered_by_acls)
        };
        let write = async |op: &TxnOp| {
            let own = NodeService { id: "m".into(), service: "mine".into(), ..Default::default() };
            let own = TxnServiceOp { verb: CatalogVerb::Set, node: "victim".into(), service: own };
            let ops = vec![op.clone(), TxnOp { service: Some(own), ..Default::default() }];
            let request = TxnRequest { ops, token: mine.clone(), ..Default::default() };
            server.call::<TxnApply>(request).await.expect("call succeeds").errors.expect("rejected").remove(0).what
        };
        let named = |message: String| {
            ["secret", "victim", "pay-1", "disk"].iter().fold(message, |message, name| {
                if message.starts_with(&format!("key {name:?}"))
                    || message.starts_with(&format!("node {name:?}"))
                    || message.starts_with(&format!("service {name:?}"))
                    || message.starts_with(&format!("check {name:?}"))
                {
                    message.replacen(name, "absent", 1)
                } else {
                    message
                }
            })
        };
        let (seen, unseen) = (read(&hidden).await, read(&absent).await);
        assert!(unseen.0.contains("doesn't exist"), "{}", unseen.0);
        assert_eq!((named(seen.0), seen.1), unseen);
        assert_eq!(named(write(&hidden).await), write(&absent).await);
    }
    assert!(server.store().snapshot().instance("victim", "m").is_none(), "nothing was written");
}

#[tokio::test]
async fn event_payload_name_must_match_the_authorized_name() {
    let (server, _) = server_with_victim().await;
    let secret = caller(&server, r#"event "deploy" { policy = "write" }"#).await;
    let fire = async |inside: &str| {
        let payload = Blob::from(msgpack::to_vec(&BTreeMap::from([("n", inside)])).expect("encodes"));
        let query = QueryOptions { token: secret.clone(), ..Default::default() };
        let request = EventFireRequest { name: "deploy".into(), payload, query, ..Default::default() };
        server.call::<InternalEventFire>(request).await
    };
    fire("deploy").await.expect("fired");
    let message = "event payload does not match the event name \"deploy\"";
    assert_eq!(error_message(fire("_rexec").await), message);
}
