//! The least that a server can do: what the others are compared with to see what is their own.
//!
//! One answers every HTTP request with the same answer, through hyper alone; another reads each DNS question with hickory and sends the same
//! packet; a third is the first with one block written to the disk before each answer. All take their answer from a real server and run as processes of their own, so that their CPU time is measured in the same way.

use crate::load;
use crate::process::{Server, cpu_seconds, sleeps};
use crate::scenarios::{self, DNS_NAME, Figure, HEALTH, SERVER_CPU};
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

/// Name of its column.
pub const NAME: &str = "floor";

/// A server that always says the same; ended when dropped.
pub struct Floor {
    /// `ip:port`.
    pub address: String,
    child: Child,
}

impl Floor {
    /// Starts one for a protocol beside a server, from which it has its answer.
    fn start(protocol: &str, beside: &Server, answer: &[u8]) -> Result<Floor, String> {
        let address = format!("{}:{}", beside.address, if protocol == "dns" { 9600 } else { 9500 });
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let mut child = Command::new(program)
            .args(["--floor", protocol, &address])
            .stdin(Stdio::piped())
            .spawn()
            .map_err(|error| format!("no floor: {error}"))?;
        let given = child.stdin.take().map(|mut stdin| stdin.write_all(answer));
        let floor = Floor { address, child };
        given.transpose().map_err(|error| format!("the floor takes no answer: {error}"))?;
        // all listen on TCP
        let started = Instant::now();
        while TcpStream::connect(&floor.address).is_err() {
            if started.elapsed() > Duration::from_secs(10) {
                return Err(format!("the floor does not listen on {}", floor.address));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(floor)
    }

    /// Id of its process.
    pub fn process(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Floor {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A kind of request that has a floor.
#[derive(Clone, Copy)]
pub enum Kind {
    Put,
    Get,
    Health,
    /// With the type of the records.
    Dns(u16),
}

/// All of them, by their rows.
pub const ROWS: [(&str, Kind); 5] = [
    ("KV put at one connection", Kind::Put),
    ("KV get", Kind::Get),
    ("health of 3 instances", Kind::Health),
    ("DNS A", Kind::Dns(1)),
    ("DNS SRV", Kind::Dns(33)),
];

impl Kind {
    /// Starts its floor, with the answer of this server.
    pub fn floor(self, server: &Server) -> Result<Floor, String> {
        let http = |method, target| server.answer(method, target, b"").ok_or_else(|| format!("no answer for {target}"));
        let (protocol, answer) = match self {
            Kind::Put => ("durable", http("PUT", "/v1/kv/write/0/0")),
            Kind::Get => ("http", http("GET", "/v1/kv/read/100")),
            Kind::Health => ("http", http("GET", HEALTH)),
            Kind::Dns(kind) => ("dns", load::dns_answer(&server.dns, &load::dns_question(DNS_NAME, kind))),
        };
        Floor::start(protocol, server, &answer?)
    }

    /// Where a server takes it.
    pub fn address(self, server: &Server) -> &str {
        if matches!(self, Kind::Dns(_)) { &server.dns } else { &server.http }
    }

    /// What one request costs the process at an address.
    pub async fn figures(self, row: &str, address: &str, process: u32, time: Duration) -> Vec<Figure> {
        let (slept, cpu) = (sleeps(process), cpu_seconds(process));
        let outcome = match self {
            Kind::Put => load::http(address, 1, time, scenarios::put_request).await,
            Kind::Get => load::http(address, 64, time, scenarios::get_requests("")).await,
            Kind::Health => load::http(address, 64, time, |_, _| load::request("GET", HEALTH, b"")).await,
            Kind::Dns(kind) => load::dns(address, 64, time, load::dns_question(DNS_NAME, kind)).await,
        };
        let each = |what: &str, all: f64, unit| {
            Figure::small(&format!("{row}: {what} each"), all / outcome.latency.count() as f64, unit)
        };
        let mut figures = vec![each(SERVER_CPU, (cpu_seconds(process) - cpu) * 1e6, "µs")];
        if matches!(self, Kind::Put) {
            figures.extend([each("threads woken", sleeps(process) - slept, "times"), Figure::rate(row, &outcome)]);
        }
        figures
    }
}

/// What the process of a floor does: serves the answer from its standard input until it is ended.
pub fn serve(protocol: &str, address: &str) -> Result<(), Box<dyn Error>> {
    let mut answer = Vec::new();
    std::io::stdin().read_to_end(&mut answer)?;
    match protocol {
        "http" => tokio::runtime::Runtime::new()?.block_on(serve_http(address, &answer, None)),
        "durable" => tokio::runtime::Runtime::new()?.block_on(serve_http(address, &answer, Some(journal()?))),
        "dns" => serve_dns(address, &answer),
        other => Err(format!("there is no floor for {other}").into()),
    }
}

/// What is written past the page cache.
#[repr(align(4096))]
struct Block([u8; 4096]);

static BLOCK: Block = Block([1; 4096]);

/// A file beside the data of the servers that is written as cheaply as theirs.
fn journal() -> Result<&'static File, Box<dyn Error>> {
    let file = tempfile::tempfile()?;
    // where a file system cannot do that, nobody can
    let _ = fcntl(&file, FcntlArg::F_SETFL(OFlag::O_DIRECT));
    Ok(Box::leak(Box::new(file)))
}

async fn serve_http(address: &str, answer: &[u8], journal: Option<&'static File>) -> Result<(), Box<dyn Error>> {
    let end = answer.windows(4).position(|window| window == b"\r\n\r\n").ok_or("the answer has no end of headers")?;
    let body = Bytes::copy_from_slice(&answer[end + 4..]);
    let mut headers = HeaderMap::new();
    for line in std::str::from_utf8(&answer[..end])?.split("\r\n").skip(1) {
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
                // on the thread that answers: nobody is woken
                let written =
                    journal.map_or(Ok(()), |file| file.write_all_at(&BLOCK.0, 0).and_then(|()| file.sync_data()));
                let mut response = Response::new(Full::new(body.clone()));
                response.headers_mut().clone_from(&headers);
                std::future::ready(written.map(|()| response))
            });
            let mut builder = http1::Builder::new();
            // a client that goes away ends its connection, and that is all
            let _ = builder.title_case_headers(true).serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

/// One thread for each core, as the others have.
fn serve_dns(address: &str, answer: &[u8]) -> Result<(), Box<dyn Error>> {
    let socket = UdpSocket::bind(address)?;
    let _ready = std::net::TcpListener::bind(address)?;
    let work = || {
        let (mut buffer, mut answer) = (vec![0; 65_535], answer.to_vec());
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let Ok(question) = Message::from_vec(&buffer[..length]) else { continue };
            answer[..2].copy_from_slice(&question.metadata.id.to_be_bytes());
            let _ = socket.send_to(&answer, client);
        }
    };
    std::thread::scope(|scope| {
        (0..std::thread::available_parallelism().map_or(1, usize::from)).for_each(|_| drop(scope.spawn(work)));
    });
    Ok(())
}
