//! TLS and mTLS on the RPC port (`spec/rpc.md` 1, 2): upgrade by type byte, native TLS with ALPN,
//! auto-encrypt connections without a client certificate, and the role that a certificate proves.

use super::port;
use super::security::{Accepted, AnyStream, Security, Trust, announces_tls};
use futures::future::BoxFuture;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig, ServerConnection};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tribune_env::net::TcpStream;
use tribune_telemetry::metrics::Counter;
use tribune_tls::{Configurator, GOSSIP_PACKETS, GOSSIP_STREAM, go_errors, native_kind};

/// Type byte that announces a TLS handshake. The protocol's type byte follows inside TLS.
const UPGRADE: u8 = 3;

/// Announces a handshake without a client certificate.
const JOINING: u8 = 7;

static REFUSED: Counter = Counter::new("rpc.tls.refused");

/// TLS transport security that follows the current TLS configuration.
pub struct TlsSecurity {
    tls: Arc<Configurator>,
}

impl TlsSecurity {
    /// Creates the transport security from a TLS configurator.
    pub fn new(tls: Arc<Configurator>) -> TlsSecurity {
        TlsSecurity { tls }
    }

    async fn dial(&self, stream: TcpStream, to: SocketAddr, datacenter: &str) -> io::Result<AnyStream> {
        match self.tls.outgoing(datacenter, to.ip()) {
            Some(tls_config) => connect(stream, UPGRADE, tls_config).await,
            None => Ok(Box::new(stream)),
        }
    }

    /// Performs the TLS handshake and reads the inner type byte.
    async fn upgrade(&self, stream: TcpStream) -> io::Result<Option<Accepted>> {
        let Some(config) = self.tls.internal_rpc().tls else {
            return reject("TLS connection attempted, server not configured for TLS");
        };
        let mut stream = accept_tls(config, stream).await?;
        let kind = stream.read_u8().await?;
        if announces_tls(kind) {
            return reject("TLS connection attempting to establish inner TLS connection");
        }
        Ok(Some(self.with_trust(kind, stream)))
    }

    async fn join(&self, stream: TcpStream) -> io::Result<Option<Accepted>> {
        let Some(config) = self.tls.insecure_incoming() else {
            return reject("this server does not issue certificates: auto_encrypt and auto_config are disabled");
        };
        let stream = accept_tls(config, stream).await?;
        Ok(Some(Accepted { kind: port::SINGLE, stream: Box::new(stream), trust: Trust::Joining }))
    }

    /// Accepts a connection that starts with a TLS record. ALPN selects the protocol.
    async fn native(&self, first: u8, stream: TcpStream) -> io::Result<Option<Accepted>> {
        let Some(config) = self.tls.native() else {
            return reject("TLS connection attempted, server not configured for TLS");
        };
        let stream = accept_tls(config, ReplayFirstByte { first: Some(first), stream }).await?;
        let connection: &ServerConnection = stream.get_ref().1;
        match connection.alpn_protocol().and_then(native_kind) {
            Some(GOSSIP_PACKETS | GOSSIP_STREAM)
                if !self.tls.is_from_operator(connection.peer_certificates().unwrap_or_default()) =>
            {
                reject("WAN gossip is not accepted with a certificate signed by the built-in CA")
            }
            Some(kind) => Ok(Some(self.with_trust(kind, stream))),
            None => reject("TLS connection did not negotiate a supported ALPN protocol"),
        }
    }

    /// Derives the trust level of a TLS connection from its client certificate.
    fn with_trust<T>(&self, kind: u8, stream: TlsStream<T>) -> Accepted
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let connection: &ServerConnection = stream.get_ref().1;
        let trust = match self.tls.authorize_server(connection.peer_certificates().unwrap_or_default()) {
            Ok(()) => Trust::Server,
            Err(reason) => Trust::Client(reason.to_string()),
        };
        Accepted { kind, stream: Box::new(stream), trust }
    }
}

/// Sends the type byte and performs the client handshake.
async fn connect(
    mut stream: TcpStream,
    kind: u8,
    (config, name): (Arc<ClientConfig>, ServerName<'static>),
) -> io::Result<AnyStream> {
    stream.write_all(&[kind]).await?;
    let expected = name.to_str().into_owned();
    match TlsConnector::from(config).connect(name, stream).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => Err(to_go_error(error, &expected)),
    }
}

async fn accept_tls<T>(config: Arc<ServerConfig>, stream: T) -> io::Result<TlsStream<T>>
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    TlsAcceptor::from(config).accept(stream).await.map_err(|error| {
        REFUSED.add(1);
        to_go_error(error, "")
    })
}

fn reject(message: &str) -> io::Result<Option<Accepted>> {
    REFUSED.add(1);
    Err(io::Error::new(ErrorKind::InvalidData, message))
}

/// Rewrites a TLS error to match Go's message.
pub(super) fn to_go_error(error: io::Error, name: &str) -> io::Error {
    let text = go_errors::tls_error(&error).map(|failed| go_errors::error_message(failed, name));
    text.map(|text| io::Error::new(ErrorKind::InvalidData, text)).unwrap_or(error)
}

impl Security for TlsSecurity {
    fn dialed<'a>(
        &'a self,
        stream: TcpStream,
        to: SocketAddr,
        datacenter: &'a str,
    ) -> BoxFuture<'a, io::Result<AnyStream>> {
        Box::pin(self.dial(stream, to, datacenter))
    }

    fn accepted<'a>(
        &'a self,
        first: u8,
        stream: TcpStream,
        _from: SocketAddr,
    ) -> BoxFuture<'a, io::Result<Option<Accepted>>> {
        Box::pin(async move {
            match first {
                UPGRADE => self.upgrade(stream).await,
                JOINING => self.join(stream).await,
                first if announces_tls(first) => self.native(first, stream).await,
                _ if self.tls.internal_rpc().verify => reject("Non-TLS connection attempted with VerifyIncoming set"),
                kind => Ok(Some(Accepted { kind, stream: Box::new(stream), trust: Trust::Server })),
            }
        })
    }
}

/// Transport security of an agent that requests its first certificate. It accepts no connections.
pub struct BootstrapSecurity {
    tls: Arc<Configurator>,
}

impl BootstrapSecurity {
    /// Creates the transport security from a TLS configurator.
    pub fn new(tls: Arc<Configurator>) -> BootstrapSecurity {
        BootstrapSecurity { tls }
    }
}

impl Security for BootstrapSecurity {
    fn dialed<'a>(
        &'a self,
        stream: TcpStream,
        to: SocketAddr,
        _datacenter: &'a str,
    ) -> BoxFuture<'a, io::Result<AnyStream>> {
        Box::pin(async move {
            match self.tls.bootstrap_outgoing(to.ip()) {
                Some(tls_config) => connect(stream, JOINING, tls_config).await,
                None => {
                    Err(io::Error::new(ErrorKind::Unsupported, "this agent is not configured to request certificates"))
                }
            }
        })
    }

    fn accepted<'a>(
        &'a self,
        _first: u8,
        _stream: TcpStream,
        _from: SocketAddr,
    ) -> BoxFuture<'a, io::Result<Option<Accepted>>> {
        Box::pin(std::future::ready(Ok(None)))
    }
}

/// A stream that replays its already consumed first byte.
struct ReplayFirstByte {
    first: Option<u8>,
    stream: TcpStream,
}

impl AsyncRead for ReplayFirstByte {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if into.remaining() > 0
            && let Some(first) = self.first.take()
        {
            into.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, into)
    }
}

impl AsyncWrite for ReplayFirstByte {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
