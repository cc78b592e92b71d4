//! Benchmarks two or more Consul-compatible binaries side by side and prints results with ratios.
//!
//! ```text
//! cargo bench --bench compare -- tribune=target/dist/tribune consul=/path/to/consul [options]
//!   --seconds N     duration of each load, default 4
//!   --rounds N      rounds per scenario (the median is reported), default 3
//!   --watchers N    watchers with one connection each, default 5000
//!   --streams N     watchers multiplexed over HTTP/2, default 0 (skipped)
//!   --keys N        keys in the million-keys scenario, default 0 (skipped)
//!   --envoys N      Envoys per agent, default 1000
//!   --nodes N       nodes in the large catalog, default 10000
//!   --only A,B      any of put, get, health, changes, dns, watchers, quiet, keys, cluster, floors,
//!                   catalog, mesh, envoys
//!   --envoy PATH    Envoy binary; adds a column to the mesh rows
//!   --etcd PATH     etcd binary; adds a column to the put, get and watchers rows
//! ```
//! All servers run for the whole comparison, each with its own loopback address and data directory.
//! Scenarios alternate between the servers, so drift in machine speed affects them equally. Only
//! ratios within one run are meaningful.
//!
//! Four scenarios run only when named in `--only`: `floors` (the baseline cost of a put, a get or a
//! DNS query on this machine), `catalog` (a large catalog), `mesh` (proxies) and `envoys` (xDS
//! fan-out).
//!
//! A server whose name ends in `+acl` runs with ACLs enabled and a broadly privileged token. Pass
//! the same binary twice, as in `on+acl=X off=X`, to measure the cost of ACLs.

mod baseline;
mod cluster;
mod envoys;
mod etcd;
mod grpc;
mod load;
mod mesh;
mod process;
mod scenarios;
mod watchers;

use cluster::Cluster;
use etcd::Etcd;
use process::Server;
use scenarios::{Better, Measurement, Measurements};
use std::collections::BTreeMap;
use std::time::Duration;
use watchers::{SERVICE, Subject, Transport, WatcherGroup};

/// How long idle agents are observed. Some background tasks run only every 30 seconds.
const IDLE_DURATION: Duration = Duration::from_secs(60);

struct Options {
    binaries: Vec<(String, String)>,
    seconds: f64,
    rounds: usize,
    watchers: usize,
    streams: usize,
    keys: usize,
    envoys: usize,
    nodes: usize,
    only: Vec<String>,
    envoy: Option<String>,
    etcd: Option<String>,
}

impl Options {
    fn is_enabled(&self, scenario: &str) -> bool {
        self.only.is_empty() || self.is_requested(scenario)
    }

    /// Starts one server per binary.
    fn servers(&self) -> Result<Vec<Server>, String> {
        self.binaries.iter().enumerate().map(|(number, (name, binary))| Server::start(name, binary, number)).collect()
    }

    /// Returns the index of the named column.
    fn column(&self, name: &str) -> usize {
        self.names().iter().position(|column| column == name).unwrap_or_default()
    }

    fn is_requested(&self, scenario: &str) -> bool {
        self.only.iter().any(|only| only == scenario)
    }

    /// Returns the column names: the binaries, followed by Envoy, etcd and the baseline.
    fn names(&self) -> Vec<String> {
        let envoy = self.envoy.as_ref().filter(|_| self.is_requested("mesh")).map(|_| mesh::ENVOY);
        let etcd = self.etcd.as_ref().map(|_| etcd::NAME);
        let baseline_name = self.is_requested("floors").then_some(baseline::NAME);
        let others = [envoy, etcd, baseline_name].into_iter().flatten().map(str::to_owned);
        self.binaries.iter().map(|(name, _)| name.clone()).chain(others).collect()
    }
}

