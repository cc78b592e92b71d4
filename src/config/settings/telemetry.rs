//! The `telemetry` block (`spec/agent-config.md` 9).

use crate::setting::settings;
use tribune_types::GoDuration;

settings! {
    /// The `telemetry` block.
    TelemetryConfig {
        /// Prefix for all metric names.
        metrics_prefix: String = "consul", Restart, "MetricsPrefix";
        /// Omit the host name from gauge names.
        disable_hostname: bool, Restart, "DisableHostname";
        /// Allow metrics that match no `prefix_filter` rule.
        filter_default: bool = true, Restart, "FilterDefault";
        /// Address (`host:port`) of a StatsD server, over UDP.
        statsd_address: String, Restart, "StatsdAddr";
        /// Address (`host:port`) of a statsite server, over TCP.
        statsite_address: String, Restart, "StatsiteAddr";
        /// Address of a DogStatsD server: `host:port` over UDP (default port 8125), or `unix://`
        /// followed by a socket path.
        dogstatsd_addr: String, Restart, "DogstatsdAddr";
        /// Tags added to all metrics sent to DogStatsD.
        dogstatsd_tags: Vec<String>, Restart, "DogstatsdTags";
    }
    keys {
        /// Rules that allow (`+prefix`) or block (`-prefix`) metrics. The longest matching prefix
        /// wins.
        "prefix_filter": Texts, Reload;
        /// How long an inactive series remains in the Prometheus output. Defaults to `10m`; `0s`
        /// disables the output. If set explicitly, gauge names include the host name unless
        /// `disable_hostname` is true.
        "prometheus_retention_time": Duration, Restart, "PrometheusOpts.Expiration";
        /// Disables per-tenancy usage metrics, which Tribune never emits.
        "disable_per_tenancy_usage_metrics": Bool, Unused;
        /// Enables host metrics.
        "enable_host_metrics": Bool, Unused;
        /// Retries metrics sinks whose names do not resolve. Tribune always does this.
        "retry_failed_connection": Bool = true, Unused;
        /// Circonus is not supported.
        "circonus_api_token": Text, Unused;
        /// Circonus is not supported.
        "circonus_api_app": Text, Unused;
        /// Circonus is not supported.
        "circonus_api_url": Text, Unused;
        /// Circonus is not supported.
        "circonus_submission_interval": Text, Unused;
        /// Circonus is not supported.
        "circonus_submission_url": Text, Unused;
        /// Circonus is not supported.
        "circonus_check_id": Text, Unused;
        /// Circonus is not supported.
        "circonus_check_force_metric_activation": Text, Unused;
        /// Circonus is not supported.
        "circonus_check_instance_id": Text, Unused;
        /// Circonus is not supported.
        "circonus_check_search_tag": Text, Unused;
        /// Circonus is not supported.
        "circonus_check_display_name": Text, Unused;
        /// Circonus is not supported.
        "circonus_check_tags": Text, Unused;
        /// Circonus is not supported.
        "circonus_broker_id": Text, Unused;
        /// Circonus is not supported.
        "circonus_broker_select_tag": Text, Unused;
    }
    derived {
        /// Allowed prefixes, without the sign.
        allowed_prefixes: Vec<String>;
        /// Blocked prefixes, without the sign.
        blocked_prefixes: Vec<String>;
        /// How long an inactive series remains in the Prometheus output. Zero disables the output,
        /// and `None` uses the registry's default.
        prometheus_retention_time: Option<GoDuration>;
    }
}
