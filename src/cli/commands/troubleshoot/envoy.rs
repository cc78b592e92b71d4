//! Reads configuration and status from Envoy's admin API.

use serde_json::Value;
use std::net::IpAddr;
use tribune_client::{Client, Params, Settings};

/// The flag that locates Envoy's admin API.
#[derive(clap::Args)]
pub struct Admin {
    /// Address of Envoy's admin API, as address:port.
    #[arg(long, env = "ENVOY_ADMIN_ENDPOINT", default_value = "localhost:19000")]
    envoy_admin_endpoint: String,
}

/// Envoy's config dump, cluster status, stats and certificates.
pub struct Dump {
    configs: Vec<Value>,
    clusters: Vec<Value>,
    stats: Vec<Value>,
    /// The certificates listed by `/certs`.
    pub certificates: Vec<Value>,
}

/// A transparent proxy upstream, matched by destination IP.
pub struct TransparentUpstream {
    /// The destination IPs that match.
    pub addresses: Vec<String>,
    /// The clusters to which connections go.
    pub clusters: Vec<String>,
}

impl Admin {
    /// Fetches the config dump, clusters, stats and certificates.
    ///
    /// # Errors
    /// Returns an error if the endpoint is unreachable or is not an Envoy admin API.
    pub async fn dump(&self) -> Result<Dump, String> {
        let endpoint = &self.envoy_admin_endpoint;
        let failed = |error: &dyn std::fmt::Display| {
            format!("Failed to resolve Envoy admin endpoint: {error}\nPlease make sure Envoy's Admin API is enabled.")
        };
        let settings =
            Settings::for_address(endpoint).map_err(|error| format!("Invalid Envoy Admin endpoint: {error}"))?;
        let client = Client::new(settings).map_err(|error| failed(&error))?;
        let get = async |path: &'static str, list: &str| {
            // Fetching all stats is a large response, but the connection is local.
            let params = if path == "/config_dump" || path == "/certs" {
                Params::new()
            } else {
                Params::new().with("format", "json")
            };
            let mut response: Value = client.get(path, params).await.map_err(|error| failed(&error))?;
            match response[list].take() {
                Value::Array(rows) => Ok(rows),
                _ => Err(failed(&format!("{endpoint} is not an Envoy admin API"))),
            }
        };
        Ok(Dump {
            configs: get("/config_dump", "configs").await?,
            clusters: get("/clusters", "cluster_statuses").await?,
            stats: get("/stats", "stats").await?,
            certificates: get("/certs", "certificates").await?,
        })
    }
}

fn array_items<'a>(value: &'a Value, list: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    value[list].as_array().into_iter().flatten()
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}

/// Collects all cluster names referenced in `value`.
fn collect_cluster_names(value: &Value, names: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                match (name.as_str(), value) {
                    ("cluster", Value::String(cluster)) => names.push(cluster.clone()),
                    ("weighted_clusters", value) => {
                        names.extend(array_items(value, "clusters").map(|cluster| text(cluster, "name").to_owned()));
                    }
                    _ => collect_cluster_names(value, names),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect_cluster_names(item, names)),
        _ => {}
    }
}

impl Dump {
    fn rows<'a>(&'a self, kind: &'a str, list: &'a str) -> impl Iterator<Item = &'a Value> {
        self.configs
            .iter()
            .filter(move |config| text(config, "@type").ends_with(kind))
            .flat_map(move |config| array_items(config, list))
    }

    fn listeners(&self) -> impl Iterator<Item = &Value> {
        self.rows("ListenersConfigDump", "dynamic_listeners").map(|row| &row["active_state"]["listener"])
    }

    /// Returns the IDs of the explicit upstreams, which have their own listeners.
    pub fn explicit_upstreams(&self) -> Vec<&str> {
        let names = self.listeners().filter(|listener| text(listener, "traffic_direction") == "OUTBOUND");
        let names = names.filter_map(|listener| text(listener, "name").split(':').next());
        names.filter(|name| !name.starts_with("exposed_path_") && *name != "outbound_listener").collect()
    }

    /// Returns the transparent proxy upstreams.
    pub fn transparent_upstreams(&self) -> Vec<TransparentUpstream> {
        let outbound = self.listeners().filter(|listener| text(listener, "name").starts_with("outbound_listener"));
        let chain = |chain: &Value| TransparentUpstream {
            addresses: array_items(&chain["filter_chain_match"], "prefix_ranges")
                .map(|range| text(range, "address_prefix").to_owned())
                .collect(),
            clusters: self.chain_clusters(chain),
        };
        outbound.flat_map(|listener| array_items(listener, "filter_chains")).map(chain).collect()
    }

    /// Returns the clusters that a filter chain routes to, including through RDS.
    fn chain_clusters(&self, part: &Value) -> Vec<String> {
        let mut clusters = Vec::new();
        collect_cluster_names(part, &mut clusters);
        let names =
            array_items(part, "filters").map(|filter| text(&filter["typed_config"]["rds"], "route_config_name"));
        for name in names.filter(|name| !name.is_empty()) {
            let mut routes = self.rows("RoutesConfigDump", "dynamic_route_configs").map(|row| &row["route_config"]);
            routes
                .find(|routes| text(routes, "name") == name)
                .into_iter()
                .for_each(|routes| collect_cluster_names(routes, &mut clusters));
        }
        clusters.sort();
        clusters.dedup();
        clusters
    }

    /// Returns the clusters of an explicit upstream, or `None` if it has no listener.
    pub fn clusters_of(&self, upstream: &str) -> Option<Vec<String>> {
        let listener = self.listeners().find(|listener| text(listener, "name").split(':').next() == Some(upstream))?;
        Some(array_items(listener, "filter_chains").flat_map(|chain| self.chain_clusters(chain)).collect())
    }

    /// Returns the clusters that connections to `address` are routed to.
    pub fn clusters_at(&self, address: IpAddr) -> Option<Vec<String>> {
        let address = address.to_string();
        self.transparent_upstreams()
            .into_iter()
            .find(|found| found.addresses.contains(&address))
            .map(|found| found.clusters)
    }

    /// Returns a cluster's total and healthy endpoint counts, including its failover targets, or
    /// `None` if the cluster does not exist.
    pub fn endpoint_counts(&self, cluster: &str) -> Option<(usize, usize)> {
        let mut exists = self
            .rows("ClustersConfigDump", "dynamic_active_clusters")
            .any(|row| text(&row["cluster"], "name") == cluster);
        let (mut all, mut healthy) = (0, 0);
        for status in &self.clusters {
            let name = text(status, "name");
            if name != cluster && !(name.starts_with("failover-target~") && name.ends_with(&format!("~{cluster}"))) {
                continue;
            }
            exists = true;
            for host in array_items(status, "host_statuses") {
                let health = &host["health_status"];
                let is_ejected = health["failed_outlier_check"] == true || health["failed_active_health_check"] == true;
                all += 1;
                healthy += usize::from(!is_ejected && text(health, "eds_health_status") == "HEALTHY");
            }
        }
        exists.then_some((all, healthy))
    }

    /// Sums the counters whose names end with `suffix`.
    pub fn sum_counters(&self, suffix: &str) -> u64 {
        let counters = self.stats.iter().filter(|row| text(row, "name").ends_with(suffix));
        counters.filter_map(|row| row["value"].as_u64()).sum()
    }
}
