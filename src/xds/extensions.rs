//! Envoy-specific customization: access logs, escape-hatch overrides of listeners and clusters, and
//! Envoy extensions (`spec/mesh.md` 2.13, 13.5).

use crate::arguments::copy;
use crate::budget::{MAX_COPIED_BYTES, heap_bytes, log_too_large};
use crate::clusters::{enable_http2, seconds, single_endpoint};
use crate::encode::{canonicalize, encode};
use crate::listeners::typed_extension;
use crate::resources::Kind;
use crate::{jwt_authn, mesh, names, rbac, secrets};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tribune_mesh::entries::extensions::{Arguments, ProxyExtension, for_proxy, is_builtin};
use tribune_mesh::proxy_state::*;
use tribune_types::GoDuration;
use tribune_types::service::{API_GATEWAY, ConnectProxyConfig};

/// Type name of the HTTP connection manager.
const MANAGER_TYPE: &str = "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";

/// Estimated memory of the filter that an extension adds, without its arguments.
const FILTER_BYTES: usize = 512;

/// Name of the HTTP RBAC filter. Extension filters are inserted after it.
const RBAC: &str = "envoy.filters.http.rbac";

/// Arguments of `builtin/ext-authz` that map to fields of both its HTTP and its network filter.
const EXT_AUTHZ_FIELDS: [(&str, &str); 2] = [
    ("BootstrapMetadataLabelsKey", "bootstrap_metadata_labels_key"),
    ("MetadataContextNamespaces", "metadata_context_namespaces"),
];

/// Arguments of `builtin/ext-authz` that only its HTTP filter has.
const EXT_AUTHZ_HTTP_FILTER_FIELDS: [(&str, &str); 2] =
    [("ClearRouteCache", "clear_route_cache"), ("WithRequestBody", "with_request_body")];

/// Arguments of `builtin/ext-authz` for an HTTP authorization service.
const EXT_AUTHZ_HTTP_SERVICE_FIELDS: [(&str, &str); 2] =
    [("AuthorizationRequest", "authorization_request"), ("AuthorizationResponse", "authorization_response")];

/// Arguments of `builtin/otel-access-logging` that are common to all gRPC access logs.
const GRPC_LOG_FIELDS: [(&str, &str); 4] = [
    ("BufferFlushInterval", "buffer_flush_interval"),
    ("BufferSizeBytes", "buffer_size_bytes"),
    ("FilterStateObjectsToLog", "filter_state_objects_to_log"),
    ("RetryPolicy", "grpc_stream_retry_policy"),
];

/// Arguments of `builtin/otel-access-logging` that are specific to OpenTelemetry.
const OTEL_LOG_FIELDS: [(&str, &str); 4] = [
    ("Attributes", "attributes"),
    ("Body", "body"),
    ("DisableBuiltinLabels", "disable_builtin_labels"),
    ("ResourceAttributes", "resource_attributes"),
];

/// The traffic direction of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Toward the local service.
    Inbound,
    /// Toward upstreams.
    Outbound,
}

impl Direction {
    /// Returns the direction of a listener.
    pub fn for_listener(listener: &Listener) -> Direction {
        if matches!(listener.accept, Accept::Mesh(_)) { Direction::Inbound } else { Direction::Outbound }
    }

    fn is_named(self, name: &str) -> bool {
        name.is_empty() || name == if self == Direction::Inbound { "inbound" } else { "outbound" }
    }
}

