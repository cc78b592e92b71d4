//! Benchmark scenarios. Each function runs against one server and produces a group of table rows.

use crate::load::{self, Outcome};
use crate::process::Server;
use crate::watchers::{Subject, Transport, WatcherGroup};
use std::time::{Duration, Instant};

/// Whether higher or lower values are better.
#[derive(Clone, Copy, PartialEq)]
pub enum Better {
    /// Requests per second.
    Higher,
    /// Times, memory, CPU.
    Lower,
}

/// One measured value for one server.
pub struct Measurement {
    /// Row label.
    pub row: String,
    /// The measured value.
    pub value: f64,
    /// Unit shown after the value.
    pub unit: &'static str,
    /// Which direction is better.
    pub better: Better,
    /// Latency percentiles and failure count, if any.
    pub remark: String,
}

impl Measurement {
    /// Creates a throughput measurement.
    pub fn rate(row: &str, outcome: &Outcome) -> Measurement {
        let failed = if outcome.failures > 0 { format!(" failed {}", outcome.failures) } else { String::new() };
        let remark = format!(
            "p50 {:.2} p99 {:.2} ms{failed}",
            outcome.latency.quantile_ms(0.5),
            outcome.latency.quantile_ms(0.99)
        );
        Measurement { row: row.to_owned(), value: outcome.per_second, unit: "/s", better: Better::Higher, remark }
    }

    /// Creates a measurement for which lower is better.
    pub fn cost(row: &str, value: f64, unit: &'static str) -> Measurement {
        Measurement { row: row.to_owned(), value, unit, better: Better::Lower, remark: String::new() }
    }
}

/// Result of a scenario.
pub type Measurements = Result<Vec<Measurement>, String>;

/// The value stored in the KV benchmarks.
pub const VALUE: &[u8] = b"0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// Row label for per-request server CPU time.
pub const SERVER_CPU: &str = "server CPU";

/// Health query for a service with three instances.
pub const HEALTH: &str = "/v1/health/service/three?passing";
pub const DNS_NAME: &str = "three.service.consul";

/// Runs a load and returns its throughput and the server's CPU time per request. The latter is
/// independent of the load generator's CPU use.
async fn measured(server: &Server, row: &str, load: impl Future<Output = Outcome>) -> [Measurement; 2] {
    measured_by(|| server.cpu_seconds(), SERVER_CPU, row, load).await
}

/// Runs [`measured`] with a custom CPU clock.
pub async fn measured_by(
    cpu: impl Fn() -> f64,
    cpu_label: &str,
    row: &str,
    load: impl Future<Output = Outcome>,
) -> [Measurement; 2] {
    let before = cpu();
    let outcome = load.await;
    let each = (cpu() - before) * 1e6 / outcome.latency.count().max(1) as f64;
    [Measurement::rate(row, &outcome), Measurement::cost(&format!("{row}: {cpu_label} each"), each, "µs")]
}

/// Returns a catalog registration for a passing instance on its own node, with the given check
/// output.
fn instance(service: &str, number: usize, output: &str) -> String {
    format!(
        r#"{{"Node":"n-{service}-{number}","Address":"127.1.{}.{}","Service":{{"Service":"{service}","ID":"{service}-{number}","Port":80,"Tags":["primary","v1"]}},"Check":{{"CheckID":"{service}-{number}","Name":"alive","Status":"passing","ServiceID":"{service}-{number}","Output":"{output}"}}}}"#,
        number / 250,
        number % 250 + 1
    )
}

/// Registers `count` passing instances of a service on as many nodes.
pub fn register(server: &Server, service: &str, count: usize) -> Result<(), String> {
    for number in 0..count {
        server.must("PUT", "/v1/catalog/register", instance(service, number, "").as_bytes())?;
    }
    Ok(())
}

/// Writes the data that the read benchmarks need.
pub fn prepare(server: &Server) -> Result<(), String> {
    register(server, "three", 3)?;
    register(server, "hundred", 100)?;
    for number in 0..1000 {
        server.must("PUT", &format!("/v1/kv/read/{number}"), VALUE)?;
    }
    Ok(())
}

/// Returns a unique value, because a write that changes nothing is cheaper.
pub fn new_value() -> Vec<u8> {
    [&rand::random::<u64>().to_be_bytes(), &VALUE[8..]].concat()
}

/// Builds the KV write for a connection and iteration.
pub fn put_request(connection: usize, turn: u64) -> Vec<u8> {
    load::request("PUT", &format!("/v1/kv/write/{connection}/{}", turn % 1000), &new_value())
}

