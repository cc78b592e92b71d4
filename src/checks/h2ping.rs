//! h2ping checks: an HTTP/2 PING and its acknowledgement (`spec/services-and-checks.md` 4, h2ping).

use super::dial::{self, ConnectError, TlsOptions};
use super::grpc::h2_message;
use super::runner::{Outcome, Probe};
use super::tls::{Alpn, CheckTls};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout_at};
use tribune_types::CheckStatus;

/// Why an h2ping check failed.
#[derive(Debug, thiserror::Error)]
enum PingError {
    /// The server is unreachable.
    #[error("Failed to dial to {address}: {source}")]
    Connect {
        address: String,
        /// The cause.
        source: ConnectError,
    },
    /// The HTTP/2 handshake failed.
    #[error("Failed to create client connection {}", h2_message(.0))]
    Preface(#[source] h2::Error),
    /// The connection ended before the acknowledgement.
    #[error("HTTP2 ping failed: {}", h2_message(.0))]
    Ping(#[source] h2::Error),
    /// No acknowledgement arrived before the deadline.
    #[error("HTTP2 ping failed: context deadline exceeded")]
    Timeout,
}

/// A server to ping.
pub struct H2Ping {
    /// `host:port`.
    pub address: String,
    /// TLS settings, or `None` for h2c with prior knowledge.
    pub tls: Option<(TlsOptions, Arc<CheckTls>)>,
    /// Time limit of a run.
    pub timeout: Duration,
}

impl Probe for H2Ping {
    fn run<'a>(&'a self, report: &'a mut (dyn FnMut(Outcome) + Send)) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            report(match self.check().await {
                Ok(()) => Outcome::new(CheckStatus::Passing, "HTTP2 ping was successful"),
                Err(error) => Outcome::critical(error.to_string()),
            });
        })
    }
}

impl H2Ping {
    async fn check(&self) -> Result<(), PingError> {
        let deadline = Instant::now() + self.timeout;
        let connect_error = |source: ConnectError| PingError::Connect { address: self.address.clone(), source };
        let stream = dial::tcp(&self.address, deadline).await.map_err(|error| connect_error(error.into()))?;
        let timed_out = |_| PingError::Timeout;
        let Some((options, tls)) = &self.tls else {
            return timeout_at(deadline, ping(stream)).await.map_err(timed_out)?;
        };
        let host = dial::host_of(&self.address);
        let stream = dial::handshake(stream, host, options, Alpn::H2, tls, deadline)
            .await
            .map_err(|error| connect_error(error.into()))?;
        timeout_at(deadline, ping(stream)).await.map_err(timed_out)?
    }
}

async fn ping<S: AsyncRead + AsyncWrite + Unpin>(stream: S) -> Result<(), PingError> {
    let (_sender, mut connection) = h2::client::handshake::<S>(stream)
        .await
        .map(|(sender, connection): (h2::client::SendRequest<Bytes>, _)| (sender, connection))
        .map_err(PingError::Preface)?;
    let mut pings = connection.ping_pong().expect("first call of ping_pong on this connection");
    tokio::select! {
        biased;
        acknowledged = pings.ping(h2::Ping::opaque()) => acknowledged.map(|_| ()).map_err(PingError::Ping),
        ended = connection => Err(PingError::Ping(ended.err().unwrap_or_else(|| h2::Reason::NO_ERROR.into()))),
    }
}
