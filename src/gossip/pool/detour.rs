//! Transport for members that cannot be reached at their advertised address, as in WAN federation
//! through mesh gateways (`spec/gossip.md` 6.5).

use super::driver::Link;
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
use tribune_types::error::os_text;

/// Maximum number of packets queued for one member's connection. Further packets are dropped.
const MAX_WAITING: usize = 256;
/// Idle outgoing connections are closed after this time, before the peer's read timeout expires.
const IDLE: Duration = Duration::from_secs(100);
/// Timeout for receiving the next complete packet on an incoming connection.
const PATIENCE: Duration = Duration::from_secs(120);
/// Timeout for connecting and for each write.
const STUCK: Duration = Duration::from_secs(10);

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A type-erased connection.
pub type AnyStream = Box<dyn Duplex>;

/// The kind of traffic on a gateway connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carried {
    /// Length-prefixed gossip packets.
    Packets,
    /// One gossip stream exchange, such as a push/pull.
    Stream,
}

/// Connects to members through gateways instead of at their advertised address.
pub trait Detour: Send + Sync + 'static {
    /// Returns whether `member` must be reached through this transport.
    fn leads_to(&self, member: &str) -> bool;

    /// Opens a connection to `member` for the given kind of traffic.
    fn connect<'a>(&'a self, member: &'a str, carried: Carried) -> BoxFuture<'a, Result<AnyStream, String>>;
}

/// Outgoing packet connections through the gateway transport, by member name.
pub(super) struct Carriers {
    detour: Arc<dyn Detour>,
    log: Logger,
    lines: HashMap<Arc<str>, mpsc::Sender<Bytes>>,
}

impl Carriers {
    pub fn new(detour: Arc<dyn Detour>, log: Logger) -> Carriers {
        Carriers { detour, log, lines: HashMap::new() }
    }

    pub fn lead_to(&self, member: &str) -> bool {
        self.detour.leads_to(member)
    }

    /// Sends a packet, over a new connection if there is none.
    pub fn send(&mut self, member: Arc<str>, packet: Bytes) {
        let packet = match self.lines.get(&member).map(|line| line.try_send(packet.clone())) {
            Some(Ok(()) | Err(mpsc::error::TrySendError::Full(_))) => return,
            Some(Err(mpsc::error::TrySendError::Closed(_))) | None => packet,
        };
        self.lines.retain(|_, line| !line.is_closed());
        let (line, packets) = mpsc::channel(MAX_WAITING);
        let _ = line.try_send(packet);
        self.lines.insert(member.clone(), line);
        let (detour, log) = (self.detour.clone(), self.log);
        tokio::spawn(async move {
            if let Err(text) = carry(&*detour, &member, packets).await {
                log.debug(Layer::Memberlist, format_args!("Failed to send packets to {member}: {text}"));
            }
        });
    }
}

/// Forwards packets to a member until the connection is idle or closed.
async fn carry(detour: &dyn Detour, member: &str, mut packets: mpsc::Receiver<Bytes>) -> Result<(), String> {
    let connected = timeout(STUCK, detour.connect(member, Carried::Packets)).await;
    let (mut reader, mut writer) = split(connected.map_err(|_| "i/o timeout".to_owned())??);
    loop {
        let packet = tokio::select! {
            packet = timeout(IDLE, packets.recv()) => packet,
            // The peer never sends data, so a completed read means it closed the connection.
            _ = reader.read_u8() => return Ok(()),
        };
        let Ok(Some(packet)) = packet else { return Ok(()) };
        let written = async {
            writer.write_u32(packet.len() as u32).await?;
            writer.write_all(&packet).await?;
            writer.flush().await
        };
        let written = timeout(STUCK, written).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
        written.map_err(|error| os_text(&error))?;
    }
}

/// Receives packets from a connection until it closes. A clean close is not an error.
pub(super) async fn take_packets(link: &Link, mut stream: AnyStream, from: SocketAddr) -> io::Result<()> {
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
        let packet = timeout(PATIENCE, read).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))?;
        let Some(packet) = packet else { return Ok(()) };
        let taken = link.run(move |driver| driver.packet_of_known(from, &packet)).await;
        taken.map_err(|_| ErrorKind::NotConnected)?;
    }
}
