//! JWT authentication in Envoy (`spec/mesh.md` 2.12). One `jwt_authn` filter verifies the tokens of
//! all providers and stores their payloads in dynamic metadata, which the RBAC rules match on.

use crate::clusters::{seconds, single_endpoint};
use crate::secrets;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tribune_mesh::entries::JwtProvider;
use tribune_mesh::entries::certificates::{KeyServer, RemoteKeys, TokenLocation};
use tribune_mesh::entries::intentions::JwtRequirement;
use tribune_mesh::proxy_state::{Rules, Verdict};

/// Name of the filter, which is also its metadata namespace.
pub const FILTER: &str = "envoy.filters.http.jwt_authn";

/// Default timeout for fetching a JWKS.
const JWKS_FETCH_TIMEOUT: Duration = Duration::from_secs(1);

fn metadata_key(provider: &str) -> String {
    format!("jwt_payload_{provider}")
}

/// Builds a matcher for a claim in the stored payload of a provider's token.
fn claim_matcher(provider: &str, path: &[String], value: &Value) -> Value {
    let payload_key = metadata_key(provider);
    let path: Vec<Value> = std::iter::once(&payload_key).chain(path).map(|key| json!({ "key": key })).collect();
    json!({ "metadata": { "filter": FILTER, "path": path, "value": value } })
}

fn any(rules: Vec<Value>) -> Value {
    // A requirement without providers is always met.
    if rules.is_empty() { json!({ "any": true }) } else { json!({ "or_rules": { "rules": rules } }) }
}

/// Builds a matcher for a valid token from one of the providers. It checks for the `iss` claim,
/// which every issuer sets.
pub fn has_valid_token(requirement: &JwtRequirement) -> Value {
    let issued = json!({ "string_match": { "safe_regex": { "regex": ".*" } } });
    any(requirement.providers.iter().map(|source| claim_matcher(&source.name, &["iss".to_owned()], &issued)).collect())
}

/// Builds a matcher for a valid token from one of the providers that has all required claims, each
/// as a string or in a list.
pub fn claims_principal(requirement: &JwtRequirement) -> Value {
    let source = |source: &tribune_mesh::entries::intentions::JwtSource| {
        let has_token = has_valid_token(&JwtRequirement { providers: vec![source.clone()] });
        let claims = source.verify_claims.iter().map(|claim| {
            let text = json!({ "string_match": { "exact": claim.value } });
            let listed = json!({ "list_match": { "one_of": text } });
            any(vec![
                claim_matcher(&source.name, &claim.path, &text),
                claim_matcher(&source.name, &claim.path, &listed),
            ])
        });
        json!({ "and_rules": { "rules": std::iter::once(has_token).chain(claims).collect::<Vec<_>>() } })
    };
    any(requirement.providers.iter().map(source).collect())
}

/// Returns the providers that the rules refer to, by name.
pub fn providers(rules: &Rules) -> BTreeMap<&str, &Arc<JwtProvider>> {
    let tokens = rules.rules.iter().filter_map(|rule| match &rule.verdict {
        Verdict::Jwt(rules) => Some(&rules.providers),
        _ => None,
    });
    tokens.flatten().map(|provider| (provider.name.as_str(), provider)).collect()
}

/// Builds the `jwt_authn` filter, or `None` if no rule needs a token. It lets missing and invalid
/// tokens through; the RBAC rules deny them.
pub fn filter(rules: &Rules) -> Option<Value> {
    let providers = providers(rules);
    if providers.is_empty() {
        return None;
    }
    let requirements = providers.keys().map(|name| {
        json!({ "requires_any": { "requirements": [{ "provider_name": name }, { "allow_missing_or_failed": {} }] } })
    });
    let requirements: Vec<Value> = requirements.collect();
    let requires = if requirements.len() == 1 {
        requirements[0].clone()
    } else {
        json!({ "requires_all": { "requirements": requirements } })
    };
    let configured: Map<String, Value> =
        providers.values().map(|provider| (provider.name.clone(), configuration(provider))).collect();
    Some(json!({
        "name": FILTER,
        "typed_config": {
            "@type": "type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication",
            "providers": configured,
            "rules": [{ "match": { "prefix": "/" }, "requires": requires }],
        },
    }))
}

fn positive_duration(nanos: i64) -> Option<Duration> {
    u64::try_from(nanos).ok().filter(|nanos| *nanos > 0).map(Duration::from_nanos)
}

