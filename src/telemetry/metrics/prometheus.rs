//! The Prometheus text format (`spec/agent-config.md` 9).

use super::registry::{Series, SeriesKind};
use std::fmt::Write;
use std::sync::Arc;
use std::time::SystemTime;

/// Quantiles of a distribution.
const QUANTILES: [(&str, f64); 3] = [("0.5", 0.5), ("0.9", 0.9), ("0.99", 0.99)];

/// Series that are always exported, as 0 (or NaN quantiles) until first recorded, so that
/// dashboards and alerts find them from the first scrape.
const DECLARED: [(SeriesKind, &str, &str); 23] = [
    (
        SeriesKind::Gauge,
        "autopilot.failure_tolerance",
        "Tracks the number of voting servers that the cluster can lose while continuing to function.",
    ),
    (
        SeriesKind::Gauge,
        "autopilot.healthy",
        "Tracks the overall health of the local server cluster. 1 if all servers are healthy, 0 if one or more are unhealthy.",
    ),
    (
        SeriesKind::Sample,
        "catalog.deregister",
        "Measures the time it takes to complete a catalog deregister operation.",
    ),
    (SeriesKind::Sample, "catalog.register", "Measures the time it takes to complete a catalog register operation."),
    (
        SeriesKind::Counter,
        "client.rpc",
        "Increments whenever a Consul agent in client mode makes an RPC request to a Consul server.",
    ),
    (
        SeriesKind::Counter,
        "client.rpc.exceeded",
        "Increments whenever a Consul agent in client mode makes an RPC request to a Consul server gets rate limited by that agent's limits configuration.",
    ),
    (
        SeriesKind::Counter,
        "client.rpc.failed",
        "Increments whenever a Consul agent in client mode makes an RPC request to a Consul server and fails.",
    ),
    (SeriesKind::Sample, "kvs.apply", "Measures the time it takes to complete an update to the KV store."),
    (SeriesKind::Counter, "raft.apply", "Increments for each raft transaction applied."),
    (SeriesKind::Gauge, "raft.applied_index", "Represents the raft applied index."),
    (SeriesKind::Gauge, "raft.last_index", "Represents the raft last index."),
    (
        SeriesKind::Sample,
        "raft.commitTime",
        "This measures the time it takes to commit a new entry to the Raft log on the leader.",
    ),
    (
        SeriesKind::Sample,
        "raft.leader.lastContact",
        "Measures the time since the leader was last able to contact the follower nodes when checking its leader lease.",
    ),
    (SeriesKind::Counter, "raft.state.candidate", "Increments whenever this server starts an election."),
    (SeriesKind::Counter, "raft.state.follower", "Increments whenever this server becomes a follower."),
    (SeriesKind::Counter, "raft.state.leader", "Increments whenever this server becomes the leader."),
    (SeriesKind::Counter, "rpc.query", "Increments when a server receives a read request."),
    (
        SeriesKind::Gauge,
        "rpc.queries_blocking",
        "Shows the current number of in-flight blocking queries the server is handling.",
    ),
    (SeriesKind::Counter, "rpc.request", "Increments when a server receives a Consul-related RPC request."),
    (SeriesKind::Counter, "rpc.request_error", "Increments when a server returns an error from an RPC request."),
    (SeriesKind::Gauge, "server.isLeader", "Tracks if the server is a leader."),
    (SeriesKind::Sample, "session.apply", "Measures the time spent applying a session update."),
    (SeriesKind::Sample, "txn.apply", "Measures the time spent applying a transaction operation."),
];

/// Converts a name such as `consul.kvs.apply` to `consul_kvs_apply`.
fn metric_name(name: &str) -> String {
    name.replace(['.', '-', ' ', '=', '/'], "_")
}

