//! Every command that can enter the log can be read back, both from the log and from later
//! snapshots.

use super::*;
use proptest::prelude::*;
use serde_json::{Map, Value, json};
use tribune_codec::msgpack::{self, STORED_DEPTH};
use tribune_types::acl::*;
use tribune_types::ca::{CaConfiguration, CaOp, CaProviderState, CaRequest, CaRoot};
use tribune_types::txn::{CatalogVerb, TxnCheckOp, TxnKvOp, TxnNodeOp, TxnOp, TxnRequest, TxnServiceOp};
use tribune_types::{Coordinate, Node, NodeCoordinate, PreparedQuery, PreparedQueryRequest, SystemMetadataRequest};

const ID: &str = "5f6c4d2e-0000-4000-8000-000000000001";

/// Returns a command of every type, with a row in each of its lists.
fn commands() -> Vec<Command> {
    let mut proxy = NodeService { kind: "connect-proxy".into(), ..service("web") };
    proxy.proxy.config = Some([("k".to_owned(), json!({"a": [1.5, null, true]}))].into());
    proxy.proxy.upstreams = vec![Default::default()];
    proxy.tags = Some(vec!["tag".into()]);
    let checks = vec![Arc::new(HealthCheck { service_id: "web".into(), ..check("n", "c", "passing") })];
    let link = || vec![AclLink { id: ID.into(), name: "p".into() }];
    let policy = AclPolicy { id: ID.into(), name: "p".into(), rules: "key \"a\" {}".into(), ..Default::default() };
    let mut token = AclToken { accessor_id: ID.into(), secret_id: ID.into(), policies: link(), ..Default::default() };
    token.set_hash();
    let role = AclRole { id: ID.into(), name: "r".into(), policies: link(), ..Default::default() };
    let method = AuthMethod {
        name: "m".into(),
        kind: "jwt".into(),
        config: Some([("Keys".to_owned(), json!(["key"]))].into()),
        ..Default::default()
    };
    let rule = BindingRule { id: ID.into(), auth_method: "m".into(), ..Default::default() };
    let coordinate = Coordinate { vec: vec![0.1; 8], ..Default::default() };
    let ops = vec![
        TxnOp { kv: Some(TxnKvOp { verb: KvOp::Set, dir_ent: entry("k", "v") }), ..Default::default() },
        TxnOp {
            node: Some(TxnNodeOp { verb: CatalogVerb::Set, node: Node { node: "m".into(), ..Default::default() } }),
            ..Default::default()
        },
        TxnOp {
            service: Some(TxnServiceOp { verb: CatalogVerb::Set, node: "m".into(), service: proxy.clone() }),
            ..Default::default()
        },
        TxnOp {
            check: Some(TxnCheckOp { verb: CatalogVerb::Set, check: check("m", "c", "passing") }),
            ..Default::default()
        },
    ];
    vec![
        register(RegisterRequest { service: Some(Arc::new(proxy)), checks: Some(checks), ..node("n") }),
        set("a/b", "value"),
        create(session("n", ID)),
        Command::CoordinateBatch(vec![NodeCoordinate {
            node: "n".into(),
            coord: Some(Arc::new(coordinate)),
            ..Default::default()
        }]),
        Command::PreparedQuery(Box::new(PreparedQueryRequest {
            query: Some(PreparedQuery { id: ID.into(), name: "q".into(), ..Default::default() }),
            ..Default::default()
        })),
        Command::Txn(TxnRequest { ops, ..Default::default() }),
        Command::Autopilot(Default::default()),
        Command::SystemMetadata(SystemMetadataRequest::default()),
        Command::AclPolicySet(AclPolicyBatchSet { policies: vec![policy] }),
        Command::AclRoleSet(AclRoleBatchSet { roles: vec![role], allow_missing_links: true }),
        Command::AclAuthMethodSet(AclAuthMethodBatchSet { auth_methods: vec![method] }),
        Command::AclBindingRuleSet(AclBindingRuleBatchSet { binding_rules: vec![rule] }),
        Command::AclTokenSet(AclTokenBatchSet { tokens: vec![token], allow_missing_links: true, ..Default::default() }),
        Command::AclBootstrap(Default::default()),
        Command::Ca(Box::new(CaRequest {
            op: CaOp::SetConfig,
            config: Some(CaConfiguration { provider: "consul".into(), ..Default::default() }),
            provider_state: Some(CaProviderState { id: ID.into(), ..Default::default() }),
            roots: Some(vec![CaRoot { id: ID.into(), active: true, ..Default::default() }]),
            ..Default::default()
        })),
        Command::CaLeaf(Default::default()),
        kv(KvOp::DeleteTree, entry("a", "")),
        Command::TombstoneReap(7),
        Command::AclBindingRuleDelete(Default::default()),
        Command::AclAuthMethodDelete(Default::default()),
        Command::AclTokenDelete(Default::default()),
        Command::AclRoleDelete(Default::default()),
        Command::AclPolicyDelete(Default::default()),
        deregister("n", "web", ""),
        Command::Ignored(41),
    ]
}

/// A seeded pseudo-random number generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

fn nested(depth: usize) -> Value {
    (0..depth).fold(Value::Null, |inner, level| if level % 2 == 0 { json!([inner]) } else { json!({ "k": inner }) })
}

