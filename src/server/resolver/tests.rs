//! Tests for remote token resolution on client agents and local resolution on servers.

use super::*;
use parking_lot::Mutex;
use std::time::Duration;
use tribune_acl::{Access, DownPolicy};
use tribune_codec::time::Timestamp;
use tribune_messages::acl::*;
use tribune_state::{Command, Store};
use tribune_types::acl::*;
use tribune_types::{GoDuration, QueryMeta};

const READ_A: &str = r#"key_prefix "a" { policy = "read" }"#;
const READ_B: &str = r#"key_prefix "b" { policy = "read" }"#;

fn settings() -> AclSettings {
    AclSettings {
        enabled: true,
        datacenter: "dc1".into(),
        primary_datacenter: "dc1".into(),
        node_name: "n1".into(),
        default_policy: Base::Deny,
        ..AclSettings::default()
    }
}

fn link(id: &str) -> AclLink {
    AclLink { id: id.into(), name: String::new() }
}

fn policy(id: &str, rules: &str) -> AclPolicy {
    AclPolicy { id: id.into(), name: id.into(), rules: rules.into(), ..AclPolicy::default() }
}

fn role(id: &str, policy: &str) -> AclRole {
    AclRole { id: id.into(), name: id.into(), policies: vec![link(policy)], ..AclRole::default() }
}

fn token(accessor: &str, secret: &str) -> AclToken {
    AclToken { accessor_id: accessor.into(), secret_id: secret.into(), ..AclToken::default() }
}

fn reads(authorizer: &Authorizer, key: &str) -> bool {
    authorizer.allows(Resource::Key, Access::Read, key)
}

/// State of the fake servers: their data, an optional error to return, and a log of requests.
#[derive(Default)]
struct Servers {
    token: Option<AclToken>,
    policies: Vec<AclPolicy>,
    roles: Vec<AclRole>,
    error: Option<&'static str>,
    source_datacenter: &'static str,
    requests: Vec<&'static str>,
}

struct Fake(Arc<Mutex<Servers>>);

impl Fake {
    fn respond<T: Send + 'static>(
        &self,
        what: &'static str,
        make: impl FnOnce(&Servers) -> T + Send + 'static,
    ) -> BoxFuture<'static, Result<T>> {
        let servers = Arc::clone(&self.0);
        async move {
            tokio::task::yield_now().await;
            let mut servers = servers.lock();
            servers.requests.push(what);
            match servers.error {
                Some(text) => Err(Error::from_message(text)),
                None => Ok(make(&servers)),
            }
        }
        .boxed()
    }

    fn change(&self, change: impl FnOnce(&mut Servers)) {
        change(&mut self.0.lock());
    }

    fn take_requests(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.0.lock().requests)
    }
}

impl AclClient for Fake {
    fn token(&self, args: AclTokenGetRequest) -> BoxFuture<'static, Result<AclTokenResponse>> {
        assert_eq!((args.token_id_type.as_str(), args.query.allow_stale), ("secret", true));
        self.respond("token", move |servers| AclTokenResponse {
            token: servers.token.clone().filter(|token| token.secret_id == args.token_id).map(Arc::new),
            source_datacenter: servers.source_datacenter.into(),
            meta: QueryMeta::default(),
            ..AclTokenResponse::default()
        })
    }

    fn policies(&self, args: AclPolicyBatchGetRequest) -> BoxFuture<'static, Result<AclPolicyBatchResponse>> {
        self.respond("policies", move |servers| {
            let matching = servers.policies.iter().filter(|policy| args.policy_ids.contains(&policy.id));
            AclPolicyBatchResponse { policies: matching.cloned().map(Arc::new).collect(), meta: QueryMeta::default() }
        })
    }

    fn roles(&self, args: AclRoleBatchGetRequest) -> BoxFuture<'static, Result<AclRoleBatchResponse>> {
        self.respond("roles", move |servers| {
            let matching = servers.roles.iter().filter(|role| args.role_ids.contains(&role.id));
            AclRoleBatchResponse { roles: matching.cloned().map(Arc::new).collect(), meta: QueryMeta::default() }
        })
    }
}

