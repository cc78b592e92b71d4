//! Applies the `mesh` config entry to Envoy resources (`spec/mesh.md` 2.9).

use crate::listeners::typed_extension;
use crate::secrets::parameters;
use crate::{jwt_authn, spellings};
use serde_json::{Value, json};
use tribune_mesh::entries::mesh::{MeshTls, Normalization};
use tribune_mesh::entries::parts::TlsBounds;
use tribune_mesh::proxy_state::{Accept, ProxyState};

/// Returns the TLS settings between proxies for one direction.
pub fn bounds(state: &ProxyState, select: fn(&MeshTls) -> Option<&TlsBounds>) -> Option<&TlsBounds> {
    select(state.mesh.as_ref()?.tls.as_ref()?)
}

/// Sets the TLS versions and cipher suites of a transport socket.
pub fn apply_tls_bounds(socket: &mut Value, bounds: Option<&TlsBounds>) {
    if let Some(TlsBounds { tls_min_version, tls_max_version, cipher_suites }) = bounds {
        let parameters = parameters(tls_min_version, tls_max_version, cipher_suites);
        socket["typed_config"]["common_tls_context"]["tls_params"] = parameters;
    }
}

/// Configures the `x-forwarded-client-cert` header: Envoy either appends the caller's identity to
/// it or removes it.
pub fn configure_xfcc(state: &ProxyState, manager: &mut Value) {
    if state.mesh.as_ref().is_some_and(|mesh| mesh.sanitizes_client_cert()) {
        manager["forward_client_cert_details"] = "SANITIZE".into();
        return;
    }
    manager["forward_client_cert_details"] = "APPEND_FORWARD".into();
    manager["set_current_client_cert_details"] =
        json!({ "subject": true, "cert": true, "chain": true, "dns": true, "uri": true });
}

/// Configures request normalization, which runs before RBAC. Many applications treat `//admin` and
/// `/%2fadmin` as `/admin`. With L7 intentions, slashes are therefore merged and unescaped so that
/// the rules and the service see the same path, unless the `mesh` entry overrides that.
pub fn configure_normalization(state: &ProxyState, manager: &mut Value, has_rules: bool) {
    let default = Normalization::default();
    let settings = state.mesh.as_ref().and_then(|mesh| mesh.normalization()).unwrap_or(&default);
    let is_strict = has_rules && !settings.insecure_disable_path_normalization;
    // A listener from `envoy_public_listener_json` keeps its own settings where they are stricter.
    manager["normalize_path"] =
        (!settings.insecure_disable_path_normalization || manager["normalize_path"] == true).into();
    if settings.merge_slashes || is_strict {
        manager["merge_slashes"] = true.into();
    }
    let slashes = match settings.path_with_escaped_slashes_action.as_str() {
        "" | "IMPLEMENTATION_SPECIFIC_DEFAULT" if is_strict => "UNESCAPE_AND_FORWARD",
        action => action,
    };
    if !slashes.is_empty() && manager["path_with_escaped_slashes_action"] != "REJECT_REQUEST" {
        manager["path_with_escaped_slashes_action"] = slashes.into();
    }
    let underscores = &settings.headers_with_underscores_action;
    let current = &manager["common_http_protocol_options"]["headers_with_underscores_action"];
    if !underscores.is_empty() && current != "REJECT_REQUEST" && (underscores != "ALLOW" || current.is_null()) {
        manager["common_http_protocol_options"]["headers_with_underscores_action"] = underscores.as_str().into();
    }
}

/// Removes the aliases of the headers that only the proxy may set, before any filter sees the
/// request. Envoy itself handles only the exact names. Call it after [`configure_normalization`].
pub fn remove_forged_headers(accept: &Accept, manager: &mut Value) {
    let mut names = vec!["x-forwarded-client-cert"];
    if let Accept::Mesh(rules) = accept {
        let forwarded = jwt_authn::providers(rules).into_values().filter_map(|provider| provider.forwarding.as_ref());
        names.extend(forwarded.map(|forwarding| forwarding.header_name.as_str()));
    }
    if !names.iter().all(|name| spellings::lists_all_aliases(name)) {
        // Fail closed: every alias that is not listed contains an underscore.
        let action = &mut manager["common_http_protocol_options"]["headers_with_underscores_action"];
        if *action != "REJECT_REQUEST" {
            *action = "DROP_HEADER".into();
        }
    }
    let aliases = names.into_iter().flat_map(spellings::header_aliases);
    let mutations: Vec<Value> = aliases.map(|alias| json!({ "remove": alias })).collect();
    let extension = typed_extension(
        "envoy.http.early_header_mutation.header_mutation",
        "http.early_header_mutation.header_mutation.v3.HeaderMutation",
        json!({ "mutations": mutations }),
    );
    match &mut manager["early_header_mutation_extensions"] {
        Value::Array(extensions) => extensions.insert(0, extension),
        absent => *absent = json!([extension]),
    }
}
