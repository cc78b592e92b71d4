//! UDP and TCP listeners, and DNS header validation (`spec/dns.md` 1).

use super::catalog::AgentSource;
use super::message::{self, HEADER, bare_header};
use super::packets::{Asker, Packets};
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
use tribune_agent::daemon::Opening;
use tribune_agent::{Agent, sockets};
use tribune_telemetry::limits;
use tribune_types::address_slots::AddressSlots;
use tribune_types::error::os_text;
use tribune_types::{Error, Result};

/// Maximum number of UDP queries concurrently waiting on I/O, such as an RPC or a recursor. Excess
/// queries are dropped.
const MAX_WAITING: usize = 4096;
/// Maximum number of open TCP connections. Excess connections are closed immediately.
const MAX_CONNECTIONS: usize = 1024;
/// Maximum number of open TCP connections per client IP.
const MAX_CONNECTIONS_PER_CLIENT: usize = 128;
/// Idle timeout for TCP connections.
const TCP_IDLE: Duration = Duration::from_secs(8);

/// Binds all DNS addresses of the agent and serves them until `stop` is set.
pub fn open(agent: Agent, stop: watch::Receiver<bool>) -> Opening {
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
        let failed = |network: &str, error: io::Error| {
            let reason = os_text(&error);
            Error::new(format!("listen {network} {address}: bind: {reason}"))
        };
        let udp = sockets::udp(*address, addresses).map_err(|error| failed("udp", error))?;
        let bound = udp.local_addr()?;
        let udp = Arc::new(Packets::new(udp)?);
        let tcp = sockets::tcp(SocketAddr::new(address.ip(), bound.port()), addresses);
        let tcp = tcp.map_err(|error| failed("tcp", error))?;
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

async fn udp_loop<S: Source>(packets: Arc<Packets>, source: S, waiting: Arc<Semaphore>) {
    let (mut room, mut questions, mut answers) = (Packets::room(), Vec::new(), Vec::new());
    // Every query clones this `Arc`. Each loop has its own, to avoid contention on the reference
    // count.
    let source = Arc::new(source);
    while packets.receive(&mut room, &mut questions).await.is_ok() {
        for (packet, asker) in questions.drain(..) {
            let source = source.clone();
            let mut pending = Box::pin(async move { answer(&*source, packet, asker.client, Protocol::Udp).await });
            match futures::poll!(&mut pending) {
                Poll::Ready(Some(bytes)) => answers.push((bytes, asker)),
                Poll::Ready(None) => {}
                Poll::Pending => {
                    let Ok(permit) = waiting.clone().try_acquire_owned() else {
                        limits::DNS_WAITING.exceeded();
                        continue;
                    };
                    let packets = packets.clone();
                    tokio::spawn(async move {
                        if let Some(bytes) = pending.await {
                            send(&packets, &bytes, asker).await;
                        }
                        drop(permit);
                    });
                }
            }
        }
        let sent = packets.send_together(&answers);
        for (bytes, asker) in answers.drain(..).skip(sent) {
            send(&packets, &bytes, asker).await;
        }
        tokio::task::yield_now().await;
    }
}

async fn send(packets: &Packets, bytes: &[u8], asker: Asker) {
    if let Err(error) = packets.send(bytes, asker).await {
        tracing::warn!(target: "agent.dns", client = %asker.client, error = %error, "failed to respond");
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
        let client = sockets::plain(client);
        let place =
            connections.clone().try_acquire_owned().ok().zip(slots.take(client.ip(), MAX_CONNECTIONS_PER_CLIENT));
        let Some(place) = place else {
            limits::DNS_CONNECTIONS.exceeded();
            continue;
        };
        let source = source.clone();
        clients.spawn(async move {
            if let Err(error) = tcp_client(stream, client, source).await {
                tracing::trace!(target: "agent.dns", client = %client, error = %error, "connection ended");
            }
            drop(place);
        });
    }
}

async fn tcp_client<S: Source>(mut stream: TcpStream, client: SocketAddr, source: S) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let length = in_time(stream.read_u16()).await?;
        let mut packet = vec![0; usize::from(length)];
        in_time(stream.read_exact(&mut packet)).await?;
        let Some(bytes) = answer(&source, packet, client, Protocol::Tcp).await else { return Ok(()) };
        let length = u16::try_from(bytes.len()).map_err(|_| io::ErrorKind::InvalidData)?;
        let framed = [&length.to_be_bytes()[..], &bytes].concat();
        in_time(stream.write_all(&framed)).await?;
    }
}

/// Applies the idle timeout to one TCP read or write.
async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match tokio::time::timeout(TCP_IDLE, step).await {
        Ok(done) => done,
        Err(_) => {
            limits::DNS_IDLE.exceeded();
            Err(io::ErrorKind::TimedOut.into())
        }
    }
}

/// Handles a packet received outside these listeners. Returns `None` if it is not a query.
pub async fn answer_packet<S: Source>(source: &S, packet: Vec<u8>, client: SocketAddr, udp: bool) -> Option<Vec<u8>> {
    answer(source, packet, client, if udp { Protocol::Udp } else { Protocol::Tcp }).await
}

/// Returns the response to a packet, or `None` to drop it.
pub(super) async fn answer<S: Source>(
    source: &S,
    packet: Vec<u8>,
    client: SocketAddr,
    protocol: Protocol,
) -> Option<Vec<u8>> {
    let (started, client) = (Instant::now(), sockets::plain(client));
    if packet.len() < HEADER || packet[2] & 0x80 != 0 {
        return None;
    }
    if let Some(code) = refuse_header(&packet) {
        return Some(bare_header(&packet, code));
    }
    let Ok(request) = Request::from_bytes(packet, client, protocol) else { return None };
    let [question] = request.queries.queries() else {
        return Some(bare_header(request.as_slice(), ResponseCode::FormErr));
    };
    let name = question.original().name().clone();
    let text = records::text(&name);
    let client_ip = message::subnet(&request).map_or(client.ip(), |subnet| subnet.addr());
    let query = Query { name, text, kind: question.query_type(), edns: request.edns.is_some(), client: client_ip };
    let settings = source.settings();
    let udp = protocol == Protocol::Udp;
    let outcome = resolve::answer(source, &settings, &query).await;
    let bytes = match outcome {
        Outcome::Answer(reply) => message::encode(&request, &settings, reply, udp, true),
        Outcome::Refused => message::refused(&request, &settings),
        Outcome::NotImplemented => message::encode(&request, &settings, Reply::code(ResponseCode::NotImp), udp, true),
        Outcome::Recurse { exists } => match Box::pin(recursor::forward(&settings, request.as_slice(), udp)).await {
            Some(mut bytes) => {
                if exists && bytes[3] & 15 == ResponseCode::NXDomain.low() {
                    bytes[3] &= !15;
                }
                Some(bytes)
            }
            None => message::encode(&request, &settings, Reply::code(ResponseCode::ServFail), udp, false),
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
fn refuse_header(packet: &[u8]) -> Option<ResponseCode> {
    let count = |at: usize| u16::from_be_bytes([packet[at], packet[at + 1]]);
    let opcode = packet[2] >> 3 & 15;
    if opcode != 0 && opcode != 4 {
        return Some(ResponseCode::NotImp);
    }
    (count(4) != 1 || count(6) > 1 || count(8) > 1 || count(10) > 2).then_some(ResponseCode::FormErr)
}
