//! Tests for what does and does not wake a blocking query (`spec/semantics.md` 4, 26).

use super::*;
use crate::reads::blocking::wait_time;
use futures::FutureExt;
use tribune_types::acl::{AclPolicy, AclToken};

/// Makes a query block past `index` for an hour, so that only a change can end it.
fn after<A: ReadRequest>(mut args: A, index: Index) -> A {
    args.options_mut().min_query_index = index;
    args.options_mut().max_query_time = GoDuration::secs(3600);
    args
}

#[tokio::test]
async fn blocking_get_returns_when_the_key_changes() {
    let server = server().await;
    put(&server, "k", "1").await;
    let index = server.call::<KvsGet>(key("k")).await.expect("read").meta.index;
    let mut watcher = Box::pin(server.call::<KvsGet>(after(key("k"), index)));
    assert!(watcher.as_mut().now_or_never().is_none(), "nothing has changed");
    put(&server, "k", "1").await;
    assert!(watcher.as_mut().now_or_never().is_none(), "the same value is no change");
    put(&server, "k", "2").await;
    let reply = watcher.await.expect("call succeeds");
    assert_eq!(reply.entries.expect("present")[0].value, Blob::from("2"));
    assert!(reply.meta.index > index);
}

#[tokio::test]
async fn blocking_get_of_missing_key_ignores_siblings() {
    let server = server().await;
    put(&server, "dir/a", "1").await;
    let index = server.call::<KvsGet>(key("dir/k")).await.expect("read").meta.index;
    let encoding = Encoding { name: "json", encode: json };
    let mut watcher = Box::pin(server.call_encoded::<KvsGet>(after(key("dir/k"), index), &encoding));
    assert!(watcher.as_mut().now_or_never().is_none());
    for sibling in ["dir/b", "dir/c", "dir/ka"] {
        put(&server, sibling, "1").await;
        assert!(watcher.as_mut().now_or_never().is_none(), "{sibling} is another key");
    }
    put(&server, "dir/k", "1").await;
    let response = watcher.await.expect("call succeeds");
    assert!(!response.not_found);
}

#[tokio::test]
async fn blocking_list_returns_when_a_key_is_deleted() {
    let server = server().await;
    put(&server, "p/a", "1").await;
    put(&server, "p/b", "1").await;
    let index = server.call::<KvsList>(key("p/")).await.expect("read").meta.index;
    let mut watcher = Box::pin(server.call::<KvsList>(after(key("p/"), index)));
    assert!(watcher.as_mut().now_or_never().is_none());
    kv(&server, KvOp::Delete, "p/a", |_| {}).await.expect("deleted");
    let reply = watcher.await.expect("call succeeds");
    assert_eq!(reply.entries.expect("one left").len(), 1);
    assert!(reply.meta.index > index, "the tombstone moves the index");
}

#[tokio::test]
async fn blocking_health_query_ignores_other_services() {
    let server = server().await;
    register(&server, |r| r.service = service("web")).await.expect("registered");
    let index = server.call::<HealthServiceNodes>(health("web")).await.expect("read").meta.index;
    let mut watcher = Box::pin(server.call::<HealthServiceNodes>(after(health("web"), index)));
    assert!(watcher.as_mut().now_or_never().is_none());
    let other = |r: &mut RegisterRequest| (r.node, r.service) = ("n5".into(), service("db"));
    register(&server, other).await.expect("registered");
    assert!(watcher.as_mut().now_or_never().is_none(), "another service on another node");
    register(&server, |r| r.check = Some(check("disk", CheckStatus::Warning))).await.expect("registered");
    let reply = watcher.await.expect("call succeeds");
    assert!(reply.nodes[0].checks.iter().any(|check| check.check_id == "disk"));
}

#[tokio::test]
async fn deregistered_service_reports_the_extinction_index() {
    let server = server().await;
    register(&server, |r| r.service = service("web")).await.expect("registered");
    let index = server.call::<HealthServiceNodes>(health("web")).await.expect("read").meta.index;
    let mut watcher = Box::pin(server.call::<HealthServiceNodes>(after(health("web"), index)));
    assert!(watcher.as_mut().now_or_never().is_none());
    let request = DeregisterRequest { node: "n2".into(), service_id: "web".into(), ..Default::default() };
    server.call::<CatalogDeregister>(request).await.expect("deregistered");
    let reply = watcher.await.expect("call succeeds");
    assert!(reply.nodes.is_empty());
    let unknown = server.call::<HealthServiceNodes>(health("never")).await.expect("read");
    assert_eq!(unknown.meta.index, reply.meta.index);
}

#[tokio::test]
async fn timeout_returns_the_unchanged_result() {
    let server = server().await;
    put(&server, "k", "1").await;
    let index = server.call::<KvsGet>(key("k")).await.expect("read").meta.index;
    let mut request = after(key("k"), index);
    request.query.max_query_time = GoDuration::millis(5);
    let reply = server.call::<KvsGet>(request).await.expect("call succeeds");
    assert_eq!((reply.meta.index, reply.entries.expect("present").len()), (index, 1));
}