/// Returns a request builder for KV reads spread over 1,000 keys.
pub fn get_requests(query: &str) -> impl Fn(usize, u64) -> Vec<u8> {
    move |connection, turn| {
        let key = (connection as u64 * 31 + turn) % 1000;
        load::request("GET", &format!("/v1/kv/read/{key}{query}"), b"")
    }
}

/// Measures KV writes at three concurrency levels.
pub async fn put(server: &Server, time: Duration) -> Measurements {
    let mut results = Vec::new();
    for connections in [1, 64, 256] {
        let load = load::http(&server.http, connections, time, put_request);
        results.extend(measured(server, &format!("KV put, {connections} connections"), load).await);
    }
    Ok(results)
}

/// Measures KV reads in the three consistency modes.
pub async fn get(server: &Server, time: Duration) -> Measurements {
    let mut results = Vec::new();
    for (mode, query) in [("default", ""), ("stale", "?stale"), ("consistent", "?consistent")] {
        let load = load::http(&server.http, 64, time, get_requests(query));
        results.extend(measured(server, &format!("KV get {mode}, 64 connections"), load).await);
    }
    let load = load::http_over(Some(server.tls.clone()), &server.https, 64, time, get_requests(""));
    results.extend(measured(server, "KV get default over HTTPS, 64 connections", load).await);
    Ok(results)
}

/// Measures health and catalog queries.
pub async fn health(server: &Server, time: Duration) -> Measurements {
    let rows = [
        ("health ?passing, 3 instances", HEALTH),
        ("health ?passing, 100 instances", "/v1/health/service/hundred?passing"),
        ("health with filter, 100 instances", "/v1/health/service/hundred?filter=Service.Port+%3D%3D+80"),
        ("catalog services", "/v1/catalog/services"),
    ];
    let mut results = Vec::new();
    for (row, target) in rows {
        let load = load::http(&server.http, 64, time, move |_, _| load::request("GET", target, b""));
        results.extend(measured(server, row, load).await);
    }
    Ok(results)
}

/// Alternates writes with reads of the changed data, which defeats result caching.
pub async fn changes(server: &Server, time: Duration) -> Measurements {
    let key = || load::request("PUT", "/v1/kv/read/0", &new_value());
    let check = || {
        let body = instance("hundred", 0, &rand::random::<u64>().to_string());
        load::request("PUT", "/v1/catalog/register", body.as_bytes())
    };
    let rows = [
        ("a key changes, 1000 are read", key as fn() -> Vec<u8>, "/v1/kv/read/?recurse"),
        ("a check changes, 100 instances are read", check, "/v1/health/service/hundred?passing"),
        ("a check changes, 100 are filtered", check, "/v1/health/service/hundred?filter=Service.Port+%3D%3D+80"),
    ];
    let mut results = Vec::new();
    for (row, write, target) in rows {
        let in_turns = move |_, turn| if turn % 2 == 0 { write() } else { load::request("GET", target, b"") };
        results.extend(measured(server, row, load::http(&server.http, 1, time, in_turns)).await);
    }
    Ok(results)
}

/// Measures DNS queries.
pub async fn dns(server: &Server, time: Duration) -> Measurements {
    let mut results = Vec::new();
    for (row, kind) in [("DNS A over UDP", 1), ("DNS SRV over UDP", 33)] {
        let query = load::dns_query(DNS_NAME, kind);
        results.extend(measured(server, row, load::dns(&server.dns, 64, time, query)).await);
    }
    Ok(results)
}