/// Formats labels as `{a="b",quantile="0.5"}`, or as an empty string if there are none.
fn label_text(labels: &[(String, String)], quantile: Option<&str>) -> String {
    let mut labels: Vec<(&str, &str)> = labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    labels.sort_unstable();
    labels.extend(quantile.map(|quantile| ("quantile", quantile)));
    if labels.is_empty() {
        return String::new();
    }
    let escape = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let pairs: Vec<String> =
        labels.iter().map(|(key, value)| format!("{}=\"{}\"", metric_name(key), escape(value))).collect();
    format!("{{{}}}", pairs.join(","))
}

/// Formats a float for Prometheus.
fn float(value: f64) -> String {
    if value.is_nan() { "NaN".into() } else { format!("{value}") }
}

/// Returns the nearest-rank quantile `q` of sorted values.
fn quantile(sorted: &[f32], q: f64) -> f64 {
    let rank = (sorted.len() as f64 * q).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).map_or(f64::NAN, |value| f64::from(*value))
}

/// Renders series, given with their full names. Series inactive since before `oldest` are omitted.
pub fn render(series: impl Iterator<Item = (String, Arc<Series>)>, oldest: SystemTime, prefix: &str) -> String {
    let mut families: std::collections::BTreeMap<String, (SeriesKind, String, String)> =
        std::collections::BTreeMap::new();
    for (kind, name, help) in DECLARED {
        let full_name = metric_name(&format!("{prefix}.{name}"));
        let mut rows = String::new();
        match kind {
            SeriesKind::Gauge | SeriesKind::Counter => rows = format!("{full_name} 0\n"),
            SeriesKind::Sample => summary_rows(&mut rows, &full_name, &[], &mut [], 0.0, 0),
        }
        families.insert(full_name, (kind, help.to_owned(), rows));
    }
    let declared: std::collections::BTreeSet<String> = families.keys().cloned().collect();
    let mut live = std::collections::BTreeSet::new();
    for (full_name, series) in series {
        let (lifetime, mut recent) = series.lifetime();
        let never_recorded = series.kind != SeriesKind::Gauge && lifetime.totals.count == 0;
        let name = metric_name(&full_name);
        // Never expire a declared series: falling back to 0 would look like a counter reset.
        let expired = lifetime.last_active < oldest && !(series.labels.is_empty() && declared.contains(&name));
        if never_recorded || expired || (series.kind == SeriesKind::Gauge && series.gauge().is_none()) {
            continue;
        }
        let family = families.entry(name.clone()).or_insert_with(|| (series.kind, name.clone(), String::new()));
        if family.0 != series.kind {
            continue;
        }
        if live.insert(name.clone()) {
            family.2.clear();
        }
        let rows = &mut family.2;
        match series.kind {
            SeriesKind::Gauge => {
                let value = series.gauge().unwrap_or(f64::NAN);
                let _ = writeln!(rows, "{name}{} {}", label_text(&series.labels, None), float(value));
            }
            SeriesKind::Counter => {
                let sum = float(lifetime.totals.sum);
                let _ = writeln!(rows, "{name}{} {sum}", label_text(&series.labels, None));
            }
            SeriesKind::Sample => {
                let totals = lifetime.totals;
                summary_rows(rows, &name, &series.labels, &mut recent, totals.sum, totals.count);
            }
        }
    }
    let mut text = String::new();
    for (name, (kind, help, rows)) in families {
        let kind = match kind {
            SeriesKind::Gauge => "gauge",
            SeriesKind::Counter => "counter",
            SeriesKind::Sample => "summary",
        };
        let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{rows}");
    }
    text
}

fn summary_rows(rows: &mut String, name: &str, labels: &[(String, String)], recent: &mut [f32], sum: f64, count: u64) {
    recent.sort_unstable_by(f32::total_cmp);
    for (label, q) in QUANTILES {
        let _ = writeln!(rows, "{name}{} {}", label_text(labels, Some(label)), float(quantile(recent, q)));
    }
    let plain = label_text(labels, None);
    let _ = write!(rows, "{name}_sum{plain} {}\n{name}_count{plain} {count}\n", float(sum));
}
