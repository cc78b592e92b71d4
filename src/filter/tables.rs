//! The selectable fields of each row type, as listed in `spec/http-api.md` 1.15.

use super::value::{Field, FieldKind, Filterable, Table, TableOf, Typed, Value};
use serde_json::Value as Json;
use tribune_messages::mesh::{ExportConsumers, ResolvedExport};
use tribune_types::node::NodeInfo;
use tribune_types::service::{
    ConnectProxyConfig, Expose, ExposePath, MeshGateway, ServiceConnect, TransparentProxy, Upstream,
};
use tribune_types::{CheckServiceNode, HealthCheck, Node, NodeService, ServiceAddress, ServiceNode, Weights};

/// Implements `Filterable` from `"Selector" => path.to.field` entries. Hand-written fields follow a
/// `;`.
macro_rules! filterable {
    ($($type:ty { $($name:literal => $first:ident $(. $rest:ident)*),* $(,)? $(; $($extra:expr),*)? })*) => {$(
        impl $crate::Filterable for $type {
            const FIELDS: &'static [$crate::Field<Self>] = &[$(
                $crate::Field {
                    name: $name,
                    kind: $crate::kind_of(|row: &$type| &row.$first$(.$rest)*),
                    get: |row: &$type| $crate::Typed::value(&row.$first$(.$rest)*),
                }
            ,)* $($($extra),*)?];
        }
    )*};
}

filterable! {
    Node {
        "ID" => id,
        "Node" => node,
        "Address" => address,
        "Datacenter" => datacenter,
        "PeerName" => peer_name,
        "TaggedAddresses" => tagged_addresses,
        "Meta" => meta,
        ; always_empty("Partition")
    }
    HealthCheck {
        "Node" => node,
        "CheckID" => check_id,
        "Name" => name,
        "Status" => status,
        "Notes" => notes,
        "Output" => output,
        "ServiceID" => service_id,
        "ServiceName" => service_name,
        "ServiceTags" => service_tags,
        "Type" => kind,
        "Interval" => interval,
        "Timeout" => timeout,
        "ExposedPort" => exposed_port,
        "PeerName" => peer_name,
    }
    ServiceAddress {
        "Address" => address,
        "Port" => port,
    }
    Weights {
        "Passing" => passing,
        "Warning" => warning,
    }
    ResolvedExport {
        "Service" => service,
        "Consumers" => consumers,
    }
    ExportConsumers {
        "Peers" => peers,
    }
    ServiceConnect {
        "Native" => native,
    }
    MeshGateway {
        "Mode" => mode,
    }
    TransparentProxy {
        "OutboundListenerPort" => outbound_listener_port,
        "DialedDirectly" => dialed_directly,
    }
    ExposePath {
        "ListenerPort" => listener_port,
        "Path" => path,
        "LocalPathPort" => local_path_port,
        "Protocol" => protocol,
        "ParsedFromCheck" => parsed_from_check,
    }
    Expose {
        "Checks" => checks,
        "Paths" => paths,
    }
    Upstream {
        "DestinationType" => destination_type,
        "DestinationNamespace" => destination_namespace,
        "DestinationPartition" => destination_partition,
        "DestinationPeer" => destination_peer,
        "DestinationName" => destination_name,
        "Datacenter" => datacenter,
        "LocalBindAddress" => local_bind_address,
        "LocalBindPort" => local_bind_port,
        "LocalBindSocketPath" => local_bind_socket_path,
        "LocalBindSocketMode" => local_bind_socket_mode,
        "MeshGateway" => mesh_gateway,
    }
    ConnectProxyConfig {
        "DestinationServiceName" => destination_service_name,
        "DestinationServiceID" => destination_service_id,
        "LocalServiceAddress" => local_service_address,
        "LocalServicePort" => local_service_port,
        "LocalServiceSocketPath" => local_service_socket_path,
        "Mode" => mode,
        "Upstreams" => upstreams,
        "MeshGateway" => mesh_gateway,
        "Expose" => expose,
        "TransparentProxy" => transparent_proxy,
        "AccessLogs" => access_logs,
        ; Field {
            name: "EnvoyExtensions",
            kind: FieldKind::Objects(&ENVOY_EXTENSION),
            get: |row| Value::Objects(&row.envoy_extensions),
        }
    }
    ServiceNode {
        "ID" => id,
        "Node" => node,
        "Address" => address,
        "Datacenter" => datacenter,
        "TaggedAddresses" => tagged_addresses,
        "NodeMeta" => node_meta,
        "ServiceKind" => service_kind,
        "ServiceID" => service_id,
        "ServiceName" => service_name,
        "ServiceTags" => service_tags,
        "ServiceAddress" => service_address,
        "ServiceTaggedAddresses" => service_tagged_addresses,
        "ServiceWeights" => service_weights,
        "ServiceMeta" => service_meta,
        "ServicePort" => service_port,
        "ServiceSocketPath" => service_socket_path,
        "ServiceEnableTagOverride" => service_enable_tag_override,
        "ServiceProxy" => service_proxy,
        "ServiceConnect" => service_connect,
        "PeerName" => peer_name,
    }
    CheckServiceNode {
        "Node" => node,
        "Service" => service,
        "Checks" => checks,
    }
    NodeInfo {
        "ID" => id,
        "Node" => node,
        "Address" => address,
        "TaggedAddresses" => tagged_addresses,
        "Meta" => meta,
        "Services" => services,
        "Checks" => checks,
        "PeerName" => peer_name,
        ; always_empty("Partition")
    }
}