/// Returns Envoy's access log configuration, which is empty unless access logs are enabled.
pub fn access_logs(settings: &ConnectProxyConfig) -> Vec<Value> {
    let arguments = Arguments(settings.access_logs.as_deref().unwrap_or(&Value::Null));
    if arguments.field("Enabled").0.as_bool() != Some(true) {
        return Vec::new();
    }
    let format = match (arguments.string("JSONFormat"), arguments.string("TextFormat")) {
        ("", "") => json!({ "json_format": DEFAULT_LOG_FORMAT.iter().copied().collect::<BTreeMap<_, _>>() }),
        ("", text) => json!({ "text_format_source": { "inline_string": format!("{text}\n") } }),
        (json, _) => json!({ "json_format": serde_json::from_str::<Value>(json).unwrap_or_default() }),
    };
    let log = match arguments.string("Type") {
        "file" => typed_extension(
            "envoy.access_loggers.file",
            "access_loggers.file.v3.FileAccessLog",
            json!({ "path": arguments.string("Path"), "log_format": format }),
        ),
        "stderr" => typed_extension(
            "envoy.access_loggers.stderr",
            "access_loggers.stream.v3.StderrAccessLog",
            json!({ "log_format": format }),
        ),
        _ => typed_extension(
            "envoy.access_loggers.stdout",
            "access_loggers.stream.v3.StdoutAccessLog",
            json!({ "log_format": format }),
        ),
    };
    vec![log]
}

/// Fields of the default JSON access log format.
const DEFAULT_LOG_FORMAT: [(&str, &str); 20] = [
    ("authority", "%REQ(:AUTHORITY)%"),
    ("bytes_received", "%BYTES_RECEIVED%"),
    ("bytes_sent", "%BYTES_SENT%"),
    ("connection_termination_details", "%CONNECTION_TERMINATION_DETAILS%"),
    ("downstream_local_address", "%DOWNSTREAM_LOCAL_ADDRESS%"),
    ("downstream_remote_address", "%DOWNSTREAM_REMOTE_ADDRESS%"),
    ("duration", "%DURATION%"),
    ("method", "%REQ(:METHOD)%"),
    ("path", "%REQ(X-ENVOY-ORIGINAL-PATH?:PATH)%"),
    ("protocol", "%PROTOCOL%"),
    ("request_id", "%REQ(X-REQUEST-ID)%"),
    ("response_code", "%RESPONSE_CODE%"),
    ("response_code_details", "%RESPONSE_CODE_DETAILS%"),
    ("response_flags", "%RESPONSE_FLAGS%"),
    ("route_name", "%ROUTE_NAME%"),
    ("start_time", "%START_TIME%"),
    ("upstream_cluster", "%UPSTREAM_CLUSTER%"),
    ("upstream_host", "%UPSTREAM_HOST%"),
    ("upstream_local_address", "%UPSTREAM_LOCAL_ADDRESS%"),
    ("upstream_transport_failure_reason", "%UPSTREAM_TRANSPORT_FAILURE_REASON%"),
];

/// Parses an escape-hatch setting as an Envoy message in JSON. Returns `None` if it is unset or
/// invalid.
fn parse_override(settings: Option<&BTreeMap<String, Value>>, key: &str, kind: &str) -> Option<Value> {
    let text = settings?.get(key)?.as_str().filter(|text| !text.trim().is_empty())?;
    let read = serde_json::from_str(text).map_err(|error| error.to_string());
    let read = read.and_then(|value| canonicalize(kind, &value).map_err(|error| error.to_string()));
    if let Err(error) = &read {
        tracing::error!(target: "agent.envoy", key, error, "ignoring setting that is not a valid Envoy message");
    }
    read.ok()
}

/// Returns the opaque configuration of the upstream with this name.
fn upstream_config<'a>(settings: &'a ConnectProxyConfig, name: &str) -> Option<&'a BTreeMap<String, Value>> {
    let service = name.split(['?', '/']).next().unwrap_or_default();
    let service = service.trim_start_matches("prepared_query:");
    settings.upstreams.iter().find(|upstream| upstream.destination_name == service)?.config.as_ref()
}

