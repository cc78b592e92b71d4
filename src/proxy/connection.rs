//! Handles an accepted connection: TLS handshake, authorization, and dispatch to HTTP or TCP
//! proxying.

use crate::connection_limit::ConnectionLimiter;
use crate::credentials::{Caller, Credentials};
use crate::dial;
use crate::error::{AcceptError, HandshakeError};
use crate::http;
use crate::policy::{ListenerState, Phase};
use crate::proxy::Shared;
use crate::rbac::{Authorizer, Decision};
use crate::stream::{Raw, Stream};
use crate::tunnel::{ByteCounts, copy_bidirectional};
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
pub struct Downstream {
    /// State shared by the whole proxy.
    pub shared: Arc<Shared>,
    /// Name of the listener.
    pub listener: Arc<str>,
    /// Current policy and phase of the listener.
    pub state: watch::Receiver<ListenerState>,
    /// Client address; `None` for a Unix socket.
    pub address: Option<IpAddr>,
    /// Authenticated identity; `None` on listeners without mTLS.
    pub caller: Option<Arc<Caller>>,
    /// Name of the client in logs.
    pub name: Arc<str>,
    /// Keeps shutdown waiting until the connection and all its tasks have ended.
    pub _alive: mpsc::Sender<()>,
}

impl Downstream {
    /// Returns the proxy's credentials for this listener.
    pub fn credentials(&self) -> Option<Arc<Credentials>> {
        self.state.borrow().policy.credentials.clone().or_else(|| self.shared.credentials.load_full())
    }

    /// Returns the labels for the listener's metrics.
    fn labels(&self) -> [(&str, &str); 2] {
        [("proxy", &*self.shared.name), ("listener", &*self.listener)]
    }
}

/// Serves a connection until it ends.
pub async fn receive(mut downstream: Downstream, raw: Raw, limiter: &ConnectionLimiter) {
    let stream = match open(&mut downstream, raw, limiter).await {
        Ok(stream) => stream,
        Err(error) => {
            metrics::counter_labels("proxy.handshake_failed", 1, &downstream.labels());
            let (proxy, listener, from) = (&*downstream.shared.name, &*downstream.listener, &*downstream.name);
            tracing::debug!(target: "proxy", proxy, listener, from, %error, "handshake failed");
            return;
        }
    };
    let protocol = downstream.state.borrow_and_update().policy.config.protocol;
    let authorize = if protocol.is_http() { Authorizer::any_request } else { Authorizer::connection };
    if let Some(rule) = denying_rule(&downstream, authorize) {
        return report_denied(&downstream, &rule, "connection refused");
    }
    metrics::counter_labels("proxy.connections", 1, &downstream.labels());
    if protocol.is_http() { http::serve(downstream, stream).await } else { proxy_tcp(downstream, stream).await }
}

/// Returns the name of the rule that currently denies the caller, if any.
fn denying_rule(
    downstream: &Downstream,
    authorize: for<'a> fn(&'a Authorizer, &SpiffeId) -> Decision<'a>,
) -> Option<String> {
    let policy = downstream.state.borrow().policy.clone();
    let decision = authorize(policy.authorizer.as_ref()?, &downstream.caller.as_ref()?.id);
    (!decision.allowed).then(|| decision.rule.to_owned())
}

/// Returns whether a connection comes from this host.
fn is_same_host(raw: &Raw) -> bool {
    let Raw::Tcp(stream, _) = raw else { return true };
    matches!((stream.peer_addr(), stream.local_addr()), (Ok(from), Ok(to)) if is_same_ip_or_loopback(from.ip(), to.ip()))
}

/// Matches a source address as Envoy's `SAME_IP_OR_LOOPBACK` does. Only 127.0.0.1 and ::1 count as
/// loopback.
fn is_same_ip_or_loopback(from: IpAddr, to: IpAddr) -> bool {
    let from = from.to_canonical();
    from == to.to_canonical() || from == Ipv4Addr::LOCALHOST || from == Ipv6Addr::LOCALHOST
}