/// Returns a random edge-case value.
fn edge_case(rng: &mut Rng) -> Value {
    let texts = ["", "\0", "a\0b", "\u{7f}\n\t", "\u{e4}\u{1f600}", "İı", " ", "*", "../..", "-1", "1h"];
    match rng.below(12) {
        0 => nested(rng.below(STORED_DEPTH as u64) as usize),
        1 => Value::from("x".repeat([31, 32, 65_535, 65_536][rng.below(4) as usize])),
        2 => [json!(i64::MAX), json!(i64::MIN), json!(u64::MAX), json!(0)][rng.below(4) as usize].clone(),
        3 => Value::Null,
        4 => json!({ "": "", "\0": null }),
        5 => json!([null, "a", ""]),
        6 => json!(1.5),
        _ => json!(texts[rng.below(texts.len() as u64) as usize]),
    }
}

/// Replaces some leaves with edge-case values.
fn mutate(value: &mut Value, rng: &mut Rng) {
    match value {
        // The server derives a row's hash from its other fields.
        Value::Object(map) => {
            map.iter_mut().filter(|(name, _)| *name != "Hash").for_each(|(_, inner)| mutate(inner, rng))
        }
        Value::Array(items) if !items.is_empty() => items.iter_mut().for_each(|inner| mutate(inner, rng)),
        leaf => {
            if rng.below(25) == 0 {
                *leaf = edge_case(rng);
            }
        }
    }
}

fn dump(store: &Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    store.snapshot().write_to(&mut bytes).expect("memory");
    bytes
}

/// Returns the context around the first byte at which two dumps differ.
fn difference(one: &[u8], other: &[u8]) -> Option<[String; 2]> {
    let at = one.iter().zip(other).position(|(one, other)| one != other);
    let at = at.or((one.len() != other.len()).then_some(one.len().min(other.len())))?;
    let around = |dump: &[u8]| {
        dump[at.saturating_sub(200).min(dump.len())..(at + 60).min(dump.len())].escape_ascii().to_string()
    };
    Some([around(one), around(other)])
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(200) })]

    #[test]
    fn mutated_commands_round_trip_through_log_and_snapshot(seed in any::<u64>()) {
        let mut rng = Rng(seed);
        let store = Store::new();
        for (index, template) in (10..).zip(commands()) {
            let bytes = template.encode().expect("a plain command");
            let mut body: Value = msgpack::from_slice(&bytes[1..]).expect("msgpack");
            mutate(&mut body, &mut rng);
            let entry = [&bytes[..1], &msgpack::to_vec(&body).expect("encodes")].concat();
            let command = match Command::decode(&entry) {
                // Rejected before it reaches the log.
                Ok(Command::Txn(request)) if request.ops.iter().any(|op| op.unknown.is_some()) => template,
                Ok(command) => command,
                // The value has the wrong type for its field: use the unmodified command.
                Err(_) => template,
            };
            match command.encode() {
                Ok(bytes) => prop_assert_eq!(&Command::decode(&bytes).expect("an encoded command decodes"), &command),
                // Also rejected before it reaches the log.
                Err(error) => {
                    prop_assert!(error.0.starts_with("nested deeper"), "{}", error);
                    continue;
                }
            }
            store.apply(&[(index, command)]);
        }
        let written = dump(&store);
        verify(&mut &written[..]).expect("a written snapshot verifies");
        let again = Store::new();
        again.restore(&mut &written[..]).expect("a written snapshot restores");
        prop_assert_eq!(difference(&written, &dump(&again)), None);
    }
}

/// Returns a registration whose proxy configuration is nested `depth` levels deep.
fn register_with_config(depth: usize, bytes: usize) -> Command {
    let config: Map<String, Value> =
        [("k".into(), nested(depth)), ("l".into(), "x".repeat(bytes).into())].into_iter().collect();
    let mut row = service("web");
    row.proxy.config = Some(config.into_iter().collect());
    with_service("n", row)
}

#[test]
fn encoding_a_command_enforces_depth_and_size_limits() {
    // The request, the service, its proxy and the configuration.
    const ENCLOSING_LEVELS: usize = 4;
    let deepest = register_with_config(STORED_DEPTH - ENCLOSING_LEVELS, 0);
    assert_eq!(Command::decode(&deepest.encode().expect("as deep as may be")).expect("is read"), deepest);
    let error = register_with_config(STORED_DEPTH - ENCLOSING_LEVELS + 1, 0).encode().expect_err("deeper");
    assert_eq!(error.0, "nested deeper than 128");
    let error = register_with_config(0, 8 << 20).encode().expect_err("longer");
    assert_eq!(error.0, "longer than 8388608 bytes");
    assert!(set("k", &"x".repeat(9 << 20)).encode().is_ok(), "values may be longer");
    assert!(set("k", &"x".repeat(32 << 20)).encode().is_err());

    let mut fixture = StoreFixture::new();
    fixture.apply_ok(deepest);
    let again = Store::new();
    again.restore(&mut &dump(&fixture.store)[..]).expect("the deepest row comes back from a snapshot");
    let response = fixture.query(|state, ws| state.all_service_nodes(ws, &Default::default()).1);
    let wrapped = json!({ "Reply": { "Nodes": [[response]] } });
    assert!(
        msgpack::from_slice::<Value>(&msgpack::to_vec(&wrapped).expect("encodes")).is_ok(),
        "and fits in a response"
    );
}
