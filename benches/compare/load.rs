//! The load generator: keep-alive connections, one request in flight each, a latency histogram.

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

/// Latencies in buckets of 1/16 of a power of two, nanoseconds.
#[derive(Clone)]
pub struct Histogram {
    buckets: Vec<u64>,
    count: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Histogram { buckets: vec![0; 64 * 16], count: 0 }
    }
}

impl Histogram {
    /// Records one latency sample.
    pub fn record(&mut self, latency: Duration) {
        let nanos = (latency.as_nanos() as u64).max(16);
        let power = nanos.ilog2() as usize;
        let part = (nanos >> (power - 4)) as usize & 15;
        self.buckets[power * 16 + part] += 1;
        self.count += 1;
    }

    fn merge(&mut self, other: &Histogram) {
        for (bucket, other_bucket) in self.buckets.iter_mut().zip(&other.buckets) {
            *bucket += other_bucket;
        }
        self.count += other.count;
    }

    /// Returns the number of samples.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the latency in milliseconds at quantile `share` (0 to 1).
    pub fn quantile_ms(&self, share: f64) -> f64 {
        let rank = (self.count as f64 * share).ceil() as u64;
        let mut seen = 0;
        for (bucket, count) in self.buckets.iter().enumerate() {
            seen += count;
            if seen >= rank.max(1) {
                let (power, part) = (bucket / 16, bucket % 16);
                return ((16 + part as u64) << (power.max(4) - 4)) as f64 / 1e6;
            }
        }
        0.0
    }
}

/// The result of a load run.
#[derive(Clone, Default)]
pub struct Outcome {
    /// Successful requests per second.
    pub per_second: f64,
    /// Latencies of the successful requests.
    pub latency: Histogram,
    /// Number of failed requests.
    pub failures: u64,
}

/// Both directions of a connection, plain or TLS.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// One keep-alive HTTP connection.
pub struct Connection {
    stream: Box<dyn Duplex>,
    buffer: Vec<u8>,
}

impl Connection {
    /// Connects to `address`.
    pub async fn open(address: &str) -> std::io::Result<Connection> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Connection { stream: Box::new(stream), buffer: Vec::with_capacity(16 << 10) })
    }

    /// Connects from the source address of client `number`.
    pub async fn open_as(number: usize, address: &str) -> std::io::Result<Connection> {
        // Touch the buffer now so that its page faults are not measured. It fits one watcher
        // response.
        Ok(Connection { stream: Box::new(connect_as(number, address).await?), buffer: vec![1; 4 << 10] })
    }

    /// Connects, using TLS if `tls` is set.
    async fn open_with(address: &str, tls: Option<&Arc<ClientConfig>>) -> std::io::Result<Connection> {
        let connection = Connection::open(address).await?;
        match tls {
            Some(config) => connection.start_tls(config).await,
            None => Ok(connection),
        }
    }

    /// Upgrades the connection to TLS.
    pub async fn start_tls(self, config: &Arc<ClientConfig>) -> std::io::Result<Connection> {
        let name = ServerName::try_from("bench").map_err(std::io::Error::other)?;
        Ok(Connection {
            stream: Box::new(TlsConnector::from(config.clone()).connect(name, self.stream).await?),
            ..self
        })
    }

    /// Returns the underlying stream for use with another protocol.
    pub fn into_stream(self) -> Box<dyn Duplex> {
        self.stream
    }

    /// Sends an encoded request and reads the response. Returns the status and `X-Consul-Index`.
    pub async fn exchange(&mut self, request: &[u8]) -> std::io::Result<(u16, u64)> {
        self.stream.write_all(request).await?;
        self.stream.flush().await?;
        self.buffer.clear();
        let broken = || std::io::Error::from(std::io::ErrorKind::InvalidData);
        let head_end = loop {
            if let Some(position) = find(&self.buffer, b"\r\n\r\n") {
                break position + 4;
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        };
        let head = std::str::from_utf8(&self.buffer[..head_end]).map_err(|_| broken())?;
        let status: u16 = head.get(9..12).and_then(|code| code.parse().ok()).ok_or_else(broken)?;
        let (mut length, mut chunked, mut index) = (0, false, 0);
        for line in head.lines().skip(1) {
            let Some((name, value)) = line.split_once(':') else { continue };
            if name.eq_ignore_ascii_case("content-length") {
                length = value.trim().parse().map_err(|_| broken())?;
            } else if name.eq_ignore_ascii_case("transfer-encoding") {
                chunked = true;
            } else if name.eq_ignore_ascii_case("x-consul-index") {
                index = value.trim().parse().unwrap_or(0);
            }
        }
        if chunked {
            self.read_chunks(head_end).await?;
        } else {
            while self.buffer.len() < head_end + length {
                if self.stream.read_buf(&mut self.buffer).await? == 0 {
                    return Err(std::io::ErrorKind::UnexpectedEof.into());
                }
            }
        }
        Ok((status, index))
    }

    async fn read_chunks(&mut self, mut at: usize) -> std::io::Result<()> {
        loop {
            while find(&self.buffer[at..], b"\r\n").is_none() {
                if self.stream.read_buf(&mut self.buffer).await? == 0 {
                    return Err(std::io::ErrorKind::UnexpectedEof.into());
                }
            }
            let line_end = at + find(&self.buffer[at..], b"\r\n").unwrap_or(0);
            let size = std::str::from_utf8(&self.buffer[at..line_end])
                .ok()
                .and_then(|text| usize::from_str_radix(text.trim(), 16).ok())
                .ok_or(std::io::ErrorKind::InvalidData)?;
            at = line_end + 2 + size + 2;
            while self.buffer.len() < at {
                if self.stream.read_buf(&mut self.buffer).await? == 0 {
                    return Err(std::io::ErrorKind::UnexpectedEof.into());
                }
            }
            if size == 0 {
                return Ok(());
            }
        }
    }
}