fn configuration(provider: &JwtProvider) -> Value {
    let mut value = json!({
        "issuer": provider.issuer,
        "audiences": provider.audiences,
        "payload_in_metadata": metadata_key(&provider.name),
        "clock_skew_seconds": provider.clock_skew_seconds,
    });
    let locations = |extract: fn(&TokenLocation) -> Option<Value>| -> Vec<Value> {
        provider.locations.iter().filter_map(extract).collect()
    };
    value["from_headers"] = locations(|location| {
        let header = location.header.as_ref()?;
        Some(json!({ "name": header.name, "value_prefix": header.value_prefix }))
    })
    .into();
    value["from_params"] = locations(|location| Some(location.query_param.as_ref()?.name.clone().into())).into();
    value["from_cookies"] = locations(|location| Some(location.cookie.as_ref()?.name.clone().into())).into();
    value["forward"] =
        provider.locations.iter().any(|location| location.header.as_ref().is_some_and(|header| header.forward)).into();
    if let Some(forwarding) = &provider.forwarding {
        value["forward_payload_header"] = forwarding.header_name.clone().into();
        value["pad_forward_payload_header"] = forwarding.pad_forward_payload_header.into();
    }
    let Some(keys) = &provider.json_web_key_set else { return value };
    if let Some(local) = &keys.local {
        value["local_jwks"] = match local.filename.as_str() {
            "" => json!({ "inline_bytes": local.jwks }),
            path => json!({ "filename": path }),
        };
    }
    if let Some(remote) = &keys.remote {
        let fetch_timeout =
            positive_duration(remote.request_timeout_ms.saturating_mul(1_000_000)).unwrap_or(JWKS_FETCH_TIMEOUT);
        let mut keys = json!({ "http_uri": {
            "uri": remote.uri,
            "cluster": cluster_name(&provider.name),
            "timeout": seconds(fetch_timeout),
        } });
        if let Some(cache_duration) = positive_duration(remote.cache_duration.0.0) {
            keys["cache_duration"] = seconds(cache_duration).into();
        }
        if remote.fetch_asynchronously {
            keys["async_fetch"] = json!({ "fast_listener": true });
        }
        if let Some(policy) = &remote.retry_policy {
            keys["retry_policy"] = json!({ "num_retries": policy.num_retries });
            let backoff = policy.retry_policy_back_off.as_ref();
            if let Some((backoff, base_interval)) =
                backoff.and_then(|backoff| Some((backoff, positive_duration(backoff.base_interval.0.0)?)))
            {
                let max_interval = positive_duration(backoff.max_interval.0.0).unwrap_or(base_interval * 10);
                keys["retry_policy"]["retry_back_off"] =
                    json!({ "base_interval": seconds(base_interval), "max_interval": seconds(max_interval) });
            }
        }
        value["remote_jwks"] = keys;
    }
    value
}

fn cluster_name(provider: &str) -> String {
    format!("jwks_cluster_{provider}")
}

/// Builds the cluster for a provider's JWKS server, or `None` if the keys are local.
pub fn cluster(provider: &JwtProvider) -> Option<(String, Value)> {
    let remote: &RemoteKeys = provider.json_web_key_set.as_ref()?.remote.as_ref()?;
    let KeyServer { is_tls, host, port } = remote.server()?;
    let name = cluster_name(&provider.name);
    let settings = remote.jwks_cluster.as_ref();
    let kind =
        settings.map(|cluster| cluster.discovery_type.as_str()).filter(|kind| ["STATIC", "LOGICAL_DNS"].contains(kind));
    let connect =
        settings.and_then(|cluster| positive_duration(cluster.connect_timeout.0.0)).unwrap_or(Duration::from_secs(5));
    let mut value = single_endpoint(&name, kind.unwrap_or("STRICT_DNS"), connect, (host, port));
    if is_tls {
        let trusted = settings.and_then(|cluster| cluster.tls_certificates.as_ref()?.trusted_ca.as_ref());
        let trusted_ca = match trusted {
            // Verification needs a CA, so use the system bundle if none is configured.
            None => secrets::system_ca_bundle(),
            Some(ca) if !ca.filename.is_empty() => json!({ "filename": ca.filename }),
            Some(ca) if !ca.environment_variable.is_empty() => {
                json!({ "environment_variable": ca.environment_variable })
            }
            Some(ca) if !ca.inline_string.is_empty() => json!({ "inline_string": ca.inline_string }),
            Some(ca) => json!({ "inline_bytes": STANDARD.encode(&ca.inline_bytes.0) }),
        };
        value["transport_socket"] = secrets::external_tls(Some(host), trusted_ca);
    }
    Some((name, value))
}
