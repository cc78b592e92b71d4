//! Service mesh proxy benchmarks: each binary's built-in proxy, and Envoy with an equivalent static
//! configuration. A contender has one downstream proxy and one proxy per upstream service, with
//! mTLS between them. The upstream services run in this process.

use crate::load::{self, Connection, Histogram, Outcome};
use crate::process::{Server, cpu_seconds, rss_mib, run, stop};
use crate::scenarios::{Measurement, measured_by};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Name of Envoy's column in the results table.
pub const ENVOY: &str = "envoy";

/// Number of concurrent clients.
const CLIENTS: usize = 64;

/// Number of connections held open for the memory measurement.
const OPEN_CONNECTIONS: usize = 1000;

/// Size of a large response body.
const LARGE_BODY_BYTES: usize = 1 << 20;

/// The upstream services: one proxied at L4 (TCP) and one at L7 (HTTP).
const SERVICES: [&str; 2] = ["db", "api"];

/// A running proxy. It is stopped on drop.
struct Proxy(Child);

impl Drop for Proxy {
    fn drop(&mut self) {
        stop(&mut self.0);
    }
}

/// The proxies of one contender.
pub struct Contender {
    /// Column name in the results table.
    pub name: String,
    /// The downstream proxy is last.
    proxies: Vec<Proxy>,
    /// Local upstream listener address for each service.
    services: Vec<String>,
    dir: PathBuf,
}

impl Drop for Contender {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Runs the upstream service. The path gives the body size: `/5` returns five bytes.
async fn serve(listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(serve_connection(stream));
    }
}

async fn serve_connection(mut stream: TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let (reader, mut writer) = stream.split();
    let mut reader = BufReader::new(reader);
    let (mut line, mut length) = (String::new(), 0);
    while reader.read_line(&mut line).await? > 0 {
        if let Some(path) = line.strip_prefix("GET /") {
            length = path.split(' ').next().and_then(|text| text.parse().ok()).unwrap_or(0);
        }
        if line == "\r\n" {
            let mut response = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n").into_bytes();
            response.resize(response.len() + length, b'x');
            writer.write_all(&response).await?;
        }
        line.clear();
    }
    Ok(())
}

/// A mesh-enabled agent and the upstream services on its address.
pub struct Mesh {
    agent: Server,
    /// Ports of the services.
    ports: Vec<u16>,
}

