//! `/v1/internal/ui/metrics-proxy`, which proxies the web UI's queries to the metrics provider
//! (`spec/http-api.md` 3.15, `docs/ui.md`).

use crate::call::Call;
use crate::openapi::operation::{Operation, Param};
use crate::response::ApiResponse;
use crate::routes::{VERBATIM, routes};
use hyper::StatusCode;
use hyper::header::{HeaderValue, X_CONTENT_TYPE_OPTIONS};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::Semaphore;
use tribune_acl::{Access, Resource};
use tribune_auth::fetch;
use tribune_config::UiConfig;
use tribune_types::{Error, Result};

routes! {
    "/v1/internal/ui/metrics-proxy/" "GET" forward, VERBATIM;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] =
    &[Operation::get("/v1/internal/ui/metrics-proxy/{path}", "Query the metrics provider")
        .description("Forwards all query parameters except `token`, `dc`, `ns` and `partition`.")
        .acls("`node:read` on all nodes and `service:read` on all services")
        .params(&[Param::path("path", "The path below `ui_config.metrics_proxy.base_url`, such as `api/v1/query`.")])
        .returns("The provider's response, with the provider's status code.")
        .statuses(&[
            (
                403,
                "The path is not in `ui_config.metrics_proxy.path_allowlist`, or the caller lacks \
                 permission.",
            ),
            (404, "The UI or the metrics proxy is not enabled."),
            (502, "The provider is unreachable or responded with a redirect."),
        ])];

/// The built-in provider, which needs no script files.
const PROMETHEUS: &str = "prometheus";

/// The Prometheus query endpoints, allowed by default.
const QUERIES: [&str; 2] = ["/api/v1/query", "/api/v1/query_range"];

/// Limits concurrent requests to the provider. Others wait for a permit until the timeout.
static PERMITS: Semaphore = Semaphore::const_new(16);
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Characters to percent-encode in a path.
const PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Returns the UI's metrics settings, or null if no usable provider is configured.
pub fn settings(ui: &UiConfig) -> Value {
    let has_proxy = !ui.metrics_proxy.base_url.is_empty();
    let is_usable = if ui.metrics_provider == PROMETHEUS { has_proxy } else { !ui.metrics_provider_files.is_empty() };
    if ui.metrics_provider.is_empty() || !is_usable {
        return Value::Null;
    }
    let options: Value = serde_json::from_str(&ui.metrics_provider_options_json).unwrap_or_default();
    json!({ "Provider": ui.metrics_provider, "Proxy": has_proxy, "Options": options })
}

/// Normalizes a path, or returns `None` if it contains `..`.
fn clean(path: &str) -> Option<String> {
    let parts = path.split('/').filter(|part| !matches!(*part, "" | "."));
    parts.map(|part| (part != "..").then(|| format!("/{part}"))).collect()
}

/// Returns whether the allowlist permits a path. Entries may include the base URL's path.
fn is_allowed(ui: &UiConfig, path: &str) -> bool {
    let proxy = &ui.metrics_proxy;
    if proxy.path_allowlist.is_empty() {
        return ui.metrics_provider != PROMETHEUS || QUERIES.contains(&path);
    }
    proxy.path_allowlist.iter().any(|allowed| {
        allowed == path
            || allowed
                .strip_suffix(path)
                .is_some_and(|base| !base.is_empty() && proxy.base_url.trim_end_matches('/').ends_with(base))
    })
}

/// Builds the provider URL, dropping the parameters that are meant for the agent.
fn target(base: &str, path: &str, query: Option<&str>) -> String {
    let path = utf8_percent_encode(path, PATH);
    let is_agent_param = |pair: &&str| matches!(pair.split('=').next(), Some("token" | "dc" | "ns" | "partition"));
    let query: Vec<&str> = query.unwrap_or_default().split('&').filter(|pair| !is_agent_param(pair)).collect();
    format!("{}{path}?{}", base.trim_end_matches('/'), query.join("&"))
}

