//! The RPC listener: connection limits, and protocol selection by the first byte (`spec/rpc.md` 1).

use super::budget::{Budget, EXEMPT_STREAMS, PORT_BYTES, PORT_STREAMS, Share};
use super::security::{Accepted, AnyStream, Plain, Security, Trust};
use super::service::Service;
use super::{links, serve, snapshot, subscribe};
use futures::future::BoxFuture;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tribune_env::net::{TcpListener, TcpStream};
use tribune_telemetry::limits;
use tribune_telemetry::metrics::Counter;
use tribune_types::address_slots::AddressSlots;

/// One stream of requests on the connection itself.
pub(super) const SINGLE: u8 = 0;
/// A yamux session.
pub(super) const MULTI: u8 = 4;
/// One snapshot exchange.
pub(super) const SNAPSHOT: u8 = 5;
/// HTTP/2 with event streams.
const GRPC: u8 = 8;
/// Raft link between Tribune servers. Consul closes such a connection.
pub(super) const RAFT_LINK: u8 = 16;

/// WAN gossip packets that arrive through a mesh gateway.
const GOSSIP_PACKETS: u8 = tribune_tls::GOSSIP_PACKETS;
/// A WAN gossip stream that arrives through a mesh gateway.
const GOSSIP_STREAM: u8 = tribune_tls::GOSSIP_STREAM;

/// Backoff after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A timeout that effectively never expires.
const NO_TIMEOUT: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Idle time before the first TCP keepalive probe, and the interval between probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

static ACCEPTED: Counter = Counter::new("rpc.accept_conn");

/// Limits of the port; 0 connections means no limit.
#[derive(Clone, Debug)]
pub struct PortLimits {
    /// Timeout for the type byte and the TLS handshake (`limits.rpc_handshake_timeout`); 0 disables
    /// it.
    pub handshake_timeout: Duration,
    /// Connections per source address (`limits.rpc_max_conns_per_client`);
    /// [`Port::max_conns_per_client`] changes it.
    pub max_conns_per_client: usize,
    /// Serve event streams (`rpc.enable_streaming`).
    pub streaming: bool,
}

impl Default for PortLimits {
    fn default() -> Self {
        PortLimits { handshake_timeout: Duration::from_secs(5), max_conns_per_client: 100, streaming: true }
    }
}

/// A bound RPC listener.
pub struct Port {
    listener: TcpListener,
    limits: PortLimits,
    max_conns_per_client: Arc<AtomicUsize>,
    security: Arc<dyn Security>,
}

/// Binds the port.
///
/// # Errors
/// Returns an error if the address cannot be bound.
pub fn listen(address: SocketAddr, limits: PortLimits) -> BoxFuture<'static, io::Result<Port>> {
    Box::pin(async move {
        let listener = TcpListener::bind(address)?;
        let max_conns_per_client = Arc::new(AtomicUsize::new(limits.max_conns_per_client));
        Ok(Port { listener, limits, max_conns_per_client, security: Arc::new(Plain) })
    })
}

impl Port {
    /// Sets the transport security for accepted connections.
    pub fn with_security(mut self, security: Arc<dyn Security>) -> Port {
        self.security = security;
        self
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.listener.local_addr().expect("a bound listener has an address")
    }

    /// Returns a handle for changing the per-address connection limit at runtime.
    pub fn max_conns_per_client(&self) -> Arc<AtomicUsize> {
        self.max_conns_per_client.clone()
    }

