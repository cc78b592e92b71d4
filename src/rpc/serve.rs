//! Serves the requests of one stream, one after the other (`spec/rpc.md` 4).

use super::budget::{Budget, SESSION_BYTES, Share};
use super::codec::{self, ValueReader};
use super::method::request_limit;
use super::service::{CallOutcome, Service};
use super::yamux::{Limits, Session};
use std::future::Future;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tribune_telemetry::limits;
use tribune_telemetry::metrics::Counter;

/// Maximum request body size of the methods that accept large requests.
pub const REQUEST_LIMIT: usize = 64 << 20;

/// Maximum request size from an unauthenticated agent.
const JOINING_LIMIT: usize = 256 << 10;

/// Maximum lifetime of a connection from an unauthenticated agent.
pub const JOINING_TIMEOUT: Duration = Duration::from_secs(60);

/// Methods for agents that have no certificate yet. They are unavailable on other connections.
const JOINING_METHODS: [&str; 2] = ["AutoEncrypt.Sign", "AutoConfig.InitialConfiguration"];

static REQUEST_ERROR: Counter = Counter::new("rpc.request_error");

/// Serves every stream of a multiplexed connection until it ends.
pub async fn session<T>(io: T, service: &Arc<dyn Service>, from: SocketAddr, budget: &Arc<Budget>, stream_share: Share)
where
    T: AsyncRead + AsyncWrite + Send + Unpin,
{
    let (session, driver) = Session::server(io, Limits::default());
    let session = session.with_stream_budget(stream_share);
    let budget = Budget::child(budget, SESSION_BYTES);
    let mut driver = pin!(driver);
    let mut streams = JoinSet::new();
    loop {
        tokio::select! {
            reason = &mut driver => {
                tracing::trace!(target: "agent.server.rpc", %from, %reason, "session ended");
                return;
            }
            stream = session.accept() => {
                let Some(stream) = stream else { return };
                let (service, share) = (service.clone(), Share::new(&budget));
                streams.spawn(async move {
                    let disconnected = stream.peer_closed();
                    log_error(from, requests(stream, disconnected, &*service, from, share, false).await);
                });
            }
            Some(_) = streams.join_next() => {}
        }
    }
}

/// Serves a connection that is one stream.
pub async fn single<T>(io: T, service: &Arc<dyn Service>, from: SocketAddr, budget: &Arc<Budget>)
where
    T: AsyncRead + AsyncWrite + Send + Unpin,
{
    let share = Share::new(&Budget::child(budget, SESSION_BYTES));
    log_error(from, requests(io, std::future::pending(), &**service, from, share, false).await);
}

/// Serves a connection from an agent that has no certificate yet, for at most `limit`.
pub async fn joining<T>(io: T, service: &Arc<dyn Service>, from: SocketAddr, budget: &Arc<Budget>, limit: Duration)
where
    T: AsyncRead + AsyncWrite + Send + Unpin,
{
    let share = Share::new(&Budget::child(budget, SESSION_BYTES));
    let served = requests(io, std::future::pending(), &**service, from, share, true);
    match timeout(limit, served).await {
        Ok(served) => log_error(from, served),
        Err(_) => limits::RPC_JOINING_TIME.exceeded(),
    }
}

/// Logs protocol errors on a stream. Closed connections are not logged.
fn log_error(from: SocketAddr, served: io::Result<()>) {
    if let Err(error) = served
        && matches!(error.kind(), ErrorKind::InvalidData)
    {
        REQUEST_ERROR.add(1);
        tracing::error!(target: "agent.server.rpc", %from, %error, "RPC error");
    }
}

/// Serves requests until the stream ends. A call is abandoned when the caller disconnects.
pub(super) async fn requests<T>(
    mut stream: T,
    disconnected: impl Future<Output = ()>,
    service: &dyn Service,
    from: SocketAddr,
    share: Share,
    joining: bool,
) -> io::Result<()>
where
    T: AsyncRead + AsyncWrite + Send + Unpin,
{
    let mut reader = ValueReader::with_budget(share);
    let mut disconnected = pin!(disconnected);
    let limit = |method: &str| if joining { JOINING_LIMIT } else { request_limit(method) };
    loop {
        let (header, body) = match reader.request(&mut stream, &limit).await {
            Ok(Some(request)) => request,
            Ok(None) => break,
            // Skip the graceful shutdown: only a reset stops a peer that is still writing.
            Err(error) => return Err(error),
        };
        let half_closed = futures::poll!(&mut disconnected).is_ready();
        let outcome = if JOINING_METHODS.contains(&header.service_method.as_str()) == joining {
            tokio::select! {
                biased;
                outcome = service.call(&header.service_method, body, from) => outcome,
                () = &mut disconnected, if !half_closed => return Ok(()),
            }
        } else {
            CallOutcome::Unknown
        };
        let last = matches!(outcome, CallOutcome::Unknown | CallOutcome::Undecodable(_));
        let response =
            codec::response(&header, &outcome).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        drop(outcome);
        reader.charge_response(response.len())?;
        stream.write_all(&response).await?;
        stream.flush().await?;
        if half_closed || last {
            break;
        }
    }
    stream.shutdown().await
}