async fn forward(call: &mut Call<'_>) -> Result<ApiResponse> {
    let authorizer = call.authorizer().await?;
    authorizer.check_all(Resource::Node, Access::Read)?;
    authorizer.check_all(Resource::Service, Access::Read)?;
    if call.settings.ui.is_none() {
        return Err(Error::not_found("UI is not enabled"));
    }
    let config = call.config();
    let ui = &config.ui_config;
    let proxy = &ui.metrics_proxy;
    if proxy.base_url.is_empty() {
        return Err(Error::not_found("Metrics proxy is not enabled"));
    }
    let path = clean(call.rest).ok_or_else(|| Error::bad_request("Invalid path."))?;
    if !is_allowed(ui, &path) {
        return Err(Error::with_status(403, format!("{path} is not in ui_config.metrics_proxy.path_allowlist")));
    }
    let acquired = tokio::time::timeout(PERMIT_TIMEOUT, PERMITS.acquire()).await;
    let Ok(Ok(_permit)) = acquired else {
        return Err(Error::with_status(503, "Too many requests for metrics, please try again later"));
    };
    let url = target(&proxy.base_url, &path, call.parts.uri.query());
    let (status, body) = match fetch::get(&url, &proxy.add_headers).await {
        Ok((status @ 300..400, _)) => return Err(bad_gateway(&format!("provider responded with status {status}"))),
        Ok(response) => response,
        Err(error) => return Err(bad_gateway(&error.to_string())),
    };
    // Keep browsers from treating the body as a page of the agent's origin.
    call.headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    Ok(ApiResponse { status, ..ApiResponse::encoded(body.into()) })
}

/// Logs the reason and returns a generic 502, because the reason may contain configured secrets.
fn bad_gateway(reason: &str) -> Error {
    tracing::warn!(target: "agent.http", %reason, "failed to fetch metrics from the provider");
    Error::with_status(502, "failed to fetch metrics from ui_config.metrics_proxy.base_url; see the agent's log")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_normalized_and_traversal_is_rejected() {
        let cases = [
            ("api/v1/query", Some("/api/v1/query")),
            ("//api/./v1//query/", Some("/api/v1/query")),
            ("", Some("")),
            ("api/../../admin", None),
            ("..", None),
        ];
        for (path, expected) in cases {
            assert_eq!(clean(path).as_deref(), expected, "{path}");
        }
        let url = target("http://p:9090/x/", "/api/v1/a b?#%2e", Some("query=up%7B%7D&dc=dc2&token=secret&step=60"));
        assert_eq!(url, "http://p:9090/x/api/v1/a%20b%3F%23%252e?query=up%7B%7D&step=60");
    }

    #[test]
    fn only_allowlisted_paths_are_proxied() {
        let ui = |provider: &str, allowed: &[&str]| {
            let mut ui = UiConfig { metrics_provider: provider.to_owned(), ..UiConfig::default() };
            ui.metrics_proxy.base_url = "http://p:9090/prom/".to_owned();
            ui.metrics_proxy.path_allowlist = allowed.iter().map(|path| (*path).to_owned()).collect();
            ui
        };
        // Provider, list, path.
        let cases: &[(&str, &[&str], &str, bool)] = &[
            ("prometheus", &[], "/api/v1/query_range", true),
            ("prometheus", &[], "/api/v1/admin/tsdb/snapshot", false),
            ("prometheus", &["/api/v1/labels"], "/api/v1/labels", true),
            ("prometheus", &["/api/v1/labels"], "/api/v1/query", false),
            ("prometheus", &["/prom/api/v1/query"], "/api/v1/query", true),
            ("prometheus", &["/other/api/v1/query"], "/api/v1/query", false),
            ("other", &[], "/anything", true),
        ];
        for (provider, allowed, path, expected) in cases {
            assert_eq!(is_allowed(&ui(provider, allowed), path), *expected, "{provider} {allowed:?} {path}");
        }
    }
}
