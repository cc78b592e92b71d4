//! Generates Envoy's bootstrap configuration (`spec/mesh.md` 12).

use super::agent::Proxy;
use super::{Flags, tags};
use serde_json::{Map, Value, json};
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;

/// Escape-hatch proxy config keys that hold raw JSON, and their paths in the bootstrap.
const JSON_OVERRIDES: [(&str, &[&str]); 5] = [
    ("envoy_extra_static_clusters_json", &["static_resources", "clusters"]),
    ("envoy_extra_static_listeners_json", &["static_resources", "listeners"]),
    ("envoy_extra_stats_sinks_json", &["stats_sinks"]),
    ("envoy_stats_config_json", &["stats_config"]),
    ("envoy_tracing_json", &["tracing"]),
];

/// Name of the cluster that points at the local agent.
const AGENT: &str = "local_agent";

/// Inputs of the bootstrap configuration.
pub struct Bootstrap<'a> {
    /// Command-line flags.
    pub flags: &'a Flags,
    /// The proxy.
    pub proxy: &'a Proxy,
    /// ACL token for xDS requests.
    pub token: &'a str,
    /// Host of the agent, used if the gRPC address has none.
    pub host: String,
    /// The agent's gRPC address.
    pub grpc_addr: &'a str,
    /// CA file and CA directory for the gRPC port.
    pub ca_paths: (&'a str, &'a str),
    /// Paths of Envoy's client certificate and key.
    pub certificate: [&'a str; 2],
    /// Whether the agent requires a client certificate.
    pub requires_client_cert: bool,
}

fn socket(address: SocketAddr) -> Value {
    json!({ "socket_address": { "address": address.ip().to_string(), "port_value": address.port() } })
}

/// Resolves `host:port`, because Envoy does not accept host names here.
fn resolve_addr(text: &str, what: &str) -> Result<SocketAddr, String> {
    let mut addrs = text.to_socket_addrs().map_err(|error| format!("{what} {text}: {error}"))?;
    let first = addrs.next().ok_or_else(|| format!("{what} {text}: no addresses found"))?;
    // localhost usually resolves to both families, and agents listen on IPv4.
    Ok(addrs.chain([first]).find(SocketAddr::is_ipv4).unwrap_or(first))
}

fn address(text: &str, what: &str) -> Result<Value, String> {
    resolve_addr(text, what).map(socket)
}

/// Reads the CA certificates from a file, or from all files in a directory.
fn read_ca_certs((file, dir): (&str, &str)) -> Result<String, String> {
    let read = |path: &Path| std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()));
    match (file, dir) {
        ("", "") => Ok(String::new()),
        ("", dir) => {
            let entries = std::fs::read_dir(dir).map_err(|error| format!("{dir}: {error}"))?;
            let mut paths: Vec<_> =
                entries.filter_map(|entry| Some(entry.ok()?.path())).filter(|path| path.is_file()).collect();
            paths.sort();
            paths.iter().map(|path| read(path)).collect()
        }
        (file, _) => read(Path::new(file)),
    }
}