fn options() -> Result<Options, String> {
    let mut options = Options {
        binaries: Vec::new(),
        seconds: 4.0,
        rounds: 3,
        watchers: 5000,
        streams: 0,
        keys: 0,
        envoys: 1000,
        nodes: 10_000,
        only: Vec::new(),
        envoy: None,
        etcd: None,
    };
    let mut args = std::env::args().skip(1).filter(|arg| arg != "--bench");
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
        let bad = |_| format!("{arg} needs a number");
        match arg.as_str() {
            "--seconds" => options.seconds = value()?.parse().map_err(|_| format!("{arg} needs a number"))?,
            "--rounds" => options.rounds = value()?.parse().map_err(bad)?,
            "--watchers" => options.watchers = value()?.parse().map_err(bad)?,
            "--streams" => options.streams = value()?.parse().map_err(bad)?,
            "--keys" => options.keys = value()?.parse().map_err(bad)?,
            "--envoys" => options.envoys = value()?.parse().map_err(bad)?,
            "--nodes" => options.nodes = value()?.parse().map_err(bad)?,
            "--envoy" => options.envoy = Some(value()?),
            "--etcd" => options.etcd = Some(value()?),
            "--only" => options.only = value()?.split(',').map(str::to_owned).collect(),
            _ => match arg.split_once('=') {
                Some((name, path)) => options.binaries.push((name.to_owned(), path.to_owned())),
                None => return Err(format!("unknown argument: {arg}")),
            },
        }
    }
    if options.binaries.is_empty() {
        options.binaries.push(("tribune".to_owned(), env!("CARGO_BIN_EXE_tribune").to_owned()));
        if let Ok(path) = std::env::var("CONSUL_BIN") {
            options.binaries.push(("consul".to_owned(), path));
        }
    }
    Ok(options)
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [first, protocol, address] = &args[..]
        && first == "--floor"
    {
        if let Err(error) = baseline::serve(protocol, address) {
            eprintln!("compare: baseline {protocol} {address}: {error}");
            std::process::exit(1);
        }
        return;
    }
    let outcome = options().and_then(|options| {
        raise_file_limit();
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(|e| e.to_string())?;
        runtime.block_on(compare(options))
    });
    if let Err(error) = outcome {
        eprintln!("compare: {error}");
        std::process::exit(1);
    }
}

fn raise_file_limit() {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    if let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
}

/// Values by row and server, one per round; rows keep the order of their first appearance.
#[derive(Default)]
struct Table {
    rows: Vec<(String, &'static str, Better)>,
    values: BTreeMap<(String, usize), Vec<(f64, String)>>,
}

impl Table {
    fn add(&mut self, server: usize, results: Vec<Measurement>) {
        for measurement in results {
            if !self.rows.iter().any(|(row, ..)| *row == measurement.row) {
                self.rows.push((measurement.row.clone(), measurement.unit, measurement.better));
            }
            self.values.entry((measurement.row, server)).or_default().push((measurement.value, measurement.remark));
        }
    }

    fn median(&self, row: &str, server: usize) -> Option<(f64, String)> {
        let mut values = self.values.get(&(row.to_owned(), server))?.clone();
        values.sort_by(|a, b| a.0.total_cmp(&b.0));
        values.get(values.len() / 2).cloned()
    }

