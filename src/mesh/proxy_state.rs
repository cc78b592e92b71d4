//! All that a proxy of the mesh is told: who it is, where it listens, who may come in, where connections and requests go.
//!
//! A change is a new [`ProxyState`]. Parts that did not change keep their `Arc`, so that a reader sees at a glance what did.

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

/// Everything that one proxy is told.
#[derive(Clone, derive_more::Debug, Default, PartialEq)]
pub struct ProxyState {
    /// The service kind of the registration, such as `connect-proxy`. It selects the Envoy extensions that apply.
    #[debug(skip)]
    pub kind: String,
    /// Who it is; without it nobody is let in from the mesh and nobody of the mesh is dialled.
    pub identity: Option<Arc<Identity>>,
    /// Where it listens.
    pub listeners: Vec<Arc<Listener>>,
    /// Takes the connections that the system redirects here, for listeners without a socket of their own.
    pub outbound: Option<Outbound>,
    /// Where connections and requests may go, by the name that routes give.
    pub clusters: BTreeMap<String, Arc<Cluster>>,
    /// What the entry for the mesh as a whole says of TLS between its proxies, and of how requests are read; none while there is no entry.
    pub mesh: Option<Arc<MeshDefaults>>,
    /// Write a line for each connection and request.
    pub access_log: bool,
    /// What the registration and the entries that it follows say, for what is about Envoy alone.
    #[debug(skip)]
    pub settings: Arc<ConnectProxyConfig>,
}

/// Where the connections arrive that a program made to anywhere and the system redirected (`spec/mesh.md` 15.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Outbound {
    /// The socket.
    pub bind: SocketAddr,
    /// Connections to addresses that no listener has go on to where they were meant for; else they are closed.
    pub elsewhere: bool,
}

/// A certificate of the mesh, and whose certificates are trusted.
#[derive(Clone, derive_more::Debug, Default, PartialEq)]
pub struct Identity {
    /// The certificate and what leads from it to a root, PEM.
    pub chain: String,
    /// Its key, PEM.
    #[debug("{}", hidden(key))]
    pub key: String,
    /// Roots in PEM by trust domain in lower case. A root vouches for identities of its own domain alone.
    pub roots: BTreeMap<String, Vec<String>>,
}

/// A socket that is listened to.
#[derive(Clone, Debug, PartialEq)]
pub struct Listener {
    /// Name in logs and metrics; no other listener has it.
    pub name: String,
    /// Where.
    pub bind: Bind,
    /// Who the proxy is there, if not [`ProxyState::identity`]: a gateway stands for several services.
    pub identity: Option<Arc<Identity>>,
    /// Who is let in.
    pub accept: Accept,
    /// What is spoken.
    pub protocol: Protocol,
    /// The first that matches decides. Connections that are not HTTP have no request, and take the first.
    pub routes: Vec<Route>,
    /// Connections at a time; 0 for what the proxy allows anyway.
    pub max_connections: usize,
    /// Time for the TLS handshake.
    pub handshake_timeout: Duration,
}

/// Where a listener is bound.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Bind {
    /// An address and port.
    Tcp(SocketAddr),
    /// A socket in the file system, and its mode.
    Unix(PathBuf, u32),
    /// None of its own: it has the connections to these addresses that come to [`ProxyState::outbound`].
    Redirected(Vec<IpAddr>),
    /// None of its own: it has the connections to listeners that [accept by name](Accept::ByName) whose TLS handshake asks for one of these
    /// names, in small letters. `*.x` stands for all that end in `.x`; who has the longest name that fits is meant.
    Names(Vec<String>),
    /// None of its own: it has the connections to this port of the machine that the system redirects to another listener.
    Port(u16),
}

/// Who may connect to a listener.
#[derive(Clone, Debug, PartialEq)]
pub enum Accept {
    /// Everybody who reaches it, without TLS: the programs beside the proxy.
    Plain,
    /// Clients on the same host, without TLS: the source address is a loopback address or the address that was dialed.
    SameHost,
    /// Identities of the mesh, by these rules.
    Mesh(Arc<Rules>),
    /// Everybody, with TLS, and nobody is asked for a certificate: programs outside of the mesh.
    Tls(Arc<ServerTls>),
    /// The server name of the TLS handshake says which listener with [`Bind::Names`] takes the connection, handshake and all. Others are
    /// closed.
    ByName,
}

