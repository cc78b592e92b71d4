//! Errors on the path of a connection or request, from the handshake to the upstream response.
//! They are logged, and [`ForwardError`] is also the body of the proxy's own response.

use crate::cluster::DisplayAddress;
use crate::credentials::MeshTlsError;
use crate::external_tls::CertificateError;
use crate::verifier::UntrustedPeer;
use hyper::StatusCode;
use std::borrow::Cow;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tribune_mesh::proxy_state::Address;
use tribune_tls::{ProtocolError, go_errors};

/// Why a TLS handshake failed, on either side of a connection.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The proxy's leaf certificate has not arrived yet.
    #[error("this proxy has no certificate yet")]
    NoCredentials,
    /// The TLS settings of the `mesh` entry allow no connection.
    #[error(transparent)]
    MeshTls(#[from] MeshTlsError),
    /// The exchange failed. `name` is what the server's certificate had to be valid for.
    #[error("{}", handshake_message(.source, .name))]
    Failed {
        name: Cow<'static, str>,
        /// The cause.
        source: io::Error,
    },
    /// The client presented no certificate.
    #[error("tls: client didn't provide a certificate")]
    NoClientCertificate,
    /// The server presented no certificate.
    #[error("tls: no certificate")]
    NoServerCertificate,
    /// The peer's certificate has no usable SPIFFE ID.
    #[error(transparent)]
    Untrusted(#[from] UntrustedPeer),
    /// The server has this SPIFFE ID, which is not one of the upstream's.
    #[error("unexpected peer identity {0}")]
    UnexpectedIdentity(String),
    /// The certificates for an external service could not be loaded.
    #[error(transparent)]
    Certificates(Arc<CertificateError>),
    /// The client configuration for an external service could not be built.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    /// An external service on a Unix socket has no SNI to verify.
    #[error("a Unix socket has no host name to verify: set SNI")]
    NoServerName,
    /// The SNI or host of an external service is not a DNS name or an IP address.
    #[error("invalid TLS server name: set SNI")]
    InvalidServerName,
}

impl HandshakeError {
    /// Wraps the error of a handshake in which no host name is verified.
    pub fn failed(source: io::Error) -> HandshakeError {
        HandshakeError::Failed { name: "this proxy".into(), source }
    }
}

fn handshake_message(error: &io::Error, name: &str) -> String {
    go_errors::tls_error(error).map_or_else(|| error.to_string(), |error| go_errors::error_message(error, name))
}

/// Why a listener did not accept a connection.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// The client of a local listener is on another host.
    #[error("this listener accepts connections from its own host only")]
    OtherHost,
    /// The listener's TLS settings are invalid.
    #[error("this listener has no TLS")]
    NoTls,
    /// A listener that routes by SNI is bound to a Unix socket.
    #[error("SNI routing is not supported on Unix sockets")]
    SniOnUnixSocket,
    /// The ClientHello could not be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The client closed the connection before its ClientHello was complete.
    #[error("closed before the TLS handshake")]
    Closed,
    /// The ClientHello is malformed.
    #[error("{}", go_errors::error_message(.0, ""))]
    ClientHello(#[source] rustls::Error),
    /// No listener serves this SNI.
    #[error("no listener matches SNI {0:?}")]
    UnknownSni(String),
    /// The listener selected by SNI has a mode that cannot be nested.
    #[error("an SNI listener must use mTLS or pass the connection through")]
    UnsupportedSniListener,
    /// The handshake was dropped in favor of a newer one.
    #[error("evicted because too many handshakes are pending")]
    Evicted,
    /// The handshake took longer than this.
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    /// The TLS handshake failed.
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
}

/// Why a connection to one instance failed.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The socket could not be opened.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The TLS handshake failed.
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    /// Connecting took longer than this.
    #[error("connect timed out after {0:?}")]
    Timeout(Duration),
}

/// Why no connection to a cluster is available.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The cluster has no instance left to try.
    #[error("{cluster} has no healthy instance")]
    NoHealthyInstance { cluster: String },
    /// An instance is unreachable.
    #[error("{}: {source}", DisplayAddress(.address))]
    Instance {
        address: Address,
        /// The cause.
        source: Box<DialError>,
    },
    /// The HTTP handshake failed.
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The limit on pending requests is reached.
    #[error("too many requests are waiting for a connection")]
    TooManyPending,
    /// The connection limit was reached for the whole connect timeout.
    #[error("timed out waiting for a connection")]
    PoolTimeout,
}

/// Why the proxy has no upstream response to forward.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    /// The route names no cluster that exists.
    #[error("The route has no upstream")]
    NoUpstream,
    /// The cluster's limit on concurrent requests is reached.
    #[error("{cluster} has too many requests")]
    TooManyRequests { cluster: String },
    /// No connection is available.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// Every pooled connection that was tried had been closed.
    #[error("all connections were closed")]
    ConnectionsClosed,
    /// The connection failed before the response arrived.
    #[error(transparent)]
    Reset(hyper::Error),
    /// A retry is due, but the body was not buffered.
    #[error("the request body is too large to retry")]
    BodyTooLarge,
    /// The route's timeout expired.
    #[error("Timed out waiting for a response from {cluster}")]
    Timeout { cluster: String },
    /// The upstream responded with 101, but not to a WebSocket upgrade.
    #[error("{cluster} switched to a protocol that was not requested")]
    UnexpectedUpgrade { cluster: String },
}

impl ForwardError {
    /// Returns the status of the response to the client.
    pub fn status(&self) -> StatusCode {
        match self {
            ForwardError::NoUpstream
            | ForwardError::TooManyRequests { .. }
            | ForwardError::Connect(_)
            | ForwardError::ConnectionsClosed
            | ForwardError::Reset(_) => StatusCode::SERVICE_UNAVAILABLE,
            ForwardError::BodyTooLarge | ForwardError::UnexpectedUpgrade { .. } => StatusCode::BAD_GATEWAY,
            ForwardError::Timeout { .. } => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_upstream_handshake_names_instance_and_cause() {
        let rejected = rustls::Error::InvalidCertificate(rustls::CertificateError::NotValidForName);
        let handshake = HandshakeError::Failed { name: "bank.example".into(), source: io::Error::other(rejected) };
        let address = Address::Host("bank".into(), 443);
        let error = ForwardError::from(ConnectError::Instance { address, source: Box::new(handshake.into()) });
        assert_eq!(error.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(
            error.to_string(),
            "bank:443: tls: failed to verify certificate: x509: certificate is not valid for bank.example"
        );
    }
}
