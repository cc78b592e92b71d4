//! Runs the KV workloads against etcd, which also persists each write to a quorum before
//! responding. Each client has one gRPC connection with one request in flight.

use crate::grpc::{self, Failure, ResponseStream, framed};
use crate::load::{self, Histogram, Outcome};
use crate::process::{cpu_seconds, rss_mib, run};
use crate::scenarios::{Measurement, Measurements, SERVER_CPU, VALUE, measured_by, new_value};
use crate::watchers::{Subject, Transport, WatchResult, Watcher, WatcherGroup};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http_body_util::{Full, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http2::SendRequest;
use prost::Message;
use std::convert::Infallible;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// Column name in the results table.
pub const NAME: &str = "etcd";

/// The subset of etcd's `rpc.proto` that the benchmark uses.
mod messages {
    /// `PutRequest`.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Put {
        #[prost(bytes = "vec", tag = "1")]
        pub key: Vec<u8>,
        #[prost(bytes = "vec", tag = "2")]
        pub value: Vec<u8>,
    }

    /// `RangeRequest`.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct RangeRequest {
        #[prost(bytes = "vec", tag = "1")]
        pub key: Vec<u8>,
        /// Allows a stale read from this server's local state.
        #[prost(bool, tag = "7")]
        pub serializable: bool,
    }

    /// `RangeResponse`.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct RangeResponse {
        #[prost(int64, tag = "4")]
        pub count: i64,
    }

    /// `PutResponse`, with all fields ignored.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct PutResponse {}

    /// `WatchRequest` that creates a watch.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Watch {
        #[prost(message, optional, tag = "1")]
        pub create: Option<RangeRequest>,
    }

    /// `WatchResponse`.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct WatchResponse {
        #[prost(bool, tag = "3")]
        pub created: bool,
    }
}

use messages::{Put, PutResponse, RangeRequest, RangeResponse, Watch, WatchResponse};

const PUT: &str = "etcdserverpb.KV/Put";
const RANGE: &str = "etcdserverpb.KV/Range";
const WATCH: &str = "etcdserverpb.Watch/Watch";

/// Number of keys preloaded for reads.
const KEYS: u64 = 1000;

