//! Metrics settings: naming, filtering and sinks.

use std::time::Duration;

/// Metrics that are disabled unless a `prefix_filter` rule allows them.
const OFF_BY_DEFAULT: [&str; 1] = ["rpc.server.call"];

/// Default Prometheus retention for inactive series, and the minimum time they stay in memory.
pub(super) const RETENTION: Duration = Duration::from_secs(600);

/// The `telemetry` settings (`spec/agent-config.md` 9).
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// Prefix for all metric names.
    pub prefix: String,
    /// Whether to omit the host name from gauge names.
    pub disable_hostname: bool,
    /// Whether to allow metrics that match no filter rule.
    pub filter_default: bool,
    /// Filter rules (`+prefix` or `-prefix`), matched against the full metric name.
    pub prefix_filter: Vec<String>,
    /// How long an inactive series remains in the Prometheus output. Defaults to [`RETENTION`];
    /// zero disables the output.
    pub prometheus_retention: Option<Duration>,
    /// Whether Prometheus has scraped at least once, which enables sampling for quantiles.
    pub scraped: bool,
    /// `host:port` of a statsd daemon, UDP.
    pub statsd_address: String,
    /// `host:port` of a statsite daemon, TCP.
    pub statsite_address: String,
    /// `host:port` of a DogStatsD daemon, UDP.
    pub dogstatsd_address: String,
    /// Tags added to all metrics sent to DogStatsD.
    pub dogstatsd_tags: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            prefix: "consul".into(),
            disable_hostname: false,
            filter_default: true,
            prefix_filter: Vec::new(),
            prometheus_retention: None,
            scraped: false,
            statsd_address: String::new(),
            statsite_address: String::new(),
            dogstatsd_address: String::new(),
            dogstatsd_tags: Vec::new(),
        }
    }
}

impl Settings {
    /// Returns whether any sink besides the in-memory summary is configured. Only then do gauge
    /// names include the host name.
    pub fn has_sinks(&self) -> bool {
        self.prometheus_retention.is_some_and(|retention| !retention.is_zero())
            || [&self.statsd_address, &self.statsite_address, &self.dogstatsd_address].iter().any(|a| !a.is_empty())
    }

    /// Returns the Prometheus retention time, or `None` if the output is disabled.
    pub(super) fn retention(&self) -> Option<Duration> {
        Some(self.prometheus_retention.unwrap_or(RETENTION)).filter(|retention| !retention.is_zero())
    }

    /// Returns whether the filter allows a metric. The longest matching rule wins
    /// (`spec/agent-config.md` 9).
    pub(super) fn allows(&self, name: &str) -> bool {
        let full = format!("{}.{name}", self.prefix);
        let rules = self.prefix_filter.iter().filter_map(|rule| Some((rule.get(1..)?, rule.starts_with('+'))));
        let matching = rules.filter(|(prefix, _)| full.starts_with(prefix));
        match matching.max_by_key(|(prefix, _)| prefix.len()) {
            Some((_, allowed)) => allowed,
            None => self.filter_default && !OFF_BY_DEFAULT.iter().any(|off| name.starts_with(off)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_filter_rule_wins() {
        let rules = |rules: &[&str], filter_default| Settings {
            prefix_filter: rules.iter().map(|rule| (*rule).to_owned()).collect(),
            filter_default,
            ..Settings::default()
        };
        let cases = [
            (rules(&[], true), "raft.apply", true),
            (rules(&[], true), "rpc.server.call", false),
            (rules(&["+consul.rpc.server.call"], true), "rpc.server.call", true),
            (rules(&["-consul.raft"], true), "raft.apply", false),
            (rules(&["-consul.raft", "+consul.raft.apply"], true), "raft.apply", true),
            (rules(&["+consul.raft.apply", "-consul.raft"], true), "raft.last_index", false),
            (rules(&["+consul.raft"], false), "kvs.apply", false),
        ];
        for (settings, name, allowed) in cases {
            assert_eq!(settings.allows(name), allowed, "{name} under {:?}", settings.prefix_filter);
        }
    }
}