/// How TLS is spoken with those who connect from outside of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerTls {
    /// Certificates. Of several the first that has the server name of the handshake is shown, else the first.
    pub certificates: Vec<Certificate>,
    /// Oldest version, by its name in entries (`TLSv1_2`); empty for the oldest that the proxy speaks.
    pub oldest: String,
    /// Newest version, likewise.
    pub newest: String,
    /// Cipher suites up to TLS 1.2 by their names in entries; empty for all.
    pub ciphers: Vec<String>,
}

/// A certificate that is shown to programs outside of the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Certificate {
    /// That of [`ProxyState::identity`].
    Own,
    /// This one.
    Pem(KeyPair),
    /// One that Envoy fetches from a cluster by the name that it has there (SDS).
    Fetched {
        /// The cluster.
        cluster: String,
        /// The name.
        resource: String,
    },
}

/// A certificate with what leads from it to a root, and its key.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub struct KeyPair {
    /// The certificate.
    pub chain: Pem,
    /// The key.
    #[debug("{}", hidden(key))]
    pub key: Pem,
}

/// Something in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pem {
    /// Itself.
    Text(String),
    /// A file on the machine of the proxy.
    File(PathBuf),
}

impl Default for Pem {
    fn default() -> Self {
        Pem::Text(String::new())
    }
}

/// What is spoken inside of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// Anything.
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
    /// The protocol of this name; unknown ones are passed through as they are.
    pub fn named(name: &str) -> Protocol {
        match name.to_ascii_lowercase().as_str() {
            "http" => Protocol::Http,
            "http2" => Protocol::Http2,
            "grpc" => Protocol::Grpc,
            _ => Protocol::Tcp,
        }
    }

    /// Whether there are requests to look at.
    pub fn has_requests(self) -> bool {
        self != Protocol::Tcp
    }
}

/// Yes or no.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Let in.
    Allow,
    /// Refuse.
    Deny,
}

/// Who may reach a service: its intentions (`spec/mesh.md` 8).
#[derive(Clone, Debug, PartialEq)]
pub struct Rules {
    /// The first whose source is the caller decides.
    pub rules: Vec<Rule>,
    /// What holds when none does.
    pub default: Action,
}

/// What holds for some callers.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// How logs and metrics call it: `web => db`.
    pub name: String,
    /// For whom it is.
    pub source: Source,
    /// What it says.
    pub verdict: Verdict,
}

/// Some callers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// Their trust domain, in lower case.
    pub trust_domain: String,
    /// Their service; none for all.
    pub service: Option<String>,
}

/// What a rule says.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// The same to all connections and requests.
    Always(Action),
    /// The first that matches a request decides, else [`Rules::default`]. Connections that are not HTTP are refused.
    Requests(Vec<Permission>),
    /// It depends on the tokens that a request shows. Connections that are not HTTP are refused.
    Tokens(Arc<TokenRules>),
}

/// What holds for requests that show tokens (`spec/mesh.md` 2.12).
#[derive(Clone, Debug, PartialEq)]
pub struct TokenRules {
    /// Those whose tokens are believed, as many as are named below.
    pub providers: Vec<Arc<JwtProvider>>,
    /// What all requests need.
    pub needed: Option<JwtRequirement>,
    /// The first that matches a request decides; with what some of them need besides.
    pub permissions: Vec<(Permission, Option<JwtRequirement>)>,
    /// What holds for all other requests; [`Rules::default`] when nothing is said.
    pub rest: Option<Action>,
}

/// What holds for some requests.
#[derive(Clone, Debug, PartialEq)]
pub struct Permission {
    /// What it says.
    pub action: Action,
    /// Of which requests.
    pub matches: RequestMatch,
}

impl Permission {
    /// Whether the caller is worse off when a header has the value that is asked for. Then one of several headers with the name is enough, and else
    /// all must have it: callers choose how many they send.
    pub fn holds_against(&self, header: &FieldMatch) -> bool {
        (self.action == Action::Deny) != header.invert
    }
}

