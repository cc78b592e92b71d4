//! The permissions required by each HTTP request and DNS query (`spec/acl-and-tls.md` 6, 7). The
//! tests send each row with every kind of token, and `docs/permissions.md` is rendered from this
//! table.

/// A required permission: the resource as written in rules (including `key_prefix`), the access
/// level, and the name (empty for scalar resources).
#[derive(Clone, Copy, Debug)]
pub struct Grant {
    pub resource: &'static str,
    pub level: &'static str,
    pub name: &'static str,
}

/// How an endpoint behaves when the token lacks a permission.
#[derive(Clone, Copy, Debug)]
pub enum Enforcement {
    /// No permission is needed and the token is not resolved.
    Open,
    /// Any existing token is accepted, including the anonymous one.
    AnyToken,
    /// 403 with a message that names the permission.
    Denied,
    /// 403 with a bare `Permission denied`.
    DeniedBare,
    /// 409 with the message among the transaction's errors.
    FailedInTransaction,
    /// Results are filtered: the response has this status (or [`OK_OR_MISSING`]) and contains
    /// `shows` only if the token may read it. An empty `shows` means that the fixtures contain
    /// nothing to hide.
    Hidden { status: u16, shows: &'static str },
    /// Any token that exists; 403 without one.
    OwnToken,
    /// 401 without a token, 403 unless the token came from a login.
    Logout,
}

/// A request and its required permissions.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub method: &'static str,
    /// The path as it appears in the route table.
    pub route: &'static str,
    /// The rest of the URL. `{name}` is replaced by the ID of that fixture.
    pub rest: &'static str,
    pub body: &'static str,
    pub grants: &'static [Grant],
    pub kind: Enforcement,
    /// The status with exactly the required permissions.
    pub granted: u16,
    /// The permission that the denial names, if it differs from the missing grant.
    pub denial_names: Option<Grant>,
    /// Distinguishes rows of the same route on the rendered page.
    pub note: &'static str,
    /// Whether the response is an endless stream.
    pub stream: bool,
}

/// Rows under a heading of the page.
pub struct Group {
    pub title: &'static str,
    pub rows: &'static [Row],
}

const fn grant(resource: &'static str, level: &'static str, name: &'static str) -> Grant {
    Grant { resource, level, name }
}

const DEFAULT_ROW: Row = Row {
    method: "GET",
    route: "",
    rest: "",
    body: "",
    grants: &[],
    kind: Enforcement::Open,
    granted: 200,
    denial_names: None,
    note: "",
    stream: false,
};

const fn open(method: &'static str, route: &'static str) -> Row {
    Row { method, route, ..DEFAULT_ROW }
}

const fn any_token(method: &'static str, route: &'static str) -> Row {
    Row { method, route, kind: Enforcement::AnyToken, ..DEFAULT_ROW }
}

const fn needs(method: &'static str, route: &'static str, rest: &'static str, grants: &'static [Grant]) -> Row {
    Row { method, route, rest, grants, kind: Enforcement::Denied, ..DEFAULT_ROW }
}

const fn hides(route: &'static str, rest: &'static str, shows: &'static str, grants: &'static [Grant]) -> Row {
    Row { method: "GET", route, rest, grants, kind: Enforcement::Hidden { status: 200, shows }, ..DEFAULT_ROW }
}

impl Row {
    const fn body(self, body: &'static str) -> Row {
        Row { body, ..self }
    }

    const fn note(self, note: &'static str) -> Row {
        Row { note, ..self }
    }

    const fn responds(self, granted: u16) -> Row {
        Row { granted, ..self }
    }

    const fn kind(self, kind: Enforcement) -> Row {
        Row { kind, ..self }
    }

    const fn streams(self) -> Row {
        Row { stream: true, ..self }
    }

    const fn denial_names(self, denial_names: Grant) -> Row {
        Row { denial_names: Some(denial_names), ..self }
    }
}

const AGENT_READ: &[Grant] = &[grant("agent", "read", "node1")];
const AGENT_WRITE: &[Grant] = &[grant("agent", "write", "node1")];
const OPERATOR_READ: &[Grant] = &[grant("operator", "read", "")];
const OPERATOR_WRITE: &[Grant] = &[grant("operator", "write", "")];
const PEERING_READ: &[Grant] = &[grant("peering", "read", "")];
const PEERING_WRITE: &[Grant] = &[grant("peering", "write", "")];
const KEYRING_WRITE: &[Grant] = &[grant("keyring", "write", "")];
const ACL_READ: &[Grant] = &[grant("acl", "read", "")];
const ACL_WRITE: &[Grant] = &[grant("acl", "write", "")];
const OWN_NODE_READ: &[Grant] = &[grant("node", "read", "node1")];
const OWN_NODE_WRITE: &[Grant] = &[grant("node", "write", "node1")];
const NODE_READ: &[Grant] = &[grant("node", "read", "db")];
const NODE_WRITE: &[Grant] = &[grant("node", "write", "db")];
const WEB_READ: &[Grant] = &[grant("service", "read", "web")];
const WEB_WRITE: &[Grant] = &[grant("service", "write", "web")];
const MYSQL_READ: &[Grant] = &[grant("service", "read", "mysql")];
const MYSQL_WRITE: &[Grant] = &[grant("service", "write", "mysql")];
const MYSQL_INSTANCE: &[Grant] = &[grant("service", "read", "mysql"), grant("node", "read", "db")];
const NATIVE_INSTANCE: &[Grant] = &[grant("service", "read", "native"), grant("node", "read", "db")];
const ENTRANCE_READ: &[Grant] = &[grant("service", "read", "entrance")];
const ENTRANCE_INSTANCE: &[Grant] =
    &[grant("service", "read", "mysql"), grant("service", "read", "entrance"), grant("node", "read", "db")];