/// Returns the user's escape-hatch replacement for a listener. mTLS and RBAC are still added to a
/// public listener.
pub fn listener_override(state: &ProxyState, listener: &Listener, protocols: &[&str]) -> Option<Value> {
    let settings = &state.settings;
    let Accept::Mesh(rules) = &listener.accept else {
        return parse_override(
            upstream_config(settings, &listener.name),
            "envoy_listener_json",
            Kind::Listener.message(),
        );
    };
    let mut custom = parse_override(settings.config.as_ref(), "envoy_public_listener_json", Kind::Listener.message())?;
    for chain in chains(&mut custom) {
        chain["transport_socket"] = secrets::downstream_mtls(None, protocols, Vec::new());
        mesh::apply_tls_bounds(&mut chain["transport_socket"], mesh::bounds(state, |tls| tls.incoming.as_ref()));
        let has_requests = managers(chain).next().is_some();
        if has_requests {
            let rbac_filter =
                typed_extension(RBAC, "filters.http.rbac.v3.RBAC", json!({ "rules": rbac::for_requests(rules) }));
            for manager in managers(chain) {
                mesh::configure_normalization(state, manager, rbac::has_l7_rules(rules));
                mesh::remove_forged_headers(&listener.accept, manager);
                let protect = |filters: &mut Value| {
                    insert(filters, rbac_filter.clone(), None);
                    if let Some(jwt_filter) = jwt_authn::filter(rules) {
                        insert(filters, jwt_filter, None);
                    }
                };
                protect(&mut manager["http_filters"]);
                // An upgrade that has its own filters does not run `http_filters`.
                let upgrades = manager.get_mut("upgrade_configs").and_then(Value::as_array_mut).into_iter().flatten();
                let filters = upgrades.filter_map(|upgrade| upgrade.get_mut("filters"));
                filters.filter(|filters| filters.as_array().is_some_and(|list| !list.is_empty())).for_each(protect);
            }
        } else {
            let settings = json!({ "stat_prefix": "connect_authz", "rules": rbac::for_connections(rules) });
            let rbac_filter = typed_extension("envoy.filters.network.rbac", "filters.network.rbac.v3.RBAC", settings);
            insert(&mut chain["filters"], rbac_filter, None);
        }
    }
    Some(custom)
}

/// Returns the user's escape-hatch replacement for a cluster. Upstream mTLS verification is still
/// added.
pub fn cluster_override(settings: &ConnectProxyConfig, key: &str, cluster: &Cluster) -> Option<Value> {
    let target = cluster.targets.first()?;
    let Some(peer) = &target.peer else {
        let mut custom = parse_override(
            settings.config.as_ref().filter(|_| key == "local_app"),
            "envoy_local_cluster_json",
            Kind::Cluster.message(),
        )?;
        custom["name"] = names::cluster(key, cluster).into();
        return Some(custom);
    };
    let mut custom = parse_override(upstream_config(settings, key), "envoy_cluster_json", Kind::Cluster.message())?;
    custom["name"] = names::cluster(key, cluster).into();
    custom["transport_socket"] = secrets::upstream_mtls(peer);
    Some(custom)
}

/// Returns the tracing configuration from `envoy_listener_tracing_json`.
pub fn tracing(settings: &ConnectProxyConfig) -> Option<Value> {
    parse_override(settings.config.as_ref(), "envoy_listener_tracing_json", &format!("{MANAGER_TYPE}.Tracing"))
}

/// Returns all filter chains of a listener.
fn chains(listener: &mut Value) -> impl Iterator<Item = &mut Value> {
    let fields = listener.as_object_mut().into_iter().flatten();
    fields.flat_map(|(name, value)| match (name.as_str(), value) {
        ("filter_chains", Value::Array(chains)) => chains.iter_mut().collect(),
        ("default_filter_chain", chain) => vec![chain],
        _ => Vec::new(),
    })
}

/// Returns the HTTP connection manager configurations in a filter chain.
fn managers(chain: &mut Value) -> impl Iterator<Item = &mut Value> {
    let filters = chain["filters"].as_array_mut().into_iter().flatten();
    let is_manager = |config: &&mut Value| config["@type"].as_str().is_some_and(|url| url.ends_with(MANAGER_TYPE));
    filters.map(|filter| &mut filter["typed_config"]).filter(is_manager)
}