/// Performs the access check or TLS handshake that the listener requires.
async fn open(downstream: &mut Downstream, mut raw: Raw, limiter: &ConnectionLimiter) -> Result<Stream, AcceptError> {
    let policy = downstream.state.borrow().policy.clone();
    match &policy.config.accept {
        Accept::Plain => Ok(Stream::plain(raw)),
        Accept::SameHost if is_same_host(&raw) => Ok(Stream::plain(raw)),
        Accept::SameHost => Err(AcceptError::OtherHost),
        Accept::Mesh(_) => accept_mtls(downstream, raw, policy.config.protocol, limiter).await,
        Accept::Tls(_) => {
            let Some(Ok(terminator)) = &policy.terminator else { return Err(AcceptError::NoTls) };
            with_handshake_limits(&policy.config, limiter, terminator.accept(raw)).await
        }
        Accept::BySni => {
            let name = with_handshake_limits(&policy.config, limiter, raw.server_name()).await?;
            let listener_state = downstream.shared.virtual_listeners.load().by_name.find(&name).cloned().flatten();
            downstream.state = listener_state.ok_or(AcceptError::UnknownSni(name))?;
            let policy = downstream.state.borrow().policy.clone();
            downstream.listener = policy.config.name.as_str().into();
            match &policy.config.accept {
                Accept::Mesh(_) => accept_mtls(downstream, raw, policy.config.protocol, limiter).await,
                Accept::Plain => Ok(Stream::plain(raw)),
                Accept::SameHost | Accept::Tls(_) | Accept::BySni => Err(AcceptError::UnsupportedSniListener),
            }
        }
    }
}

