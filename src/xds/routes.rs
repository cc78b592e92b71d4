//! Builds Envoy route configurations (`spec/mesh.md` 13.4, 19.3). They are served over RDS, so a
//! route change does not drain the listener's connections.

use crate::budget::{MAX_COPIED_BYTES, heap_bytes, log_too_large};
use crate::clusters::seconds;
use crate::{matching, names};
use serde_json::{Map, Value, json};
use std::time::Duration;
use tribune_mesh::proxy_state::*;

/// Builds the named route configuration of a listener. `filters` is the per-route filter
/// configuration.
pub fn configuration(name: &str, listener: &Listener, clusters: &Clusters<'_>, filters: &Value) -> Value {
    // Each virtual host gets the routes that name it, in order. Envoy selects the best-matching
    // host.
    let mut hosts: Vec<(&str, Vec<Value>)> = Vec::new();
    let mut bytes = 0;
    // Skip routes with an invalid regular expression, or Envoy would reject all of them.
    for route in listener.routes.iter().filter(|route| route.matches.has_valid_regexes()) {
        let value = self::route(route, clusters);
        let named: Vec<&str> =
            if route.hosts.is_empty() { vec!["*"] } else { route.hosts.iter().map(String::as_str).collect() };
        bytes += heap_bytes(&value) * named.len();
        if bytes > MAX_COPIED_BYTES {
            log_too_large(name);
            return json!({ "name": name });
        }
        for host in named {
            match hosts.iter_mut().find(|(known, _)| *known == host) {
                Some((_, routes)) => routes.push(value.clone()),
                None => hosts.push((host, vec![value.clone()])),
            }
        }
    }
    let host = |(host, routes): (&str, Vec<Value>)| {
        let name = if host == "*" { name } else { host };
        let mut host = json!({ "name": name, "domains": [host], "routes": [], "typed_per_filter_config": filters });
        // Assigned because `json!` would copy them.
        host["routes"] = routes.into();
        host
    };
    let mut value =
        json!({ "name": name, "virtual_hosts": [], "validate_clusters": false, "ignore_port_in_host_matching": true });
    value["virtual_hosts"] = hosts.into_iter().map(host).collect();
    value
}

/// Looks up a cluster by the name that routes refer to.
pub type Clusters<'a> = dyn Fn(&str) -> Option<&'a Cluster> + 'a;

/// Adds header modifications to an Envoy message. `kind` is the field prefix, `request` or
/// `response`.
fn add_header_changes(into: &mut Map<String, Value>, kind: &str, changes: &HeaderChanges) {
    let option = |action: &'static str| move |(key, value): &(String, String)| json!({ "header": { "key": key, "value": value }, "append_action": action });
    let set = changes.set.iter().map(option("OVERWRITE_IF_EXISTS_OR_ADD"));
    let add = changes.add.iter().map(option("APPEND_IF_EXISTS_OR_ADD"));
    let options: Vec<Value> = set.chain(add).collect();
    if !options.is_empty() {
        into.insert(format!("{kind}_headers_to_add"), options.into());
    }
    if !changes.remove.is_empty() {
        into.insert(format!("{kind}_headers_to_remove"), changes.remove.clone().into());
    }
}

fn add_headers(into: &mut Map<String, Value>, headers: &Headers) {
    add_header_changes(into, "request", &headers.request);
    add_header_changes(into, "response", &headers.response);
}

fn route(route: &Route, clusters: &Clusters<'_>) -> Value {
    let mut value = Map::new();
    value.insert("match".to_owned(), route_match(&route.matches));
    add_headers(&mut value, &route.headers);
    let action = if route.splits.is_empty() {
        ("direct_response", json!({ "status": 503 }))
    } else {
        ("route", Value::Object(route_action(route, clusters)))
    };
    value.insert(action.0.to_owned(), action.1);
    value.into()
}

fn route_match(matches: &RequestMatch) -> Value {
    let (form, path) = match &matches.path {
        PathMatch::Any => ("prefix", json!("/")),
        PathMatch::Exact(path) => ("path", json!(path)),
        PathMatch::Prefix(path) => ("prefix", json!(path)),
        PathMatch::Regex(pattern) => ("safe_regex", matching::regex(pattern)),
    };
    json!({
        form: path,
        "case_sensitive": !matches.ignore_case,
        "headers": matching::headers(matches),
        "query_parameters": matches.query.iter().map(matching::field).collect::<Vec<_>>(),
    })
}

