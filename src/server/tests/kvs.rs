//! Keys and locks.

use super::*;

#[tokio::test]
async fn keys_are_written_read_and_listed() {
    let server = server().await;
    put(&server, "a/1", "x").await;
    put(&server, "a/b/2", "y").await;
    let entry = server.call::<KvsGet>(key("a/1")).await.expect("read");
    let entries = entry.entries.expect("present");
    assert_eq!((entries[0].value.clone(), entries[0].modify_index), (Blob::from("x"), entry.meta.index));
    assert!(entry.meta.known_leader);

    let listed = server.call::<KvsList>(key("a/")).await.expect("read").entries.expect("some");
    assert_eq!(listed.len(), 2);
    let request = KeyListRequest { prefix: "a/".into(), seperator: "/".into(), ..Default::default() };
    assert_eq!(server.call::<KvsListKeys>(request).await.expect("read").keys, ["a/1", "a/b/"]);
}

#[tokio::test]
async fn search_matches_terms_in_any_order_up_to_the_limit() {
    let server = server().await;
    for key in ["app/web/Timeout", "app/web/color", "other/timeout-of-WEB", "timeout"] {
        put(&server, key, "x").await;
    }
    let search = async |prefix: &str, contains: &str, separator: &str| {
        let [prefix, contains, separator] = [prefix, contains, separator].map(str::to_owned);
        server.call::<KvsSearchKeys>(KeySearchRequest { prefix, contains, separator, ..Default::default() }).await
    };
    let found = async |prefix, contains, separator| search(prefix, contains, separator).await.expect("found").keys;
    assert_eq!(found("", "TIMEOUT web", "").await, ["app/web/Timeout", "other/timeout-of-WEB"]);
    assert_eq!(found("app/", "timeout", "").await, ["app/web/Timeout"]);
    assert_eq!(found("", "web", "/").await, ["app/", "other/"]);
    assert!(error_message(search("", " \n", "").await).starts_with("Invalid contains: "));
    assert!(error_message(search("", &"x".repeat(257), "").await).contains("longer than 256 bytes"));
    assert!(error_message(search("", "a b c d e f g h i", "").await).contains("more than 8 words"));
    let ops = |start: usize| {
        let set = |number| TxnKvOp {
            verb: KvOp::Set,
            dir_ent: DirEntry { key: format!("many/{number:04}"), ..DirEntry::default() },
        };
        (start..start + 100).map(|number| TxnOp { kv: Some(set(number)), ..TxnOp::default() }).collect()
    };
    for start in (0..1100).step_by(100) {
        let request = TxnRequest { ops: ops(start), ..TxnRequest::default() };
        assert_eq!(server.call::<TxnApply>(request).await.expect("call succeeds").errors, None);
    }
    let many = found("", "many", "").await;
    assert_eq!((many.len(), many[999].as_str()), (1000, "many/0999"));
}

#[tokio::test]
async fn absent_keys_and_empty_prefixes_are_not_found() {
    let server = server().await;
    let encoding = Encoding { name: "json", encode: json };
    assert!(server.call_encoded::<KvsGet>(key("no"), &encoding).await.expect("call succeeds").not_found);
    let encoding = Encoding { name: "json", encode: json };
    assert!(server.call_encoded::<KvsList>(key("no"), &encoding).await.expect("call succeeds").not_found);
    let encoding = Encoding { name: "json", encode: json };
    let names = |prefix: &str| KeyListRequest { prefix: prefix.into(), ..Default::default() };
    assert!(server.call_encoded::<KvsListKeys>(names("no"), &encoding).await.expect("call succeeds").not_found);
    let all = server.call_encoded::<KvsListKeys>(names(""), &encoding).await.expect("call succeeds");
    assert!(!all.not_found, "the empty prefix lists nothing with 200");
}

#[tokio::test]
async fn apply_errors_have_the_raft_prefix() {
    let server = server().await;
    assert_eq!(error_message(kv(&server, KvOp::Set, "", |_| {}).await), "Must provide key");
    assert_eq!(error_message(kv(&server, KvOp::Lock, "k", |_| {}).await), "raft apply failed: missing session");
    let unknown = kv(&server, KvOp::Lock, "k", |entry| entry.session = OTHER_ID.into()).await;
    assert_eq!(error_message(unknown), format!("raft apply failed: invalid session \"{OTHER_ID}\""));
}

#[tokio::test]
async fn check_and_set_reports_whether_it_applied() {
    let server = server().await;
    assert!(kv(&server, KvOp::Cas, "k", |entry| entry.modify_index = 0).await.expect("call succeeds"));
    assert!(!kv(&server, KvOp::Cas, "k", |entry| entry.modify_index = 0).await.expect("call succeeds"));
    assert!(!kv(&server, KvOp::DeleteCas, "k", |entry| entry.modify_index = 0).await.expect("call succeeds"));
    assert!(kv(&server, KvOp::DeleteCas, "gone", |entry| entry.modify_index = 99).await.expect("call succeeds"));
}

#[tokio::test]
async fn lock_delay_blocks_acquisition_after_session_destroy() {
    let server = server().await;
    register(&server, |_| {}).await.expect("a node");
    let create = |lock_delay: GoDuration| {
        let session = Session { node: "n2".into(), lock_delay, ..Default::default() };
        server.call::<SessionApply>(SessionRequest { session, ..Default::default() })
    };
    let first = create(GoDuration::secs(60)).await.expect("created");
    let second = create(GoDuration::ZERO).await.expect("created");
    let lock = |session: &str| {
        let session = session.to_owned();
        kv(&server, KvOp::Lock, "k", |entry| entry.session = session)
    };
    assert!(lock(&first).await.expect("call succeeds"));
    assert!(!lock(&second).await.expect("call succeeds"), "held by another");
    let session = Session { id: first.clone(), ..Default::default() };
    let destroy = SessionRequest { op: tribune_types::session::SessionOp::Destroy, session, ..Default::default() };
    server.call::<SessionApply>(destroy).await.expect("destroyed");
    assert!(!lock(&second).await.expect("call succeeds"), "free, but delayed");

    let op = TxnOp {
        kv: Some(TxnKvOp {
            verb: KvOp::Lock,
            dir_ent: DirEntry { key: "k".into(), session: second, ..Default::default() },
        }),
        ..Default::default()
    };
    let reply =
        server.call::<TxnApply>(TxnRequest { ops: vec![op], ..Default::default() }).await.expect("call succeeds");
    assert_eq!(reply.errors.expect("rejected")[0].what, "failed to lock key \"k\" due to lock delay");
}
