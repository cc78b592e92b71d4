//! Agent introspection: `/v1/agent/self`, members, stats and version (`spec/http-api.md` 3.2).

use crate::{Agent, Delegate, Member};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use tribune_checks::CheckKind;
use tribune_types::version;

/// Supported minor versions of Envoy 1.x.
pub const ENVOY_MINORS: RangeInclusive<u32> = 31..=40;

type Group = BTreeMap<String, String>;

fn group<const N: usize>(rows: [(&str, String); N]) -> Group {
    rows.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

impl Agent {
    /// Returns the members of the LAN pool.
    pub fn members(&self) -> Vec<Member> {
        self.lan().members().iter().map(|member| Member::from(&**member)).collect()
    }

    /// Returns the members of the WAN pool, or none on a client agent.
    pub fn members_wan(&self) -> Vec<Member> {
        let Some(wan) = self.wan() else { return Vec::new() };
        wan.members().iter().map(|member| Member::from(&**member)).collect()
    }

    /// Returns this agent's own LAN member.
    pub fn member(&self) -> Member {
        Member::from(&*self.lan().local())
    }

    /// Builds the body of `/v1/agent/self`.
    pub fn self_info(&self) -> Value {
        let config = self.config();
        let coordinate = (!config.disable_coordinates).then(|| self.coordinate());
        let meta = crate::local_settings(&config, &self.tokens().get(), self.node_id()).node.meta;
        let mut info = json!({
            "Config": {
                "Datacenter": config.datacenter,
                "PrimaryDatacenter": config.primary_datacenter,
                "NodeName": config.node_name,
                "NodeID": self.node_id(),
                "Revision": version::REVISION,
                "Server": config.server,
                "Version": version::COMPATIBLE,
                "BuildDate": version::BUILD_DATE,
            },
            "DebugConfig": crate::introspection::debug_config::document(&config, self.node_id()),
            "Coord": coordinate,
            "Member": self.member(),
            "Stats": self.stats(),
            "Meta": meta,
        });
        info.as_object_mut().and_then(|info| info.insert("xDS".to_owned(), self.envoy_info()?));
        info
    }

    /// Returns the xDS ports and supported Envoy versions, or `None` without a gRPC port. A TLS
    /// port without a certificate counts as disabled.
    fn envoy_info(&self) -> Option<Value> {
        let config = self.config();
        let tls = if self.tls().grpc().tls.is_some() { config.ports.grpc_tls } else { -1 };
        let (plain, tls) = (config.ports.grpc.max(-1), tls.max(-1));
        let port = if tls > 0 { tls } else { plain };
        let versions: Vec<String> = ENVOY_MINORS.rev().map(|minor| format!("1.{minor}.0")).collect();
        let ports = json!({ "Plaintext": plain, "TLS": tls });
        (port > 0).then(|| json!({ "SupportedProxies": { "envoy": versions }, "Port": port, "Ports": ports }))
    }

    /// Returns the stats that the `info` command prints, by group and name.
    pub fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let (services, checks) = self.local().counts();
        let (ttls, monitors) = {
            let running = self.inner.running_checks.lock();
            let ttls = running.values().filter(|running| running.handle.kind() == CheckKind::Ttl).count();
            let scripts = running.values().filter(|running| running.handle.kind() == CheckKind::Script).count();
            (ttls, scripts)
        };
        let mut stats = BTreeMap::from([
            (
                "agent".to_owned(),
                group([
                    ("check_monitors", monitors.to_string()),
                    ("check_ttls", ttls.to_string()),
                    ("checks", checks.to_string()),
                    ("services", services.to_string()),
                ]),
            ),
            (
                "build".to_owned(),
                group([
                    ("prerelease", String::new()),
                    ("revision", version::REVISION[..version::REVISION.len().min(8)].to_owned()),
                    ("version", version::COMPATIBLE.to_owned()),
                    ("version_metadata", String::new()),
                ]),
            ),
            ("runtime".to_owned(), runtime()),
            ("serf_lan".to_owned(), self.lan().stats()),
        ]);
        match self.delegate() {
            Delegate::Server(server) => {
                stats.insert("consul".to_owned(), server.stats());
                stats.insert("raft".to_owned(), server.raft().stats());
                let supported = server.config().cluster_versions;
                let versions = group([
                    ("current", server.raft().cluster_version().to_string()),
                    ("supported_max", supported.max.to_string()),
                    ("supported_min", supported.min.to_string()),
                ]);
                stats.insert("cluster_version".to_owned(), versions);
                if let Some(wan) = self.wan() {
                    stats.insert("serf_wan".to_owned(), wan.stats());
                }
            }
            Delegate::Client(client) => {
                let rows = group([
                    ("acl", if self.config().acl.enabled { "enabled" } else { "disabled" }.to_owned()),
                    ("known_servers", client.servers().len().to_string()),
                    ("server", "false".to_owned()),
                ]);
                stats.insert("consul".to_owned(), rows);
            }
        }
        stats
    }

    /// Builds the body of `/v1/agent/host`.
    pub fn host_info(&self) -> Value {
        crate::introspection::host::document()
    }

    /// Builds the body of `/v1/agent/version`.
    pub fn version_info(&self) -> Value {
        json!({
            "SHA": version::REVISION,
            "BuildDate": version::BUILD_DATE,
            "HumanVersion": version::COMPATIBLE,
            "FIPS": "",
        })
    }
}

/// Converts a Rust architecture name to Go's, which Consul reports.
fn platform(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn runtime() -> Group {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let handle = tokio::runtime::Handle::try_current();
    let (tasks, workers) =
        handle.map_or((0, cpus), |handle| (handle.metrics().num_alive_tasks(), handle.metrics().num_workers()));
    group([
        ("arch", platform(std::env::consts::ARCH).to_owned()),
        ("cpu_count", cpus.to_string()),
        ("goroutines", tasks.to_string()),
        ("max_procs", workers.to_string()),
        ("os", std::env::consts::OS.to_owned()),
        ("version", format!("tribune{}", version::OWN)),
    ])
}