/// Some requests: those for which all of it is true.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RequestMatch {
    /// The path without the query.
    pub path: PathMatch,
    /// Whether the path may be written in other cases.
    pub ignore_case: bool,
    /// Headers.
    pub headers: Vec<FieldMatch>,
    /// Parameters of the query.
    pub query: Vec<FieldMatch>,
    /// One of these methods; empty for all.
    pub methods: Vec<String>,
}

impl RequestMatch {
    /// Whether all its expressions are such. Entries of older versions may have others, which no proxy can read.
    pub fn is_readable(&self) -> bool {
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

/// Some paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PathMatch {
    /// All.
    #[default]
    Any,
    /// This one.
    Exact(String),
    /// Those that begin so.
    Prefix(String),
    /// Those that this expression describes from their beginning to their end.
    Regex(String),
}

/// A demand on a header, or on a parameter of the query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldMatch {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: ValueMatch,
    /// Whether the value may be written in other cases.
    pub ignore_case: bool,
    /// It must not be so.
    pub invert: bool,
}

/// Some values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueMatch {
    /// Any that is there.
    Present,
    /// This one.
    Exact(String),
    /// Those that begin so.
    Prefix(String),
    /// Those that end so.
    Suffix(String),
    /// Those that have it somewhere.
    Contains(String),
    /// Those that this expression describes from their beginning to their end.
    Regex(String),
}

/// Where some requests go, and what is done to them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Route {
    /// Hosts for which requests are, in small letters and without a port; empty for all. `*.x` stands for all that end in `.x`, `x.*` for
    /// all that begin with `x.`. Of all routes those count whose host fits a request best: exactly, then `*.x`, then `x.*`, then any,
    /// and the longer one. Another host is not looked for when none of these matches.
    pub hosts: Vec<String>,
    /// Which requests.
    pub matches: RequestMatch,
    /// Where to, by weight.
    pub splits: Vec<Split>,
    /// The host of a request becomes that of the instance that it goes to, if that has a name.
    pub rewrite_host: bool,
    /// Replaces the part of the path that was matched.
    pub rewrite: Option<String>,
    /// From the head of the request to the end of the answer, all attempts together; none for no limit.
    pub timeout: Option<Duration>,
    /// A pause in the answer; none for no limit.
    pub idle_timeout: Option<Duration>,
    /// When to try again.
    pub retry: Retry,
    /// What happens to headers.
    pub headers: Headers,
}

/// One of the places that share the requests of a route.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Split {
    /// The name of the cluster.
    pub cluster: String,
    /// Its part of the sum of all weights.
    pub weight: u32,
    /// What happens to headers, before what the route does.
    pub headers: Headers,
}

/// Changes of the headers of a request and of its answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers {
    /// Of the request.
    pub request: HeaderChanges,
    /// Of the answer.
    pub response: HeaderChanges,
}

/// Changes of headers. `%NAME%` in a value is text like any other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderChanges {
    /// Added to those of the same name.
    pub add: Vec<(String, String)>,
    /// In the place of those of the same name.
    pub set: Vec<(String, String)>,
    /// Taken away.
    pub remove: Vec<String>,
}

impl HeaderChanges {
    /// Makes further changes after these.
    pub fn extend(&mut self, more: &HeaderChanges) {
        self.add.extend_from_slice(&more.add);
        self.set.extend_from_slice(&more.set);
        self.remove.extend_from_slice(&more.remove);
    }
}

/// When a request is sent again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retry {
    /// Attempts after the first.
    pub attempts: u32,
    /// For which reasons.
    pub on: Vec<RetryOn>,
    /// For which statuses of the answer.
    pub statuses: Vec<u16>,
}

/// A reason to send a request again (the names are those of service-router entries).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryOn {
    /// `5xx`: any such answer, or none.
    ServerError,
    /// `gateway-error`: 502, 503, 504.
    GatewayError,
    /// `reset`: the connection broke before the answer.
    Reset,
    /// `connect-failure`: there was no connection.
    ConnectFailure,
    /// `retriable-4xx`: 409.
    Conflict,
    /// `refused-stream`: an HTTP/2 stream was refused.
    RefusedStream,
    /// A status of gRPC: `cancelled` 1, `deadline-exceeded` 4, `resource-exhausted` 8, `internal` 13, `unavailable` 14.
    Grpc(u8),
}