/// Runs a handshake step. Fails on timeout, or if the handshake is evicted because too many are
/// pending.
async fn with_handshake_limits<T, E: Into<AcceptError>>(
    config: &Listener,
    limiter: &ConnectionLimiter,
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, AcceptError> {
    let (limit, mut slot) = (config.handshake_timeout, limiter.begin_handshake());
    let done = tokio::select! {
        done = timeout(limit, step) => done,
        () = slot.evicted() => return Err(AcceptError::Evicted),
    };
    let Ok(result) = done else {
        limits::PROXY_HANDSHAKE_TIME.exceeded();
        return Err(AcceptError::Timeout(limit));
    };
    result.map_err(Into::into)
}

async fn accept_mtls(
    downstream: &mut Downstream,
    raw: Raw,
    protocol: Protocol,
    limiter: &ConnectionLimiter,
) -> Result<Stream, AcceptError> {
    let credentials = downstream.credentials().ok_or(HandshakeError::NoCredentials)?;
    let config = downstream.state.borrow().policy.config.clone();
    let (stream, caller) = with_handshake_limits(&config, limiter, credentials.accept(raw, protocol)).await?;
    downstream.name = match &caller.id.subject {
        Subject::Service(service) => service.as_str().into(),
        _ => caller.id.uri().into(),
    };
    downstream.caller = Some(Arc::new(caller));
    Ok(stream)
}

/// Proxies a TCP connection. The upstream is dialed immediately, because in some protocols the
/// server sends first.
async fn proxy_tcp(mut downstream: Downstream, mut stream: Stream) {
    let (shared, started) = (downstream.shared.clone(), Instant::now());
    let policy = downstream.state.borrow().policy.clone();
    let cluster = policy.routes.first().and_then(|route| route.split()?.cluster.clone());
    let failed = |error: &str| {
        let (proxy, listener, from) = (&*downstream.shared.name, &*downstream.listener, &*downstream.name);
        tracing::warn!(target: "proxy", proxy, listener, from, error, "connection closed");
    };
    let Some(cluster) = cluster else { return failed("the listener has no upstream") };
    let view = cluster.view();
    let Some(_permit) = cluster.try_acquire(|cluster| &cluster.connections, view.config.limits.connections) else {
        return failed("the upstream connection limit is reached");
    };
    let credentials = shared.credentials.load_full();
    let hash = downstream.address.map(|address| crate::cluster::hash_of(address.to_string().as_bytes()));
    let connected = match dial::connect(&cluster, &view, credentials.as_deref(), hash, &mut Vec::new()).await {
        Ok(connected) => connected,
        Err(error) => return failed(&error.to_string()),
    };
    let access_log = policy.access_log;
    drop((policy, view, credentials));
    let (mut server, mut counts) = (connected.stream, ByteCounts::default());
    let broken = tokio::select! {
        ended = copy_bidirectional(&mut stream, &mut server, &mut counts) => ended.err().map(|error| error.to_string()),
        () = until_denied(&mut downstream, Authorizer::connection) => Some("closed by the proxy".to_owned()),
    };
    let labels = cluster.labels();
    metrics::counter_labels("proxy.upstream.bytes_sent", counts.received, &labels);
    metrics::counter_labels("proxy.upstream.bytes_received", counts.sent, &labels);
    if access_log {
        let (ms, error) = (started.elapsed().as_millis() as u64, broken.as_deref().unwrap_or_default());
        tracing::info!(
            target: "proxy.access", proxy = %shared.name, listener = %downstream.listener, caller = %downstream.name, upstream = %cluster.name,
            instance = %crate::cluster::DisplayAddress(&connected.choice.load_guard.instance().address),
            received = counts.received, sent = counts.sent, ms, error, "connection"
        );
    }
}

/// Timeout for connecting to a passthrough destination.
const PASSTHROUGH_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Forwards a transparently redirected connection to its original destination outside the mesh.
pub async fn proxy_passthrough(mut downstream: Downstream, raw: Raw, to: SocketAddr) {
    let address = Address::Tcp(to);
    let opened = timeout(PASSTHROUGH_CONNECT_TIMEOUT, dial::open(&address)).await;
    let Ok(Ok(server)) = opened else {
        let proxy = &*downstream.shared.name;
        return tracing::debug!(target: "proxy", proxy, %to, "failed to connect to passthrough destination");
    };
    let (mut client, mut server, mut counts) = (Stream::plain(raw), Stream::plain(server), ByteCounts::default());
    tokio::select! {
        _ = copy_bidirectional(&mut client, &mut server, &mut counts) => {}
        () = until_denied(&mut downstream, Authorizer::connection) => {}
    }
}

/// Waits until a policy change denies the caller or the listener is closed.
pub async fn until_denied(
    downstream: &mut Downstream,
    authorize: impl for<'a> Fn(&'a Authorizer, &SpiffeId) -> Decision<'a>,
) {
    while downstream.state.changed().await.is_ok() {
        let state = downstream.state.borrow_and_update().clone();
        if state.phase == Phase::Closed {
            return;
        }
        if let (Some(authorizer), Some(caller)) = (&state.policy.authorizer, &downstream.caller) {
            let decision = authorize(authorizer, &caller.id);
            if !decision.allowed {
                return report_denied(downstream, decision.rule, "connection closed");
            }
        }
    }
}

/// Records a denial in the metrics, the log and the audit log. `what` is an operation and a
/// status, such as `connection refused`.
pub fn report_denied(downstream: &Downstream, rule: &str, what: &str) {
    let [proxy, listener] = downstream.labels();
    metrics::counter_labels("proxy.denied", 1, &[proxy, listener, ("rule", rule)]);
    if !downstream.shared.denial_throttle.allow() {
        return;
    }
    let (operation, status) = what.split_once(' ').unwrap_or((what, "refused"));
    // In a log, "connection refused" would read like a TCP error.
    let outcome = if status == "closed" { "denied and closed" } else { "denied" };
    tracing::warn!(
        target: "proxy", proxy = proxy.1, listener = listener.1, caller = %downstream.name, rule,
        "{operation} {outcome}"
    );
    let (Some(auditor), Some(caller)) = (audit::current(), &downstream.caller) else { return };
    let request = audit::Request {
        operation: operation.to_owned(),
        endpoint: downstream.credentials().map_or_else(String::new, |own| own.id.uri()),
        remote_addr: downstream.address.map_or_else(|| "@".to_owned(), |address| address.to_string()),
        user_agent: String::new(),
        host: String::new(),
        query_params: Default::default(),
    };
    let trail = audit::AuditedOperation::new(auditor, audit::EventType::Mesh, caller.id.uri(), request);
    trail.end(status, &format!("Denied by intention: {rule}"));
}
