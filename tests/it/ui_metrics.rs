//! UI metrics: the Prometheus proxy, its allowlist, and custom metrics providers (`docs/ui.md`).

use crate::support::browser::Browser;
use crate::support::mock_server::serve;
use crate::support::*;
use serde_json::json;
use std::sync::mpsc::{Receiver, channel};

/// Starts a mock Prometheus. Returns its URL and a channel of request lines with their credential
/// headers.
fn mock_prometheus() -> (String, Receiver<(String, String)>) {
    let (sender, requests) = channel();
    let url = serve(move |req| {
        let key = req.header("x-key");
        let _ = sender.send((req.line.clone(), format!("{key}{}", req.header("x-consul-token"))));
        let rate = if req.line.contains("_xx") { "0.5" } else { "25" };
        match req.line.split(['?', ' ']).nth(1).unwrap_or_default() {
            "/prom/api/v1/moved" => (302, "elsewhere".to_owned()),
            "/prom/api/v1/large" => (200, "x".repeat((1 << 20) + 1)),
            "/prom/api/v1/wrong" => (400, r#"{"status":"error","error":"parse error"}"#.to_owned()),
            _ => (200, json!({ "data": { "result": [{ "values": [[1, "0"], [2, rate]] }] } }).to_string()),
        }
    });
    (format!("{url}/prom"), requests)
}

/// Starts a mock Prometheus and an agent that proxies to it.
fn agent_with_prometheus(settings: &str) -> (TestAgent, Receiver<(String, String)>) {
    let (url, requests) = mock_prometheus();
    let proxy = format!("base_url = \"{url}\" add_headers = [{{ name = \"X-Key\" value = \"secret\" }}] {settings}");
    let config = format!("ui_config {{ metrics_provider = \"prometheus\" metrics_proxy {{ {proxy} }} }}");
    (dev().acl().file("metrics.hcl", &config).start(), requests)
}

#[test]
fn metrics_proxy_enforces_its_allowlist_and_validates_responses() {
    let open = ["query", "moved", "large", "wrong"].map(|name| format!("\"/api/v1/{name}\"")).join(", ");
    let (agent, requests) = agent_with_prometheus(&format!("path_allowlist = [{open}]"));
    // (path after the endpoint, status, substring of the body)
    let cases = [
        ("api/v1/query?query=up%7B%7D&dc=dc1", 200, "25"),
        ("api//v1/./query", 200, "25"),
        ("api/v1/wrong", 400, "parse error"),
        ("api/v1/admin", 403, "/api/v1/admin is not in ui_config.metrics_proxy.path_allowlist"),
        ("api/v1/x/../query", 400, "Invalid path."),
        ("api/v1/x/%2e%2e/query", 400, "Invalid path."),
        ("api/v1/moved", 502, "failed to fetch metrics"),
        ("api/v1/large", 502, "failed to fetch metrics"),
    ];
    for (path, status, text) in cases {
        let response = agent.get(&format!("/v1/internal/ui/metrics-proxy/{path}"));
        assert_eq!(response.status, status, "{path}: {}", response.text());
        assert!(response.text().contains(text), "{path}: {}", response.text());
    }
    let proxied: Vec<_> = requests.try_iter().collect();
    assert_eq!(proxied[0], ("GET /prom/api/v1/query?query=up%7B%7D HTTP/1.1".to_owned(), "secret".to_owned()));
    assert_eq!(proxied.len(), 5, "{proxied:?}");
    assert!(
        agent.log().contains("provider responded with status 302") && agent.log().contains("larger than 1048576 bytes")
    );
}

/// A custom metrics provider that also probes for data outside its sandbox.
const PROVIDER: &str = r#"
const provider = {
    init(options) { this.options = options },
    async serviceRecentSummarySeries(datacenter, namespace, service, protocol) {
        const response = await this.options.fetch('/api/v1/query?query=' + service);
        const { data } = await response.json();
        return { unitSuffix: ' rps', labels: { Total: 'all', Good: 'successful' }, data: [{ time: 1, Good: data.result[0].values[1][1] }] };
    },
    async serviceRecentSummaryStats() {
        const { status } = await this.options.fetch('../../../kv/secret');
        const seen = [typeof sessionStorage, typeof localStorage, typeof document, status, this.options.metrics_proxy_enabled];
        return { stats: [{ label: 'Sees', desc: 'of the page', value: seen.join(' ') + this.options.providerOptions.mark }] };
    },
};
window.consul.registerMetricsProvider('own', provider) // no end of line"#;

#[test]
fn custom_metrics_provider_runs_without_access_to_the_token() {
    let (url, _requests) = mock_prometheus();
    let dir = tempfile::tempdir().expect("a directory");
    let script = dir.path().join("own.js");
    std::fs::write(&script, PROVIDER).expect("written");
    let config = format!(
        "ui_config {{ metrics_provider = \"own\" metrics_provider_files = [{script:?}, {script:?}] \
         metrics_provider_options_json = \"{{\\\"mark\\\": \\\"!\\\"}}\" metrics_proxy {{ base_url = \"{url}\" \
         path_allowlist = [\"/api/v1/query\"] }} }}"
    );
    let agent = dev().acl().file("metrics.hcl", &config).start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    agent.put_ok("/v1/catalog/register", r#"{"Node": "a", "Address": "10.0.0.7", "Service": {"Service": "web"}}"#);
    browser.log_in();
    browser.open("/ui/dc1/services/web");
    browser.wait_for_text(&["Traffic", "Good 25 rps", "Sees undefined undefined undefined 403 true! of the page"]);
    std::fs::remove_file(&script).expect("removed");
    assert_eq!(agent.get("/ui/assets/compiled-metrics-providers.js").status, 404);
}

#[test]
fn the_page_of_a_service_shows_its_requests_and_errors() {
    let (agent, _requests) = agent_with_prometheus("");
    let Some(browser) = Browser::start(&agent.address) else { return };
    agent.put_ok("/v1/catalog/register", r#"{"Node": "a", "Address": "10.0.0.7", "Service": {"Service": "web"}}"#);
    browser.log_in();
    browser.open("/ui/dc1/services/web");
    browser.wait_for_text(&["Traffic", "25 per second", "2.0 % of responses are 5xx"]);
}
