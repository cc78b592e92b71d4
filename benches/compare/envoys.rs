//! xDS fan-out benchmark: one agent pushes a change to many simulated Envoys. Each has its own
//! connection, subscribes as Envoy does and ACKs every response.

use crate::grpc::{self, Failure, ResponseStream, framed};
use crate::process::Server;
use crate::scenarios::{Measurement, Measurements};
use futures::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use serde_json::json;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tribune::xds::messages::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Node};

/// Number of changes to measure. The median is reported.
const CHANGES: u8 = 5;

/// Maximum time for an update to reach all Envoys.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(120);

const DELTA_ADS_METHOD: &str = "envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
const TYPES: &str = "type.googleapis.com/envoy.config.";
const CLUSTER: &str = "cluster.v3.Cluster";
const ENDPOINTS: &str = "endpoint.v3.ClusterLoadAssignment";
const LISTENER: &str = "listener.v3.Listener";

/// Returns the upstream's address after the given change; 0 is the initial state.
fn upstream_address(change: u8) -> String {
    format!("127.9.9.{change}")
}

/// Starts an agent with the xDS server enabled.
pub fn start(name: &str, binary: &str, number: usize) -> Result<Server, String> {
    let address = format!("127.{}.{}.{}", 230, std::process::id() % 250, number + 1);
    let ports = "-hcl=connect { enabled = true } ports { grpc = 8502 grpc_tls = 8503 }";
    let mut agent = Server::spawn(name, binary, &address, &["-server", "-bootstrap-expect=1", ports])?;
    agent.wait_write()?;
    Ok(agent)
}

fn register_upstream(agent: &Server, change: u8) -> Result<(), String> {
    let proxy = json!({ "DestinationServiceName": "db", "DestinationServiceID": "db" });
    let service = json!({ "ID": "db-proxy", "Service": "db-sidecar-proxy", "Kind": "connect-proxy", "Address": upstream_address(change), "Port": 20000, "Proxy": proxy });
    let body = json!({ "Node": "elsewhere", "Address": "127.9.9.9", "Service": service });
    agent.must("PUT", "/v1/catalog/register", body.to_string().as_bytes()).map(drop)
}

/// Registers `count` sidecars with a common upstream, connects them, and measures how fast changes
/// to the upstream's address propagate.
pub async fn load(agent: &Server, count: usize) -> Measurements {
    register_upstream(agent, 0)?;
    for number in 0..count {
        let upstream = json!({ "DestinationName": "db", "LocalBindPort": 9100 });
        let proxy = json!({ "DestinationServiceName": "web", "DestinationServiceID": format!("web-{number}"), "LocalServicePort": 80, "Upstreams": [upstream] });
        let body = json!({ "ID": id(number), "Name": "web-sidecar-proxy", "Kind": "connect-proxy", "Port": 21000 + number, "Proxy": proxy });
        agent.must("PUT", "/v1/agent/service/register", body.to_string().as_bytes())?;
    }
    let (memory, cpu) = (agent.rss_mib(), agent.cpu_seconds());
    let (updates_tx, mut updates_rx) = mpsc::unbounded_channel();
    let grpc = format!("{}:8502", agent.address);
    let mut proxies = tokio::task::JoinSet::new();
    for number in 0..count {
        proxies.spawn(envoy(grpc.clone(), number, updates_tx.clone()));
    }
    let each = |seconds: f64| seconds * 1e6 / count as f64;
    wait_for_change(count, 0, &mut updates_rx, &mut proxies).await?;
    let row = |what: &str| format!("{count} Envoys, {what}");
    let mut results = vec![
        Measurement::cost(&row("server CPU each to configure"), each(agent.cpu_seconds() - cpu), "µs"),
        Measurement::cost(&row("RSS each"), (agent.rss_mib() - memory) * 1024.0 / count as f64, "KiB"),
    ];
    let (mut times, mut costs) = (Vec::new(), Vec::new());
    for change in 1..=CHANGES {
        // Let leftover work from the previous change finish.
        tokio::time::sleep(Duration::from_secs(2)).await;
        let (cpu, started) = (agent.cpu_seconds(), Instant::now());
        register_upstream(agent, change)?;
        wait_for_change(count, change, &mut updates_rx, &mut proxies).await?;
        times.push(started.elapsed().as_secs_f64() * 1e3);
        costs.push(each(agent.cpu_seconds() - cpu));
    }
    let median = |mut values: Vec<f64>| {
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    };
    results.push(Measurement::cost(&row("change propagation time"), median(times), "ms"));
    results.push(Measurement::cost(&row("server CPU each for a change"), median(costs), "µs"));
    Ok(results)
}