/// Servers with a token `s` that may read keys under `a` and, through a role, under `b`.
fn servers() -> Fake {
    let mut token = token("accessor", "s");
    token.policies = vec![link("p1")];
    token.roles = vec![link("r1")];
    Fake(Arc::new(Mutex::new(Servers {
        token: Some(token),
        policies: vec![policy("p1", READ_A), policy("p2", READ_B)],
        roles: vec![role("r1", "p2")],
        source_datacenter: "dc1",
        ..Servers::default()
    })))
}

fn remote(change: impl FnOnce(&mut AclSettings)) -> RemoteResolver {
    let mut settings = AclSettings { role_ttl: Duration::from_secs(30), ..settings() };
    change(&mut settings);
    RemoteResolver::new(settings, CacheSizes::CLIENT)
}

#[tokio::test]
async fn responses_are_cached_for_their_ttl() {
    let (remote, servers) = (remote(|_| {}), servers());
    for _ in 0..3 {
        let authorizer = remote.resolve("s", &servers).await.expect("known");
        assert!(reads(&authorizer, "a/x") && reads(&authorizer, "b/x") && !reads(&authorizer, "c"));
        assert_eq!(authorizer.accessor(), "accessor");
    }
    assert_eq!(servers.take_requests(), ["token", "roles", "policies"]);
}

#[tokio::test]
async fn roles_with_zero_ttl_are_fetched_every_time() {
    let (remote, servers) = (remote(|settings| settings.role_ttl = Duration::ZERO), servers());
    for _ in 0..2 {
        remote.resolve("s", &servers).await.expect("known");
    }
    assert_eq!(servers.take_requests(), ["token", "roles", "policies", "roles"]);
}

#[tokio::test]
async fn concurrent_token_lookups_are_coalesced() {
    let (remote, servers) = (remote(|_| {}), servers());
    servers.change(|servers| servers.token.as_mut().expect("one").roles.clear());
    servers.change(|servers| servers.token.as_mut().expect("one").policies.clear());
    let all = futures::future::join_all((0..20).map(|_| remote.resolve("s", &servers))).await;
    assert!(all.iter().all(Result::is_ok));
    assert_eq!(servers.take_requests(), ["token"]);
}

#[tokio::test]
async fn unknown_token_is_rejected_and_evicted() {
    let (remote, servers) = (remote(|settings| settings.token_ttl = Duration::ZERO), servers());
    remote.resolve("s", &servers).await.expect("known");
    servers.change(|servers| servers.token = None);
    let error = remote.resolve("s", &servers).await.expect_err("gone");
    assert_eq!(error, Error::unknown_token());
    servers.change(|servers| servers.error = Some("No cluster leader"));
    let authorizer = remote.resolve("s", &servers).await.expect("the down policy decides");
    assert!(!reads(&authorizer, "a"), "the cache entry was evicted");
    servers.change(|servers| servers.error = Some("rpc error making call: ACL not found"));
    assert_eq!(remote.resolve("s", &servers).await.expect_err("gone").message, "ACL not found");
}

#[tokio::test]
async fn without_servers_the_down_policy_decides() {
    // Down policy, key `a` readable with a cached token, and with an uncached one.
    let cases = [
        (DownPolicy::ExtendCache, true, false),
        (DownPolicy::AsyncCache, true, false),
        (DownPolicy::Deny, false, false),
        (DownPolicy::Allow, true, true),
    ];
    for (down_policy, with, without) in cases {
        let remote = remote(|settings| {
            settings.down_policy = down_policy;
            settings.token_ttl = Duration::ZERO;
            settings.policy_ttl = Duration::ZERO;
            settings.role_ttl = Duration::ZERO;
        });
        let servers = servers();
        remote.resolve("s", &servers).await.expect("known");
        servers.change(|servers| servers.error = Some("No known Consul servers"));
        let old = remote.resolve("s", &servers).await.expect("decided");
        assert_eq!(reads(&old, "a"), with, "{down_policy:?}");
        let new = remote.resolve("other", &servers).await.expect("decided");
        assert_eq!(reads(&new, "a"), without, "{down_policy:?}");
        assert!(!new.allows(Resource::Acl, Access::Read, ""), "{down_policy:?}");
    }
}

