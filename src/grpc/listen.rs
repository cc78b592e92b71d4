//! The gRPC listeners: connection limits, TLS and HTTP/2 settings.

use crate::services::{self, ServiceContext, Transport};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;
use tribune_agent::Agent;
use tribune_agent::net::listener::{Socket, Stream};
use tribune_dns::AgentSource;
use tribune_rpc::grpc_limits::await_preface;
use tribune_telemetry::limits;
use tribune_types::Result;
use tribune_types::address_slots::{AddressSlots, Slot};

/// Maximum concurrent connections, in total and per client IP. Each proxy and each cluster peer
/// uses one.
const MAX_CONNECTIONS: usize = 10_000;
const MAX_CONNECTIONS_PER_IP: usize = 1000;

/// Maximum concurrent streams per connection.
const MAX_STREAMS: u32 = 100;

/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Idle time before an HTTP/2 keepalive ping, and the timeout for its ack.
const PING_AFTER: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// Binds `ports.grpc` and `ports.grpc_tls` and serves them until `stop` is set.
///
/// # Errors
/// Returns an error if a plaintext address cannot be bound, such as `listen tcp 127.0.0.1:8502:
/// bind: address already in use`.
pub async fn serve(agent: Agent, mut stop: watch::Receiver<bool>) -> Result<JoinHandle<()>> {
    let config = agent.config();
    let mut listeners = JoinSet::new();
    let limiter = ConnectionLimiter::new(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_IP);
    for (addresses, protocol) in [(&config.grpc_addrs, "grpc"), (&config.grpc_tls_addrs, "grpc_tls")] {
        let is_tls = protocol == "grpc_tls";
        for address in addresses {
            let socket = match Socket::bind(address, addresses, &config.unix_sockets, protocol) {
                Ok(socket) => socket,
                // Servers open this port by default, so failing to bind it must not prevent
                // startup.
                Err(error) if is_tls => {
                    tracing::error!(target: "agent", %error, "failed to bind the gRPC TLS port; cluster peers and Envoy cannot connect over TLS");
                    continue;
                }
                Err(error) => return Err(error),
            };
            let agent = agent.clone();
            listeners.spawn(accept(socket, limiter.clone(), move |stream| connection(agent.clone(), stream, is_tls)));
        }
    }
    Ok(tokio::spawn(async move {
        let _ = stop.wait_for(|stop| *stop).await;
        // Proxies keep their current configuration and reconnect.
        listeners.shutdown().await;
    }))
}

/// Limits concurrent connections, in total and per client IP.
#[derive(Clone)]
struct ConnectionLimiter {
    all: Arc<Semaphore>,
    slots: AddressSlots,
    per_ip: usize,
}

impl ConnectionLimiter {
    fn new(all: usize, per_ip: usize) -> ConnectionLimiter {
        ConnectionLimiter { all: Arc::new(Semaphore::new(all)), slots: AddressSlots::default(), per_ip }
    }

    fn take(&self, stream: &Stream) -> Option<(OwnedSemaphorePermit, Option<Slot>)> {
        let slot = match stream {
            Stream::Tcp(_, client) => Some(self.slots.take(client.ip(), self.per_ip)?),
            Stream::Unix(_) => None,
        };
        Some((self.all.clone().try_acquire_owned().ok()?, slot))
    }
}

/// Runs the accept loop, closing connections that exceed the limits.
async fn accept<F>(socket: Socket, limiter: ConnectionLimiter, serve: impl Fn(Stream) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        let stream = tokio::select! {
            stream = socket.accept() => stream,
            Some(_) = connections.join_next() => continue,
        };
        let Some(permit) = limiter.take(&stream) else {
            limits::GRPC_CONNECTIONS.exceeded();
            continue;
        };
        let served = serve(stream);
        connections.spawn(async move {
            served.await;
            drop(permit);
        });
    }
}

async fn connection(agent: Agent, stream: Stream, tls: bool) {
    match stream {
        Stream::Tcp(stream, _) => serve_with_tls(agent, stream, tls).await,
        Stream::Unix(stream) => serve_with_tls(agent, stream, tls).await,
    }
}

async fn serve_with_tls(agent: Agent, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, tls: bool) {
    if !tls {
        return http(agent, stream, Transport::Plain).await;
    }
    let handshake = async {
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        // Cluster peers use a mesh SNI name. For other clients, look up the config each time
        // because a reload may add a certificate.
        let (config, transport) = match agent.tls().grpc_for_peers(hello.client_hello().server_name()) {
            Some(config) => (Some(config), Transport::PeeringTls),
            None => (agent.tls().grpc().tls, Transport::Tls),
        };
        let config = config.ok_or_else(|| io::Error::other("no certificate for the requested server name"))?;
        hello.into_stream(config).await.map(|stream| (stream, transport))
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok((stream, transport))) => http(agent, stream, transport).await,
        Ok(Err(error)) => tracing::debug!(target: "agent.grpc", %error, "TLS handshake error"),
        Err(_) => tracing::debug!(target: "agent.grpc", "TLS handshake timeout"),
    }
}

async fn http(agent: Agent, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, transport: Transport) {
    let stream = match await_preface(stream).await {
        Ok(stream) => stream,
        Err(error) => return tracing::debug!(target: "agent.grpc", %error, "no HTTP/2 preface"),
    };
    let mut server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    server
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(MAX_STREAMS);
    let context = ServiceContext { dns: AgentSource::new(agent.clone()), agent };
    let service = service_fn(move |request| {
        let response = services::route(context.clone(), request, transport);
        async move { Ok::<_, Infallible>(response.await) }
    });
    if let Err(error) = server.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(target: "agent.grpc", %error, "connection ended");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    #[tokio::test]
    async fn connection_limits_are_enforced() {
        // The total limit and the per-IP limit.
        for (all, per_ip) in [(1, 9), (9, 1)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let address = listener.local_addr().expect("an address");
            let limiter = ConnectionLimiter::new(all, per_ip);
            // Keep each connection open until the client closes it.
            let serve = |stream: Stream| async move {
                let Stream::Tcp(mut stream, _) = stream else { return };
                let _ = stream.read(&mut [0; 1]).await;
            };
            let task = tokio::spawn(accept(Socket::Tcp(listener), limiter.clone(), serve));
            let first = TcpStream::connect(address).await.expect("it listens");
            while limiter.all.available_permits() == all {
                tokio::task::yield_now().await;
            }
            let mut second = TcpStream::connect(address).await.expect("it listens");
            assert_eq!(second.read(&mut [0; 1]).await.expect("it is closed"), 0);
            drop(first);
            while limiter.all.available_permits() < all {
                tokio::task::yield_now().await;
            }
            task.abort();
        }
    }
}