fn id(number: usize) -> String {
    format!("web-{number}-sidecar-proxy")
}

/// Waits until `count` Envoys have received the change.
async fn wait_for_change(
    count: usize,
    change: u8,
    updates_rx: &mut mpsc::UnboundedReceiver<u8>,
    proxies: &mut tokio::task::JoinSet<String>,
) -> Result<(), String> {
    let deadline = tokio::time::Instant::now() + PROPAGATION_TIMEOUT;
    let mut missing = count;
    while missing > 0 {
        tokio::select! {
            known = updates_rx.recv() => missing -= usize::from(known == Some(change)),
            Some(end) = proxies.join_next() => return Err(format!("an Envoy was disconnected: {}", end.unwrap_or_else(|error| error.to_string()))),
            () = tokio::time::sleep_until(deadline) => return Err(format!("{missing} of {count} Envoys did not receive change {change}")),
        }
    }
    Ok(())
}

/// Simulates an Envoy and reports each change it receives. Returns the reason it stopped.
async fn envoy(grpc: String, number: usize, updates_tx: mpsc::UnboundedSender<u8>) -> String {
    match run_delta_stream(&grpc, number, &updates_tx).await {
        Ok(()) => "the stream has ended".to_owned(),
        Err(error) => error.to_string(),
    }
}

async fn run_delta_stream(address: &str, number: usize, updates_tx: &mpsc::UnboundedSender<u8>) -> Result<(), Failure> {
    let mut sender = grpc::connect(TcpStream::connect(address).await?).await?;
    let (requests_tx, requests_rx) = mpsc::unbounded_channel::<DeltaDiscoveryRequest>();
    let frames = stream::unfold(requests_rx, |mut requests_rx| async {
        let frame = Frame::data(framed(&requests_rx.recv().await?));
        Some((Ok::<_, Infallible>(frame), requests_rx))
    });
    for (first, kind) in [CLUSTER, LISTENER].into_iter().enumerate() {
        let node = (first == 0).then(|| Node { id: id(number), ..Node::default() });
        requests_tx.send(DeltaDiscoveryRequest { node, type_url: format!("{TYPES}{kind}"), ..Default::default() })?;
    }
    let mut responses: ResponseStream<DeltaDiscoveryResponse> =
        grpc::call(&mut sender, DELTA_ADS_METHOD, StreamBody::new(Box::pin(frames))).await?;
    while let Some(response) = responses.next().await? {
        requests_tx.send(DeltaDiscoveryRequest {
            type_url: response.type_url.clone(),
            response_nonce: response.nonce,
            ..Default::default()
        })?;
        match response.type_url.strip_prefix(TYPES) {
            Some(CLUSTER) => {
                let names = response.resources.into_iter().map(|resource| resource.name);
                requests_tx.send(DeltaDiscoveryRequest {
                    type_url: format!("{TYPES}{ENDPOINTS}"),
                    resource_names_subscribe: names.filter(|name| name.contains(".internal.")).collect(),
                    ..Default::default()
                })?;
            }
            Some(ENDPOINTS) => {
                let values = response.resources.iter().filter_map(|resource| Some(&resource.resource.as_ref()?.value));
                let contains_change = |change: &u8| {
                    let upstream = upstream_address(*change);
                    values.clone().any(|value| value.windows(upstream.len()).any(|bytes| bytes == upstream.as_bytes()))
                };
                (0..=CHANGES).filter(contains_change).try_for_each(|change| updates_tx.send(change))?;
            }
            _ => {}
        }
    }
    Err(responses.reason().into())
}