fn route_action(route: &Route, clusters: &Clusters<'_>) -> Map<String, Value> {
    let name = |key: &str| names::cluster_by_key(key, clusters);
    // Always set the timeouts: unset means no limit in the model, but 15 seconds in Envoy.
    let time = |time: Option<Duration>| Value::from(seconds(time.unwrap_or_default()));
    let mut action = Map::new();
    match route.splits.as_slice() {
        [only] if only.headers == Headers::default() => {
            action.insert("cluster".to_owned(), name(&only.cluster).into());
        }
        splits => {
            let part = |split: &Split| {
                let mut part = Map::new();
                part.insert("name".to_owned(), name(&split.cluster).into());
                part.insert("weight".to_owned(), split.weight.into());
                add_headers(&mut part, &split.headers);
                Value::Object(part)
            };
            let parts: Vec<Value> = splits.iter().map(part).collect();
            action.insert("weighted_clusters".to_owned(), json!({ "clusters": parts }));
        }
    }
    action.insert("timeout".to_owned(), time(route.timeout));
    action.insert("idle_timeout".to_owned(), time(route.idle_timeout));
    if let Some(with) = &route.rewrite {
        let rewrite = match &route.matches.path {
            PathMatch::Regex(pattern) => {
                ("regex_rewrite", json!({ "pattern": matching::regex(pattern), "substitution": with }))
            }
            _ => ("prefix_rewrite", json!(with)),
        };
        action.insert(rewrite.0.to_owned(), rewrite.1);
    }
    if route.rewrite_host {
        action.insert("auto_host_rewrite".to_owned(), true.into());
    }
    if route.retry.attempts > 0 {
        action.insert("retry_policy".to_owned(), retry(&route.retry));
    }
    let balance = route.splits.iter().find_map(|split| Some(&clusters(&split.cluster)?.balance));
    if let Some(Balance::Hash(parts)) = balance {
        action.insert("hash_policy".to_owned(), parts.iter().map(hash).collect::<Vec<_>>().into());
    }
    action
}

/// Envoy's names for the retry conditions.
const RETRY_CONDITIONS: [(RetryOn, &str); 11] = [
    (RetryOn::ServerError, "5xx"),
    (RetryOn::GatewayError, "gateway-error"),
    (RetryOn::Reset, "reset"),
    (RetryOn::ConnectFailure, "connect-failure"),
    (RetryOn::Conflict, "retriable-4xx"),
    (RetryOn::RefusedStream, "refused-stream"),
    (RetryOn::Grpc(1), "cancelled"),
    (RetryOn::Grpc(4), "deadline-exceeded"),
    (RetryOn::Grpc(8), "resource-exhausted"),
    (RetryOn::Grpc(13), "internal"),
    (RetryOn::Grpc(14), "unavailable"),
];

fn retry(retry: &Retry) -> Value {
    let names = RETRY_CONDITIONS.iter().filter(|(reason, _)| retry.on.contains(reason)).map(|(_, name)| *name);
    let by_status = (!retry.statuses.is_empty()).then_some("retriable-status-codes");
    json!({
        "retry_on": names.chain(by_status).collect::<Vec<_>>().join(","),
        "num_retries": retry.attempts,
        "retriable_status_codes": retry.statuses,
    })
}

fn hash(on: &HashOn) -> Value {
    let part = match &on.part {
        HashPart::Header(name) => ("header", json!({ "header_name": name })),
        HashPart::Query(name) => ("query_parameter", json!({ "name": name })),
        HashPart::SourceAddress => ("connection_properties", json!({ "source_ip": true })),
        HashPart::Cookie(name, None) => ("cookie", json!({ "name": name })),
        HashPart::Cookie(name, Some(new)) => {
            // Without a TTL, Envoy only reads the cookie. A zero TTL generates a session cookie.
            ("cookie", json!({ "name": name, "ttl": seconds(new.ttl.unwrap_or_default()), "path": new.path }))
        }
    };
    json!({ part.0: part.1, "terminal": on.terminal })
}
