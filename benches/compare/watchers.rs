//! Blocking query benchmarks: the cost of many watchers while they wait, when a change wakes them,
//! and after they disconnect.

use crate::grpc::{self, Failure};
use crate::load::{self, Connection};
use crate::process::{Server, cpu_seconds, rss_mib};
use crate::scenarios::{Measurement, Measurements, VALUE, new_value, register};
use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::Request;
use serde_json::json;
use std::any::Any;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Streams per HTTP/2 connection, which is the servers' limit.
const STREAMS: usize = 250;

/// A watcher without a response this long after the change counts as failed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Delay between the last disconnect and the final memory measurement.
const SETTLE_DELAY: Duration = Duration::from_secs(60);

/// How watchers are connected.
#[derive(Clone, Copy, PartialEq)]
pub enum Transport {
    /// One connection per watcher.
    Http,
    /// One TLS connection per watcher.
    Https,
    /// One HTTP/2 stream per watcher over shared TLS connections, like Go clients. Needs few file
    /// descriptors.
    Streams,
}

/// The data being watched.
#[derive(Clone, Copy)]
pub enum Subject<'a> {
    /// The same key.
    Key,
    /// One key per watcher. All keys are deleted in one write.
    OwnKeys,
    /// A service, by its name and the node of its first instance.
    Service(&'a str, &'a str),
}

/// A service with three instances.
pub const SERVICE: Subject = Subject::Service("watched", "n-watched-0");

impl Subject<'_> {
    /// Returns the URL prefix for watcher `number`.
    fn target(self, number: usize) -> String {
        match self {
            Subject::Key => "/v1/kv/watched/0?".to_owned(),
            Subject::OwnKeys => format!("/v1/kv/watched/{number}?"),
            Subject::Service(name, _) => format!("/v1/health/service/{name}?passing&"),
        }
    }

    async fn create(self, server: &Server, count: usize) -> Result<(), String> {
        let key = |number| load::request("PUT", &format!("/v1/kv/watched/{number}"), VALUE);
        match self {
            Subject::Key => load::send_all(&server.http, 1, 1, key).await,
            Subject::OwnKeys => load::send_all(&server.http, 64, count, key).await,
            Subject::Service(name, _) => register(server, name, 3),
        }
    }

    fn change(self, server: &Server) -> Result<Vec<u8>, String> {
        match self {
            Subject::Key => server.must("PUT", "/v1/kv/watched/0", &new_value()),
            Subject::OwnKeys => server.must("DELETE", "/v1/kv/watched/?recurse", b""),
            Subject::Service(name, node) => {
                let id = format!("{name}-0");
                let check =
                    json!({ "CheckID": id, "Name": "alive", "ServiceID": id, "Status": "passing", "Output": "new" });
                let body = json!({ "Node": node, "SkipNodeUpdate": true, "Check": check });
                server.must("PUT", "/v1/catalog/register", body.to_string().as_bytes())
            }
        }
    }
}

/// A group of identical watchers.
#[derive(Clone, Copy)]
pub struct WatcherGroup<'a> {
    /// Number of watchers.
    pub count: usize,
    /// The data they watch.
    pub subject: Subject<'a>,
    /// How they are connected.
    pub transport: Transport,
}

/// A watcher task. It returns the time of its response and its connection, so that closing the
/// connection is not measured.
pub type Watcher = JoinHandle<Result<(Instant, Box<dyn Any + Send>), Failure>>;

/// The cost of notifying many watchers of one change.
pub struct WatchResult {
    /// Time from the change to the last response.
    time: Duration,
    /// Number of watchers with a missing or unexpected response.
    failed: usize,
    /// CPU time of the server, seconds.
    cpu: f64,
    /// Server RSS in MiB, while the watchers waited and after all were notified.
    rss: [f64; 2],
}

impl WatchResult {
    /// Waits for the server to go idle, applies the change, and waits for all watchers.
    pub async fn measure(
        process: u32,
        watchers: Vec<Watcher>,
        change: impl Future<Output = Result<(), String>>,
    ) -> Result<WatchResult, String> {
        for _ in 0..60 {
            let before = cpu_seconds(process);
            tokio::time::sleep(Duration::from_secs(1)).await;
            if cpu_seconds(process) - before < 0.05 {
                break;
            }
        }
        let (count, waiting, cpu, changed) = (watchers.len(), rss_mib(process), cpu_seconds(process), Instant::now());
        change.await?;
        let (mut last, mut connections) = (changed, Vec::with_capacity(count));
        for watcher in watchers {
            if let Ok(Ok(Ok((responded_at, connection)))) =
                tokio::time::timeout_at((changed + RESPONSE_TIMEOUT).into(), watcher).await
                && responded_at > changed
            {
                last = last.max(responded_at);
                connections.push(connection);
            }
        }
        let (cpu, rss) = (cpu_seconds(process) - cpu, [waiting, rss_mib(process)]);
        Ok(WatchResult { time: last - changed, failed: count - connections.len(), cpu, rss })
    }