/// Measures load time, memory, and snapshot save and restore with `keys` keys.
pub async fn million(server: &Server, keys: usize) -> Measurements {
    let before = server.rss_mib();
    let started = Instant::now();
    let value = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWYwMTIzNDU2Nzg5YWJjZGVmMDEyMzQ1Njc4OWFiY2RlZg==";
    let batch = 64;
    load::send_all(&server.http, 16, keys.div_ceil(batch), move |number| {
        let first = number * batch;
        let ops: Vec<String> = (first..keys.min(first + batch))
            .map(|key| {
                let path = format!("service/app-{:04}/config/key-{key:08}", key % 1000);
                format!(r#"{{"KV":{{"Verb":"set","Key":"{path}","Value":"{value}"}}}}"#)
            })
            .collect();
        load::request("PUT", "/v1/txn", format!("[{}]", ops.join(",")).as_bytes())
    })
    .await?;
    let loaded = started.elapsed().as_secs_f64();
    let rss = server.rss_mib();
    let (saved, archive) = save(server)?;
    let restored = restore(server, &archive)?;
    let row = |what: &str| format!("{keys} keys, {what}");
    Ok(vec![
        Measurement::cost(&row("load by txn"), loaded, "s"),
        Measurement::cost(&row("RSS grown by"), rss - before, "MiB"),
        Measurement::cost(&row("snapshot save"), saved, "s"),
        Measurement::cost(&row("snapshot restore"), restored, "s"),
        Measurement::cost(&row("RSS after restore"), server.rss_mib(), "MiB"),
    ])
}

/// Saves a snapshot. Returns the time taken in seconds and the archive.
fn save(server: &Server) -> Result<(f64, Vec<u8>), String> {
    let started = Instant::now();
    let archive = server.must("GET", "/v1/snapshot", b"")?;
    Ok((started.elapsed().as_secs_f64(), dechunk(archive)))
}

/// Restores a snapshot and returns the time taken in seconds.
fn restore(server: &Server, archive: &[u8]) -> Result<f64, String> {
    let started = Instant::now();
    server.must("PUT", "/v1/snapshot", archive)?;
    Ok(started.elapsed().as_secs_f64())
}

/// Matches the largest catalog with published benchmarks: 172,000 instances on 10,000 nodes.
const INSTANCES_PER_NODE: f64 = 17.2;

/// Instances per service in the large catalog.
const INSTANCES_PER_SERVICE: usize = 100;

/// Number of watchers of one service in the large catalog.
const CATALOG_WATCHERS: usize = 1000;

/// Measures registration, watches, snapshots and restart with a large catalog.
pub async fn catalog(server: &mut Server, nodes: usize) -> Measurements {
    let before = server.rss_mib();
    let instances = (nodes as f64 * INSTANCES_PER_NODE) as usize;
    let services = instances.div_ceil(INSTANCES_PER_SERVICE);
    let started = Instant::now();
    load::send_all(&server.http, 64, instances, move |number| {
        let node = number * nodes / instances;
        let (service, id) = (number % services, number / services);
        let address = format!("10.{}.{}.{}", node >> 16, node >> 8 & 255, node & 255);
        let id = format!("app-{service}-{id}");
        let body = format!(
            r#"{{"Node":"node-{node}","Address":"{address}","Service":{{"Service":"app-{service}","ID":"{id}","Port":{},"Tags":["primary","v1"]}},"Check":{{"CheckID":"{id}","Name":"alive","Status":"passing","ServiceID":"{id}"}}}}"#,
            20_000 + number % 20
        );
        load::request("PUT", "/v1/catalog/register", body.as_bytes())
    })
    .await?;
    let filled = started.elapsed().as_secs_f64();
    let rss = server.rss_mib();
    let watched = WatcherGroup {
        count: CATALOG_WATCHERS,
        subject: Subject::Service("app-0", "node-0"),
        transport: Transport::Http,
    }
    .watch(server)
    .await?;
    let (saved, archive) = save(server)?;
    // Restart before restoring. Otherwise startup would read both the snapshot and its replacement.
    server.restart()?;
    let restarted = server.wait_write()?;
    let restored = restore(server, &archive)?;
    let row = |what: &str| format!("{nodes} nodes, {instances} instances, {what}");
    Ok(vec![
        Measurement::cost(&row("all registered"), filled, "s"),
        Measurement::cost(&row("RSS grown by"), rss - before, "MiB"),
        watched.time(&row(&format!("{CATALOG_WATCHERS} watchers notified"))),
        Measurement::cost(&row("snapshot save"), saved, "s"),
        Measurement::cost(&row("killed to next write"), restarted.as_secs_f64(), "s"),
        Measurement::cost(&row("snapshot restore"), restored, "s"),
    ])
}

/// Decodes a chunked body. A body that starts with the gzip magic (1f 8b) is returned unchanged.
fn dechunk(body: Vec<u8>) -> Vec<u8> {
    if body.starts_with(&[0x1f, 0x8b]) {
        return body;
    }
    let (mut plain, mut at) = (Vec::with_capacity(body.len()), 0);
    while let Some(line) = body[at..].windows(2).position(|window| window == b"\r\n") {
        let size = std::str::from_utf8(&body[at..at + line]).ok().and_then(|text| usize::from_str_radix(text, 16).ok());
        let Some(size) = size.filter(|size| *size > 0) else { break };
        let start = at + line + 2;
        plain.extend_from_slice(&body[start..(start + size).min(body.len())]);
        at = (start + size + 2).min(body.len());
    }
    plain
}
