//! The complete configuration of one proxy: its mTLS identity, listeners, RBAC rules, routes and
//! clusters. Both the built-in proxy and the xDS server consume it.
//!
//! Every change produces a new [`ProxyState`]. Unchanged parts keep their `Arc`, so consumers can
//! detect changes by pointer comparison.

use crate::entries::intentions::JwtRequirement;
use crate::entries::{JwtProvider, MeshDefaults};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tribune_filter::go_regex::compile_whole;
use tribune_types::secret::hidden;
use tribune_types::service::ConnectProxyConfig;

/// A snapshot of one proxy's configuration.
#[derive(Clone, derive_more::Debug, Default, PartialEq)]
pub struct ProxyState {
    /// The service kind of the registration, such as `connect-proxy`. It selects the Envoy
    /// extensions that apply.
    #[debug(skip)]
    pub kind: String,
    /// The mTLS identity. Without one, the proxy neither accepts nor makes mesh connections.
    pub identity: Option<Arc<Identity>>,
    /// Listeners to run.
    pub listeners: Vec<Arc<Listener>>,
    /// The transparent proxy listener. It dispatches redirected connections to listeners that have
    /// no socket.
    pub outbound: Option<Outbound>,
    /// Upstream clusters, by the name that routes refer to.
    pub clusters: BTreeMap<String, Arc<Cluster>>,
    /// The `mesh` config entry, if any. It controls TLS between proxies and request normalization.
    pub mesh: Option<Arc<MeshDefaults>>,
    /// Whether to log each connection and request.
    pub access_log: bool,
    /// The registration's proxy settings merged with config entries, for features that only Envoy
    /// supports.
    #[debug(skip)]
    pub settings: Arc<ConnectProxyConfig>,
}

/// The outbound listener of a transparent proxy, to which the kernel redirects the application's
/// connections (`spec/mesh.md` 15.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Outbound {
    /// Address to listen on.
    pub bind: SocketAddr,
    /// Whether connections that match no listener are forwarded to their original destination.
    /// Otherwise they are closed.
    pub passthrough: bool,
}

/// A leaf certificate and the trusted CA roots.
#[derive(Clone, derive_more::Debug, Default, PartialEq)]
pub struct Identity {
    /// PEM-encoded leaf certificate and intermediates.
    pub chain: String,
    /// PEM-encoded private key.
    #[debug("{}", hidden(key))]
    pub key: String,
    /// PEM-encoded roots by lowercase trust domain. A root is trusted only for identities in its
    /// own domain.
    pub roots: BTreeMap<String, Vec<String>>,
}

/// A listener with its access control and routes.
#[derive(Clone, Debug, PartialEq)]
pub struct Listener {
    /// Unique name, used in logs and metrics.
    pub name: String,
    /// Where it accepts connections.
    pub bind: Bind,
    /// Overrides [`ProxyState::identity`]. A gateway uses this to represent several services.
    pub identity: Option<Arc<Identity>>,
    /// How clients are authenticated and authorized.
    pub accept: Accept,
    /// Application protocol.
    pub protocol: Protocol,
    /// Routes; the first match wins. Non-HTTP connections always take the first route.
    pub routes: Vec<Route>,
    /// Maximum number of concurrent connections; 0 for the proxy's default.
    pub max_connections: usize,
    /// Timeout for the TLS handshake.
    pub handshake_timeout: Duration,
}

/// Where a listener is bound.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Bind {
    /// An address and port.
    Tcp(SocketAddr),
    /// A Unix socket path and its file mode.
    Unix(PathBuf, u32),
    /// No socket. Receives the connections to these addresses that arrive at
    /// [`ProxyState::outbound`].
    Redirected(Vec<IpAddr>),
    /// No socket. Receives the connections to [SNI-routing listeners](Accept::BySni) whose SNI
    /// matches one of these lowercase names. `*.x` matches any name that ends in `.x`, and the
    /// longest match wins.
    Sni(Vec<String>),
    /// No socket. Receives the connections to this local port that the kernel redirects to another
    /// listener.
    Port(u16),
}

/// How a listener authenticates and authorizes clients.
#[derive(Clone, Debug, PartialEq)]
pub enum Accept {
    /// Any client, without TLS. Used for the local application.
    Plain,
    /// Clients on the same host, without TLS: the source address is a loopback address or the
    /// address that was dialed.
    SameHost,
    /// Mesh identities over mTLS, authorized by these rules.
    Mesh(Arc<Rules>),
    /// Any client over TLS, without a client certificate. Used for clients outside the mesh.
    Tls(Arc<ServerTls>),
    /// Hands the connection, including its handshake, to the [`Bind::Sni`] listener that matches
    /// its SNI. Connections that match none are closed.
    BySni,
}