/// A running etcd with a data directory. It is killed on drop.
pub struct Etcd {
    address: String,
    child: Child,
    dir: PathBuf,
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn etcd_error(error: impl std::fmt::Display) -> String {
    format!("etcd: {error}")
}

impl Etcd {
    /// Starts a single-node cluster and preloads [`KEYS`] keys.
    pub async fn start(binary: &str) -> Result<Etcd, String> {
        let host = format!("127.220.{}.99", std::process::id() % 250);
        let dir = std::env::temp_dir().join(format!("compare-{host}"));
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir).map_err(etcd_error)?;
        let (clients, peers) = (format!("http://{host}:2379"), format!("http://{host}:2380"));
        let command = [
            "--name=one".to_owned(),
            "--log-level=error".to_owned(),
            format!("--data-dir={}", dir.join("data").display()),
            format!("--listen-client-urls={clients}"),
            format!("--advertise-client-urls={clients}"),
            format!("--listen-peer-urls={peers}"),
            format!("--initial-advertise-peer-urls={peers}"),
            format!("--initial-cluster=one={peers}"),
        ];
        let child = run(binary, &command, &dir)?;
        let etcd = Etcd { address: format!("{host}:2379"), child, dir };
        let started = Instant::now();
        while let Err(error) = put(&etcd.address, 0..KEYS).await {
            if started.elapsed() > Duration::from_secs(30) {
                return Err(etcd_error(error));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(etcd)
    }

    /// Returns the idle RSS.
    pub fn idle(&self) -> Measurement {
        Measurement::cost("RSS idle", rss_mib(self.child.id()), "MiB")
    }

    async fn measured(&self, row: &str, load: impl Future<Output = Outcome>) -> [Measurement; 2] {
        measured_by(|| cpu_seconds(self.child.id()), SERVER_CPU, row, load).await
    }

    /// Runs a scenario. Returns no results if etcd has no equivalent.
    pub async fn run_scenario(&self, scenario: &str, time: Duration) -> Measurements {
        let mut results = Vec::new();
        match scenario {
            "put" => {
                for connections in [1, 64, 256] {
                    let make = |connection, turn| {
                        let key = format!("write/{connection}/{}", turn % KEYS).into_bytes();
                        framed(&Put { key, value: new_value() })
                    };
                    let load = keep_busy::<PutResponse>(self.address.clone(), PUT, connections, time, make);
                    results.extend(self.measured(&format!("KV put, {connections} connections"), load).await);
                }
            }
            "get" => {
                for (mode, serializable) in [("stale", true), ("consistent", false)] {
                    let make = move |connection, turn| {
                        let key = format!("read/{}", (connection as u64 * 31 + turn) % KEYS).into_bytes();
                        framed(&RangeRequest { key, serializable })
                    };
                    let load = keep_busy::<RangeResponse>(self.address.clone(), RANGE, 64, time, make);
                    results.extend(self.measured(&format!("KV get {mode}, 64 connections"), load).await);
                }
            }
            _ => {}
        }
        Ok(results)
    }

    /// Measures how fast a change to one key reaches `count` watchers.
    pub async fn watchers(&self, count: usize) -> Measurements {
        let before = rss_mib(self.child.id());
        let mut tasks: Vec<Watcher> = Vec::with_capacity(count);
        for number in 0..count {
            let mut responses = watch(number, &self.address).await.map_err(etcd_error)?;
            tasks.push(tokio::spawn(async move {
                responses.next().await?.ok_or_else(|| responses.reason())?;
                Ok((Instant::now(), Box::new(responses) as _))
            }));
        }
        let change = async { put(&self.address, 0..1).await.map_err(etcd_error) };
        Ok(WatchResult::measure(self.child.id(), tasks, change)
            .await?
            .rows(WatcherGroup { count, subject: Subject::Key, transport: Transport::Http }, before))
    }
}

/// Preloads a range of the keys used by the read benchmarks.
async fn put(address: &str, keys: Range<u64>) -> Result<(), Failure> {
    let mut sender = grpc::connect(TcpStream::connect(address).await?).await?;
    for key in keys {
        let put = Put { key: format!("read/{key}").into_bytes(), value: VALUE.to_vec() };
        call_unary::<PutResponse>(&mut sender, PUT, framed(&put)).await?;
    }
    Ok(())
}

/// Makes a unary gRPC call.
async fn call_unary<A: Message + Default>(
    sender: &mut SendRequest<Full<Bytes>>,
    method: &str,
    message: Bytes,
) -> Result<A, Failure> {
    let mut responses: ResponseStream<A> = grpc::call(sender, method, Full::new(message)).await?;
    let response = responses.next().await?.ok_or_else(|| responses.reason())?;
    // The gRPC status follows the message.
    responses.next().await?;
    Ok(response)
}

/// Watches the first key as client `number`.
async fn watch(number: usize, address: &str) -> Result<ResponseStream<WatchResponse>, Failure> {
    let mut sender = grpc::connect(load::connect_as(number, address).await?).await?;
    let watch = framed(&Watch { create: Some(RangeRequest { key: b"read/0".to_vec(), serializable: false }) });
    // Keep the request stream open, because closing it cancels the watch.
    let body = StreamBody::new(stream::iter([Ok::<_, Infallible>(Frame::data(watch))]).chain(stream::pending()));
    let mut responses: ResponseStream<WatchResponse> = grpc::call(&mut sender, WATCH, body).await?;
    match responses.next().await? {
        Some(WatchResponse { created: true }) => Ok(responses),
        _ => Err(responses.reason().into()),
    }
}

/// Calls `method` on `connections` connections for `duration`. `make` builds each message from the
/// connection number and iteration.
async fn keep_busy<A: Message + Default>(
    address: String,
    method: &'static str,
    connections: usize,
    duration: Duration,
    make: impl Fn(usize, u64) -> Bytes + Clone + Send + 'static,
) -> Outcome {
    let deadline = Instant::now() + duration;
    let client = |number| {
        let (address, make) = (address.clone(), make.clone());
        tokio::spawn(async move {
            let (mut latency, mut failures) = (Histogram::default(), 0);
            let connected = async { grpc::connect(TcpStream::connect(&address).await?).await };
            let Ok(mut sender) = connected.await else { return (latency, 1) };
            for turn in 0.. {
                let sent = Instant::now();
                if sent >= deadline {
                    break;
                }
                match call_unary::<A>(&mut sender, method, make(number, turn)).await {
                    Ok(_) => latency.record(sent.elapsed()),
                    Err(_) => failures += 1,
                }
            }
            (latency, failures)
        })
    };
    load::sum((0..connections).map(client).collect(), duration).await
}
