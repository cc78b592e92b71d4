//! Minimal baseline servers, which separate an agent's own cost from that of the kernel and
//! libraries.
//!
//! The HTTP baseline sends a fixed response using only hyper. The DNS baseline parses each query
//! with hickory and sends a fixed packet. The durable baseline is the HTTP one plus one synced
//! block write per request. Each replays a response captured from a real server and runs as a
//! separate process, so its CPU time is measured in the same way.

use crate::load;
use crate::process::{Server, cpu_seconds, voluntary_switches};
use crate::scenarios::{self, DNS_NAME, HEALTH, Measurement, SERVER_CPU};
use bytes::Bytes;
use hickory_proto::op::Message;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, CONTENT_LENGTH, DATE, HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use std::error::Error;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::os::unix::fs::FileExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Column name in the results table.
pub const NAME: &str = "baseline";

/// A server that sends a fixed response. It is killed on drop.
pub struct Baseline {
    /// `ip:port`.
    pub address: String,
    child: Child,
}

impl Baseline {
    /// Starts a baseline server for `protocol` on the IP address of `server`.
    fn start(protocol: &str, server: &Server, response: &[u8]) -> Result<Baseline, String> {
        let address = format!("{}:{}", server.address, if protocol == "dns" { 9600 } else { 9500 });
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let mut child = Command::new(program)
            .args(["--floor", protocol, &address])
            .stdin(Stdio::piped())
            .spawn()
            .map_err(|error| format!("failed to start the baseline server: {error}"))?;
        let written = child.stdin.take().map(|mut stdin| stdin.write_all(response));
        let baseline = Baseline { address, child };
        written.transpose().map_err(|error| format!("failed to send the response to the baseline server: {error}"))?;
        // Every baseline listens on TCP, including the DNS one.
        let started = Instant::now();
        while TcpStream::connect(&baseline.address).is_err() {
            if started.elapsed() > Duration::from_secs(10) {
                return Err(format!("the baseline server is not listening on {}", baseline.address));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(baseline)
    }

    /// Returns the process ID.
    pub fn process(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Baseline {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A request type that has a baseline.
#[derive(Clone, Copy)]
pub enum Kind {
    Put,
    Get,
    Health,
    /// A DNS query for the given record type.
    Dns(u16),
}

/// Every request type with its row label.
pub const ROWS: [(&str, Kind); 5] = [
    ("KV put at one connection", Kind::Put),
    ("KV get", Kind::Get),
    ("health of 3 instances", Kind::Health),
    ("DNS A", Kind::Dns(1)),
    ("DNS SRV", Kind::Dns(33)),
];

impl Kind {
    /// Starts the baseline for this request type, using a response captured from `server`.
    pub fn baseline(self, server: &Server) -> Result<Baseline, String> {
        let http = |method, target| {
            server.raw_response(method, target, b"").ok_or_else(|| format!("no response for {target}"))
        };
        let (protocol, response) = match self {
            Kind::Put => ("durable", http("PUT", "/v1/kv/write/0/0")),
            Kind::Get => ("http", http("GET", "/v1/kv/read/100")),
            Kind::Health => ("http", http("GET", HEALTH)),
            Kind::Dns(kind) => ("dns", load::dns_exchange(&server.dns, &load::dns_query(DNS_NAME, kind))),
        };
        Baseline::start(protocol, server, &response?)
    }

    /// Returns the address on which `server` accepts this request type.
    pub fn address(self, server: &Server) -> &str {
        if matches!(self, Kind::Dns(_)) { &server.dns } else { &server.http }
    }

    /// Measures the per-request cost of the process listening on `address`.
    pub async fn measure(self, row: &str, address: &str, process: u32, time: Duration) -> Vec<Measurement> {
        let (slept, cpu) = (voluntary_switches(process), cpu_seconds(process));
        let outcome = match self {
            Kind::Put => load::http(address, 1, time, scenarios::put_request).await,
            Kind::Get => load::http(address, 64, time, scenarios::get_requests("")).await,
            Kind::Health => load::http(address, 64, time, |_, _| load::request("GET", HEALTH, b"")).await,
            Kind::Dns(kind) => load::dns(address, 64, time, load::dns_query(DNS_NAME, kind)).await,
        };
        let each = |what: &str, all: f64, unit| {
            Measurement::cost(&format!("{row}: {what} each"), all / outcome.latency.count() as f64, unit)
        };
        let mut results = vec![each(SERVER_CPU, (cpu_seconds(process) - cpu) * 1e6, "µs")];
        if matches!(self, Kind::Put) {
            results.extend([
                each("threads woken", voluntary_switches(process) - slept, "times"),
                Measurement::rate(row, &outcome),
            ]);
        }
        results
    }
}

/// Runs a baseline process: reads a response from stdin and serves it until killed.
pub fn serve(protocol: &str, address: &str) -> Result<(), Box<dyn Error>> {
    let mut response = Vec::new();
    std::io::stdin().read_to_end(&mut response)?;
    match protocol {
        "http" => tokio::runtime::Runtime::new()?.block_on(serve_http(address, &response, None)),
        "durable" => tokio::runtime::Runtime::new()?.block_on(serve_http(address, &response, Some(journal()?))),
        "dns" => serve_dns(address, &response),
        other => Err(format!("there is no baseline for {other}").into()),
    }
}

/// A block aligned for direct I/O.
#[repr(align(4096))]
struct Block([u8; 4096]);

static BLOCK: Block = Block([1; 4096]);

/// Opens a journal file on the same file system as the servers' data, using direct I/O as they do.
fn journal() -> Result<&'static File, Box<dyn Error>> {
    let file = tempfile::tempfile()?;
    // If the file system lacks `O_DIRECT`, the servers cannot use it either.
    let _ = fcntl(&file, FcntlArg::F_SETFL(OFlag::O_DIRECT));
    Ok(Box::leak(Box::new(file)))
}

async fn serve_http(address: &str, response: &[u8], journal: Option<&'static File>) -> Result<(), Box<dyn Error>> {
    let end = response
        .windows(4)
        .position(|window| window == b"\r\n\r\n")
        .ok_or("the response headers are not terminated")?;
    let body = Bytes::copy_from_slice(&response[end + 4..]);
    let mut headers = HeaderMap::new();
    for line in std::str::from_utf8(&response[..end])?.split("\r\n").skip(1) {
        let (name, value) = line.split_once(": ").unwrap_or((line, ""));
        headers.append(HeaderName::from_bytes(name.as_bytes())?, HeaderValue::from_str(value)?);
    }
    // hyper writes these itself
    [CONNECTION, CONTENT_LENGTH, DATE].iter().for_each(|own| drop(headers.remove(own)));
    let listener = tokio::net::TcpListener::bind(address).await?;
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let (headers, body) = (headers.clone(), body.clone());
        tokio::spawn(async move {
            let service = service_fn(|_: Request<Incoming>| {
                // Write on the request's own thread, to avoid a wakeup.
                let written =
                    journal.map_or(Ok(()), |file| file.write_all_at(&BLOCK.0, 0).and_then(|()| file.sync_data()));
                let mut response = Response::new(Full::new(body.clone()));
                response.headers_mut().clone_from(&headers);
                std::future::ready(written.map(|()| response))
            });
            let mut builder = http1::Builder::new();
            // Ignore errors from clients that disconnect.
            let _ = builder.title_case_headers(true).serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

/// Serves DNS with one thread per core, like the servers under test.
fn serve_dns(address: &str, response: &[u8]) -> Result<(), Box<dyn Error>> {
    let socket = UdpSocket::bind(address)?;
    let _ready = std::net::TcpListener::bind(address)?;
    let work = || {
        let (mut buffer, mut response) = (vec![0; 65_535], response.to_vec());
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let Ok(query) = Message::from_vec(&buffer[..length]) else { continue };
            response[..2].copy_from_slice(&query.metadata.id.to_be_bytes());
            let _ = socket.send_to(&response, client);
        }
    };
    std::thread::scope(|scope| {
        (0..std::thread::available_parallelism().map_or(1, usize::from)).for_each(|_| drop(scope.spawn(work)));
    });
    Ok(())
}
