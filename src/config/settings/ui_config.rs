//! The `ui_config` block (`spec/agent-config.md` 10).

use crate::setting::{Key, rows, settings};
use std::collections::BTreeMap;

settings! {
    /// The `ui_config` block.
    UiConfig {
        /// Serve the built-in web UI.
        enabled: bool, Restart, "Enabled";
        /// Directory of a custom UI to serve instead of the built-in one.
        dir: String, Restart, "Dir";
        /// URL path at which the UI is served.
        content_path: String = "/ui/", Restart;
        /// URL templates for service dashboards. `{{Service.Name}}` and `{{Datacenter}}` are
        /// substituted.
        dashboard_url_templates: BTreeMap<String, String>, Reload, "DashboardURLTemplates";
        /// Provider of service mesh metrics for the UI. `prometheus` is built in; others need
        /// `metrics_provider_files`.
        metrics_provider: String, Reload, "MetricsProvider";
        /// JavaScript files that implement custom metrics providers.
        metrics_provider_files: Vec<String>, Reload, "MetricsProviderFiles";
        /// Options for the metrics provider, as a JSON object.
        metrics_provider_options_json: String, Reload, "MetricsProviderOptionsJSON";
        /// Proxy from the UI to the metrics backend.
        metrics_proxy: MetricsProxy, Block, "MetricsProxy.";
    }
}

settings! {
    /// The `ui_config.metrics_proxy` block.
    MetricsProxy {
        /// Base URL of the metrics backend. If unset, the UI shows no metrics.
        base_url: String, Reload, "BaseURL";
        /// Paths under `base_url` that may be proxied. Defaults to the query endpoints for
        /// `prometheus`, and to all paths for other providers.
        path_allowlist: Vec<String>, Reload, "PathAllowlist";
    }
    keys {
        /// Headers to add to proxied requests.
        "add_headers": Objects(HEADER), Reload;
    }
    derived {
        /// `add_headers`. The values may be secrets.
        #[debug("{}", add_headers.len())]
        add_headers: Vec<(String, String)>;
    }
}

const HEADER: &[Key] = rows! {
    /// Header name.
    "name": Text, Reload;
    /// Header value.
    "value": Text, Reload;
};
