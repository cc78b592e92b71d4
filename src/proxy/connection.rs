//! Handles an accepted connection: TLS handshake, authorization, and dispatch to HTTP or TCP
//! proxying.

use crate::credentials::{Caller, Credentials};
use crate::dial;
use crate::http;
use crate::places::Places;
use crate::policy::{Now, Phase};
use crate::proxy::Shared;
use crate::rules::{Decision, Gate};
use crate::stream::{Raw, Stream};
use crate::tunnel::{Amounts, join};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tribune_mesh::proxy_state::{Accept, Address, Listener, Protocol};
use tribune_telemetry::{audit, limits, metrics};
use tribune_types::spiffe::{SpiffeId, Subject};

/// The context of a connection accepted by a listener.
#[derive(Clone)]
pub struct Visit {
    /// State shared by the whole proxy.
    pub shared: Arc<Shared>,
    /// Name of the listener.
    pub listener: Arc<str>,
    /// Current policy and phase of the listener.
    pub now: watch::Receiver<Now>,
    /// Client address; `None` for a Unix socket.
    pub address: Option<IpAddr>,
    /// Authenticated identity; `None` on listeners without mTLS.
    pub caller: Option<Arc<Caller>>,
    /// Name of the client in logs.
    pub name: Arc<str>,
    /// Keeps shutdown waiting until the connection and all its tasks have ended.
    pub _alive: mpsc::Sender<()>,
}

impl Visit {
    /// Returns the proxy's credentials for this listener.
    pub fn credentials(&self) -> Option<Arc<Credentials>> {
        self.now.borrow().policy.credentials.clone().or_else(|| self.shared.credentials.load_full())
    }

    /// Returns the labels for the listener's metrics.
    fn labels(&self) -> [(&str, &str); 2] {
        [("proxy", &*self.shared.name), ("listener", &*self.listener)]
    }
}

/// Serves a connection until it ends.
pub async fn receive(mut visit: Visit, raw: Raw, places: &Places) {
    let stream = match open(&mut visit, raw, places).await {
        Ok(stream) => stream,
        Err(error) => {
            metrics::counter_labels("proxy.handshake_failed", 1, &visit.labels());
            let (proxy, listener, from) = (&*visit.shared.name, &*visit.listener, &*visit.name);
            tracing::debug!(target: "proxy", proxy, listener, from, %error, "handshake failed");
            return;
        }
    };
    let protocol = visit.now.borrow_and_update().policy.config.protocol;
    let how = if protocol.has_requests() { Gate::any_request } else { Gate::connection };
    if let Some(rule) = refusal(&visit, how) {
        return denied(&visit, &rule, "connection refused");
    }
    metrics::counter_labels("proxy.connections", 1, &visit.labels());
    if protocol.has_requests() { http::serve(visit, stream).await } else { pass(visit, stream).await }
}

/// Returns the name of the rule that currently denies the caller, if any.
fn refusal(visit: &Visit, how: for<'a> fn(&'a Gate, &SpiffeId) -> Decision<'a>) -> Option<String> {
    let policy = visit.now.borrow().policy.clone();
    let decision = how(policy.gate.as_ref()?, &visit.caller.as_ref()?.id);
    (!decision.allowed).then(|| decision.rule.to_owned())
}

/// Returns whether a connection comes from this host.
fn is_same_host(raw: &Raw) -> bool {
    let Raw::Tcp(stream, _) = raw else { return true };
    matches!((stream.peer_addr(), stream.local_addr()), (Ok(from), Ok(to)) if is_same_ip_or_loopback(from.ip(), to.ip()))
}

/// Matches a source address as Envoy's `SAME_IP_OR_LOOPBACK` does. Only 127.0.0.1 and ::1 count as loopback.
fn is_same_ip_or_loopback(from: IpAddr, to: IpAddr) -> bool {
    let from = from.to_canonical();
    from == to.to_canonical() || from == Ipv4Addr::LOCALHOST || from == Ipv6Addr::LOCALHOST
}