/// TLS settings for clients outside the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerTls {
    /// Server certificates. The first one that matches the SNI is presented, or else the first in
    /// the list.
    pub certificates: Vec<Certificate>,
    /// Minimum TLS version as named in config entries (`TLSv1_2`); empty for the proxy's default.
    pub min_version: String,
    /// Maximum TLS version, in the same format.
    pub max_version: String,
    /// Cipher suites for TLS 1.2 and earlier, as named in config entries; empty for all.
    pub ciphers: Vec<String>,
}

/// A certificate presented to clients outside the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Certificate {
    /// The leaf certificate in [`ProxyState::identity`].
    Own,
    /// An explicitly configured certificate.
    Pem(KeyPair),
    /// A certificate that Envoy fetches over SDS.
    Sds {
        /// Cluster of the SDS server.
        cluster: String,
        /// Name of the SDS resource.
        resource: String,
    },
}

/// A certificate chain and its private key.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub struct KeyPair {
    /// Certificate chain.
    pub chain: Pem,
    /// Private key.
    #[debug("{}", hidden(key))]
    pub key: Pem,
}

/// PEM data, either inline or in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pem {
    /// Inline PEM.
    Text(String),
    /// Path of a file on the proxy's host.
    File(PathBuf),
}

impl Default for Pem {
    fn default() -> Self {
        Pem::Text(String::new())
    }
}

/// The application protocol of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// An opaque byte stream.
    #[default]
    Tcp,
    /// HTTP/1.1.
    Http,
    /// HTTP/2.
    Http2,
    /// gRPC, over HTTP/2.
    Grpc,
}

impl Protocol {
    /// Parses a protocol name. Unknown names are treated as TCP.
    pub fn from_name(name: &str) -> Protocol {
        match name.to_ascii_lowercase().as_str() {
            "http" => Protocol::Http,
            "http2" => Protocol::Http2,
            "grpc" => Protocol::Grpc,
            _ => Protocol::Tcp,
        }
    }

    /// Returns whether the protocol is HTTP-based.
    pub fn is_http(self) -> bool {
        self != Protocol::Tcp
    }
}

/// The outcome of an authorization rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Allows the traffic.
    Allow,
    /// Denies the traffic.
    Deny,
}

/// The RBAC rules of a service, derived from its intentions (`spec/mesh.md` 8).
#[derive(Clone, Debug, PartialEq)]
pub struct Rules {
    /// Rules in precedence order. The first whose source matches the caller decides.
    pub rules: Vec<Rule>,
    /// Action when no rule matches.
    pub default: Action,
}

/// An RBAC rule for one source.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// Name in logs and metrics, such as `web => db`.
    pub name: String,
    /// Callers that the rule applies to.
    pub source: Source,
    /// How their traffic is authorized.
    pub verdict: Verdict,
}

/// The callers that a rule applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// Lowercase trust domain.
    pub trust_domain: String,
    /// Service name, or `None` for any service.
    pub service: Option<String>,
}

/// How a rule authorizes traffic.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// The same action for all connections and requests.
    Always(Action),
    /// L7 permissions. The first match decides, or else [`Rules::default`]. Non-HTTP connections
    /// are denied.
    Requests(Vec<Permission>),
    /// L7 permissions with JWT requirements. Non-HTTP connections are denied.
    Jwt(Arc<JwtRules>),
}

/// Authorization rules that depend on JWTs (`spec/mesh.md` 2.12).
#[derive(Clone, Debug, PartialEq)]
pub struct JwtRules {
    /// The providers that the requirements refer to.
    pub providers: Vec<Arc<JwtProvider>>,
    /// Requirement for all requests.
    pub required: Option<JwtRequirement>,
    /// Permissions, each with an optional additional requirement. The first match decides.
    pub permissions: Vec<(Permission, Option<JwtRequirement>)>,
    /// Action for requests that match no permission; `None` for [`Rules::default`].
    pub fallback: Option<Action>,
}

/// An L7 permission.
#[derive(Clone, Debug, PartialEq)]
pub struct Permission {
    /// Action for matching requests.
    pub action: Action,
    /// Match criteria.
    pub matches: RequestMatch,
}

impl Permission {
    /// Returns whether a matching header value counts against the caller. Callers can repeat a
    /// header, so in that case one matching occurrence is enough; otherwise all occurrences must
    /// match.
    pub fn match_is_adverse(&self, header: &FieldMatch) -> bool {
        (self.action == Action::Deny) != header.invert
    }
}

