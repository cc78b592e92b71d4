//! UDP and TCP listeners, and DNS header validation (`spec/dns.md` 1).

use super::catalog::AgentSource;
use super::message::{self, HEADER_BYTES, bare_header};
use super::packets::{BatchSocket, UdpPeer};
use super::reply::Reply;
use super::resolve::{self, Outcome, Query};
use super::source::Source;
use super::{records, recursor};
use hickory_proto::op::ResponseCode;
use hickory_server::net::xfer::Protocol;
use hickory_server::server::Request;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tribune_agent::daemon::FrontendStartup;
use tribune_agent::{Agent, net::sockets};
use tribune_telemetry::limits;
use tribune_types::address_slots::AddressSlots;
use tribune_types::error::os_message;
use tribune_types::{Error, Result};

/// Maximum number of UDP queries concurrently waiting on I/O, such as an RPC or a recursor. Excess
/// queries are dropped.
const MAX_WAITING: usize = 4096;
/// Maximum number of open TCP connections. Excess connections are closed immediately.
const MAX_CONNECTIONS: usize = 1024;
/// Maximum number of open TCP connections per client IP.
const MAX_CONNECTIONS_PER_CLIENT: usize = 128;
/// Idle timeout for TCP connections.
const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(8);

/// Binds all DNS addresses of the agent and serves them until `stop` is set.
pub fn open(agent: Agent, stop: watch::Receiver<bool>) -> FrontendStartup {
    Box::pin(async move {
        let addresses = agent.config().dns_addrs.clone();
        serve(AgentSource::new(agent), &addresses, stop).await
    })
}

/// Binds `addresses`, UDP and TCP, and serves them from `source` until `stop` is set.
///
/// # Errors
/// Returns an error if an address cannot be bound, such as `listen udp ADDR: bind: address already
/// in use`.
pub async fn serve<S: Source>(
    source: S,
    addresses: &[SocketAddr],
    stop: watch::Receiver<bool>,
) -> Result<JoinHandle<()>> {
    let mut tasks = JoinSet::new();
    let waiting = Arc::new(Semaphore::new(MAX_WAITING));
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    for address in addresses {
        let bind_error = |network: &str, error: io::Error| {
            let reason = os_message(&error);
            Error::new(format!("listen {network} {address}: bind: {reason}"))
        };
        let udp = sockets::udp(*address, addresses).map_err(|error| bind_error("udp", error))?;
        let bound = udp.local_addr()?;
        let udp = Arc::new(BatchSocket::new(udp)?);
        let tcp = sockets::tcp(SocketAddr::new(address.ip(), bound.port()), addresses);
        let tcp = tcp.map_err(|error| bind_error("tcp", error))?;
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            tasks.spawn(udp_loop(udp.clone(), source.clone(), waiting.clone()));
        }
        tasks.spawn(tcp_loop(tcp, source.clone(), connections.clone()));
        for network in ["udp", "tcp"] {
            tracing::info!(target: "agent", address = %bound, network, "Started DNS server");
        }
    }
    Ok(tokio::spawn(until_stopped(tasks, stop)))
}

async fn until_stopped(mut tasks: JoinSet<()>, mut stop: watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
    tasks.shutdown().await;
}

async fn udp_loop<S: Source>(packets: Arc<BatchSocket>, source: S, waiting: Arc<Semaphore>) {
    let (mut buffer, mut queries, mut responses) = (BatchSocket::new_buffer(), Vec::new(), Vec::new());
    // Every query clones this `Arc`. Each loop has its own, to avoid contention on its reference
    // count.
    let source = Arc::new(source);
    while packets.receive(&mut buffer, &mut queries).await.is_ok() {
        for (packet, peer) in queries.drain(..) {
            let source = source.clone();
            let mut pending = Box::pin(async move { respond(&*source, packet, peer.client, Protocol::Udp).await });
            match futures::poll!(&mut pending) {
                Poll::Ready(Some(bytes)) => responses.push((bytes, peer)),
                Poll::Ready(None) => {}
                Poll::Pending => {
                    let Ok(permit) = waiting.clone().try_acquire_owned() else {
                        limits::DNS_WAITING.exceeded();
                        continue;
                    };
                    let packets = packets.clone();
                    tokio::spawn(async move {
                        if let Some(bytes) = pending.await {
                            send(&packets, &bytes, peer).await;
                        }
                        drop(permit);
                    });
                }
            }
        }
        let sent = packets.send_batch(&responses);
        for (bytes, peer) in responses.drain(..).skip(sent) {
            send(&packets, &bytes, peer).await;
        }
        tokio::task::yield_now().await;
    }
}

async fn send(packets: &BatchSocket, bytes: &[u8], peer: UdpPeer) {
    if let Err(error) = packets.send(bytes, peer).await {
        tracing::warn!(target: "agent.dns", client = %peer.client, error = %error, "failed to respond");
    }
}