/// A service, or a part of one, with everything that may stand in for it.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// In the order of preference: another gets nothing while one before it has a healthy instance.
    pub targets: Vec<Arc<Target>>,
    /// What its instances speak.
    pub protocol: Protocol,
    /// Time for a connection, its TLS handshake included.
    pub connect_timeout: Duration,
    /// Who is next.
    pub balance: Balance,
    /// How much at a time.
    pub limits: Limits,
    /// When an instance gets nothing for a while because it fails; none for never.
    pub ejection: Option<Ejection>,
}

/// Instances of a service.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Target {
    /// Name in logs and metrics: `db.default.dc1`.
    pub name: String,
    /// How its instances are told apart from others in the mesh; none for programs outside of it.
    pub peer: Option<Peer>,
    /// The TLS of programs outside of the mesh; without it and a peer they are reached without TLS.
    pub tls: Option<Arc<ClientTls>>,
    /// The instances.
    pub endpoints: Vec<Endpoint>,
    /// Called by Envoys in the place of the instances.
    pub function: Option<Arc<Function>>,
}

/// A function that AWS runs for each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    /// Its name there: `arn:aws:lambda:us-east-1:111111111111:function:greet`.
    pub arn: String,
    /// The part of the world in which it is, from its name.
    pub region: String,
    /// It gets the body of a request as it is, and no description of the whole request in JSON.
    pub takes_bodies: bool,
    /// Nobody waits for what it answers.
    pub is_asynchronous: bool,
}

/// Who must be at the other end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Server name of the TLS handshake.
    pub sni: String,
    /// SPIFFE ids, one of which the other side must have.
    pub ids: Vec<String>,
}

/// TLS towards a program outside of the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    /// Who vouches for it.
    pub authorities: Pem,
    /// The certificate that it is shown.
    pub certificate: Option<KeyPair>,
    /// Its name in the handshake and in its certificate; empty for the host at which it is reached.
    pub name: String,
}

/// An instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Where it is.
    pub address: Address,
    /// Its part of the connections, compared with that of others; at least 1.
    pub weight: u32,
    /// Whether its checks pass.
    pub healthy: bool,
}

/// Where an instance listens.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Address {
    /// An address and port.
    Tcp(SocketAddr),
    /// A host name, looked up for each connection, and a port.
    Host(String, u16),
    /// A socket in the file system.
    Unix(PathBuf),
}

/// How an instance is chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Balance {
    /// Of two that are drawn by weight, the one with less to do.
    #[default]
    LeastRequests,
    /// One after the other.
    RoundRobin,
    /// Drawn by weight.
    Random,
    /// The same for the same request; drawn when a request has nothing of it.
    Hash(Vec<HashOn>),
}

/// Something of a request that decides about its instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HashOn {
    /// What.
    pub part: HashPart,
    /// Nothing behind it counts when this was there.
    pub terminal: bool,
}

/// Something of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashPart {
    /// The value of a header.
    Header(String),
    /// The value of a cookie; who has none may get one.
    Cookie(String, Option<NewCookie>),
    /// The value of a parameter of the query.
    Query(String),
    /// The address from which it comes.
    SourceAddress,
}

/// A cookie that is given to those who have none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewCookie {
    /// How long it lives; none for a session.
    pub ttl: Option<Duration>,
    /// For which paths it is.
    pub path: String,
}

/// How much may go to a cluster at a time; none for no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Connections.
    pub connections: Option<usize>,
    /// Requests that wait for a connection.
    pub pending: Option<usize>,
    /// Requests.
    pub requests: Option<usize>,
}

/// When an instance that fails gets nothing for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ejection {
    /// Failures in a row: no connection, a broken one, or an answer from 500 on.
    pub failures: u32,
    /// How likely they lead to it, in per cent.
    pub enforcing: u32,
    /// How long, times how often it happened before.
    pub time: Duration,
    /// At most so many of a target's instances at once, in per cent; one always may be.
    pub most: u32,
}

impl Default for Ejection {
    /// What holds where nothing is said, as in Envoy.
    fn default() -> Self {
        Ejection { failures: 5, enforcing: 100, time: Duration::from_secs(30), most: 10 }
    }
}