#[tokio::test]
async fn local_token_of_another_datacenter_is_denied() {
    let (remote, servers) = (remote(|_| {}), servers());
    servers.change(|servers| {
        servers.source_datacenter = "dc2";
        servers.token.as_mut().expect("one").local = true;
    });
    let error = remote.resolve("s", &servers).await.expect_err("rejected").message;
    assert_eq!(error, "Permission denied: This is a local token in datacenter \"dc2\"");
}

#[tokio::test]
async fn expired_token_is_not_found() {
    let (remote, servers) = (remote(|_| {}), servers());
    let over = Timestamp::now().plus(GoDuration::millis(-1));
    servers.change(|servers| servers.token.as_mut().expect("one").expiration_time = Some(over));
    assert_eq!(remote.resolve("s", &servers).await.expect_err("rejected").message, "ACL not found");
}

#[tokio::test]
async fn acls_are_disabled_if_the_servers_disable_them() {
    let (remote, servers) = (remote(|_| {}), servers());
    servers.change(|servers| servers.error = Some("rpc error making call: ACL support disabled"));
    for _ in 0..2 {
        assert!(remote.resolve("s", &servers).await.expect("open").allows_everything());
    }
    assert_eq!(servers.take_requests(), ["token"]);
}

#[tokio::test]
async fn recovery_and_root_secrets_need_no_servers() {
    let tokens =
        tribune_acl::Tokens::new(tribune_acl::AclTokens { agent_recovery: "recovery".into(), ..Default::default() });
    let (remote, servers) = (remote(|settings| settings.tokens = tokens), servers());
    servers.change(|servers| servers.error = Some("No known Consul servers"));
    for root in ["allow", "deny", "manage"] {
        let error = remote.resolve(root, &servers).await.expect_err("rejected");
        assert_eq!((error.message.as_str(), error.kind), ("Cannot resolve root ACL", None));
    }
    let authorizer = remote.resolve("recovery", &servers).await.expect("known");
    assert_eq!(authorizer.accessor(), "agent-recovery:n1");
    assert!(
        authorizer.allows(Resource::Agent, Access::Write, "n1")
            && !authorizer.allows(Resource::Agent, Access::Read, "n2")
    );
    assert!(
        authorizer.allows(Resource::Node, Access::Read, "n2")
            && !authorizer.allows(Resource::Node, Access::Write, "n1")
    );
    assert!(servers.take_requests().is_empty());
}

/// A state store and a local resolver. Commands are applied at increasing indexes.
struct Fixture {
    store: Store,
    index: u64,
    local: LocalResolver,
}

impl Fixture {
    fn new() -> Fixture {
        let settings = settings();
        let compiler = Arc::new(compiler(&settings, CacheSizes::SERVER));
        Fixture { store: Store::new(), index: 0, local: LocalResolver::new(&settings, CacheSizes::SERVER, compiler) }
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        self.store.apply(&[(self.index, command)]);
    }

    fn policy(&mut self, policy: AclPolicy) {
        self.apply(Command::AclPolicySet(AclPolicyBatchSet { policies: vec![policy] }));
    }

    fn role(&mut self, role: AclRole) {
        let roles = vec![role];
        self.apply(Command::AclRoleSet(AclRoleBatchSet { roles, ..AclRoleBatchSet::default() }));
    }

    fn token(&mut self, token: AclToken) {
        let tokens = vec![token];
        self.apply(Command::AclTokenSet(AclTokenBatchSet { tokens, ..AclTokenBatchSet::default() }));
    }

    fn resolve(&self, secret: &str) -> Option<Authorizer> {
        self.local.resolve(&self.store, secret).expect("readable rules")
    }
}

const P1: &str = "11111111-0000-0000-0000-000000000001";
const P2: &str = "11111111-0000-0000-0000-000000000002";
const R1: &str = "22222222-0000-0000-0000-000000000001";
const A1: &str = "33333333-0000-0000-0000-000000000001";
const S1: &str = "44444444-0000-0000-0000-000000000001";