impl Mesh {
    /// Starts an agent and the upstream services.
    pub async fn start(name: &str, binary: &str, number: usize) -> Result<Mesh, String> {
        let address = format!("127.{}.{}.{}", 229, std::process::id() % 250, number + 1);
        let args = ["-server", "-bootstrap-expect=1", "-hcl=connect { enabled = true }"];
        let mut agent = Server::spawn(name, binary, &address, &args)?;
        agent.wait_write()?;
        agent.must("PUT", "/v1/config", br#"{"Kind":"service-defaults","Name":"api","Protocol":"http"}"#)?;
        let mut ports = Vec::new();
        for _ in SERVICES {
            let listener = TcpListener::bind((address.as_str(), 0)).await.map_err(|error| error.to_string())?;
            ports.push(listener.local_addr().map_err(|error| error.to_string())?.port());
            tokio::spawn(serve(listener));
        }
        Ok(Mesh { agent, ports })
    }

    fn contender(&self, name: &str) -> Result<Contender, String> {
        let dir = std::env::temp_dir().join(format!("compare-mesh-{name}-{}", self.agent.address));
        std::fs::create_dir_all(&dir).map_err(|error| error.to_string())?;
        Ok(Contender { name: name.to_owned(), proxies: Vec::new(), services: Vec::new(), dir })
    }

    /// Returns the listener address for service `number`, counting ports from `first`.
    fn listen_address(&self, first: u16, number: usize) -> String {
        format!("{}:{}", self.agent.address, first + number as u16)
    }

    /// Starts the built-in proxies of the agent's binary. Consul's proxies HTTP at L4 only.
    pub async fn builtin_proxies(&self) -> Result<Contender, String> {
        let mut contender = self.contender(&self.agent.name)?;
        let start = |contender: &mut Contender, args: &[String]| {
            let subcommand = ["connect", "proxy", "-log-level=warn"].map(str::to_owned);
            let server = format!("-http-addr={}", self.agent.http);
            let command = [&subcommand[..], &[server], args].concat();
            contender.proxies.push(Proxy(run(self.agent.binary(), &command, &contender.dir)?));
            Ok::<(), String>(())
        };
        let mut upstreams = vec!["-service=web".to_owned()];
        for (number, service) in SERVICES.iter().enumerate() {
            let application = format!("-service-addr={}:{}", self.agent.address, self.ports[number]);
            let listen = format!("-listen={}", self.listen_address(21000, number));
            let args = [format!("-service={service}"), application, listen, "-register".to_owned()];
            start(&mut contender, &args)?;
            upstreams.push(format!("-upstream={service}:{}", self.listen_address(9100, number)));
            contender.services.push(self.listen_address(9100, number));
        }
        start(&mut contender, &upstreams)?;
        contender.wait().await?;
        Ok(contender)
    }

    /// Starts Envoys with static configuration (no xDS) and certificates from the agent.
    pub async fn envoys(&self, binary: &str) -> Result<Contender, String> {
        let mut contender = self.contender(ENVOY)?;
        let read = |path: &str| -> Result<Value, String> {
            serde_json::from_slice(&self.agent.must("GET", path, b"")?).map_err(|error| error.to_string())
        };
        let roots = read("/v1/agent/connect/ca/roots")?;
        let roots: String =
            roots["Roots"].as_array().into_iter().flatten().filter_map(|root| root["RootCert"].as_str()).collect();
        let tls = |service: &str| -> Result<Value, String> {
            let leaf = read(&format!("/v1/agent/connect/ca/leaf/{service}"))?;
            Ok(json!({
                "tls_certificates": [{
                    "certificate_chain": { "inline_string": leaf["CertPEM"] },
                    "private_key": { "inline_string": leaf["PrivateKeyPEM"] },
                }],
                "validation_context": { "trusted_ca": { "inline_string": roots } },
            }))
        };
        let mut start = |number: usize, listeners: Vec<Value>, clusters: Vec<Value>| {
            let config = json!({ "static_resources": { "listeners": listeners, "clusters": clusters } });
            let path = contender.dir.join(format!("{number}.json"));
            std::fs::write(&path, config.to_string()).map_err(|error| error.to_string())?;
            let command = ["--disable-hot-restart", "--log-level", "warn", "-c"].map(str::to_owned);
            let command = [&command[..], &[path.display().to_string()]].concat();
            contender.proxies.push(Proxy(run(binary, &command, &contender.dir)?));
            Ok::<(), String>(())
        };
        let (mut listeners, mut clusters) = (Vec::new(), Vec::new());
        for (number, service) in SERVICES.iter().enumerate() {
            let is_http = number == 1;
            let (inner, outer) = (self.listen_address(21010, number), self.listen_address(9110, number));
            let application = format!("{}:{}", self.agent.address, self.ports[number]);
            let server = transport(
                "DownstreamTlsContext",
                json!({ "common_tls_context": tls(service)?, "require_client_certificate": true }),
            );
            start(
                number,
                vec![listener(&inner, service, is_http, Some(server))],
                vec![cluster(service, &application, None)],
            )?;
            let client = transport("UpstreamTlsContext", json!({ "common_tls_context": tls("web")? }));
            listeners.push(listener(&outer, service, is_http, None));
            clusters.push(cluster(service, &inner, Some(client)));
        }
        start(SERVICES.len(), listeners, clusters)?;
        contender.services = (0..SERVICES.len()).map(|number| self.listen_address(9110, number)).collect();
        contender.wait().await?;
        Ok(contender)
    }
}

fn transport(kind: &str, mut context: Value) -> Value {
    context["@type"] = format!("type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.{kind}").into();
    json!({ "name": "tls", "typed_config": context })
}

fn socket(endpoint_address: &str) -> Value {
    let (address, port) = endpoint_address.rsplit_once(':').unwrap_or((endpoint_address, "0"));
    json!({ "socket_address": { "address": address, "port_value": port.parse::<u16>().unwrap_or(0) } })
}

/// Builds an Envoy listener that routes to the cluster of the same name.
fn listener(endpoint_address: &str, name: &str, is_http: bool, tls: Option<Value>) -> Value {
    let kind = |name: &str| format!("type.googleapis.com/envoy.extensions.filters.{name}");
    let router = json!({ "name": "router", "typed_config": { "@type": kind("http.router.v3.Router") } });
    let host = json!({ "name": name, "domains": ["*"], "routes": [{ "match": { "prefix": "/" }, "route": { "cluster": name, "timeout": "0s" } }] });
    let filter = match is_http {
        true => json!({ "@type": kind("network.http_connection_manager.v3.HttpConnectionManager"), "stat_prefix": name,
            "route_config": { "virtual_hosts": [host] }, "http_filters": [router] }),
        false => json!({ "@type": kind("network.tcp_proxy.v3.TcpProxy"), "stat_prefix": name, "cluster": name }),
    };
    let mut chain = json!({ "filters": [{ "name": "proxy", "typed_config": filter }] });
    tls.into_iter().for_each(|tls| chain["transport_socket"] = tls);
    json!({ "name": name, "address": socket(endpoint_address), "filter_chains": [chain] })
}

/// Builds an Envoy cluster with one endpoint.
fn cluster(name: &str, endpoint_address: &str, tls: Option<Value>) -> Value {
    let endpoint = json!({ "endpoint": { "address": socket(endpoint_address) } });
    let mut cluster = json!({ "name": name, "type": "STATIC", "connect_timeout": "5s",
        "load_assignment": { "cluster_name": name, "endpoints": [{ "lb_endpoints": [endpoint] }] },
        "circuit_breakers": { "thresholds": [{ "max_connections": 100000, "max_pending_requests": 100000, "max_requests": 100000 }] } });
    tls.into_iter().for_each(|tls| cluster["transport_socket"] = tls);
    cluster
}

impl Contender {
    /// Waits until every service responds through the proxies.
    async fn wait(&self) -> Result<(), String> {
        let started = Instant::now();
        for service in &self.services {
            while !responds_ok(service).await {
                if started.elapsed() > Duration::from_secs(60) {
                    let log = std::fs::read_to_string(self.dir.join("log")).unwrap_or_default();
                    return Err(format!("{}: no response from {service} within 60 s:\n{log}", self.name));
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        Ok(())
    }

    fn cpu(&self) -> f64 {
        self.proxies.iter().map(|proxy| cpu_seconds(proxy.0.id())).sum()
    }

    /// Returns the RSS of the first service's proxy.
    pub fn rss(&self, what: &str) -> Measurement {
        Measurement::cost(&format!("sidecar, RSS {what}"), rss_mib(self.proxies[0].0.id()), "MiB")
    }

    /// Measures throughput and the combined per-request CPU time of the proxies.
    pub async fn load(&self, time: Duration) -> Vec<Measurement> {
        let mut results = Vec::new();
        let new = connection_churn(self.services[0].clone(), time);
        results.extend(measured_by(|| self.cpu(), "proxy CPU", "tcp, new connections", new).await);
        for (kind, service) in ["tcp", "HTTP"].iter().zip(&self.services) {
            for (what, length) in [("short requests", 64), ("1 MiB responses", LARGE_BODY_BYTES)] {
                let request = load::request("GET", &format!("/{length}"), b"");
                let load = load::http(service, CLIENTS, time, move |_, _| request.clone());
                results.extend(measured_by(|| self.cpu(), "proxy CPU", &format!("{kind}, {what}"), load).await);
            }
        }
        results
    }

    /// Measures memory with many open connections.
    pub async fn rss_with_open_connections(&self) -> Result<Measurement, String> {
        let mut open = Vec::with_capacity(OPEN_CONNECTIONS);
        for _ in 0..OPEN_CONNECTIONS {
            let mut connection = Connection::open(&self.services[0]).await.map_err(|error| error.to_string())?;
            connection.exchange(&load::request("GET", "/64", b"")).await.map_err(|error| error.to_string())?;
            open.push(connection);
        }
        Ok(self.rss(&format!("with {OPEN_CONNECTIONS} connections")))
    }
}

async fn responds_ok(service: &str) -> bool {
    let Ok(mut connection) = Connection::open(service).await else { return false };
    let exchange = connection.exchange(&load::request("GET", "/64", b"")).await;
    exchange.is_ok_and(|(status, _)| status == 200)
}

/// Generates load with a new connection for each request.
async fn connection_churn(service: String, time: Duration) -> Outcome {
    let deadline = Instant::now() + time;
    let client = |_| {
        let service = service.clone();
        tokio::spawn(async move {
            let (mut latency, mut failures) = (Histogram::default(), 0);
            while Instant::now() < deadline {
                let started = Instant::now();
                match responds_ok(&service).await {
                    true => latency.record(started.elapsed()),
                    false => failures += 1,
                }
            }
            (latency, failures)
        })
    };
    let clients: Vec<_> = (0..CLIENTS).map(client).collect();
    load::sum(clients, time).await
}