/// Connects as client `number`. Clients are spread over source addresses because servers limit
/// connections per IP and each IP has a limited number of ephemeral ports.
pub async fn connect_as(number: usize, address: &str) -> std::io::Result<TcpStream> {
    const CLIENTS_PER_ADDRESS: usize = 5000;
    let source = Ipv4Addr::new(127, 99, 0, (number / CLIENTS_PER_ADDRESS) as u8 + 1);
    let socket = TcpSocket::new_v4()?;
    socket.set_nodelay(true)?;
    socket.bind((source, 0).into())?;
    socket.connect(address.parse().map_err(std::io::Error::other)?).await
}

fn find<const N: usize>(haystack: &[u8], needle: &[u8; N]) -> Option<usize> {
    haystack.windows(N).position(|window| window == needle)
}

/// Encodes an HTTP/1.1 request.
pub fn request(method: &str, target: &str, body: &[u8]) -> Vec<u8> {
    let length = if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
    [method.as_bytes(), b" ", target.as_bytes(), b" HTTP/1.1\r\nHost: bench\r\n", length.as_bytes(), b"\r\n", body]
        .concat()
}

/// Sends requests on `connections` connections for `duration`. `make` builds each request from the
/// connection number and iteration.
pub async fn http(
    address: &str,
    connections: usize,
    duration: Duration,
    make: impl Fn(usize, u64) -> Vec<u8> + Send + Sync + 'static,
) -> Outcome {
    http_over(None, address, connections, duration, make).await
}

/// Runs [`http`], using TLS if `tls` is set.
pub async fn http_over(
    tls: Option<Arc<ClientConfig>>,
    address: &str,
    connections: usize,
    duration: Duration,
    make: impl Fn(usize, u64) -> Vec<u8> + Send + Sync + 'static,
) -> Outcome {
    let make = Arc::new(make);
    let deadline = Instant::now() + duration;
    let tasks: Vec<_> = (0..connections)
        .map(|number| {
            let (address, make, tls) = (address.to_owned(), make.clone(), tls.clone());
            tokio::spawn(async move {
                let (mut latency, mut failures, mut turn) = (Histogram::default(), 0, 0);
                let mut connection = Connection::open_with(&address, tls.as_ref()).await.ok();
                while Instant::now() < deadline {
                    let bytes = make(number, turn);
                    turn += 1;
                    let sent = Instant::now();
                    let response = match &mut connection {
                        Some(open) => open.exchange(&bytes).await,
                        None => Err(std::io::ErrorKind::NotConnected.into()),
                    };
                    match response {
                        Ok((200, _)) => latency.record(sent.elapsed()),
                        Ok(_) => failures += 1,
                        Err(_) => {
                            failures += 1;
                            connection = Connection::open_with(&address, tls.as_ref()).await.ok();
                        }
                    }
                }
                (latency, failures)
            })
        })
        .collect();
    sum(tasks, duration).await
}