#[test]
fn state_changes_take_effect_immediately() {
    let mut fixture = Fixture::new();
    assert!(fixture.resolve(S1).is_none());
    fixture.policy(policy(P1, READ_A));
    fixture.policy(policy(P2, READ_B));
    fixture.role(role(R1, P2));
    fixture.token(AclToken { policies: vec![link(P1)], ..token(A1, S1) });
    let authorizer = fixture.resolve(S1).expect("known");
    assert!(reads(&authorizer, "a") && !reads(&authorizer, "b"));
    assert_eq!(authorizer.accessor(), A1);
    assert!(Arc::ptr_eq(authorizer.permissions(), fixture.resolve(S1).expect("known").permissions()));

    fixture.token(AclToken { policies: vec![link(P1)], roles: vec![link(R1)], ..token(A1, S1) });
    assert!(reads(&fixture.resolve(S1).expect("known"), "b"), "it has got a role");
    fixture.role(role(R1, P1));
    assert!(!reads(&fixture.resolve(S1).expect("known"), "b"), "the role has changed");
    fixture.policy(policy(P1, READ_B));
    let authorizer = fixture.resolve(S1).expect("known");
    assert!(reads(&authorizer, "b") && !reads(&authorizer, "a"), "the policy has changed");
    fixture.apply(Command::AclPolicyDelete(AclPolicyBatchDelete { policy_ids: vec![P1.into()] }));
    assert!(!reads(&fixture.resolve(S1).expect("known"), "b"), "the policy is gone");
    fixture.apply(Command::AclTokenDelete(AclTokenBatchDelete { token_ids: vec![A1.into()] }));
    assert!(fixture.resolve(S1).is_none(), "the token is gone");
}

#[test]
fn policies_and_identities_respect_their_datacenters() {
    let mut fixture = Fixture::new();
    fixture.policy(AclPolicy { datacenters: vec!["dc2".into()], ..policy(P1, READ_A) });
    let service = |datacenters: &[&str]| ServiceIdentity {
        service_name: "web".into(),
        datacenters: datacenters.iter().map(|name| (*name).to_owned()).collect(),
    };
    let node = |datacenter: &str| NodeIdentity { node_name: "n1".into(), datacenter: datacenter.into() };
    // Service identities, node identities, may write service `web`, may write node `n1`.
    let cases = [
        (vec![], vec![], false, false),
        (vec![service(&[])], vec![], true, false),
        (vec![service(&["dc2"])], vec![node("dc2")], false, false),
        (vec![service(&["dc2", "dc1"])], vec![node("dc1")], true, true),
    ];
    for (service_identities, node_identities, web, n1) in cases {
        fixture.token(AclToken {
            policies: vec![link(P1)],
            service_identities,
            node_identities,
            templated_policies: vec![TemplatedPolicy { template_name: "builtin/dns".into(), ..Default::default() }],
            ..token(A1, S1)
        });
        let authorizer = fixture.resolve(S1).expect("known");
        assert!(!reads(&authorizer, "a"), "the policy is for another datacenter");
        assert_eq!(authorizer.allows(Resource::Service, Access::Write, "web"), web);
        assert_eq!(authorizer.allows(Resource::Node, Access::Write, "n1"), n1);
        assert!(authorizer.allows(Resource::Query, Access::Read, "any"), "the template is for all");
    }
}

#[test]
fn cached_token_expires_on_time() {
    let mut fixture = Fixture::new();
    let end = Timestamp::now().plus(GoDuration::millis(30));
    fixture.token(AclToken { expiration_time: Some(end), ..token(A1, S1) });
    let first = fixture.resolve(S1);
    while Timestamp::now() < end {
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(fixture.resolve(S1).is_none(), "known before: {}", first.is_some());
}

#[test]
fn anonymous_uses_default_policy_until_its_token_exists() {
    let mut fixture = Fixture::new();
    let authorizer = fixture.resolve(ANONYMOUS_SECRET).expect("known");
    assert!(!reads(&authorizer, "a"));
    assert_eq!(authorizer.accessor(), ANONYMOUS);
    fixture.policy(policy(P1, READ_A));
    fixture.token(AclToken { policies: vec![link(P1)], ..token(ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET) });
    assert!(reads(&fixture.resolve(ANONYMOUS_SECRET).expect("known"), "a"));
}