/// Conditions on a request, all of which must match.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RequestMatch {
    /// Condition on the path, without the query string.
    pub path: PathMatch,
    /// Whether the path is compared case-insensitively.
    pub ignore_case: bool,
    /// Header conditions.
    pub headers: Vec<FieldMatch>,
    /// Query parameter conditions.
    pub query: Vec<FieldMatch>,
    /// Allowed methods; empty for any.
    pub methods: Vec<String>,
}

impl RequestMatch {
    /// Returns whether all regular expressions compile. Entries stored by older versions may
    /// contain invalid ones.
    pub fn has_valid_regexes(&self) -> bool {
        let path = match &self.path {
            PathMatch::Regex(expression) => Some(expression),
            _ => None,
        };
        let fields = self.headers.iter().chain(&self.query).filter_map(|field| match &field.value {
            ValueMatch::Regex(expression) => Some(expression),
            _ => None,
        });
        path.into_iter().chain(fields).all(|expression| compile_whole(expression, false).is_ok())
    }
}

/// A condition on the request path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PathMatch {
    /// Matches any path.
    #[default]
    Any,
    /// Matches exactly this path.
    Exact(String),
    /// Matches paths with this prefix.
    Prefix(String),
    /// Matches paths that the regular expression matches in full.
    Regex(String),
}

/// A condition on a header or query parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldMatch {
    /// Name of the header or parameter.
    pub name: String,
    /// Condition on its value.
    pub value: ValueMatch,
    /// Whether the value is compared case-insensitively.
    pub ignore_case: bool,
    /// Negates the condition.
    pub invert: bool,
}

/// A condition on a header or query parameter value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueMatch {
    /// Matches any value.
    Present,
    /// Matches exactly this value.
    Exact(String),
    /// Matches values with this prefix.
    Prefix(String),
    /// Matches values with this suffix.
    Suffix(String),
    /// Matches values with this substring.
    Contains(String),
    /// Matches values that the regular expression matches in full.
    Regex(String),
}

/// A route: match criteria, destinations and request handling.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Route {
    /// Lowercase hosts without a port; empty for any. `*.x` matches a suffix and `x.*` a prefix.
    /// Only the routes with the best-matching host are considered: exact, then `*.x`, then `x.*`,
    /// then any, with longer patterns first. There is no fallback to another host if none of those
    /// routes matches.
    pub hosts: Vec<String>,
    /// Match criteria.
    pub matches: RequestMatch,
    /// Weighted destinations.
    pub splits: Vec<Split>,
    /// Rewrites `Host` to the host name of the chosen instance, if it has one.
    pub rewrite_host: bool,
    /// Replacement for the matched part of the path.
    pub rewrite: Option<String>,
    /// Maximum time from the request head to the end of the response, including retries; `None` for
    /// no limit.
    pub timeout: Option<Duration>,
    /// Maximum time that the response may be idle; `None` for no limit.
    pub idle_timeout: Option<Duration>,
    /// Retry policy.
    pub retry: Retry,
    /// Header modifications.
    pub headers: Headers,
}

/// A weighted destination of a route.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Split {
    /// The name of the cluster.
    pub cluster: String,
    /// Weight relative to the route's other splits.
    pub weight: u32,
    /// Header modifications, applied before those of the route.
    pub headers: Headers,
}

/// Header modifications for a request and its response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers {
    /// Modifications to request headers.
    pub request: HeaderChanges,
    /// Modifications to response headers.
    pub response: HeaderChanges,
}

/// Modifications to headers. Values are literal: `%NAME%` is not expanded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderChanges {
    /// Headers to append.
    pub add: Vec<(String, String)>,
    /// Headers to set, replacing existing values.
    pub set: Vec<(String, String)>,
    /// Names of headers to remove.
    pub remove: Vec<String>,
}

impl HeaderChanges {
    /// Appends further modifications.
    pub fn extend(&mut self, more: &HeaderChanges) {
        self.add.extend_from_slice(&more.add);
        self.set.extend_from_slice(&more.set);
        self.remove.extend_from_slice(&more.remove);
    }
}

/// A retry policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retry {
    /// Maximum number of retries.
    pub attempts: u32,
    /// Conditions that trigger a retry.
    pub on: Vec<RetryOn>,
    /// Response status codes that trigger a retry.
    pub statuses: Vec<u16>,
}

/// A retry condition. The quoted names are those used in `service-router` entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryOn {
    /// `5xx`: any 5xx response, or no response.
    ServerError,
    /// `gateway-error`: 502, 503, 504.
    GatewayError,
    /// `reset`: the connection closed before the response.
    Reset,
    /// `connect-failure`: connecting failed.
    ConnectFailure,
    /// `retriable-4xx`: 409.
    Conflict,
    /// `refused-stream`: an HTTP/2 stream was refused.
    RefusedStream,
    /// A gRPC status: `cancelled` 1, `deadline-exceeded` 4, `resource-exhausted` 8, `internal` 13,
    /// `unavailable` 14.
    Grpc(u8),
}