    /// Returns the table rows. `before` is the server's RSS in MiB without watchers.
    pub fn rows(&self, group: WatcherGroup, before: f64) -> Vec<Measurement> {
        let row = |what: &str| group.row(what);
        vec![
            self.time(&row("all notified")),
            Measurement::cost(&row("server CPU of the change"), self.cpu * 1e3, "ms"),
            Measurement::cost(&row("RSS each"), (self.rss[0] - before) * 1024.0 / group.count as f64, "KiB"),
            Measurement::cost(&row("RSS when notified"), self.rss[1], "MiB"),
        ]
    }

    /// Returns the notification time as a table row.
    pub fn time(&self, row: &str) -> Measurement {
        let mut time = Measurement::cost(row, self.time.as_secs_f64() * 1e3, "ms");
        if self.failed > 0 {
            time.remark = format!("failed {}", self.failed);
        }
        time
    }
}

impl WatcherGroup<'_> {
    fn row(self, what: &str) -> String {
        let subject = match self.subject {
            Subject::Key => "a key",
            Subject::OwnKeys => "a key each",
            Subject::Service(..) => "a service",
        };
        let transport = match self.transport {
            Transport::Http => "",
            Transport::Https => " over HTTPS",
            Transport::Streams => " over HTTP/2",
        };
        format!("{} watchers of {subject}{transport}, {what}", self.count)
    }

    /// Runs the benchmark. Use a fresh server, because previously freed memory would hide the
    /// watchers' memory use.
    pub async fn measure(self, server: &Server) -> Measurements {
        self.subject.create(server, self.count).await?;
        let before = server.rss_mib();
        let cpu = server.cpu_seconds();
        let mut rows = self.watch(server).await?.rows(self, before);
        let each = (server.cpu_seconds() - cpu) * 1e6 / self.count as f64;
        rows.push(Measurement::cost(&self.row("server CPU each in all"), each, "µs"));
        Ok(rows)
    }

    /// Measures server memory before the watchers connect and a minute after they disconnect.
    pub async fn measure_retained_memory(self, server: &Server) -> Measurements {
        let before = Measurement::cost(&self.row("RSS before"), server.rss_mib(), "MiB");
        self.measure(server).await?;
        tokio::time::sleep(SETTLE_DELAY).await;
        Ok(vec![before, Measurement::cost(&self.row("RSS a minute after"), server.rss_mib(), "MiB")])
    }

    /// Starts the watchers on existing data, then changes it.
    pub async fn watch(self, server: &Server) -> Result<WatchResult, String> {
        let watchers = self.begin(server).await.map_err(|error| format!("{}: {error}", server.name))?;
        WatchResult::measure(server.process(), watchers, async { self.subject.change(server).map(drop) }).await
    }

    async fn begin(self, server: &Server) -> Result<Vec<Watcher>, Failure> {
        // Block on the index of the latest write, so that no query returns early.
        let mut first = Connection::open(&server.http).await?;
        first.exchange(&load::request("PUT", "/v1/kv/first", &new_value())).await?;
        let (_, index) = first.exchange(&load::request("GET", "/v1/kv/first", b"")).await?;
        let target = |number| format!("{}index={index}&wait=10m", self.subject.target(number));
        let mut watchers = Vec::with_capacity(self.count);
        while watchers.len() < self.count {
            let number = watchers.len();
            let address = if self.transport == Transport::Http { &server.http } else { &server.https };
            let connection = Connection::open_as(number, address).await?;
            match self.transport {
                Transport::Http => watchers.push(spawn_watcher(connection, &target(number))),
                Transport::Https => {
                    watchers.push(spawn_watcher(connection.start_tls(&server.tls).await?, &target(number)))
                }
                Transport::Streams => {
                    let targets = (number..self.count).take(STREAMS).map(target);
                    watchers.extend(spawn_multiplexed_watchers(server, connection, targets).await?);
                }
            }
        }
        Ok(watchers)
    }
}

/// Spawns a watcher with its own connection.
fn spawn_watcher(mut connection: Connection, target: &str) -> Watcher {
    let request = load::request("GET", target, b"");
    tokio::spawn(async move { record_response(connection.exchange(&request).await?.0, connection) })
}

/// Spawns watchers that share one HTTP/2 connection.
async fn spawn_multiplexed_watchers(
    server: &Server,
    connection: Connection,
    targets: impl Iterator<Item = String>,
) -> Result<Vec<Watcher>, Failure> {
    let mut tls = rustls::ClientConfig::clone(&server.tls);
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let connection = connection.start_tls(&tls.into()).await?;
    let sender = grpc::handshake(connection.into_stream()).await?;
    let watcher = |target| {
        let (mut sender, request) = (sender.clone(), Request::get(format!("https://bench{target}")));
        tokio::spawn(async move {
            let (head, body) = sender.send_request(request.body(Empty::<Bytes>::new())?).await?.into_parts();
            body.collect().await?;
            record_response(head.status.as_u16(), sender)
        })
    };
    Ok(targets.map(watcher).collect())
}

fn record_response(status: u16, connection: impl Any + Send) -> Result<(Instant, Box<dyn Any + Send>), Failure> {
    if matches!(status, 200 | 404) {
        Ok((Instant::now(), Box::new(connection)))
    } else {
        Err(format!("status {status}").into())
    }
}