    fn print(&self, names: &[String]) {
        let mut table = comfy_table::Table::new();
        let _ = table.load_style(comfy_table::presets::ASCII_MARKDOWN);
        let mut header = vec!["what".to_owned()];
        header.extend(names.iter().cloned());
        header.extend(names.iter().skip(1).map(|name| format!("{} against {name}", names[0])));
        table.set_header(header);
        for (row, unit, better) in &self.rows {
            let mut cells = vec![row.clone()];
            let medians: Vec<_> = (0..names.len()).map(|server| self.median(row, server)).collect();
            for median in &medians {
                cells.push(match median {
                    Some((value, remark)) => {
                        let digits = match value {
                            ..1.0 => 3,
                            ..100.0 => 2,
                            _ => 0,
                        };
                        let text = format!("{value:.digits$} {unit}");
                        if remark.is_empty() { text } else { format!("{text} ({remark})") }
                    }
                    None => "-".to_owned(),
                });
            }
            for other in medians.iter().skip(1) {
                cells.push(match (&medians[0], other) {
                    (Some((first_value, _)), Some((other_value, _)))
                        if *better == Better::Higher || first_value > other_value =>
                    {
                        format!("{:.2} x", first_value / other_value)
                    }
                    (Some((first_value, _)), Some((other_value, _))) => format!("1/{:.2}", other_value / first_value),
                    _ => "-".to_owned(),
                });
            }
            table.add_row(cells);
        }
        println!("{table}");
    }
}

async fn compare(options: Options) -> Result<(), String> {
    let mut table = Table::default();
    if ["put", "get", "health", "changes", "dns", "keys"].iter().any(|scenario| options.is_enabled(scenario)) {
        compare_servers(&options, &mut table).await?;
    }
    if options.is_requested("floors") {
        compare_baselines(&options, &mut table).await?;
    }
    if options.is_enabled("watchers") {
        compare_watchers(&options, &mut table).await?;
    }
    if options.is_enabled("quiet") {
        compare_quiet(&options, &mut table).await?;
    }
    if options.is_enabled("cluster") {
        compare_clusters(&options, &mut table).await?;
    }
    if options.is_requested("catalog") {
        for (number, (name, binary)) in options.binaries.iter().enumerate() {
            eprintln!("catalog {name}");
            let mut server = Server::start(name, binary, number)?;
            table.add(number, scenarios::catalog(&mut server, options.nodes).await?);
        }
    }
    if options.is_requested("envoys") {
        for (number, (name, binary)) in options.binaries.iter().enumerate() {
            eprintln!("Envoys {name}");
            let agent = envoys::start(name, binary, number)?;
            table.add(number, envoys::load(&agent, options.envoys).await?);
        }
    }
    if options.is_requested("mesh") {
        compare_proxies(&options, &mut table).await?;
    }
    table.print(&options.names());
    Ok(())
}

/// Measures each request type against the servers and its baseline, back to back.
async fn compare_baselines(options: &Options, table: &mut Table) -> Result<(), String> {
    let servers = options.servers()?;
    servers.iter().try_for_each(scenarios::prepare)?;
    let time = Duration::from_secs_f64(options.seconds);
    for (row, kind) in baseline::ROWS {
        eprintln!("baseline {row}");
        let baseline_server = kind.baseline(&servers[0])?;
        for _ in 0..options.rounds {
            for (number, server) in servers.iter().enumerate() {
                table.add(number, kind.measure(row, kind.address(server), server.process(), time).await);
            }
            table.add(
                options.column(baseline::NAME),
                kind.measure(row, &baseline_server.address, baseline_server.process(), time).await,
            );
        }
    }
    Ok(())
}

/// Compares each binary's built-in proxy, and Envoy configured by the first binary's agent.
async fn compare_proxies(options: &Options, table: &mut Table) -> Result<(), String> {
    let (mut agents, mut contenders) = (Vec::new(), Vec::new());
    for (number, (name, binary)) in options.binaries.iter().enumerate() {
        let agent = mesh::Mesh::start(name, binary, number).await?;
        contenders.push(agent.builtin_proxies().await?);
        agents.push(agent);
    }
    if let (Some(envoy), Some(agent)) = (&options.envoy, agents.first()) {
        contenders.push(agent.envoys(envoy).await?);
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    for (number, contender) in contenders.iter().enumerate() {
        table.add(number, vec![contender.rss("idle")]);
    }
    let time = Duration::from_secs_f64(options.seconds);
    for round in 0..options.rounds {
        for (number, contender) in contenders.iter().enumerate() {
            eprintln!("round {} mesh {}", round + 1, contender.name);
            table.add(number, contender.load(time).await);
        }
    }
    for (number, contender) in contenders.iter().enumerate() {
        table.add(number, vec![contender.rss_with_open_connections().await?]);
    }
    Ok(())
}

/// Compares clusters of three servers and a client agent.
async fn compare_clusters(options: &Options, table: &mut Table) -> Result<(), String> {
    let mut clusters = Vec::new();
    for (number, (name, binary)) in options.binaries.iter().enumerate() {
        clusters.push(Cluster::start(name, binary, number)?);
    }
    tokio::time::sleep(Duration::from_secs(10)).await;
    eprintln!("idle clusters");
    let idle = clusters.iter().map(|cluster| cluster.idle(IDLE_DURATION));
    for (number, results) in futures::future::join_all(idle).await.into_iter().enumerate() {
        table.add(number, results);
    }
    let time = Duration::from_secs_f64(options.seconds);
    for round in 0..options.rounds {
        for (number, cluster) in clusters.iter_mut().enumerate() {
            eprintln!("round {} cluster {}", round + 1, options.binaries[number].0);
            table.add(number, cluster.load(time).await?);
            table.add(number, cluster.lose_leader()?);
        }
    }
    Ok(())
}

/// Compares blocking queries, starting a fresh server for each measurement.
async fn compare_watchers(options: &Options, table: &mut Table) -> Result<(), String> {
    let groups = [
        WatcherGroup { count: options.watchers, subject: Subject::Key, transport: Transport::Http },
        WatcherGroup { count: options.watchers, subject: SERVICE, transport: Transport::Http },
        WatcherGroup { count: options.watchers, subject: SERVICE, transport: Transport::Https },
        WatcherGroup { count: options.streams, subject: SERVICE, transport: Transport::Streams },
        WatcherGroup { count: options.streams, subject: Subject::OwnKeys, transport: Transport::Streams },
    ];
    for round in 0..options.rounds {
        for (number, (name, binary)) in options.binaries.iter().enumerate() {
            eprintln!("round {} watchers {name}", round + 1);
            for group in groups.into_iter().filter(|group| group.count > 0) {
                table.add(number, group.measure(&Server::start(name, binary, number)?).await?);
            }
        }
        if let Some(binary) = &options.etcd {
            table.add(options.column(etcd::NAME), Etcd::start(binary).await?.watchers(options.watchers).await?);
        }
    }
    Ok(())
}

/// Compares the CPU use of idle servers, and how much memory they release after watchers
/// disconnect.
async fn compare_quiet(options: &Options, table: &mut Table) -> Result<(), String> {
    eprintln!("quiet servers");
    let servers = options.servers()?;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let before: Vec<f64> = servers.iter().map(Server::cpu_seconds).collect();
    tokio::time::sleep(IDLE_DURATION).await;
    for (number, (server, before)) in servers.iter().zip(before).enumerate() {
        let share = (server.cpu_seconds() - before) / IDLE_DURATION.as_secs_f64() * 100.0;
        table.add(number, vec![Measurement::cost("quiet server, CPU", share, "%")]);
    }
    let group = WatcherGroup { count: options.watchers, subject: SERVICE, transport: Transport::Http };
    let left = servers.iter().map(|server| group.measure_retained_memory(server));
    for (number, results) in futures::future::try_join_all(left).await?.into_iter().enumerate() {
        table.add(number, results);
    }
    Ok(())
}

/// Compares single servers.
async fn compare_servers(options: &Options, table: &mut Table) -> Result<(), String> {
    let enabled = |name: &str| options.is_enabled(name);
    let time = Duration::from_secs_f64(options.seconds);
    let servers = options.servers()?;
    let etcd = match &options.etcd {
        Some(binary) => Some((options.column(etcd::NAME), Etcd::start(binary).await?)),
        None => None,
    };
    for (number, server) in servers.iter().enumerate() {
        let start = server.first_write.as_secs_f64() * 1e3;
        table.add(number, vec![Measurement::cost("start to first write", start, "ms")]);
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    for (number, server) in servers.iter().enumerate() {
        table.add(number, vec![Measurement::cost("RSS idle", server.rss_mib(), "MiB")]);
        scenarios::prepare(server)?;
    }
    if let Some((number, etcd)) = &etcd {
        table.add(*number, vec![etcd.idle()]);
    }
    for round in 0..options.rounds {
        for scenario in ["put", "get", "health", "changes", "dns"] {
            for (number, server) in servers.iter().enumerate() {
                if !enabled(scenario) {
                    continue;
                }
                eprintln!("round {} {scenario} {}", round + 1, server.name);
                let results: Measurements = match scenario {
                    "put" => scenarios::put(server, time).await,
                    "get" => scenarios::get(server, time).await,
                    "health" => scenarios::health(server, time).await,
                    "changes" => scenarios::changes(server, time).await,
                    _ => scenarios::dns(server, time).await,
                };
                table.add(number, results?);
            }
            if let Some((number, etcd)) = etcd.as_ref().filter(|_| enabled(scenario)) {
                table.add(*number, etcd.run_scenario(scenario, time).await?);
            }
        }
    }
    for (number, server) in servers.iter().enumerate() {
        table.add(number, vec![Measurement::cost("RSS after load", server.rss_mib(), "MiB")]);
    }
    if options.keys > 0 && enabled("keys") {
        for (number, server) in servers.iter().enumerate() {
            eprintln!("keys {}", server.name);
            table.add(number, scenarios::million(server, options.keys).await?);
        }
    }
    Ok(())
}