/// An upstream cluster: a service or subset, and its failover targets.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// Targets in priority order. A target gets no traffic while an earlier one has a healthy
    /// instance.
    pub targets: Vec<Arc<Target>>,
    /// Protocol of the instances.
    pub protocol: Protocol,
    /// Timeout for connecting, including the TLS handshake.
    pub connect_timeout: Duration,
    /// Load balancing policy.
    pub balance: Balance,
    /// Circuit breaker limits.
    pub limits: Limits,
    /// Outlier detection; `None` disables it.
    pub ejection: Option<Ejection>,
}

/// A set of service instances.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Target {
    /// Name in logs and metrics: `db.default.dc1`.
    pub name: String,
    /// The mesh identity expected of its instances; `None` for external services.
    pub peer: Option<Peer>,
    /// TLS settings for an external service. If this and `peer` are both `None`, connections are
    /// plaintext.
    pub tls: Option<Arc<ClientTls>>,
    /// Service instances.
    pub endpoints: Vec<Endpoint>,
    /// A Lambda function that Envoy invokes instead of the instances.
    pub function: Option<Arc<LambdaFunction>>,
}

/// An AWS Lambda function that is invoked for each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LambdaFunction {
    /// ARN, such as `arn:aws:lambda:us-east-1:111111111111:function:greet`.
    pub arn: String,
    /// AWS region, taken from the ARN.
    pub region: String,
    /// Sends the request body unchanged instead of a JSON description of the whole request.
    pub payload_passthrough: bool,
    /// Invokes the function without waiting for its result.
    pub is_asynchronous: bool,
}

/// The identity that an upstream must present in the mTLS handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// SNI name to send.
    pub sni: String,
    /// Accepted SPIFFE IDs.
    pub ids: Vec<String>,
}

/// TLS settings for connecting to an external service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    /// CA certificates that verify the service.
    pub ca_certs: Pem,
    /// Client certificate to present.
    pub certificate: Option<KeyPair>,
    /// Name to send as SNI and to verify in the certificate; empty for the host that is dialed.
    pub name: String,
}

/// A service instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Address to connect to.
    pub address: Address,
    /// Relative load balancing weight; at least 1.
    pub weight: u32,
    /// Whether its health checks pass.
    pub healthy: bool,
}

/// The address of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Address {
    /// An address and port.
    Tcp(SocketAddr),
    /// A host name, resolved for each connection, and a port.
    Host(String, u16),
    /// A Unix socket path.
    Unix(PathBuf),
}

/// A load balancing policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Balance {
    /// Picks two instances at random by weight and uses the less loaded one.
    #[default]
    LeastRequests,
    /// Rotates through the instances.
    RoundRobin,
    /// Picks an instance at random by weight.
    Random,
    /// Consistent hashing. Falls back to random if the request has none of the attributes.
    Hash(Vec<HashOn>),
}

/// A hash policy for consistent hashing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HashOn {
    /// Request attribute to hash.
    pub part: HashPart,
    /// Skips the remaining policies if the request has this attribute.
    pub terminal: bool,
}

/// A request attribute that can be hashed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashPart {
    /// The value of a header.
    Header(String),
    /// The value of a cookie, and optionally the settings for generating it when it is missing.
    Cookie(String, Option<NewCookie>),
    /// The value of a query parameter.
    Query(String),
    /// The client's IP address.
    SourceAddress,
}

/// Settings of the affinity cookie that is generated for clients without one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewCookie {
    /// Lifetime; `None` for a session cookie.
    pub ttl: Option<Duration>,
    /// Path attribute.
    pub path: String,
}

/// Circuit breaker limits of a cluster. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of connections.
    pub connections: Option<usize>,
    /// Maximum number of requests waiting for a connection.
    pub pending: Option<usize>,
    /// Maximum number of concurrent requests.
    pub requests: Option<usize>,
}

/// Outlier detection: temporarily ejects failing instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ejection {
    /// Consecutive failures that trigger an ejection. Connect errors, broken connections and 5xx
    /// responses count.
    pub failures: u32,
    /// Probability, in percent, that an outlier is actually ejected.
    pub enforcing: u32,
    /// Base ejection time, multiplied by the number of times that the instance has been ejected.
    pub time: Duration,
    /// Maximum percentage of a target's instances that may be ejected. One instance always may be.
    pub max_percent: u32,
}

impl Default for Ejection {
    /// Returns Envoy's defaults.
    fn default() -> Self {
        Ejection { failures: 5, enforcing: 100, time: Duration::from_secs(30), max_percent: 10 }
    }
}