    /// Serves connections until `stop` becomes true or its sender is dropped, then aborts them all.
    pub fn serve(self, service: Arc<dyn Service>, mut stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Port { listener, limits, max_conns_per_client, security } = self;
            let budget = Budget::for_port(PORT_BYTES);
            let streams = Budget::new(PORT_STREAMS, EXEMPT_STREAMS, &limits::RPC_PORT_STREAMS);
            let events = subscribe::Streams::new(service.clone(), limits.streaming);
            let context = Arc::new(ConnectionContext {
                limits,
                max_conns_per_client,
                security,
                service,
                events,
                budget,
                streams,
            });
            let slots = AddressSlots::default();
            let mut connections = JoinSet::new();
            loop {
                let accepted = tokio::select! {
                    accepted = listener.accept() => accepted,
                    Some(_) = connections.join_next() => continue,
                    _ = stop.wait_for(|stop| *stop) => break,
                };
                match accepted {
                    Ok((stream, from)) => match slots.take(from.ip(), context.max_conns_per_client.load(Relaxed)) {
                        Some(slot) => {
                            let context = context.clone();
                            connections.spawn(async move {
                                let _slot = slot;
                                serve_connection(&context, stream, from).await;
                            });
                        }
                        None => {
                            limits::RPC_CONNECTIONS.exceeded();
                            tracing::error!(
                                target: "agent.server.rpc",
                                %from,
                                "rejecting RPC conn from because rpc_max_conns_per_client exceeded",
                            );
                        }
                    },
                    Err(error) => {
                        tracing::error!(target: "agent.server.rpc", %error, "failed to accept RPC conn");
                        tokio::time::sleep(ACCEPT_BACKOFF).await;
                    }
                }
            }
            connections.shutdown().await;
        })
    }
}

/// State shared by all connections.
struct ConnectionContext {
    limits: PortLimits,
    max_conns_per_client: Arc<AtomicUsize>,
    security: Arc<dyn Security>,
    service: Arc<dyn Service>,
    events: Arc<subscribe::Streams>,
    budget: Arc<Budget>,
    /// Stream budget of all yamux sessions and gRPC connections.
    streams: Arc<Budget>,
}

async fn serve_connection(context: &ConnectionContext, stream: TcpStream, from: SocketAddr) {
    ACCEPTED.add(1);
    set_socket_options(&stream);
    let limit = match context.limits.handshake_timeout {
        Duration::ZERO => NO_TIMEOUT,
        limit => limit,
    };
    let Accepted { kind, stream, trust } = match timeout(limit, handshake(context, stream, from)).await {
        Ok(Ok(Some(accepted))) => accepted,
        Ok(Ok(None)) => return,
        Ok(Err(error)) => {
            if error.kind() != ErrorKind::UnexpectedEof {
                tracing::error!(target: "agent.server.rpc", %from, %error, "failed to read byte");
            }
            return;
        }
        Err(_) => {
            limits::RPC_HANDSHAKE_TIME.exceeded();
            tracing::error!(target: "agent.server.rpc", %from, error = "i/o timeout", "failed to read byte");
            return;
        }
    };
    match (kind, trust) {
        (_, Trust::Joining) => {
            serve::joining(stream, &context.service, from, &context.budget, serve::JOINING_TIMEOUT).await
        }
        (RAFT_LINK, Trust::Client(reason)) => tracing::warn!(target: "agent.server.rpc", %from, "{reason}"),
        (GOSSIP_PACKETS, _) => context.service.gossip(stream, from, true).await,
        (GOSSIP_STREAM, _) => context.service.gossip(stream, from, false).await,
        (kind, _) => serve_protocol(context, kind, stream, from).await,
    }
}

async fn serve_protocol(context: &ConnectionContext, kind: u8, stream: AnyStream, from: SocketAddr) {
    match kind {
        SINGLE => serve::single(stream, &context.service, from, &context.budget).await,
        MULTI => serve::session(stream, &context.service, from, &context.budget, Share::new(&context.streams)).await,
        SNAPSHOT => snapshot::serve(stream, &*context.service, from).await,
        GRPC => context.events.clone().serve(stream, from, Share::new(&context.streams)).await,
        RAFT_LINK => links::serve(stream, &*context.service, from).await,
        other => tracing::error!(target: "agent.server.rpc", byte = other, %from, "unrecognized RPC byte"),
    }
}

/// Reads the first byte and performs the TLS handshake if it announces one.
async fn handshake(
    context: &ConnectionContext,
    mut stream: TcpStream,
    from: SocketAddr,
) -> io::Result<Option<Accepted>> {
    let first = stream.read_u8().await?;
    context.security.accepted(first, stream, from).await
}

/// Enables `TCP_NODELAY` and TCP keepalive.
pub(super) fn set_socket_options(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let _ = stream.set_keepalive(KEEPALIVE_INTERVAL);
}