/// Performs the access check or TLS handshake that the listener requires.
async fn open(visit: &mut Visit, mut raw: Raw, places: &Places) -> Result<Stream, String> {
    let policy = visit.now.borrow().policy.clone();
    match &policy.config.accept {
        Accept::Plain => Ok(Stream::plain(raw)),
        Accept::SameHost if is_same_host(&raw) => Ok(Stream::plain(raw)),
        Accept::SameHost => Err("this listener accepts connections from its own host only".into()),
        Accept::Mesh(_) => shake_hands(visit, raw, policy.config.protocol, places).await,
        Accept::Tls(_) => {
            let Some(Ok(front)) = &policy.front else { return Err("this listener has no TLS".into()) };
            in_time(&policy.config, places, front.accept(raw)).await
        }
        Accept::ByName => {
            let name = in_time(&policy.config, places, raw.server_name()).await?;
            let found = visit.shared.redirected.load().by_name.find(&name).cloned().flatten();
            visit.now = found.ok_or_else(|| format!("no listener matches SNI {name:?}"))?;
            let policy = visit.now.borrow().policy.clone();
            visit.listener = policy.config.name.as_str().into();
            match &policy.config.accept {
                Accept::Mesh(_) => shake_hands(visit, raw, policy.config.protocol, places).await,
                Accept::Plain => Ok(Stream::plain(raw)),
                Accept::SameHost | Accept::Tls(_) | Accept::ByName => {
                    Err("an SNI listener must use mTLS or pass the connection through".into())
                }
            }
        }
    }
}

/// Runs a handshake step. Fails on timeout, or if the handshake is evicted because too many are
/// pending.
async fn in_time<T>(
    config: &Listener,
    places: &Places,
    part: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let (limit, mut turn) = (config.handshake_timeout, places.shake_hands());
    let done = tokio::select! {
        done = timeout(limit, part) => done,
        () = turn.lost() => return Err("evicted because too many handshakes are pending".into()),
    };
    done.unwrap_or_else(|_| {
        limits::PROXY_HANDSHAKE_TIME.exceeded();
        Err(format!("timed out after {limit:?}"))
    })
}

async fn shake_hands(visit: &mut Visit, raw: Raw, protocol: Protocol, places: &Places) -> Result<Stream, String> {
    let credentials = visit.credentials().ok_or("this proxy has no certificate yet")?;
    let config = visit.now.borrow().policy.config.clone();
    let (stream, caller) = in_time(&config, places, credentials.accept(raw, protocol)).await?;
    visit.name = match &caller.id.subject {
        Subject::Service(service) => service.as_str().into(),
        _ => caller.id.uri().into(),
    };
    visit.caller = Some(Arc::new(caller));
    Ok(stream)
}