/// Returns the HTTP filter lists of a listener. An upgrade that has its own filters does not run
/// `http_filters`.
fn http_filter_lists(listener: &mut Value) -> Vec<&mut Value> {
    let mut lists = Vec::new();
    for (name, value) in chains(listener).flat_map(managers).filter_map(Value::as_object_mut).flatten() {
        match (name.as_str(), value) {
            ("http_filters", filters) => lists.push(filters),
            ("upgrade_configs", Value::Array(upgrades)) => {
                let filters = upgrades.iter_mut().filter_map(|upgrade| upgrade.get_mut("filters"));
                lists.extend(filters.filter(|filters| filters.as_array().is_some_and(|list| !list.is_empty())));
            }
            _ => {}
        }
    }
    lists
}

/// Returns the network filter lists of a listener. A chain without filters closes its connections
/// and must stay empty.
fn network_filter_lists(listener: &mut Value) -> impl Iterator<Item = &mut Value> {
    let lists = chains(listener).filter_map(|chain| chain.get_mut("filters"));
    lists.filter(|filters| filters.as_array().is_some_and(|list| !list.is_empty()))
}

/// Inserts a filter after the named one, or else first.
fn insert(filters: &mut Value, filter: Value, after: Option<&str>) {
    let Some(list) = filters.as_array_mut() else {
        *filters = json!([filter]);
        return;
    };
    let index = after.and_then(|after| list.iter().position(|other| other["name"] == after)).map_or(0, |at| at + 1);
    list.insert(index, filter);
}

/// Inserts a filter according to `InsertOptions`. By default it goes after the filter named
/// `after`.
pub fn insert_with_options(
    filters: &mut Value,
    filter: Value,
    options: Arguments<'_>,
    after: &str,
) -> Result<(), String> {
    let list = filters.as_array_mut().ok_or("there are no filters")?;
    // The last filter is terminal, so nothing may follow it.
    let end = list.len().saturating_sub(1);
    let named = |name: &str| {
        let is_named = |other: &Value| other["name"] == name;
        (list.iter().position(is_named), list.iter().rposition(is_named))
    };
    let name = options.string("FilterName");
    let at = match (options.string("Location"), named(name)) {
        ("InsertFirst", _) => Some(0),
        ("InsertLast", _) => Some(end),
        ("InsertBeforeFirstMatch", (first, _)) => first,
        ("InsertAfterFirstMatch", (first, _)) => first.map(|at| at + 1),
        ("InsertBeforeLastMatch", (_, last)) => last,
        ("InsertAfterLastMatch", (_, last)) => last.map(|at| at + 1),
        _ => Some(named(after).0.map_or(0, |at| at + 1)),
    };
    list.insert(at.ok_or_else(|| format!("InsertOptions: there is no filter {name}"))?.min(end), filter);
    Ok(())
}

/// An HTTP filter is configured for an inbound listener whose protocol is TCP.
struct NotHttp;

impl From<NotHttp> for String {
    fn from(NotHttp: NotHttp) -> String {
        "an HTTP filter cannot run on a TCP listener".to_owned()
    }
}

/// Adds an HTTP filter to a listener. An outbound filter skips TCP listeners, since a proxy's
/// upstreams may mix protocols.
fn add_http_filter(listener: &mut Value, filter: &Value, after: Option<&str>, direction: &str) -> Result<(), NotHttp> {
    let lists = http_filter_lists(listener);
    if lists.is_empty() && direction == "inbound" {
        return Err(NotHttp);
    }
    lists.into_iter().for_each(|filters| insert(filters, filter.clone(), after));
    Ok(())
}

/// A resource that extensions may modify.
pub struct ExtensionTarget<'a> {
    /// Proxy state that the resource belongs to.
    pub state: &'a ProxyState,
    /// Resource type.
    pub kind: Kind,
    /// Traffic direction.
    pub direction: Direction,
    /// Resource name.
    pub name: &'a str,
}