const WEB_INSTANCE: &[Grant] = &[grant("service", "read", "web"), grant("node", "read", "node1")];
const MYSQL_INTENTIONS_READ: &[Grant] = &[grant("intention", "read", "mysql")];
const MYSQL_INTENTIONS_WRITE: &[Grant] = &[grant("intention", "write", "mysql")];
const DOOMED_INTENTIONS_WRITE: &[Grant] = &[grant("intention", "write", "doomed")];
const KEY_READ: &[Grant] = &[grant("key", "read", "app/color")];
const KEY_WRITE: &[Grant] = &[grant("key", "write", "app/color")];
const KEYS_READ: &[Grant] = &[grant("key_prefix", "read", "app/")];
const SESSION_READ: &[Grant] = &[grant("session", "read", "node1")];
const SESSION_WRITE: &[Grant] = &[grant("session", "write", "node1")];
const QUERY_READ: &[Grant] = &[grant("query", "read", "find-web")];
const QUERY_WRITE: &[Grant] = &[grant("query", "write", "find-web")];

/// Placeholder status: 200 if any results remain after filtering, otherwise 404.
pub const OK_OR_MISSING: u16 = 0;

/// Note of the row whose registration needs permission for the check that it replaces.
pub const TAKES_A_CHECK: &str = "with a check that reuses a node check's ID";

/// Note of the row for which Consul 1.8 reveals whether the key exists.
pub const GET_A_KEY: &str = "read-only, get a key";

/// Note of the row for Tribune's key search, which Consul lacks.
pub const SEARCH_KEYS: &str = "`?keys&contains`";

/// Note of the gateway rows: a linked service is visible only with read access to both.
const LINKED_SERVICES_NOTE: &str = "also needs `service:read` on each linked service";

const TXN: Row = Row { method: "PUT", route: "/v1/txn", kind: Enforcement::FailedInTransaction, ..DEFAULT_ROW };