/// Sends `count` requests over `connections` connections. `make` builds each from its number.
///
/// # Errors
/// Returns an error if a request fails or gets a status other than 200.
pub async fn send_all(
    address: &str,
    connections: usize,
    count: usize,
    make: impl Fn(usize) -> Vec<u8> + Send + Sync + 'static,
) -> Result<(), String> {
    let (make, next) = (Arc::new(make), Arc::new(AtomicUsize::new(0)));
    let work = |_| {
        let (address, make, next) = (address.to_owned(), make.clone(), next.clone());
        tokio::spawn(async move {
            let mut connection = Connection::open(&address).await.map_err(|error| error.to_string())?;
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= count {
                    return Ok(());
                }
                match connection.exchange(&make(number)).await {
                    Ok((200, _)) => {}
                    Ok((status, _)) => return Err(format!("request {number} failed with status {status}")),
                    Err(error) => return Err(error.to_string()),
                }
            }
        })
    };
    for task in (0..connections).map(work).collect::<Vec<_>>() {
        task.await.map_err(|error| error.to_string())??;
    }
    Ok(())
}

/// Merges the results of clients that ran for `duration`.
pub async fn sum(clients: Vec<JoinHandle<(Histogram, u64)>>, duration: Duration) -> Outcome {
    let mut outcome = Outcome::default();
    for client in clients {
        if let Ok((latency, failures)) = client.await {
            outcome.latency.merge(&latency);
            outcome.failures += failures;
        }
    }
    outcome.per_second = outcome.latency.count as f64 / duration.as_secs_f64();
    outcome
}

/// Sends DNS queries on `sockets` UDP sockets, each with one query in flight.
pub async fn dns(address: &str, sockets: usize, duration: Duration, query: Vec<u8>) -> Outcome {
    let deadline = Instant::now() + duration;
    let local: SocketAddr = format!("{}:0", address.split(':').next().unwrap_or("127.0.0.1"))
        .parse()
        .unwrap_or_else(|_| SocketAddr::from(([127, 0, 0, 1], 0)));
    let lost = Arc::new(AtomicU64::new(0));
    let tasks: Vec<_> = (0..sockets)
        .map(|number| {
            let (address, mut query, lost) = (address.to_owned(), query.clone(), lost.clone());
            tokio::spawn(async move {
                let mut latency = Histogram::default();
                let Ok(socket) = UdpSocket::bind(local).await else { return latency };
                if socket.connect(&address).await.is_err() {
                    return latency;
                }
                let (mut buffer, mut id) = ([0; 4096], number as u16);
                while Instant::now() < deadline {
                    id = id.wrapping_add(1);
                    query[..2].copy_from_slice(&id.to_be_bytes());
                    let sent = Instant::now();
                    let responded = socket.send(&query).await.is_ok()
                        && tokio::time::timeout(Duration::from_secs(1), socket.recv(&mut buffer))
                            .await
                            .is_ok_and(|read| read.is_ok_and(|length| length > 12 && buffer[..2] == id.to_be_bytes()));
                    if responded && buffer[3] & 15 == 0 && buffer[7] > 0 {
                        latency.record(sent.elapsed());
                    } else {
                        lost.fetch_add(1, Ordering::Relaxed);
                    }
                }
                latency
            })
        })
        .collect();
    let mut outcome = Outcome::default();
    for task in tasks {
        if let Ok(latency) = task.await {
            outcome.latency.merge(&latency);
        }
    }
    outcome.failures = lost.load(Ordering::Relaxed);
    outcome.per_second = outcome.latency.count as f64 / duration.as_secs_f64();
    outcome
}

/// Sends one DNS query and returns the response.
pub fn dns_exchange(address: &str, query: &[u8]) -> Result<Vec<u8>, String> {
    let send = || {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0")?;
        socket.set_read_timeout(Some(Duration::from_secs(5)))?;
        socket.send_to(query, address)?;
        let mut response = vec![0; 4096];
        let length = socket.recv(&mut response)?;
        response.truncate(length);
        Ok(response)
    };
    send().map_err(|error: std::io::Error| format!("no response from {address}: {error}"))
}

/// Encodes a DNS query with an EDNS payload size of 1232.
pub fn dns_query(name: &str, kind: u16) -> Vec<u8> {
    let mut bytes = vec![0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1];
    for label in name.split('.').filter(|label| !label.is_empty()) {
        bytes.push(label.len() as u8);
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes.push(0);
    bytes.extend_from_slice(&kind.to_be_bytes());
    bytes.extend_from_slice(&[0, 1, 0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]);
    bytes
}
