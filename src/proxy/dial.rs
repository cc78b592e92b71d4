//! Connects to upstream instances: opens the socket and performs the TLS handshake.

use crate::cluster::{Choice, Cluster, View};
use crate::credentials::Credentials;
use crate::error::{ConnectError, DialError, HandshakeError};
use crate::instance::Instance;
use crate::stream::{Raw, Stream};
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tribune_mesh::proxy_state::{Address, Protocol};
use tribune_telemetry::metrics;

/// Maximum number of instances tried for one connection.
const MAX_CONNECT_ATTEMPTS: usize = 4;

/// A connection to an instance.
pub struct Connected {
    /// The connection.
    pub stream: Stream,
    /// The instance that it is connected to.
    pub choice: Choice,
}

/// Connects to an instance of a cluster. If one is unreachable it tries another, which is safe
/// because nothing has been sent. Instances in `tried` are skipped, and failed ones are added to
/// it.
///
/// # Errors
/// Returns the last connect error, or an error if there is no healthy instance.
pub async fn connect(
    cluster: &Cluster,
    view: &View,
    credentials: Option<&Credentials>,
    hash: Option<u64>,
    tried: &mut Vec<Arc<Instance>>,
) -> Result<Connected, ConnectError> {
    let mut failure = None;
    for _ in 0..MAX_CONNECT_ATTEMPTS {
        let Some(choice) = cluster.choose(view, hash, tried) else { break };
        match connect_instance(cluster, view, credentials, &choice, view.config.protocol).await {
            Ok(stream) => return Ok(Connected { stream, choice }),
            Err(error) => {
                tried.push(choice.load_guard.instance().clone());
                failure = Some(error);
            }
        }
    }
    Err(failure.unwrap_or_else(|| ConnectError::NoHealthyInstance { cluster: cluster.name.clone() }))
}

/// Connects to the chosen instance.
///
/// # Errors
/// Returns an error if the instance is unreachable. The failure counts toward outlier detection.
pub async fn connect_instance(
    cluster: &Cluster,
    view: &View,
    credentials: Option<&Credentials>,
    choice: &Choice,
    protocol: Protocol,
) -> Result<Stream, ConnectError> {
    let labels = cluster.labels();
    let (started, address) = (Instant::now(), &choice.load_guard.instance().address);
    let connecting = async {
        let raw = open(address).await?;
        let Some(peer) = &choice.tier.peer else {
            return match &choice.tier.external_tls {
                Some(originator) => Ok(originator.connect(raw, address, protocol).await?),
                None => Ok(Stream::plain(raw)),
            };
        };
        let credentials = credentials.ok_or(HandshakeError::NoCredentials)?;
        Ok(credentials.connect(raw, peer.sni.clone(), &peer.ids, protocol).await?)
    };
    let limit = view.config.connect_timeout;
    let result = timeout(limit, connecting).await.unwrap_or(Err(DialError::Timeout(limit)));
    match result {
        Ok(stream) => {
            metrics::measure_since_labels("proxy.upstream.connect_time", started, &labels);
            Ok(stream)
        }
        Err(error) => {
            metrics::counter_labels("proxy.upstream.connect_failed", 1, &labels);
            cluster.record_result(view, choice, false);
            let error = ConnectError::Instance { address: address.clone(), source: Box::new(error) };
            tracing::debug!(target: "proxy", upstream = %cluster.name, %error, "failed to connect to upstream instance");
            Err(error)
        }
    }
}

/// Opens a connection without TLS.
///
/// # Errors
/// Returns the operating system's error.
pub async fn open(address: &Address) -> io::Result<Raw> {
    let stream = match address {
        Address::Tcp(address) => TcpStream::connect(address).await?,
        Address::Host(host, port) => TcpStream::connect((host.as_str(), *port)).await?,
        Address::Unix(path) => return UnixStream::connect(path).await.map(Raw::Unix),
    };
    tune(&stream);
    Ok(Raw::Tcp(stream, Vec::new()))
}

/// Idle time before the first TCP keepalive probe. The connection is dropped if probes fail for the
/// same time again.
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);

/// Enables `TCP_NODELAY` and TCP keepalive. Errors are ignored.
pub fn tune(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_TIME / 6).with_retries(6);
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
}