impl Bootstrap<'_> {
    fn setting(&self, name: &str) -> Option<&str> {
        self.proxy.config.get(name).and_then(Value::as_str).filter(|text| !text.is_empty())
    }

    /// Builds the cluster for the agent's xDS server.
    fn agent_cluster(&self) -> Result<Value, String> {
        let grpc_addr = self.grpc_addr;
        let (is_tls, rest) = match grpc_addr.split_once("://") {
            Some(("unix", path)) => (false, format!("unix:{path}")),
            Some(("https", rest)) => (true, rest.to_owned()),
            Some(("http", rest)) => (false, rest.to_owned()),
            Some((scheme, _)) => return Err(format!("unknown scheme of -grpc-addr: {scheme}")),
            None => (false, grpc_addr.to_owned()),
        };
        let envoy_address = match rest.strip_prefix("unix:") {
            Some(path) => json!({ "pipe": { "path": path } }),
            None if rest.starts_with(':') => address(&format!("{}{rest}", self.host), "xDS address")?,
            None => address(&rest, "xDS address")?,
        };
        let trusted = read_ca_certs(self.ca_paths)?;
        let options = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
        let mut cluster = json!({
            "name": AGENT,
            "ignore_health_on_host_removal": false,
            "connect_timeout": "1s",
            "type": "STATIC",
            "typed_extension_protocol_options": { options: {
                "@type": format!("type.googleapis.com/{options}"),
                "explicit_http_config": { "http2_protocol_options": {} },
            } },
            "load_assignment": {
                "cluster_name": AGENT,
                "endpoints": [{ "lb_endpoints": [{ "endpoint": { "address": envoy_address } }] }],
            },
        });
        if is_tls {
            if trusted.is_empty() {
                return Err("the agent's gRPC port uses TLS: set -grpc-ca-file or -grpc-ca-path".into());
            }
            let mut common = json!({ "validation_context": { "trusted_ca": { "inline_string": trusted } } });
            if self.certificate.iter().all(|path| !path.is_empty()) {
                let file = |path: &str| std::path::absolute(path).map(|path| json!({ "filename": path }));
                let [chain, key] = self.certificate.map(|path| file(path).map_err(|error| format!("{path}: {error}")));
                common["tls_certificates"] = json!([{ "certificate_chain": chain?, "private_key": key? }]);
            } else if self.requires_client_cert {
                return Err("the agent requires a client certificate: set -client-cert and -client-key, or configure the agent \
                            with tls { grpc { verify_incoming = false } }"
                    .into());
            }
            cluster["transport_socket"] = json!({ "name": "tls", "typed_config": {
                "@type": "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext",
                "common_tls_context": common,
            } });
        }
        Ok(cluster)
    }

    /// Builds the stats config with its tags.
    fn stats(&self) -> Value {
        let extracted_tags = tags::tags(!self.flags.omit_deprecated_tags);
        let mut all: Vec<Value> =
            extracted_tags.map(|(name, regex)| json!({ "regex": regex, "tag_name": name })).collect();
        let fixed = |name: &str, value: &str| json!({ "tag_name": name, "fixed_value": value });
        all.extend([
            fixed("local_cluster", &self.proxy.service),
            fixed("consul.source.service", &self.proxy.service),
            fixed("consul.source.namespace", "default"),
            fixed("consul.source.partition", "default"),
            fixed("consul.source.datacenter", &self.proxy.datacenter),
        ]);
        let custom_tags = self.proxy.config.get("envoy_stats_tags").and_then(Value::as_array).into_iter().flatten();
        let custom_tags = custom_tags.filter_map(|tag| tag.as_str()?.split_once('='));
        all.extend(custom_tags.map(|(name, value)| fixed(name, value)));
        json!({ "stats_tags": all, "use_all_default_tags": true })
    }

    /// Builds a static listener that forwards one path to a cluster, rewriting the path.
    fn path_listener(name: &str, bind_addr: &str, path: (&str, &str), cluster: &str) -> Result<Value, String> {
        let typed = |name: &str, mut value: Value| {
            value["@type"] = format!("type.googleapis.com/envoy.extensions.filters.{name}").into();
            value
        };
        let manager = json!({
            "stat_prefix": name,
            "codec_type": "HTTP1",
            "route_config": { "name": name, "virtual_hosts": [{ "name": name, "domains": ["*"], "routes": [
                { "match": { "path": path.0 }, "route": { "cluster": cluster, "prefix_rewrite": path.1 } },
                { "match": { "prefix": "/" }, "direct_response": { "status": 404 } },
            ] }] },
            "http_filters": [{ "name": "envoy.filters.http.router", "typed_config": typed("http.router.v3.Router", json!({})) }],
        });
        Ok(json!({ "name": name, "address": address(bind_addr, name)?, "filter_chains": [{ "filters": [{
            "name": "envoy.filters.network.http_connection_manager",
            "typed_config": typed("network.http_connection_manager.v3.HttpConnectionManager", manager),
        }] }] }))
    }

    /// Builds the clusters and listeners for the Prometheus, stats and readiness endpoints.
    fn static_endpoints(&self, admin: SocketAddr) -> Result<(Vec<Value>, Vec<Value>), String> {
        let cluster = |name: &str, addr: SocketAddr| {
            json!({ "name": name, "connect_timeout": "5s", "type": "STATIC", "load_assignment": {
                "cluster_name": name,
                "endpoints": [{ "lb_endpoints": [{ "endpoint": { "address": socket(addr) } }] }],
            } })
        };
        let (mut clusters, mut listeners) = (Vec::new(), Vec::new());
        let backend = self.flags.prometheus_backend_port;
        let prometheus_cluster = if backend.is_some() { "prometheus_backend" } else { "self_admin" };
        let ready = super::flag_value(&self.flags.envoy_ready_bind_address)
            .filter(|_| self.flags.envoy_ready_bind_port > 0)
            .map(|address| format!("{address}:{}", self.flags.envoy_ready_bind_port));
        let scrape_path = self.flags.prometheus_scrape_path.as_str();
        let endpoints = [
            (
                "envoy_prometheus_metrics_listener",
                self.setting("envoy_prometheus_bind_addr"),
                (scrape_path, "/stats/prometheus"),
                prometheus_cluster,
            ),
            ("envoy_metrics_listener", self.setting("envoy_stats_bind_addr"), ("/stats", "/stats"), "self_admin"),
            ("envoy_ready_listener", ready.as_deref(), ("/ready", "/ready"), "self_admin"),
        ];
        for (name, bind_addr, path, cluster) in endpoints {
            if let Some(bind_addr) = bind_addr {
                listeners.push(Self::path_listener(name, bind_addr, path, cluster)?);
            }
        }
        if !listeners.is_empty() {
            clusters.push(cluster("self_admin", admin));
        }
        if let Some(port) = backend {
            clusters.push(cluster("prometheus_backend", SocketAddr::from(([127, 0, 0, 1], port))));
        }
        Ok((clusters, listeners))
    }

    /// Builds the statsd and DogStatsD sinks.
    fn sinks(&self) -> Result<Vec<Value>, String> {
        let kinds = [
            ("envoy_statsd_url", "envoy.stat_sinks.statsd", "envoy.config.metrics.v3.StatsdSink"),
            ("envoy_dogstatsd_url", "envoy.stat_sinks.dog_statsd", "envoy.config.metrics.v3.DogStatsdSink"),
        ];
        let mut sinks = Vec::new();
        for (key, name, kind) in kinds {
            let Some(url) = self.setting(key) else { continue };
            let envoy_address = match url.split_once("://") {
                Some(("udp", host_port)) => address(host_port, key)?,
                Some(("unix", path)) => json!({ "pipe": { "path": path } }),
                _ => return Err(format!("{key} must begin with udp:// or unix://: {url}")),
            };
            sinks.push(json!({ "name": name, "typed_config": { "@type": format!("type.googleapis.com/{kind}"), "address": envoy_address } }));
        }
        Ok(sinks)
    }

    /// Merges the escape-hatch JSON from the proxy config into the bootstrap.
    fn apply_json_overrides(&self, document: &mut Value) -> Result<(), String> {
        for (key, path) in JSON_OVERRIDES {
            let Some(text) = self.setting(key) else { continue };
            let failed = |error: serde_json::Error| format!("{key} is not valid JSON: {error}");
            let slot = path.iter().fold(&mut *document, |slot, name| &mut slot[*name]);
            match slot {
                // The value is a comma-separated list without brackets.
                Value::Array(list) => {
                    list.extend(serde_json::from_str::<Vec<Value>>(&format!("[{text}]")).map_err(failed)?)
                }
                slot => *slot = serde_json::from_str(text).map_err(failed)?,
            }
        }
        Ok(())
    }

    /// Builds the bootstrap configuration.
    ///
    /// # Errors
    /// Returns an error if an address, file or proxy config value is invalid.
    pub fn document(&self) -> Result<Value, String> {
        let proxy = self.proxy;
        if self.setting("envoy_bootstrap_json_tpl").is_some() {
            return Err("envoy_bootstrap_json_tpl is a Go template, which is not supported: \
                        use -bootstrap and edit its output"
                .to_owned());
        }
        let admin = resolve_addr(&self.flags.admin_bind, "-admin-bind")?;
        let mut metadata = json!({ "namespace": "default", "partition": "default" });
        if let Some(node) = &proxy.node {
            metadata["node_name"] = node.clone().into();
        }
        let (mut clusters, listeners) = self.static_endpoints(admin)?;
        clusters.insert(0, self.agent_cluster()?);
        let ads_source = json!({ "ads": {}, "initial_fetch_timeout": "0s", "resource_api_version": "V3" });
        let mut document = json!({
            "admin": {
                "access_log": [{ "name": "envoy.access_loggers.file", "typed_config": {
                    "@type": "type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog",
                    "path": self.flags.admin_access_log_path,
                } }],
                "address": socket(admin),
            },
            "node": { "cluster": proxy.service, "id": proxy.id, "metadata": metadata },
            "layered_runtime": { "layers": [
                { "name": "base", "static_layer": { "re2.max_program_size.error_level": 1_048_576 } },
            ] },
            "static_resources": { "clusters": clusters, "listeners": listeners },
            "stats_config": self.stats(),
            "stats_sinks": self.sinks()?,
            "dynamic_resources": {
                "lds_config": ads_source,
                "cds_config": ads_source,
                "ads_config": {
                    "api_type": "DELTA_GRPC",
                    "transport_api_version": "V3",
                    // Otherwise every ACK repeats the node's 61 KB list of extensions.
                    "set_node_on_first_message_only": true,
                    "grpc_services": {
                        "initial_metadata": [{ "key": "x-consul-token", "value": self.token }],
                        "envoy_grpc": { "cluster_name": AGENT },
                    },
                },
            },
        });
        if let Some(interval) = self.setting("envoy_stats_flush_interval") {
            document["stats_flush_interval"] = interval.into();
        }
        self.apply_json_overrides(&mut document)?;
        Ok(without_empty_fields(document))
    }
}

/// Removes top-level fields that are null or empty lists.
fn without_empty_fields(document: Value) -> Value {
    let Value::Object(fields) = document else { return document };
    let is_empty = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
    Value::Object(fields.into_iter().filter(|(_, value)| !is_empty(value)).collect::<Map<_, _>>())
}
