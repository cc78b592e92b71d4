//! Transport for members that cannot be reached at their advertised address, as in WAN federation
//! through mesh gateways (`spec/gossip.md` 6.5).

use super::driver::DriverHandle;
use crate::serf::{Layer, Logger};
use crate::wire::MAX_PACKET;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tribune_telemetry::limits;
use tribune_types::error::os_message;

/// Maximum number of packets queued for one member's connection. Further packets are dropped.
const MAX_QUEUED_PACKETS: usize = 256;
/// Idle outgoing connections are closed after this time, before the peer's read timeout expires.
const IDLE_TIMEOUT: Duration = Duration::from_secs(100);
/// Timeout for receiving the next complete packet on an incoming connection.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for connecting and for each write.
const IO_TIMEOUT: Duration = Duration::from_secs(10);

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A type-erased connection.
pub type AnyStream = Box<dyn Duplex>;

/// The kind of traffic on a gateway connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficKind {
    /// Length-prefixed gossip packets.
    Packets,
    /// One gossip stream exchange, such as a push/pull.
    Stream,
}

/// Connects to members through gateways instead of at their advertised address.
pub trait GatewayTransport: Send + Sync + 'static {
    /// Returns whether `member` must be reached through this transport.
    fn routes_to(&self, member: &str) -> bool;

    /// Opens a connection to `member` for the given kind of traffic.
    fn connect<'a>(&'a self, member: &'a str, traffic: TrafficKind) -> BoxFuture<'a, io::Result<AnyStream>>;
}

/// Outgoing packet connections through the gateway transport, by member name.
pub(super) struct PacketConnections {
    transport: Arc<dyn GatewayTransport>,
    log: Logger,
    senders: HashMap<Arc<str>, mpsc::Sender<Bytes>>,
}

impl PacketConnections {
    pub fn new(transport: Arc<dyn GatewayTransport>, log: Logger) -> PacketConnections {
        PacketConnections { transport, log, senders: HashMap::new() }
    }

    pub fn routes_to(&self, member: &str) -> bool {
        self.transport.routes_to(member)
    }

    /// Sends a packet, over a new connection if there is none.
    pub fn send(&mut self, member: Arc<str>, packet: Bytes) {
        let packet = match self.senders.get(&member).map(|sender| sender.try_send(packet.clone())) {
            Some(Ok(()) | Err(mpsc::error::TrySendError::Full(_))) => return,
            Some(Err(mpsc::error::TrySendError::Closed(_))) | None => packet,
        };
        self.senders.retain(|_, sender| !sender.is_closed());
        let (sender, packets) = mpsc::channel(MAX_QUEUED_PACKETS);
        let _ = sender.try_send(packet);
        self.senders.insert(member.clone(), sender);
        let (transport, log) = (self.transport.clone(), self.log);
        tokio::spawn(async move {
            if let Err(error) = forward_packets(&*transport, &member, packets).await {
                log.debug(Layer::Memberlist, format_args!("Failed to send packets to {member}: {error}"));
            }
        });
    }
}

/// Why packets could not be forwarded to a member.
#[derive(Debug, thiserror::Error)]
enum ForwardError {
    /// The transport could not open a connection.
    #[error(transparent)]
    Connect(io::Error),
    /// The connection was not opened in time.
    #[error("i/o timeout")]
    ConnectTimeout,
    /// A packet could not be written.
    #[error("{}", os_message(.0))]
    Write(#[source] io::Error),
}

/// Forwards packets to a member until the connection is idle or closed.
async fn forward_packets(
    transport: &dyn GatewayTransport,
    member: &str,
    mut packets: mpsc::Receiver<Bytes>,
) -> Result<(), ForwardError> {
    let connected = timeout(IO_TIMEOUT, transport.connect(member, TrafficKind::Packets)).await;
    let (mut reader, mut writer) =
        split(connected.map_err(|_| ForwardError::ConnectTimeout)?.map_err(ForwardError::Connect)?);
    loop {
        let packet = tokio::select! {
            packet = timeout(IDLE_TIMEOUT, packets.recv()) => packet,
            // The peer never sends data, so a completed read means it closed the connection.
            _ = reader.read_u8() => return Ok(()),
        };
        let Ok(Some(packet)) = packet else { return Ok(()) };
        let written = async {
            writer.write_u32(packet.len() as u32).await?;
            writer.write_all(&packet).await?;
            writer.flush().await
        };
        let written = timeout(IO_TIMEOUT, written).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
        written.map_err(ForwardError::Write)?;
    }
}

/// Receives packets from a connection until it closes. A clean close is not an error.
pub(super) async fn receive_packets(
    driver_handle: &DriverHandle,
    mut stream: AnyStream,
    from: SocketAddr,
) -> io::Result<()> {
    loop {
        let read = async {
            let len = match stream.read_u32().await {
                Ok(len) => len as usize,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
                Err(error) => return Err(error),
            };
            if len > MAX_PACKET {
                limits::GOSSIP_PACKET.exceeded();
                return Err(io::Error::new(ErrorKind::InvalidData, format!("packet of {len} bytes is too large")));
            }
            let mut packet = vec![0; len];
            stream.read_exact(&mut packet).await?;
            Ok(Some(packet))
        };
        let packet = timeout(READ_TIMEOUT, read).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))?;
        let Some(packet) = packet else { return Ok(()) };
        let delivered = driver_handle.run(move |driver| driver.authenticated_packet(from, &packet)).await;
        delivered.map_err(|_| ErrorKind::NotConnected)?;
    }
}