#[tokio::test]
async fn wait_time_is_capped_and_jittered() {
    let server = server().await;
    let between = |requested: u64, base: u64| {
        for _ in 0..100 {
            let wait = wait_time(server.config(), Duration::from_secs(requested));
            let base = Duration::from_secs(base);
            assert!(wait >= base && wait < base + base / 16, "{wait:?}");
        }
    };
    between(0, 300);
    between(10, 10);
    between(5000, 600);
}

#[tokio::test]
async fn an_empty_table_shows_index_one() {
    let server = server().await;
    let reply = server.call::<CoordinateListNodes>(DcRequest::default()).await.expect("read");
    assert_eq!(reply.meta.index, 1);
}

#[tokio::test]
async fn a_restore_wakes_every_watcher_with_the_restored_state() {
    let server = server().await;
    put(&server, "k", "1").await;
    let archive = save(&server).await;
    put(&server, "k", "2").await;
    let index = server.call::<KvsGet>(key("k")).await.expect("read").meta.index;
    let watcher = tokio::spawn({
        let server = server.clone();
        async move { server.call::<KvsGet>(after(key("k"), index + 1000)).await }
    });
    while server.blocked_queries() == 0 {
        tokio::task::yield_now().await;
    }
    restore(&server, archive).await;
    let reply = watcher.await.expect("runs").expect("call succeeds");
    assert!(reply.meta.index < index, "a lower index makes the client reset its watch");
    assert_eq!(reply.entries.expect("present")[0].value, Blob::from("1"));
    let restored = server.call::<KvsGet>(key("k")).await.expect("read").entries.expect("present");
    assert_eq!(restored[0].value, Blob::from("1"));
}

#[tokio::test]
async fn requests_fail_after_hold_timeout_without_a_leader() {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 8300));
    let members = Arc::new(StaticMembers::new(Vec::new()));
    let mut config = ServerConfig::new("dc1", "n1", NODE_ID, address);
    config.dev = true;
    config.rpc_hold_timeout = Duration::from_millis(20);
    let server = Server::start(config, Gossip::standalone(members), None).await.expect("starts without a cluster");
    assert_eq!(error_message(server.call::<KvsGet>(key("k")).await), "No cluster leader");
    assert_eq!(error_message(kv(&server, KvOp::Set, "k", |_| {}).await), "No cluster leader");
    let mut stale = key("k");
    stale.query.allow_stale = true;
    assert_eq!(error_message(server.call::<KvsGet>(stale).await), "No cluster leader");
    assert_eq!(server.call::<StatusLeader>(DcRequest::default()).await.expect("call succeeds"), "");
}

#[tokio::test]
async fn leader_serves_consistent_and_stale_reads() {
    let server = server().await;
    put(&server, "k", "1").await;
    let mut consistent = key("k");
    consistent.query.require_consistent = true;
    let mut stale = key("k");
    stale.query.allow_stale = true;
    for request in [consistent, stale] {
        let reply = server.call::<KvsGet>(request).await.expect("read");
        assert_eq!((reply.entries.expect("present").len(), reply.meta.last_contact), (1, GoDuration::ZERO));
    }
}

#[tokio::test]
async fn blocking_query_returns_when_permissions_change() {
    let server = acl::server_with_acls().await;
    for key in ["a/1", "b/1"] {
        let dir_ent = DirEntry { key: key.into(), ..Default::default() };
        let request = KvRequest { dir_ent, token: acl::MANAGER.into(), ..Default::default() };
        server.call::<KvsApply>(request).await.expect("stored");
    }
    let rules = |rules: &str| AclPolicy { name: "reader".into(), rules: rules.into(), ..Default::default() };
    let policy = acl::set_policy(&server, rules(r#"key_prefix "" { policy = "read" }"#)).await.expect("stored");
    let reader = acl::token(&server, AclToken { policies: acl::named("reader"), ..Default::default() }).await;
    let mut all = key("");
    all.query.token.clone_from(&reader.secret_id);
    let index = server.call::<KvsList>(all.clone()).await.expect("read").meta.index;
    let encoding = Encoding { name: "json", encode: json };
    let mut watcher = Box::pin(server.call::<KvsList>(after(all.clone(), index)));
    let mut sharer = Box::pin(server.call_encoded::<KvsList>(after(all.clone(), index), &encoding));
    assert!(watcher.as_mut().now_or_never().is_none() && sharer.as_mut().now_or_never().is_none());

    let less = AclPolicy { id: policy.id, ..rules(r#"key_prefix "a" { policy = "read" }"#) };
    acl::set_policy(&server, less).await.expect("stored");
    let reply = watcher.await.expect("call succeeds");
    assert_eq!(reply.entries.expect("one is left").len(), 1);
    let shared = String::from_utf8(sharer.await.expect("call succeeds").body.to_vec()).expect("text");
    assert!(shared.contains("a/1") && !shared.contains("b/1"), "{shared}");

    let mut watcher = Box::pin(server.call::<KvsList>(after(all, index)));
    assert!(watcher.as_mut().now_or_never().is_none());
    acl::delete_token(&server, &reader.accessor_id).await.expect("deleted");
    assert_eq!(error_message(watcher.await), "ACL not found");
}