/// Additional clusters that extensions need.
type ExtraClusters = Vec<(String, Value)>;

impl ExtensionTarget<'_> {
    /// Applies the proxy's extensions to a resource. Returns it with the additional clusters that
    /// they need.
    ///
    /// If a required extension fails, the result is the resource's replacement that rejects
    /// traffic.
    pub fn apply_extensions(&self, mut value: Value) -> (Option<Value>, ExtraClusters) {
        let mut extra_clusters = ExtraClusters::new();
        if self.copied_bytes(&mut value) > MAX_COPIED_BYTES {
            log_too_large(self.name);
            return (self.fail_closed(), extra_clusters);
        }
        let extensions = for_proxy(&self.state.settings.envoy_extensions, &self.state.kind);
        for ProxyExtension { name: extension, required, arguments } in extensions {
            let mut patched = value.clone();
            let result = self.apply_extension(extension, arguments, &mut patched, &mut extra_clusters);
            let result = result.and_then(|()| {
                let is_same = patched == value;
                let good = if is_same { Ok(()) } else { encode(self.kind.message(), &patched).map(drop) };
                good.map_err(|error| error.to_string())
            });
            match result {
                Ok(()) => value = patched,
                Err(error) if required => {
                    let message = "a required Envoy extension cannot be applied: the resource rejects all traffic";
                    tracing::error!(target: "agent.envoy", extension, resource = self.name, error, "{message}");
                    return (self.fail_closed(), extra_clusters);
                }
                Err(error) => {
                    let message = "an optional Envoy extension cannot be applied and is skipped";
                    tracing::error!(target: "agent.envoy", extension, resource = self.name, error, "{message}");
                }
            }
        }
        (Some(value), extra_clusters)
    }

    /// Estimates the memory of the filters that extensions add to a listener, one for each of its
    /// filter lists.
    fn copied_bytes(&self, value: &mut Value) -> usize {
        let extensions = for_proxy(&self.state.settings.envoy_extensions, &self.state.kind);
        let adds_filter = |extension: &ProxyExtension<'_>| match extension.name {
            "builtin/lua" => self.is_listener(extension.arguments.string("Listener")),
            "builtin/wasm" | "builtin/otel-access-logging" => {
                self.is_listener(extension.arguments.string("ListenerType"))
            }
            "builtin/ext-authz" => self.is_listener("inbound"),
            _ => false,
        };
        let filters = extensions.filter(adds_filter);
        let bytes: usize = filters.map(|extension| FILTER_BYTES + heap_bytes(extension.arguments.0)).sum();
        if bytes == 0 {
            return 0;
        }
        let logs = |chain: &mut Value| {
            let filters = chain.get("filters").and_then(Value::as_array).into_iter().flatten();
            filters.filter(|filter| filter["typed_config"]["access_log"].is_array()).count().max(1)
        };
        let copies: usize = chains(value).filter(|chain| chain.is_object()).map(logs).sum();
        bytes.saturating_mul(copies.max(http_filter_lists(value).len()))
    }

    /// Returns the replacement that rejects traffic. Listeners and clusters are removed. Envoy
    /// would keep its last routes and endpoints, so those are sent empty.
    pub fn fail_closed(&self) -> Option<Value> {
        match self.kind {
            Kind::Routes => Some(json!({ "name": self.name })),
            Kind::Endpoints => Some(json!({ "cluster_name": self.name })),
            Kind::Listener | Kind::Cluster | Kind::Secret => None,
        }
    }

    /// Returns whether this is a listener of the given direction. An API gateway's listeners are
    /// both inbound and outbound.
    fn is_listener(&self, direction: &str) -> bool {
        self.kind == Kind::Listener && (self.state.kind == API_GATEWAY || self.direction.is_named(direction))
    }

    fn apply_extension(
        &self,
        name: &str,
        arguments: Arguments<'_>,
        value: &mut Value,
        extra_clusters: &mut ExtraClusters,
    ) -> Result<(), String> {
        match name {
            "builtin/property-override" => self.override_properties(arguments, value),
            "builtin/lua" if self.is_listener(arguments.string("Listener")) => {
                let settings = json!({ "default_source_code": { "inline_string": arguments.string("Script") } });
                let filter = typed_extension("envoy.filters.http.lua", "filters.http.lua.v3.Lua", settings);
                Ok(add_http_filter(value, &filter, None, arguments.string("Listener"))?)
            }
            "builtin/wasm" if self.is_listener(arguments.string("ListenerType")) => self.add_wasm(arguments, value),
            // Authorization applies only to inbound traffic.
            "builtin/ext-authz" if self.is_listener("inbound") => {
                self.add_authorization(arguments, value, extra_clusters)
            }
            "builtin/otel-access-logging" if self.is_listener(arguments.string("ListenerType")) => {
                let config = arguments.field("Config");
                let (service, _) = self.target_service(config, "local_otel_access_log", extra_clusters)?;
                let name = Some(config.string("LogName")).filter(|name| !name.is_empty()).unwrap_or("otel_log");
                let mut common = json!({ "log_name": name, "grpc_service": service, "transport_api_version": "V3" });
                copy(
                    config,
                    &GRPC_LOG_FIELDS,
                    "envoy.extensions.access_loggers.grpc.v3.CommonGrpcAccessLogConfig",
                    &mut common,
                )?;
                let kind = "access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig";
                let mut settings = json!({ "common_config": common });
                copy(config, &OTEL_LOG_FIELDS, &format!("envoy.extensions.{kind}"), &mut settings)?;
                let log = typed_extension("envoy.access_loggers.open_telemetry", kind, settings);
                let all = chains(value).filter_map(|chain| chain["filters"].as_array_mut()).flatten();
                for filter in all.filter(|filter| filter["typed_config"]["access_log"].is_array()) {
                    insert(&mut filter["typed_config"]["access_log"], log.clone(), None);
                }
                Ok(())
            }
            // Entries that Consul wrote may name other extensions.
            _ if self.kind == Kind::Listener && !is_builtin(name) => Err(format!("{name} is not supported")),
            _ => Ok(()),
        }
    }

    /// Applies `builtin/property-override`: sets or removes fields by path.
    fn override_properties(&self, arguments: Arguments<'_>, value: &mut Value) -> Result<(), String> {
        let kind = match self.kind {
            Kind::Cluster => "cluster",
            Kind::Endpoints => "cluster-load-assignment",
            Kind::Listener => "listener",
            Kind::Routes => "route",
            Kind::Secret => return Ok(()),
        };
        for patch in arguments.list("Patches") {
            let filter = patch.field("ResourceFilter");
            let services = filter.list("Services");
            let matches_service =
                |service: &Arguments<'_>| self.name.split(['.', ':', '~']).any(|part| part == service.string("Name"));
            let is_match = filter.string("ResourceType") == kind
                && self.direction.is_named(filter.string("TrafficDirection"))
                && (services.is_empty() || services.iter().any(matches_service));
            if !is_match {
                continue;
            }
            let path = patch.string("Path");
            let (parents, last) =
                path.trim_start_matches('/').rsplit_once('/').unwrap_or(("", path.trim_start_matches('/')));
            let mut parent = &mut *value;
            for name in parents.split('/').filter(|name| !name.is_empty()) {
                parent = parent
                    .as_object_mut()
                    .ok_or_else(|| format!("{path}: the parent of {name} is not a message"))?
                    .entry(name)
                    .or_insert_with(|| json!({}));
            }
            let fields =
                parent.as_object_mut().ok_or_else(|| format!("{path}: the parent of {last} is not a message"))?;
            match patch.string("Op") {
                "remove" => drop(fields.shift_remove(last)),
                _ => drop(fields.insert(last.to_owned(), patch.field("Value").0.clone())),
            }
        }
        Ok(())
    }

    /// Returns the `GrpcService` message for the service that an extension calls, and the name of
    /// its cluster.
    fn target_service(
        &self,
        config: Arguments<'_>,
        local_cluster_name: &str,
        extra_clusters: &mut ExtraClusters,
    ) -> Result<(Value, String), String> {
        let is_grpc = config.field("GrpcService").is_set();
        let service = config.field(if is_grpc { "GrpcService" } else { "HttpService" });
        let target = service.field("Target");
        let cluster = match target.string("URI") {
            "" => {
                let name = target.field("Service").string("Name");
                let found = self.state.clusters.get(name).map(|cluster| names::cluster(name, cluster));
                found.ok_or_else(|| format!("{name} is not an upstream of the proxy"))?
            }
            uri => {
                let (host, port) = uri.rsplit_once(':').unwrap_or((uri, ""));
                let host = if host == "localhost" { "127.0.0.1" } else { host };
                let port = port.parse().map_err(|_| format!("{uri} has no port"))?;
                let mut cluster = single_endpoint(local_cluster_name, "STATIC", Duration::from_secs(5), (host, port));
                if is_grpc {
                    enable_http2(&mut cluster, "explicit_http_config");
                }
                extra_clusters.push((local_cluster_name.to_owned(), cluster));
                local_cluster_name.to_owned()
            }
        };
        let timeout = target.string("Timeout").parse::<GoDuration>().unwrap_or(GoDuration::secs(1));
        let timeout = seconds(Duration::max(timeout.to_std(), Duration::from_millis(1)));
        let mut grpc_service = json!({ "envoy_grpc": { "cluster_name": cluster }, "timeout": timeout });
        if !service.string("Authority").is_empty() {
            grpc_service["envoy_grpc"]["authority"] = service.string("Authority").into();
        }
        copy(
            service,
            &[("InitialMetadata", "initial_metadata")],
            "envoy.config.core.v3.GrpcService",
            &mut grpc_service,
        )?;
        Ok((grpc_service, cluster))
    }

    /// Applies `builtin/ext-authz`: adds an external authorization filter, by default after the
    /// intentions.
    fn add_authorization(
        &self,
        arguments: Arguments<'_>,
        value: &mut Value,
        extra_clusters: &mut ExtraClusters,
    ) -> Result<(), String> {
        let (config, options) = (arguments.field("Config"), arguments.field("InsertOptions"));
        let (service, cluster) = self.target_service(config, "local_ext_authz", extra_clusters)?;
        let flag = |name: &str| config.field(name).0.as_bool().unwrap_or(false);
        let prefix = Some(config.string("StatPrefix")).filter(|prefix| !prefix.is_empty()).unwrap_or("response");
        let mut settings = json!({
            "stat_prefix": prefix,
            "transport_api_version": "V3",
            // Fail closed by default if the service is unreachable.
            "failure_mode_allow": flag("FailureModeAllow"),
            "include_peer_certificate": flag("IncludePeerCertificate"),
        });
        let kind = "envoy.extensions.filters.http.ext_authz.v3.ExtAuthz";
        copy(config, &EXT_AUTHZ_FIELDS, kind, &mut settings)?;
        let http = config.field("HttpService");
        let has_requests = chains(value).flat_map(managers).next().is_some();
        if http.is_set() {
            settings["http_service"] = json!({
                "server_uri": { "uri": format!("http://{cluster}"), "cluster": cluster, "timeout": service["timeout"] },
                "path_prefix": http.string("PathPrefix"),
            });
            let kind = "envoy.extensions.filters.http.ext_authz.v3.HttpService";
            copy(http, &EXT_AUTHZ_HTTP_SERVICE_FIELDS, kind, &mut settings["http_service"])?;
        } else {
            settings["grpc_service"] = service;
        }
        if !has_requests {
            if http.is_set() {
                return Err("a TCP listener requires a GrpcService for external authorization".to_owned());
            }
            let filter =
                typed_extension("envoy.filters.network.ext_authz", "filters.network.ext_authz.v3.ExtAuthz", settings);
            return network_filter_lists(value).try_for_each(|filters| {
                insert_with_options(filters, filter.clone(), options, "envoy.filters.network.rbac")
            });
        }
        copy(config, &EXT_AUTHZ_HTTP_FILTER_FIELDS, kind, &mut settings)?;
        if let Some(status) = config.field("StatusOnError").0.as_u64() {
            settings["status_on_error"] = json!({ "code": status });
        }
        let filter = typed_extension("envoy.filters.http.ext_authz", "filters.http.ext_authz.v3.ExtAuthz", settings);
        http_filter_lists(value)
            .into_iter()
            .try_for_each(|filters| insert_with_options(filters, filter.clone(), options, RBAC))
    }

    fn add_wasm(&self, arguments: Arguments<'_>, value: &mut Value) -> Result<(), String> {
        let plugin = arguments.field("PluginConfig");
        let vm = plugin.field("VmConfig");
        let code = vm.field("Code");
        let code = if code.field("Local").is_set() {
            json!({ "local": { "filename": code.field("Local").string("Filename") } })
        } else {
            let remote = code.field("Remote");
            let name = remote.field("HttpURI").field("Service").string("Name");
            let found = self.state.clusters.get(name).map(|cluster| names::cluster(name, cluster));
            let cluster = found.ok_or_else(|| format!("{name} is not an upstream of the proxy"))?;
            let mut uri = json!({ "uri": remote.field("HttpURI").string("URI"), "cluster": cluster, "timeout": "5s" });
            copy(remote.field("HttpURI"), &[("Timeout", "timeout")], "envoy.config.core.v3.HttpUri", &mut uri)?;
            let mut source = json!({ "http_uri": uri, "sha256": remote.string("SHA256") });
            let retries = [("RetryPolicy", "retry_policy")];
            copy(remote, &retries, "envoy.config.core.v3.RemoteDataSource", &mut source)?;
            json!({ "remote": source })
        };
        let text = |text: &str| json!({ "@type": "type.googleapis.com/google.protobuf.StringValue", "value": text });
        let runtime = Some(vm.string("Runtime")).filter(|name| !name.is_empty()).unwrap_or("v8");
        let runtime = format!("envoy.wasm.runtime.{}", runtime.trim_start_matches("envoy.wasm.runtime."));
        let mut vm_config = json!({
            "vm_id": vm.string("VmID"), "runtime": runtime, "code": code, "configuration": text(vm.string("Configuration")),
        });
        let variables = [("EnvironmentVariables", "environment_variables")];
        copy(vm, &variables, "envoy.extensions.wasm.v3.VmConfig", &mut vm_config)?;
        let mut config = json!({
            "name": plugin.string("Name"),
            "root_id": plugin.string("RootID"),
            "vm_config": vm_config,
            "configuration": text(plugin.string("Configuration")),
        });
        let restriction = [("CapabilityRestrictionConfiguration", "capability_restriction_config")];
        copy(plugin, &restriction, "envoy.extensions.wasm.v3.PluginConfig", &mut config)?;
        let settings = json!({ "config": config });
        if arguments.string("Protocol") == "tcp" {
            let filter = typed_extension("envoy.filters.network.wasm", "filters.network.wasm.v3.Wasm", settings);
            chains(value)
                .for_each(|chain| insert(&mut chain["filters"], filter.clone(), Some("envoy.filters.network.rbac")));
        } else {
            let filter = typed_extension("envoy.filters.http.wasm", "filters.http.wasm.v3.Wasm", settings);
            add_http_filter(value, &filter, Some(RBAC), arguments.string("ListenerType"))?;
        }
        Ok(())
    }
}