/// Proxies a TCP connection. The upstream is dialed immediately, because in some protocols the
/// server sends first.
async fn pass(mut visit: Visit, mut stream: Stream) {
    let (shared, started) = (visit.shared.clone(), Instant::now());
    let policy = visit.now.borrow().policy.clone();
    let cluster = policy.routes.first().and_then(|route| route.split()?.cluster.clone());
    let failed = |error: &str| {
        let (proxy, listener, from) = (&*visit.shared.name, &*visit.listener, &*visit.name);
        tracing::warn!(target: "proxy", proxy, listener, from, error, "connection closed");
    };
    let Some(cluster) = cluster else { return failed("the listener has no upstream") };
    let view = cluster.view();
    let Some(_place) = cluster.enter(|cluster| &cluster.connections, view.config.limits.connections) else {
        return failed("the upstream connection limit is reached");
    };
    let credentials = shared.credentials.load_full();
    let hash = visit.address.map(|address| crate::cluster::hash_of(address.to_string().as_bytes()));
    let connected = match dial::connect(&cluster, &view, credentials.as_deref(), hash, &mut Vec::new()).await {
        Ok(connected) => connected,
        Err(error) => return failed(&error),
    };
    let access_log = policy.access_log;
    drop((policy, view, credentials));
    let (mut server, mut amounts) = (connected.stream, Amounts::default());
    let broken = tokio::select! {
        ended = join(&mut stream, &mut server, &mut amounts) => ended.err().map(|error| error.to_string()),
        () = until_denied(&mut visit, Gate::connection) => Some("closed by the proxy".to_owned()),
    };
    let labels = cluster.labels();
    metrics::counter_labels("proxy.upstream.bytes_sent", amounts.received, &labels);
    metrics::counter_labels("proxy.upstream.bytes_received", amounts.sent, &labels);
    if access_log {
        let (ms, error) = (started.elapsed().as_millis() as u64, broken.as_deref().unwrap_or_default());
        tracing::info!(
            target: "proxy.access", proxy = %shared.name, listener = %visit.listener, caller = %visit.name, upstream = %cluster.name,
            instance = %crate::cluster::Shown(&connected.choice.busy.instance().address),
            received = amounts.received, sent = amounts.sent, ms, error, "connection"
        );
    }
}

/// Timeout for connecting to a passthrough destination.
const CONNECT: Duration = Duration::from_secs(5);

/// Forwards a transparently redirected connection to its original destination outside the mesh.
pub async fn pass_elsewhere(mut visit: Visit, raw: Raw, to: SocketAddr) {
    let address = Address::Tcp(to);
    let opened = timeout(CONNECT, dial::open(&address)).await;
    let Ok(Ok(server)) = opened else {
        let proxy = &*visit.shared.name;
        return tracing::debug!(target: "proxy", proxy, %to, "failed to connect to passthrough destination");
    };
    let (mut client, mut server, mut amounts) = (Stream::plain(raw), Stream::plain(server), Amounts::default());
    tokio::select! {
        _ = join(&mut client, &mut server, &mut amounts) => {}
        () = until_denied(&mut visit, Gate::connection) => {}
    }
}

/// Waits until a policy change denies the caller or the listener is closed.
pub async fn until_denied(visit: &mut Visit, how: impl for<'a> Fn(&'a Gate, &SpiffeId) -> Decision<'a>) {
    while visit.now.changed().await.is_ok() {
        let state = visit.now.borrow_and_update().clone();
        if state.phase == Phase::Closed {
            return;
        }
        if let (Some(gate), Some(caller)) = (&state.policy.gate, &visit.caller) {
            let decision = how(gate, &caller.id);
            if !decision.allowed {
                return denied(visit, decision.rule, "connection closed");
            }
        }
    }
}

/// Records a denial in the metrics, the log and the audit log. `what` is an operation and a status,
/// such as `connection refused`.
pub fn denied(visit: &Visit, rule: &str, what: &str) {
    let [proxy, listener] = visit.labels();
    metrics::counter_labels("proxy.denied", 1, &[proxy, listener, ("rule", rule)]);
    if !visit.shared.refusals.pass() {
        return;
    }
    tracing::warn!(target: "proxy", proxy = proxy.1, listener = listener.1, caller = %visit.name, rule, "{what}");
    let (Some(auditor), Some(caller)) = (audit::current(), &visit.caller) else { return };
    let (operation, status) = what.split_once(' ').unwrap_or((what, "refused"));
    let request = audit::Request {
        operation: operation.to_owned(),
        endpoint: visit.credentials().map_or_else(String::new, |own| own.id.uri()),
        remote_addr: visit.address.map_or_else(|| "@".to_owned(), |address| address.to_string()),
        user_agent: String::new(),
        host: String::new(),
        query_params: Default::default(),
    };
    let trail = audit::Trail::new(auditor, audit::EventType::Mesh, caller.id.uri(), request);
    trail.end(status, &format!("Denied by intention: {rule}"));
}