filterable! {
    NodeService {
        "Kind" => kind,
        "ID" => id,
        "Service" => service,
        "Tags" => tags,
        "Address" => address,
        "TaggedAddresses" => tagged_addresses,
        "Meta" => meta,
        "Port" => port,
        "SocketPath" => socket_path,
        "Weights" => weights,
        "EnableTagOverride" => enable_tag_override,
        "PeerName" => peer_name,
        "Connect" => connect,
        "Proxy" => proxy,
    }
}

/// The weights of an instance that has none set.
const NO_WEIGHTS: Weights = Weights { passing: 0, warning: 0 };

impl Typed for Option<Weights> {
    const KIND: FieldKind = Weights::KIND;
    fn value(&self) -> Value<'_> {
        Value::Object(self.as_ref().unwrap_or(&NO_WEIGHTS))
    }
}

/// The fields of all objects stored as raw JSON. [`JsonFieldSubset`] restricts them for each kind
/// of object.
impl Filterable for Json {
    const FIELDS: &'static [Field<Self>] = &[
        json_bool("Enabled", |json| bool_field(json, "Enabled")),
        json_bool("DisableListenerLogs", |json| bool_field(json, "DisableListenerLogs")),
        json_str("Type", |json| string_field(json, "Type")),
        json_str("Path", |json| string_field(json, "Path")),
        json_str("JSONFormat", |json| string_field(json, "JSONFormat")),
        json_str("TextFormat", |json| string_field(json, "TextFormat")),
        json_str("Name", |json| string_field(json, "Name")),
        json_bool("Required", |json| bool_field(json, "Required")),
        json_str("ConsulVersion", |json| string_field(json, "ConsulVersion")),
        json_str("EnvoyVersion", |json| string_field(json, "EnvoyVersion")),
    ];
}

const fn json_bool(name: &'static str, get: fn(&Json) -> Value<'_>) -> Field<Json> {
    Field { name, kind: FieldKind::Bool, get }
}

const fn json_str(name: &'static str, get: fn(&Json) -> Value<'_>) -> Field<Json> {
    Field { name, kind: FieldKind::Str, get }
}

fn bool_field<'a>(json: &'a Json, key: &str) -> Value<'a> {
    Value::Bool(json.get(key).and_then(Json::as_bool).unwrap_or_default())
}

fn string_field<'a>(json: &'a Json, key: &str) -> Value<'a> {
    Value::Str(json.get(key).and_then(Json::as_str).unwrap_or_default())
}

/// The subset of the JSON fields that one kind of object has.
struct JsonFieldSubset(&'static [&'static str]);

impl Table for JsonFieldSubset {
    fn find(&self, name: &str) -> Option<(usize, FieldKind)> {
        self.0.contains(&name).then(|| TableOf::<Json>::TABLE.find(name)).flatten()
    }
}

const ACCESS_LOGS: JsonFieldSubset =
    JsonFieldSubset(&["Enabled", "DisableListenerLogs", "Type", "Path", "JSONFormat", "TextFormat"]);
const ENVOY_EXTENSION: JsonFieldSubset = JsonFieldSubset(&["Name", "Required", "ConsulVersion", "EnvoyVersion"]);
const NO_JSON: Json = Json::Null;

impl Typed for Option<Box<Json>> {
    const KIND: FieldKind = FieldKind::Object(&ACCESS_LOGS);
    fn value(&self) -> Value<'_> {
        Value::Object(self.as_deref().unwrap_or(&NO_JSON))
    }
}

/// Returns a field that Consul accepts in selectors but sets only in the Enterprise edition.
const fn always_empty<T>(name: &'static str) -> Field<T> {
    Field { name, kind: FieldKind::Str, get: |_| Value::Str("") }
}
