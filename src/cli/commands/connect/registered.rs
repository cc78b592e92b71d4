//! Looks up proxies and gateways that are registered with the agent.

use serde_json::Value;
use std::collections::BTreeMap;
use tribune_client::{Client, Method, Params};
use tribune_types::service::CONNECT_PROXY;

/// Hint for when ACLs may hide services because no token was given.
const NO_TOKEN: &str = " that can be seen without a token: ACLs are enabled. Pass a token with service:write using \
                        -token-file, -token or CONSUL_HTTP_TOKEN";

/// Hint for when ACLs filtered out services that the token cannot read.
const WEAK_TOKEN: &str = " that the token may see: it needs service:write for the service and service:read for its proxy. \
                          Create such a token with 'acl token create -service-identity=NAME'";

/// Returns the IDs of the agent's matching services, and a hint if ACLs may have hidden some.
async fn matching_service_ids(
    client: &Client,
    is_match: impl Fn(&Value) -> bool,
) -> Result<(Vec<String>, &'static str), tribune_client::Error> {
    let response = client.send(Method::GET, "/v1/agent/services", Params::new(), None).await?.success()?;
    let services: BTreeMap<String, Value> = response.json()?;
    let services_matched = services.values().filter(|row| is_match(row));
    let ids: Vec<_> = services_matched.filter_map(|row| row["ID"].as_str().map(str::to_owned)).collect();
    let acl_hint = match client.settings().token.is_empty() {
        _ if !ids.is_empty() => "",
        true if acls_enabled(client).await => NO_TOKEN,
        false if response.headers.contains_key("x-consul-results-filtered-by-acls") => WEAK_TOKEN,
        _ => "",
    };
    Ok((ids, acl_hint))
}

/// Returns whether ACLs are enabled. Agents report that ACLs are disabled even to anonymous
/// callers.
async fn acls_enabled(client: &Client) -> bool {
    let response = client.send(Method::GET, "/v1/acl/token/self", Params::new(), None).await;
    response.is_ok_and(|response| !String::from_utf8_lossy(&response.body).contains("ACL support disabled"))
}

/// Returns the ID of a service's only sidecar proxy.
///
/// # Errors
/// Returns Consul's error message if the service has no sidecar or more than one.
pub async fn find_sidecar_id(client: &Client, service: &str) -> Result<String, String> {
    let is_sidecar = |row: &Value| row["Kind"] == CONNECT_PROXY && row["Proxy"]["DestinationServiceID"] == service;
    let result = matching_service_ids(client, is_sidecar).await;
    let (ids, acl_hint) =
        result.map_err(|error| format!("Failed looking up sidecar proxy info for {service}: {error}"))?;
    match &ids[..] {
        [] => Err(format!("No sidecar proxy registered for {service}{acl_hint}")),
        [id] => Ok(id.clone()),
        _ => Err(format!(
            "More than one sidecar proxy registered for {service}.\n    Start proxy with -proxy-id and one of the following IDs: {}",
            ids.join(", ")
        )),
    }
}

/// Returns the ID of the only registered gateway of a kind, optionally filtered by name.
///
/// # Errors
/// Returns an error if no gateway or more than one matches.
pub async fn find_gateway_id(client: &Client, kind: &str, name: Option<&str>) -> Result<String, String> {
    let result =
        matching_service_ids(client, |row| row["Kind"] == kind && name.is_none_or(|name| row["Service"] == name)).await;
    let (ids, acl_hint) = result.map_err(|error| format!("Failed looking up {kind} instances: {error}"))?;
    match &ids[..] {
        [] => Err(format!("No {kind} services registered with this agent{acl_hint}")),
        [id] => Ok(id.clone()),
        _ => Err(format!(
            "More than one {kind} registered with this agent.\n    Start it with -proxy-id and one of the following IDs: {}",
            ids.join(", ")
        )),
    }
}