/// All requests, in the order in which they are sent.
pub const GROUPS: &[Group] = &[
    Group {
        title: "Status",
        rows: &[
            open("GET", "/v1/status/leader"),
            open("GET", "/v1/status/peers"),
            open("GET", "/v1/agent/version"),
            open("GET", "/v1/openapi.json"),
        ],
    },
    Group {
        title: "Agent",
        rows: &[
            needs("GET", "/v1/agent/self", "", AGENT_READ),
            needs("GET", "/v1/agent/host", "", OPERATOR_READ),
            needs("GET", "/v1/agent/metrics", "", AGENT_READ),
            needs("GET", "/v1/agent/metrics/stream", "", AGENT_READ).streams(),
            needs("GET", "/v1/agent/monitor", "", AGENT_READ).streams(),
            hides("/v1/agent/members", "", r#""Name":"node1""#, OWN_NODE_READ),
            needs("PUT", "/v1/agent/reload", "", AGENT_WRITE),
            needs("PUT", "/v1/agent/join/", "{address}", AGENT_WRITE),
            needs("PUT", "/v1/agent/force-leave/", "unknown-node", OPERATOR_WRITE).responds(500).note("an unknown member"),
            needs("PUT", "/v1/agent/token/", "replication", AGENT_WRITE).body(r#"{"Token": ""}"#),
            needs("PUT", "/v1/agent/maintenance", "?enable=false", OWN_NODE_WRITE),
        ],
    },
    Group {
        title: "Agent services and checks",
        rows: &[
            hides("/v1/agent/services", "", r#""ID":"web-1""#, WEB_READ),
            needs("GET", "/v1/agent/service/", "web-1", WEB_READ),
            needs("GET", "/v1/agent/health/service/id/", "web-1", WEB_READ),
            needs("GET", "/v1/agent/health/service/name/", "web", WEB_READ),
            needs("PUT", "/v1/agent/service/register", "", &[grant("service", "write", "new")])
                .body(r#"{"Name": "new", "Port": 1}"#)
                .note("a new service"),
            needs(
                "PUT",
                "/v1/agent/service/register",
                "",
                &[grant("service", "write", "heir"), grant("service", "write", "replaced")],
            )
            .body(r#"{"ID": "replaced-1", "Name": "heir", "Port": 1}"#)
            .note("reusing another service's ID"),
            needs(
                "PUT",
                "/v1/agent/service/register",
                "",
                &[grant("service", "write", "mesh"), grant("service", "write", "mesh-sidecar-proxy")],
            )
            .body(r#"{"Name": "mesh", "Port": 1, "Connect": {"SidecarService": {}}}"#)
            .note("with a sidecar"),
            needs(
                "PUT",
                "/v1/agent/service/register",
                "",
                &[
                    grant("service", "write", "odd"),
                    grant("service", "write", "odd-sidecar-proxy"),
                    grant("service", "write", "web"),
                ],
            )
            .body(r#"{"Name": "odd", "Port": 1, "Connect": {"SidecarService": {"Proxy": {"DestinationServiceName": "web"}}}}"#)
            .note("with a sidecar that proxies another service"),
            needs(
                "PUT",
                "/v1/agent/service/register",
                "",
                &[grant("service", "write", "greedy"), grant("node", "write", "node1")],
            )
            .body(r#"{"Name": "greedy", "Port": 1, "Check": {"CheckID": "DISK", "TTL": "1h"}}"#)
            // An authorized caller gets an error because the ID is in use.
            .responds(400)
            .note(TAKES_A_CHECK),
            needs("PUT", "/v1/agent/service/deregister/", "doomed-1", &[grant("service", "write", "doomed")]),
            needs("PUT", "/v1/agent/service/maintenance/", "web-1?enable=false", WEB_WRITE),
            hides("/v1/agent/checks", "", r#""CheckID":"disk""#, OWN_NODE_READ).note("node checks"),
            hides("/v1/agent/checks", "", r#""CheckID":"web-ttl""#, WEB_READ).note("service checks"),
            needs("PUT", "/v1/agent/check/register", "", OWN_NODE_WRITE)
                .body(r#"{"Name": "memory", "TTL": "1h", "Status": "passing"}"#)
                .note("a node check"),
            needs("PUT", "/v1/agent/check/register", "", WEB_WRITE)
                .body(r#"{"Name": "web-more", "ServiceID": "web-1", "TTL": "1h", "Status": "passing"}"#)
                .note("a service check"),
            needs("PUT", "/v1/agent/check/deregister/", "doomed-check", OWN_NODE_WRITE).note("a node check"),
            needs("PUT", "/v1/agent/check/deregister/", "doomed-web-check", WEB_WRITE).note("a service check"),
            needs("PUT", "/v1/agent/check/pass/", "disk", OWN_NODE_WRITE).note("a node check"),
            needs("PUT", "/v1/agent/check/pass/", "web-ttl", WEB_WRITE).note("a service check"),
            needs("PUT", "/v1/agent/check/warn/", "disk", OWN_NODE_WRITE).note("a node check"),
            needs("PUT", "/v1/agent/check/warn/", "web-ttl", WEB_WRITE).note("a service check"),
            needs("PUT", "/v1/agent/check/fail/", "disk", OWN_NODE_WRITE).note("a node check"),
            needs("PUT", "/v1/agent/check/fail/", "web-ttl", WEB_WRITE).note("a service check"),
            needs("PUT", "/v1/agent/check/update/", "disk", OWN_NODE_WRITE)
                .body(r#"{"Status": "passing"}"#)
                .note("a node check"),
            needs("PUT", "/v1/agent/check/update/", "web-ttl", WEB_WRITE)
                .body(r#"{"Status": "passing"}"#)
                .note("a service check"),
        ],
    },
    Group {
        title: "Catalog",
        rows: &[
            open("GET", "/v1/catalog/datacenters"),
            hides("/v1/catalog/nodes", "", r#""Node":"db""#, NODE_READ),
            hides("/v1/catalog/services", "", r#""mysql":"#, MYSQL_READ),
            hides("/v1/catalog/service/", "mysql", r#""ServiceID":"mysql-1""#, MYSQL_INSTANCE),
            hides("/v1/catalog/connect/", "native", r#""ServiceID":"native-1""#, NATIVE_INSTANCE),
            hides("/v1/catalog/node/", "db", r#""ID":"mysql-1""#, MYSQL_INSTANCE),
            hides("/v1/catalog/node-services/", "db", r#""ID":"mysql-1""#, MYSQL_INSTANCE),
            needs("PUT", "/v1/catalog/register", "", &[grant("node", "write", "db2")])
                .body(r#"{"Node": "db2", "Address": "10.0.0.10"}"#)
                .note("a new or changed node"),
            needs("PUT", "/v1/catalog/register", "", MYSQL_WRITE)
                .body(
                    r#"{"Node": "db", "Address": "10.0.0.9", "Service": {"ID": "mysql-1", "Service": "mysql", "Port": 3307}}"#,
                )
                .note("a service on an unchanged node"),
            needs("PUT", "/v1/catalog/register", "", NODE_WRITE)
                .body(r#"{"Node": "db", "Address": "10.0.0.9", "Check": {"CheckID": "ping", "Name": "ping"}}"#)
                .note("a node check"),
            needs("PUT", "/v1/catalog/register", "", MYSQL_WRITE)
                .body(
                    r#"{"Node": "db", "Address": "10.0.0.9", "Check": {"CheckID": "query", "Name": "query", "ServiceID": "mysql-1"}}"#,
                )
                .kind(Enforcement::DeniedBare)
                .note("a service check"),
            needs("PUT", "/v1/catalog/deregister", "", &[grant("service", "write", "doomed")])
                .body(r#"{"Node": "db", "ServiceID": "doomed-2"}"#)
                .kind(Enforcement::DeniedBare)
                .note("a service, with permission on the service"),
            needs("PUT", "/v1/catalog/deregister", "", NODE_WRITE)
                .body(r#"{"Node": "db", "ServiceID": "doomed-3"}"#)
                .kind(Enforcement::DeniedBare)
                .note("a service, with permission on its node"),
            needs("PUT", "/v1/catalog/deregister", "", NODE_WRITE)
                .body(r#"{"Node": "db", "CheckID": "doomed-check"}"#)
                .note("a node check"),
            needs("PUT", "/v1/catalog/deregister", "", &[grant("node", "write", "doomed-node")])
                .body(r#"{"Node": "doomed-node"}"#)
                .note("a node"),
        ],
    },
    Group {
        title: "Health",
        rows: &[
            hides("/v1/health/node/", "db", r#""CheckID":"mysql-check""#, MYSQL_INSTANCE),
            hides("/v1/health/checks/", "mysql", r#""CheckID":"mysql-check""#, MYSQL_INSTANCE),
            hides("/v1/health/state/", "any", r#""CheckID":"mysql-check""#, MYSQL_INSTANCE),
            hides("/v1/health/service/", "mysql", r#""ID":"mysql-1""#, MYSQL_INSTANCE),
            hides("/v1/health/connect/", "native", r#""ID":"native-1""#, NATIVE_INSTANCE),
            hides("/v1/health/ingress/", "mysql", r#""ID":"entrance-1""#, ENTRANCE_INSTANCE),
            hides("/v1/internal/ui/nodes", "", r#""Node":"db""#, NODE_READ),
            hides("/v1/internal/ui/node/", "db", r#""ID":"mysql-1""#, MYSQL_INSTANCE)
                .kind(Enforcement::Hidden { status: OK_OR_MISSING, shows: r#""ID":"mysql-1""# })
                .note("the node's services"),
            hides("/v1/internal/ui/node/", "db", r#""Node":"db""#, NODE_READ)
                .kind(Enforcement::Hidden { status: OK_OR_MISSING, shows: r#""Node":"db""# })
                .note("the node"),
            hides("/v1/internal/ui/services", "", r#""Name":"mysql""#, MYSQL_INSTANCE),
            needs(
                "GET",
                "/v1/internal/ui/metrics-proxy/",
                "api/v1/query",
                &[grant("node_prefix", "read", ""), grant("service_prefix", "read", "")],
            )
            .responds(404)
            .note("404 without a `metrics_proxy`"),
            hides("/v1/internal/ui/overview", "", r#""Name":"mysql""#, MYSQL_INSTANCE).note("services and failing checks"),
            hides("/v1/internal/ui/overview", "", r#""Leader":"node1""#, OPERATOR_READ).note("server health"),
            hides("/v1/internal/ui/since", "?service=mysql", r#""CheckID":"mysql-check""#, MYSQL_INSTANCE),
        ],
    },
    Group {
        title: "Coordinates",
        rows: &[
            open("GET", "/v1/coordinate/datacenters"),
            hides("/v1/coordinate/nodes", "", r#""Node":"db""#, NODE_READ),
            needs("GET", "/v1/coordinate/node/", "db", NODE_READ),
            needs("PUT", "/v1/coordinate/update", "", NODE_WRITE).body(
                r#"{"Node": "db", "Coord": {"Vec": [0,0,0,0,0,0,0,0], "Error": 1.5, "Adjustment": 0, "Height": 0.00001}}"#,
            ),
        ],
    },
    Group {
        title: "KV store and transactions",
        rows: &[
            needs("GET", "/v1/kv/", "app/color", KEY_READ),
            needs("GET", "/v1/kv/", "app/missing?raw", &[grant("key", "read", "app/missing")])
                .responds(404)
                .note("a key that does not exist"),
            hides("/v1/kv/", "app/?recurse", r#""Key":"app/color""#, KEYS_READ)
                .kind(Enforcement::Hidden { status: 404, shows: r#""Key":"app/color""# })
                .note("`?recurse`"),
            hides("/v1/kv/", "app/?keys", r#""app/color""#, KEYS_READ)
                .kind(Enforcement::Hidden { status: 404, shows: r#""app/color""# })
                .note("`?keys`"),
            hides("/v1/internal/ui/keys/", "app/", r#""Key":"app/color""#, KEYS_READ),
            hides("/v1/kv/", "app/?keys&contains=COL", r#""app/color""#, KEYS_READ)
                .kind(Enforcement::Hidden { status: 404, shows: r#""app/color""# })
                .note(SEARCH_KEYS),
            needs("PUT", "/v1/kv/", "app/color", KEY_WRITE).body("blue"),
            needs("PUT", "/v1/kv/", "app/color?cas=0", KEY_WRITE).body("red").note("`?cas`"),
            needs("PUT", "/v1/kv/", "app/color?acquire={session}", KEY_WRITE).body("blue").note("`?acquire`"),
            needs("PUT", "/v1/kv/", "app/color?release={session}", KEY_WRITE).body("blue").note("`?release`"),
            needs("DELETE", "/v1/kv/", "doomed", &[grant("key", "write", "doomed")]),
            needs("DELETE", "/v1/kv/", "doomed/?recurse", &[grant("key_prefix", "write", "doomed/")])
                .note("`?recurse`: write on all below"),
            needs(
                "DELETE",
                "/v1/kv/",
                "mixed/?recurse",
                &[grant("key_prefix", "write", "mixed/"), grant("key", "write", "mixed/kept")],
            )
            .denial_names(grant("key", "write", "mixed/"))
            .note("`?recurse` over a key with a rule of its own"),
            TXN.with(KEY_WRITE, r#"[{"KV": {"Verb": "set", "Key": "app/color", "Value": "Ymx1ZQ=="}}]"#).note("set a key"),
            TXN.with(KEY_WRITE, r#"[{"KV": {"Verb": "delete", "Key": "app/color"}}, {"KV": {"Verb": "set", "Key": "app/color", "Value": "Ymx1ZQ=="}}]"#)
                .note("delete a key and set it again"),
            TXN.with(
                &[grant("key_prefix", "write", "doomed/")],
                r#"[{"KV": {"Verb": "delete-tree", "Key": "doomed/"}}]"#,
            )
            .note("delete a tree"),
            TXN.with(NODE_WRITE, r#"[{"Node": {"Verb": "set", "Node": {"Node": "db", "Address": "10.0.0.9"}}}]"#)
                .note("set a node"),
            TXN.with(
                MYSQL_WRITE,
                r#"[{"Service": {"Verb": "set", "Node": "db", "Service": {"ID": "mysql-1", "Service": "mysql", "Port": 3306}}}]"#,
            )
            .note("set a service"),
            TXN.with(
                NODE_WRITE,
                r#"[{"Check": {"Verb": "set", "Check": {"Node": "db", "CheckID": "ping", "Name": "ping"}}}]"#,
            )
            .note("set a node check"),
            TXN.with(KEY_READ, r#"[{"KV": {"Verb": "get", "Key": "app/color"}}]"#)
                .kind(Enforcement::Hidden { status: 409, shows: r#""Key":"app/color""# })
                .note(GET_A_KEY),
            TXN.with(KEYS_READ, r#"[{"KV": {"Verb": "get-tree", "Key": "app/"}}]"#)
                .kind(Enforcement::Hidden { status: 200, shows: r#""Key":"app/color""# })
                .note("read-only, get a tree"),
        ],
    },
    Group {
        title: "Sessions",
        rows: &[
            needs("PUT", "/v1/session/create", "", SESSION_WRITE).body(r#"{"Name": "one"}"#),
            needs("PUT", "/v1/session/create", "", &[grant("session", "write", "db")])
                .body(r#"{"Node": "db", "NodeChecks": []}"#)
                .note("on another node"),
            needs("PUT", "/v1/session/renew/", "{session}", SESSION_WRITE),
            needs("PUT", "/v1/session/destroy/", "{doomed_session}", SESSION_WRITE),
            hides("/v1/session/info/", "{session}", "{session}", SESSION_READ),
            hides("/v1/session/list", "", "{session}", SESSION_READ),
            hides("/v1/session/node/", "node1", "{session}", SESSION_READ),
        ],
    },
    Group {
        title: "Events and prepared queries",
        rows: &[
            needs("PUT", "/v1/event/fire/", "deploy", &[grant("event", "write", "deploy")]),
            hides("/v1/event/list", "", r#""Name":"deploy""#, &[grant("event", "read", "deploy")]),
            hides("/v1/query", "", r#""Name":"find-web""#, QUERY_READ),
            needs("POST", "/v1/query", "", &[grant("query", "write", "find-new")])
                .body(r#"{"Name": "find-new", "Service": {"Service": "web"}}"#),
            needs("GET", "/v1/query/", "{query}", QUERY_READ).kind(Enforcement::DeniedBare),
            needs("GET", "/v1/query/", "find-web/explain", QUERY_READ).kind(Enforcement::DeniedBare).note("`/explain`"),
            hides("/v1/query/", "find-web/execute", r#""ID":"web-1""#, WEB_INSTANCE).note("`/execute`"),
            needs("PUT", "/v1/query/", "{query}", QUERY_WRITE)
                .body(r#"{"Name": "find-web", "Service": {"Service": "web"}}"#),
            needs("DELETE", "/v1/query/", "{doomed_query}", &[grant("query", "write", "doomed-query")]),
        ],
    },
    Group {
        title: "Operator",
        rows: &[
            needs("GET", "/v1/operator/raft/configuration", "", OPERATOR_READ),
            needs("DELETE", "/v1/operator/raft/peer", "?id=5b1d5b8c-0000-4000-8000-000000000000", OPERATOR_WRITE)
                .responds(500)
                .note("an unknown server"),
            needs("GET", "/v1/operator/raft/recovery", "", OPERATOR_WRITE).responds(409).note("while there is a leader"),
            needs("PUT", "/v1/operator/raft/recovery", "", OPERATOR_WRITE).responds(400).note("without a list of servers"),
            needs(
                "POST",
                "/v1/operator/raft/transfer-leader",
                "?id=5b1d5b8c-0000-4000-8000-000000000000",
                OPERATOR_WRITE,
            )
            .responds(500)
            .note("to an unknown server"),
            needs("POST", "/v1/operator/raft/verify", "", OPERATOR_WRITE),
            needs("GET", "/v1/operator/autopilot/configuration", "", OPERATOR_READ),
            needs("PUT", "/v1/operator/autopilot/configuration", "", OPERATOR_WRITE)
                .body(r#"{"CleanupDeadServers": true}"#),
            needs("GET", "/v1/operator/autopilot/health", "", OPERATOR_READ),
            needs("GET", "/v1/operator/autopilot/state", "", OPERATOR_READ),
            needs("POST", "/v1/operator/replication/resume", "", OPERATOR_WRITE),
            needs("GET", "/v1/operator/usage", "", OPERATOR_READ),
            needs("GET", "/v1/internal/federation-states", "", OPERATOR_READ),
            needs("GET", "/v1/internal/federation-state/", "dc1", OPERATOR_READ),
            hides("/v1/internal/federation-states/mesh-gateways", "", "", MYSQL_INSTANCE),
            needs("GET", "/v1/operator/keyring", "", &[grant("keyring", "read", "")]),
            needs("POST", "/v1/operator/keyring", "", KEYRING_WRITE)
                .body(r#"{"Key": "{other_key}"}"#)
                .note("install a key"),
            needs("PUT", "/v1/operator/keyring", "", KEYRING_WRITE).body(r#"{"Key": "{key}"}"#).note("use a key"),
            needs("DELETE", "/v1/operator/keyring", "", KEYRING_WRITE)
                .body(r#"{"Key": "{other_key}"}"#)
                .note("remove a key"),
            needs("GET", "/v1/snapshot", "", ACL_WRITE),
            any_token("GET", "/v1/connect/ca/roots"),
            needs("PUT", "/v1/internal/service-virtual-ip", "", &[grant("mesh", "write", "")])
                .body(r#"{"Service": "native", "ManualVIPs": ["10.9.9.9"]}"#),
            any_token("GET", "/v1/agent/connect/ca/roots"),
            needs("GET", "/v1/agent/connect/ca/leaf/", "web", WEB_WRITE),
            needs("POST", "/v1/agent/connect/authorize", "", WEB_WRITE)
                .body(r#"{"Target": "web", "ClientCertURI": "spiffe://x.consul/ns/default/dc/dc1/svc/mysql"}"#),
            needs("GET", "/v1/connect/ca/configuration", "", OPERATOR_WRITE),
            needs("PUT", "/v1/connect/ca/configuration", "", OPERATOR_WRITE)
                .body(r#"{"Provider": "consul", "Config": {"LeafCertTTL": "72h"}}"#),
        ],
    },
    Group {
        title: "Service mesh",
        rows: &[
            needs("PUT", "/v1/config", "", WEB_WRITE)
                .body(r#"{"Kind": "service-defaults", "Name": "web", "Protocol": "tcp"}"#)
                .note("for one service"),
            needs("PUT", "/v1/config", "", &[grant("mesh", "write", "")])
                .body(r#"{"Kind": "proxy-defaults", "Name": "global"}"#)
                .note("for all services"),
            needs("GET", "/v1/config/", "service-defaults/web", WEB_READ).note("one entry"),
            hides("/v1/config/", "service-defaults", r#""Name":"web""#, WEB_READ).note("all entries of a kind"),
            needs("DELETE", "/v1/config/", "service-defaults/doomed", &[grant("service", "write", "doomed")]),
            needs("GET", "/v1/discovery-chain/", "mysql", MYSQL_READ),
            needs("POST", "/v1/discovery-chain/", "mysql", MYSQL_READ).body("{}"),
            hides("/v1/connect/intentions", "", "{intention}", MYSQL_INTENTIONS_READ),
            needs("POST", "/v1/connect/intentions", "", MYSQL_INTENTIONS_WRITE)
                .body(r#"{"SourceName": "new", "DestinationName": "mysql", "Action": "allow"}"#)
                .kind(Enforcement::DeniedBare),
            needs("GET", "/v1/connect/intentions/", "{intention}", MYSQL_INTENTIONS_READ).kind(Enforcement::DeniedBare),
            needs("PUT", "/v1/connect/intentions/", "{intention}", MYSQL_INTENTIONS_WRITE)
                .body(r#"{"SourceName": "web", "DestinationName": "mysql", "Action": "allow"}"#)
                .kind(Enforcement::DeniedBare),
            needs("DELETE", "/v1/connect/intentions/", "{doomed_intention}", DOOMED_INTENTIONS_WRITE)
                .kind(Enforcement::DeniedBare),
            needs("GET", "/v1/connect/intentions/exact", "?source=web&destination=mysql", MYSQL_INTENTIONS_READ)
                .kind(Enforcement::DeniedBare),
            needs("PUT", "/v1/connect/intentions/exact", "?source=web&destination=doomed", DOOMED_INTENTIONS_WRITE)
                .body(r#"{"Action": "allow"}"#)
                .kind(Enforcement::DeniedBare),
            needs("DELETE", "/v1/connect/intentions/exact", "?source=web&destination=doomed", DOOMED_INTENTIONS_WRITE)
                .kind(Enforcement::DeniedBare),
            needs("GET", "/v1/connect/intentions/match", "?by=destination&name=mysql", MYSQL_INTENTIONS_READ),
            needs("GET", "/v1/exported-services", "", &[grant("mesh", "read", "")]),
            needs("GET", "/v1/catalog/gateway-services/", "entrance", ENTRANCE_READ).note(LINKED_SERVICES_NOTE),
            needs("GET", "/v1/internal/ui/gateway-services-nodes/", "entrance", ENTRANCE_READ).note(LINKED_SERVICES_NOTE),
            needs("GET", "/v1/internal/ui/gateway-intentions/", "entrance", ENTRANCE_READ)
                .note("also needs `intentions:read` on each intention's source or destination"),
            needs("GET", "/v1/internal/ui/service-topology/", "web?kind=", WEB_READ)
                .note("also needs `service:read` on each upstream and downstream"),
            needs("GET", "/v1/connect/intentions/check", "?source=web&destination=mysql", MYSQL_READ),
        ],
    },
    Group {
        title: "Cluster peering",
        rows: &[
            needs("POST", "/v1/peering/token", "", PEERING_WRITE).body(r#"{"PeerName": "east"}"#),
            needs("POST", "/v1/peering/establish", "", PEERING_WRITE)
                .body(r#"{"PeerName": "west", "PeeringToken": "e30="}"#)
                .responds(500)
                .note("with an invalid peering token"),
            needs("GET", "/v1/peering/", "east", PEERING_READ),
            needs("GET", "/v1/peerings", "", PEERING_READ),
            hides("/v1/internal/ui/exported-services", "?peer=east", "", WEB_READ),
            hides("/v1/internal/peers", "", "", WEB_WRITE),
            needs("DELETE", "/v1/peering/", "east", PEERING_WRITE),
        ],
    },
    Group {
        title: "ACLs",
        rows: &[
            open("PUT", "/v1/acl/bootstrap").responds(403).note("when already bootstrapped"),
            open("GET", "/v1/acl/replication"),
            open("POST", "/v1/acl/login")
                .body(r#"{"AuthMethod": "missing", "BearerToken": "x"}"#)
                .responds(403)
                .note("with an unknown auth method"),
            Row { method: "POST", route: "/v1/acl/logout", kind: Enforcement::Logout, granted: 403, ..DEFAULT_ROW },
            any_token("GET", "/v1/acl/token/self").kind(Enforcement::OwnToken),
            any_token("POST", "/v1/internal/acl/authorize")
                .body(r#"[{"Resource": "key", "Segment": "a", "Access": "read"}]"#),
            needs("GET", "/v1/acl/tokens", "", ACL_READ),
            needs("PUT", "/v1/acl/token", "", ACL_WRITE).body(r#"{"Description": "made"}"#),
            needs("GET", "/v1/acl/token/", "{token}", ACL_READ),
            needs("PUT", "/v1/acl/token/", "{token}", ACL_WRITE).body(r#"{"Description": "changed"}"#),
            needs("PUT", "/v1/acl/token/", "{token}/clone", ACL_WRITE).body("{}").note("`/clone`"),
            needs("DELETE", "/v1/acl/token/", "{doomed_token}", ACL_WRITE),
            needs("GET", "/v1/acl/policies", "", ACL_READ),
            needs("PUT", "/v1/acl/policy", "", ACL_WRITE).body(r#"{"Name": "made"}"#),
            needs("GET", "/v1/acl/policy/", "{policy}", ACL_READ),
            needs("PUT", "/v1/acl/policy/", "{policy}", ACL_WRITE).body(r#"{"Name": "kept", "Description": "changed"}"#),
            needs("DELETE", "/v1/acl/policy/", "{doomed_policy}", ACL_WRITE),
            needs("GET", "/v1/acl/policy/name/", "kept", ACL_READ),
            needs("GET", "/v1/acl/roles", "", ACL_READ),
            needs("PUT", "/v1/acl/role", "", ACL_WRITE)
                .body(r#"{"Name": "made", "ServiceIdentities": [{"ServiceName": "web"}]}"#),
            needs("GET", "/v1/acl/role/", "{role}", ACL_READ),
            needs("PUT", "/v1/acl/role/", "{role}", ACL_WRITE)
                .body(r#"{"Name": "kept", "ServiceIdentities": [{"ServiceName": "web"}]}"#),
            needs("DELETE", "/v1/acl/role/", "{doomed_role}", ACL_WRITE),
            needs("GET", "/v1/acl/role/name/", "kept", ACL_READ),
            needs("GET", "/v1/acl/auth-methods", "", ACL_READ),
            needs("PUT", "/v1/acl/auth-method", "", ACL_WRITE)
                .body(r#"{"Name": "made", "Type": "jwt", "Config": {"JWTValidationPubKeys": ["{public_key}"]}}"#),
            needs("GET", "/v1/acl/auth-method/", "kept", ACL_READ),
            needs("PUT", "/v1/acl/auth-method/", "kept", ACL_WRITE)
                .body(r#"{"Name": "kept", "Type": "jwt", "Config": {"JWTValidationPubKeys": ["{public_key}"]}}"#),
            needs("DELETE", "/v1/acl/auth-method/", "doomed", ACL_WRITE),
            needs("GET", "/v1/acl/binding-rules", "", ACL_READ),
            needs("PUT", "/v1/acl/binding-rule", "", ACL_WRITE)
                .body(r#"{"AuthMethod": "kept", "BindType": "service", "BindName": "web"}"#),
            needs("GET", "/v1/acl/binding-rule/", "{rule}", ACL_READ),
            needs("PUT", "/v1/acl/binding-rule/", "{rule}", ACL_WRITE)
                .body(r#"{"AuthMethod": "kept", "BindType": "service", "BindName": "web"}"#),
            needs("DELETE", "/v1/acl/binding-rule/", "{doomed_rule}", ACL_WRITE),
            needs("GET", "/v1/acl/templated-policies", "", ACL_READ),
            needs("GET", "/v1/acl/templated-policy/name/", "builtin/node", ACL_READ),
            needs("POST", "/v1/acl/templated-policy/preview/", "builtin/node", ACL_READ).body(r#"{"Name": "db"}"#),
        ],
    },
    Group {
        title: "Snapshot restore and leave",
        rows: &[
            needs("PUT", "/v1/snapshot", "", ACL_WRITE).body("{snapshot}"),
            needs("PUT", "/v1/agent/leave", "", AGENT_WRITE),
        ],
    },
];

const KEYS_LIST: &[Grant] = &[grant("key_prefix", "list", "app/")];

/// Requests that need a different permission when `acl.enable_key_list_policy` is set.
pub const LISTING: Group = Group {
    title: "Listing keys with `enable_key_list_policy`",
    rows: &[
        needs("GET", "/v1/kv/", "app/?recurse", KEYS_LIST).note("`?recurse`"),
        needs("GET", "/v1/kv/", "app/?keys", KEYS_LIST).note("`?keys`"),
        needs("GET", "/v1/internal/ui/keys/", "app/", KEYS_LIST),
        TXN.with(KEYS_LIST, r#"[{"KV": {"Verb": "get-tree", "Key": "app/"}}]"#).note("read-only, get a tree"),
        needs("GET", "/v1/kv/", "app/color", KEY_READ).note("a single key, unaffected by the setting"),
    ],
};

impl Row {
    const fn with(self, grants: &'static [Grant], body: &'static str) -> Row {
        Row { grants, body, ..self }
    }
}

/// How DNS responds when a permission is missing.
#[derive(Clone, Copy, Debug)]
pub enum Missing {
    /// NXDOMAIN, or SERVFAIL if the token is unknown.
    Name,
    /// NOERROR, without the hidden records.
    Records,
}

/// A DNS query and the permissions that it requires.
pub struct DnsQuery {
    /// Name and record type.
    pub name: &'static str,
    pub kind: &'static str,
    pub grants: &'static [Grant],
    /// A substring of the record data in a successful response.
    pub shows: &'static str,
    pub form: &'static str,
    pub missing: Missing,
}

const fn dns_query(
    form: &'static str,
    name: &'static str,
    kind: &'static str,
    shows: &'static str,
    grants: &'static [Grant],
) -> DnsQuery {
    DnsQuery { name, kind, grants, shows, form, missing: Missing::Name }
}

impl DnsQuery {
    const fn missing(self, missing: Missing) -> DnsQuery {
        DnsQuery { missing, ..self }
    }
}

const SERVER_INSTANCE: &[Grant] = &[grant("service", "read", "consul"), grant("node", "read", "node1")];

/// One query for each form of DNS name.
pub const DNS_QUERIES: &[DnsQuery] = &[
    dns_query("NODE.node", "db.node.consul.", "A", "10.0.0.9", NODE_READ),
    dns_query("SERVICE.service", "mysql.service.consul.", "A", "10.0.0.9", MYSQL_INSTANCE),
    dns_query("SERVICE.service (SRV)", "mysql.service.consul.", "SRV", "db.node.dc1.consul.", MYSQL_INSTANCE),
    dns_query("TAG.SERVICE.service", "primary.mysql.service.consul.", "A", "10.0.0.9", MYSQL_INSTANCE),
    dns_query(
        "_SERVICE._TAG.service (SRV)",
        "_mysql._primary.service.consul.",
        "SRV",
        "db.node.dc1.consul.",
        MYSQL_INSTANCE,
    ),
    dns_query("SERVICE.connect", "native.connect.consul.", "A", "10.0.0.9", NATIVE_INSTANCE),
    dns_query("SERVICE.virtual", "native.virtual.consul.", "A", "240.0.0.", &[grant("service", "read", "native")])
        .missing(Missing::Records),
    dns_query("QUERY.query", "find-web.query.consul.", "A", "{address}", WEB_INSTANCE),
    dns_query("reverse lookup of a node (PTR)", "9.0.0.10.in-addr.arpa.", "PTR", "db.node.dc1.consul.", NODE_READ),
    dns_query("HEX.addr", "0a000009.addr.dc1.consul.", "A", "10.0.0.9", &[]),
    dns_query("the domain (NS)", "consul.", "NS", "node1.node.dc1.consul.", SERVER_INSTANCE).missing(Missing::Records),
    dns_query("the domain (SOA)", "consul.", "SOA", "hostmaster.consul.", &[]),
    dns_query("name servers in the domain's SOA response", "consul.", "SOA", "node1.node.dc1.consul.", SERVER_INSTANCE)
        .missing(Missing::Records),
];