async fn tcp_loop<S: Source>(listener: TcpListener, source: S, connections: Arc<Semaphore>) {
    let mut clients = JoinSet::new();
    let slots = AddressSlots::default();
    loop {
        while clients.try_join_next().is_some() {}
        let Ok((stream, client)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        };
        let client = sockets::canonical(client);
        let permits =
            connections.clone().try_acquire_owned().ok().zip(slots.take(client.ip(), MAX_CONNECTIONS_PER_CLIENT));
        let Some(permits) = permits else {
            limits::DNS_CONNECTIONS.exceeded();
            continue;
        };
        let source = source.clone();
        clients.spawn(async move {
            if let Err(error) = tcp_client(stream, client, source).await {
                tracing::trace!(target: "agent.dns", client = %client, error = %error, "connection ended");
            }
            drop(permits);
        });
    }
}

async fn tcp_client<S: Source>(mut stream: TcpStream, client: SocketAddr, source: S) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let length = with_idle_timeout(stream.read_u16()).await?;
        let mut packet = vec![0; usize::from(length)];
        with_idle_timeout(stream.read_exact(&mut packet)).await?;
        let Some(bytes) = respond(&source, packet, client, Protocol::Tcp).await else { return Ok(()) };
        let length = u16::try_from(bytes.len()).map_err(|_| io::ErrorKind::InvalidData)?;
        let framed = [&length.to_be_bytes()[..], &bytes].concat();
        with_idle_timeout(stream.write_all(&framed)).await?;
    }
}

/// Applies the idle timeout to one TCP read or write.
async fn with_idle_timeout<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match tokio::time::timeout(TCP_IDLE_TIMEOUT, step).await {
        Ok(done) => done,
        Err(_) => {
            limits::DNS_IDLE.exceeded();
            Err(io::ErrorKind::TimedOut.into())
        }
    }
}

/// Handles a packet received outside these listeners. Returns `None` if it is not a query.
pub async fn handle_packet<S: Source>(source: &S, packet: Vec<u8>, client: SocketAddr, udp: bool) -> Option<Vec<u8>> {
    respond(source, packet, client, if udp { Protocol::Udp } else { Protocol::Tcp }).await
}

/// Returns the response to a packet, or `None` to drop it.
pub(super) async fn respond<S: Source>(
    source: &S,
    packet: Vec<u8>,
    client: SocketAddr,
    protocol: Protocol,
) -> Option<Vec<u8>> {
    let (started, client) = (Instant::now(), sockets::canonical(client));
    if packet.len() < HEADER_BYTES || packet[2] & 0x80 != 0 {
        return None;
    }
    if let Some(code) = header_error(&packet) {
        return Some(bare_header(&packet, code));
    }
    let Ok(request) = Request::from_bytes(packet, client, protocol) else { return None };
    let [question] = request.queries.queries() else {
        return Some(bare_header(request.as_slice(), ResponseCode::FormErr));
    };
    let name = question.original().name().clone();
    let text = records::name_to_string(&name);
    let client_ip = message::subnet(&request).map_or(client.ip(), |subnet| subnet.addr());
    let query = Query { name, text, kind: question.query_type(), edns: request.edns.is_some(), client: client_ip };
    let settings = source.settings();
    let udp = protocol == Protocol::Udp;
    let outcome = resolve::resolve_query(source, &settings, &query).await;
    let bytes = match outcome {
        Outcome::Answer(reply) => message::encode(&request, &settings, reply, udp, true),
        Outcome::Refused => message::refused(&request, &settings),
        Outcome::NotImplemented => {
            message::encode(&request, &settings, Reply::from_code(ResponseCode::NotImp), udp, true)
        }
        Outcome::Recurse { exists } => match Box::pin(recursor::forward(&settings, request.as_slice(), udp)).await {
            Some(mut bytes) => {
                if exists && bytes[3] & 15 == ResponseCode::NXDomain.low() {
                    bytes[3] &= !15;
                }
                Some(bytes)
            }
            None => message::encode(&request, &settings, Reply::from_code(ResponseCode::ServFail), udp, false),
        },
    };
    tracing::debug!(
        target: "agent.dns",
        name = %query.text,
        r#type = %query.kind,
        class = "IN",
        latency = ?started.elapsed(),
        client = %client,
        client_network = if udp { "udp" } else { "tcp" },
        "request served from client"
    );
    bytes
}

/// Returns the error code for a header with an unsupported opcode or invalid section counts.
fn header_error(packet: &[u8]) -> Option<ResponseCode> {
    let count = |at: usize| u16::from_be_bytes([packet[at], packet[at + 1]]);
    let opcode = packet[2] >> 3 & 15;
    if opcode != 0 && opcode != 4 {
        return Some(ResponseCode::NotImp);
    }
    (count(4) != 1 || count(6) > 1 || count(8) > 1 || count(10) > 2).then_some(ResponseCode::FormErr)
}
