//! Schemas of the request bodies: fields, types and aliases (`spec/http-api.md` 1.5 and the
//! endpoint sections).

use super::shape::{Field, FieldType, HEADERS, Shape, TEXT_MAP, TEXTS, alias, field};

/// Describes a struct that Go decodes with its default unmarshaler.
pub const fn plain(name: &'static str, go_type: &'static str, fields: &'static [&'static [Field]]) -> Shape {
    Shape { name, go_type, custom: false, lenient: false, fill: false, fields }
}

/// Describes a struct with a custom Go unmarshaler.
const fn custom(go_type: &'static str, fields: &'static [&'static [Field]]) -> Shape {
    Shape { name: "", go_type, custom: true, lenient: false, fill: false, fields }
}

const SERVICE_ADDRESSES: FieldType =
    FieldType::Map(&FieldType::Object(&SERVICE_ADDRESS), "map[string]structs.ServiceAddress");
static SERVICE_ADDRESS: Shape = plain(
    "ServiceAddress",
    "structs.ServiceAddress",
    &[&[field("Address", FieldType::Text), field("Port", FieldType::Int)]],
);
static WEIGHTS: Shape = Shape {
    fill: true,
    ..plain("Weights", "structs.Weights", &[&[field("Passing", FieldType::Int), field("Warning", FieldType::Int)]])
};
static LOCALITY: Shape =
    plain("Locality", "structs.Locality", &[&[field("Region", FieldType::Text), field("Zone", FieldType::Text)]]);

/// Fields shared by all definitions of a runnable check.
const RUNNABLE: &[Field] = &[
    field("Name", FieldType::Text),
    field("Notes", FieldType::Text),
    field("Status", FieldType::Text),
    alias("ScriptArgs", TEXTS, &["args", "script_args"]),
    field("HTTP", FieldType::Text),
    field("Header", HEADERS),
    field("Method", FieldType::Text),
    field("Body", FieldType::Text),
    field("TCP", FieldType::Text),
    alias("TCPUseTLS", FieldType::Bool, &["tcp_use_tls"]),
    field("UDP", FieldType::Text),
    field("H2PING", FieldType::Text),
    alias("H2PingUseTLS", FieldType::Bool, &["h2ping_use_tls"]),
    field("OSService", FieldType::Text),
    field("Interval", FieldType::Duration),
    field("Timeout", FieldType::Duration),
    field("TTL", FieldType::Duration),
    alias("DockerContainerID", FieldType::Text, &["docker_container_id"]),
    field("Shell", FieldType::Text),
    field("GRPC", FieldType::Text),
    alias("GRPCUseTLS", FieldType::Bool, &["grpc_use_tls"]),
    alias("TLSServerName", FieldType::Text, &["tls_server_name"]),
    alias("TLSSkipVerify", FieldType::Bool, &["tls_skip_verify"]),
    field("AliasNode", FieldType::Text),
    field("AliasService", FieldType::Text),
    field("SuccessBeforePassing", FieldType::Int),
    field("FailuresBeforeWarning", FieldType::Int),
    field("FailuresBeforeCritical", FieldType::Int),
    alias("DeregisterCriticalServiceAfter", FieldType::Duration, &["deregister_critical_service_after"]),
    field("OutputMaxSize", FieldType::Int),
];

/// Body of `/v1/agent/check/register`.
pub static CHECK_REGISTER: Shape = custom(
    "structs.CheckDefinition",
    &[
        RUNNABLE,
        &[
            field("ID", FieldType::Named("types.CheckID")),
            alias("ServiceID", FieldType::Text, &["service_id"]),
            field("Token", FieldType::Text),
            alias("DisableRedirects", FieldType::Bool, &["disable_redirects"]),
        ],
    ],
);

/// A check inside a service definition.
static CHECK_TYPE: Shape = custom(
    "structs.CheckType",
    &[
        RUNNABLE,
        &[
            field("CheckID", FieldType::Named("types.CheckID")),
            field("DisableRedirects", FieldType::Bool),
            field("ProxyHTTP", FieldType::Text),
            field("ProxyGRPC", FieldType::Text),
            alias("ServiceID", FieldType::Ignored, &["service_id"]),
        ],
    ],
);

/// The mesh gateway mode of a proxy or an upstream.
pub static MESH_GATEWAY: Shape = plain(
    "MeshGatewayConfig",
    "structs.MeshGatewayConfig",
    &[&[field("Mode", FieldType::Named("structs.MeshGatewayMode"))]],
);
static EXPOSE_PATH: Shape = custom(
    "structs.ExposePath",
    &[&[
        alias("ListenerPort", FieldType::Int, &["listener_port"]),
        field("Path", FieldType::Text),
        alias("LocalPathPort", FieldType::Int, &["local_path_port"]),
        field("Protocol", FieldType::Text),
        alias("ParsedFromCheck", FieldType::Bool, &["parsed_from_check"]),
    ]],
);
static EXPOSE: Shape = plain(
    "ExposeConfig",
    "structs.ExposeConfig",
    &[&[
        field("Checks", FieldType::Bool),
        field("Paths", FieldType::List(&FieldType::Object(&EXPOSE_PATH), "[]structs.ExposePath")),
    ]],
);
static TRANSPARENT_PROXY: Shape = plain(
    "TransparentProxyConfig",
    "structs.TransparentProxyConfig",
    &[&[
        alias("OutboundListenerPort", FieldType::Int, &["outbound_listener_port"]),
        alias("DialedDirectly", FieldType::Bool, &["dialed_directly"]),
    ]],
);
static ACCESS_LOGS: Shape = plain(
    "AccessLogsConfig",
    "structs.AccessLogsConfig",
    &[&[
        field("Enabled", FieldType::Bool),
        alias("DisableListenerLogs", FieldType::Bool, &["disable_listener_logs"]),
        field("Type", FieldType::Named("structs.LogSinkType")),
        field("Path", FieldType::Text),
        alias("JSONFormat", FieldType::Text, &["json_format"]),
        alias("TextFormat", FieldType::Text, &["text_format"]),
    ]],
);
static UPSTREAM: Shape = custom(
    "structs.Upstream",
    &[&[
        alias("DestinationType", FieldType::Text, &["destination_type"]),
        alias("DestinationNamespace", FieldType::Text, &["destination_namespace"]),
        alias("DestinationPartition", FieldType::Text, &["destination_partition"]),
        alias("DestinationPeer", FieldType::Text, &["destination_peer"]),
        alias("DestinationName", FieldType::Text, &["destination_name"]),
        field("Datacenter", FieldType::Text),
        alias("LocalBindAddress", FieldType::Text, &["local_bind_address"]),
        alias("LocalBindPort", FieldType::Int, &["local_bind_port"]),
        alias("LocalBindSocketPath", FieldType::Text, &["local_bind_socket_path"]),
        alias("LocalBindSocketMode", FieldType::Text, &["local_bind_socket_mode"]),
        field("Config", FieldType::AnyMap),
        alias("MeshGateway", FieldType::Object(&MESH_GATEWAY), &["mesh_gateway"]),
        field("CentrallyConfigured", FieldType::Bool),
    ]],
);
static PROXY: Shape = custom(
    "structs.ConnectProxyConfig",
    &[&[
        field("EnvoyExtensions", FieldType::List(&FieldType::Any, "structs.EnvoyExtensions")),
        alias("DestinationServiceName", FieldType::Text, &["destination_service_name"]),
        alias("DestinationServiceID", FieldType::Text, &["destination_service_id"]),
        alias("LocalServiceAddress", FieldType::Text, &["local_service_address"]),
        alias("LocalServicePort", FieldType::Int, &["local_service_port"]),
        alias("LocalServiceSocketPath", FieldType::Text, &["local_service_socket_path"]),
        field("Mode", FieldType::Named("structs.ProxyMode")),
        field("Config", FieldType::AnyMap),
        field("Upstreams", FieldType::List(&FieldType::Object(&UPSTREAM), "structs.Upstreams")),
        alias("MeshGateway", FieldType::Object(&MESH_GATEWAY), &["mesh_gateway"]),
        field("Expose", FieldType::Object(&EXPOSE)),
        alias("TransparentProxy", FieldType::Object(&TRANSPARENT_PROXY), &["transparent_proxy"]),
        alias("AccessLogs", FieldType::Object(&ACCESS_LOGS), &["access_logs"]),
        alias("MutualTLSMode", FieldType::Named("structs.MutualTLSMode"), &["mutual_tls_mode"]),
    ]],
);

/// `Connect` in an agent service definition, where the sidecar is a nested definition.
static DEFINITION_CONNECT: Shape = Shape {
    lenient: true,
    ..custom(
        "structs.ServiceConnect",
        &[&[
            field("Native", FieldType::Bool),
            alias("SidecarService", FieldType::Object(&SERVICE_REGISTER), &["sidecar_service"]),
        ]],
    )
};
/// `Connect` of a catalog row.
static ROW_CONNECT: Shape = Shape {
    lenient: true,
    ..custom(
        "structs.ServiceConnect",
        &[&[
            field("Native", FieldType::Bool),
            alias("SidecarService", FieldType::Any, &["sidecar_service"]),
            field("PeerMeta", FieldType::Any),
        ]],
    )
};

/// Body of `/v1/agent/service/register`.
pub static SERVICE_REGISTER: Shape = custom(
    "structs.ServiceDefinition",
    &[&[
        field("Kind", FieldType::Named("structs.ServiceKind")),
        field("ID", FieldType::Text),
        field("Name", FieldType::Text),
        field("Tags", TEXTS),
        field("Address", FieldType::Text),
        alias("TaggedAddresses", SERVICE_ADDRESSES, &["tagged_addresses"]),
        field("Meta", TEXT_MAP),
        field("Port", FieldType::Int),
        field("SocketPath", FieldType::Text),
        field("Check", FieldType::Object(&CHECK_TYPE)),
        field("Checks", FieldType::List(&FieldType::Object(&CHECK_TYPE), "structs.CheckTypes")),
        field("Weights", FieldType::Object(&WEIGHTS)),
        field("Token", FieldType::Text),
        alias("EnableTagOverride", FieldType::Bool, &["enable_tag_override"]),
        field("Locality", FieldType::Object(&LOCALITY)),
        field("Proxy", FieldType::Object(&PROXY)),
        field("Connect", FieldType::Object(&DEFINITION_CONNECT)),
    ]],
);

/// Body of `/v1/agent/check/update/`.
pub static CHECK_UPDATE: Shape =
    plain("checkUpdate", "agent.checkUpdate", &[&[field("Status", FieldType::Text), field("Output", FieldType::Text)]]);

/// The raft indexes of a row.
pub const INDEXES: &[Field] = &[field("CreateIndex", FieldType::Uint), field("ModifyIndex", FieldType::Uint)];

/// Fields shared by service rows in catalog and transaction requests.
const SERVICE_ROW: &[Field] = &[
    field("Kind", FieldType::Named("structs.ServiceKind")),
    field("ID", FieldType::Text),
    field("Service", FieldType::Text),
    field("Tags", TEXTS),
    field("Address", FieldType::Text),
    field("TaggedAddresses", SERVICE_ADDRESSES),
    field("Meta", TEXT_MAP),
    field("Port", FieldType::Int),
    field("SocketPath", FieldType::Text),
    field("Weights", FieldType::Object(&WEIGHTS)),
    field("EnableTagOverride", FieldType::Bool),
    field("Locality", FieldType::Object(&LOCALITY)),
    field("Proxy", FieldType::Object(&PROXY)),
    field("Connect", FieldType::Object(&ROW_CONNECT)),
    field("PeerName", FieldType::Text),
];
static NODE_SERVICE: Shape = plain("NodeService", "structs.NodeService", &[SERVICE_ROW, INDEXES]);

static CHECK_DEFINITION: Shape = Shape {
    lenient: true,
    ..custom(
        "structs.HealthCheckDefinition",
        &[&[
            alias("Interval", FieldType::Duration, &["IntervalDuration"]),
            alias("Timeout", FieldType::Duration, &["TimeoutDuration"]),
            alias("DeregisterCriticalServiceAfter", FieldType::Duration, &["DeregisterCriticalServiceAfterDuration"]),
            field("TTL", FieldType::Duration),
            field("OutputMaxSize", FieldType::Uint),
            field("HTTP", FieldType::Text),
            field("TLSServerName", FieldType::Text),
            field("TLSSkipVerify", FieldType::Bool),
            field("Header", HEADERS),
            field("Method", FieldType::Text),
            field("Body", FieldType::Text),
            field("DisableRedirects", FieldType::Bool),
            field("TCP", FieldType::Text),
            field("TCPUseTLS", FieldType::Bool),
            field("UDP", FieldType::Text),
            field("H2PING", FieldType::Text),
            field("OSService", FieldType::Text),
            field("H2PingUseTLS", FieldType::Bool),
            field("ScriptArgs", TEXTS),
            field("DockerContainerID", FieldType::Text),
            field("Shell", FieldType::Text),
            field("GRPC", FieldType::Text),
            field("GRPCUseTLS", FieldType::Bool),
            field("AliasNode", FieldType::Text),
            field("AliasService", FieldType::Text),
            field("SessionName", FieldType::Text),
        ]],
    )
};
static HEALTH_CHECK: Shape = plain(
    "HealthCheck",
    "structs.HealthCheck",
    &[
        &[
            field("Node", FieldType::Text),
            field("CheckID", FieldType::Named("types.CheckID")),
            field("Name", FieldType::Text),
            field("Status", FieldType::Text),
            field("Notes", FieldType::Text),
            field("Output", FieldType::Text),
            field("ServiceID", FieldType::Text),
            field("ServiceName", FieldType::Text),
            field("ServiceTags", TEXTS),
            field("Type", FieldType::Text),
            field("Interval", FieldType::Text),
            field("Timeout", FieldType::Text),
            field("ExposedPort", FieldType::Int),
            field("PeerName", FieldType::Text),
            field("Definition", FieldType::Object(&CHECK_DEFINITION)),
        ],
        INDEXES,
    ],
);

/// Body of `/v1/catalog/register`.
pub static CATALOG_REGISTER: Shape = plain(
    "RegisterRequest",
    "structs.RegisterRequest",
    &[
        &[
            field("Datacenter", FieldType::Text),
            field("ID", FieldType::Named("types.NodeID")),
            field("Node", FieldType::Text),
            field("Address", FieldType::Text),
            field("TaggedAddresses", TEXT_MAP),
            field("NodeMeta", TEXT_MAP),
            field("Service", FieldType::Object(&NODE_SERVICE)),
            field("Check", FieldType::Object(&HEALTH_CHECK)),
            field("Checks", FieldType::List(&FieldType::Object(&HEALTH_CHECK), "structs.HealthChecks")),
            field("SkipNodeUpdate", FieldType::Bool),
            field("Locality", FieldType::Object(&LOCALITY)),
            field("PeerName", FieldType::Text),
            field("Token", FieldType::Text),
        ],
        INDEXES,
    ],
);

/// Body of `/v1/catalog/deregister`.
pub static CATALOG_DEREGISTER: Shape = plain(
    "DeregisterRequest",
    "structs.DeregisterRequest",
    &[&[
        field("Datacenter", FieldType::Text),
        field("Node", FieldType::Text),
        field("Address", FieldType::Text),
        field("ServiceID", FieldType::Text),
        field("CheckID", FieldType::Named("types.CheckID")),
        field("PeerName", FieldType::Text),
        field("Token", FieldType::Text),
    ]],
);

static SERVICE_CHECK: Shape = plain(
    "ServiceCheck",
    "structs.ServiceCheck",
    &[&[field("ID", FieldType::Text), field("Namespace", FieldType::Text)]],
);

/// Body of `/v1/session/create`.
pub static SESSION_CREATE: Shape = Shape {
    lenient: true,
    ..custom(
        "structs.Session",
        &[&[
            field("Name", FieldType::Text),
            field("Node", FieldType::Text),
            field("LockDelay", FieldType::Duration),
            field("Behavior", FieldType::Named("structs.SessionBehavior")),
            field("TTL", FieldType::Text),
            field("NodeChecks", TEXTS),
            field("ServiceChecks", FieldType::List(&FieldType::Object(&SERVICE_CHECK), "[]structs.ServiceCheck")),
            field("Checks", FieldType::List(&FieldType::Text, "[]types.CheckID")),
        ]],
    )
};

static QUERY_TARGET: Shape = plain(
    "QueryFailoverTarget",
    "structs.QueryFailoverTarget",
    &[&[field("Peer", FieldType::Text), field("Datacenter", FieldType::Text)]],
);
static QUERY_FAILOVER: Shape = plain(
    "QueryFailoverOptions",
    "structs.QueryFailoverOptions",
    &[&[
        field("NearestN", FieldType::Int),
        field("Datacenters", TEXTS),
        field("Targets", FieldType::List(&FieldType::Object(&QUERY_TARGET), "[]structs.QueryFailoverTarget")),
        field("SkipLocalDatacenter", FieldType::Bool),
    ]],
);
static QUERY_TEMPLATE: Shape = plain(
    "QueryTemplateOptions",
    "structs.QueryTemplateOptions",
    &[&[field("Type", FieldType::Text), field("Regexp", FieldType::Text), field("RemoveEmptyTags", FieldType::Bool)]],
);
static QUERY_SERVICE: Shape = plain(
    "ServiceQuery",
    "structs.ServiceQuery",
    &[&[
        field("Service", FieldType::Text),
        field("SamenessGroup", FieldType::Text),
        field("Failover", FieldType::Object(&QUERY_FAILOVER)),
        field("OnlyPassing", FieldType::Bool),
        field("IncludeAll", FieldType::Bool),
        field("IgnoreCheckIDs", FieldType::List(&FieldType::Text, "[]types.CheckID")),
        field("Near", FieldType::Text),
        field("Tags", TEXTS),
        field("NodeMeta", TEXT_MAP),
        field("ServiceMeta", TEXT_MAP),
        field("Connect", FieldType::Bool),
        field("Peer", FieldType::Text),
    ]],
);
static QUERY_DNS: Shape = plain("QueryDNSOptions", "structs.QueryDNSOptions", &[&[field("TTL", FieldType::Text)]]);

/// Body of `/v1/query`.
pub static PREPARED_QUERY: Shape = plain(
    "PreparedQuery",
    "structs.PreparedQuery",
    &[
        &[
            field("ID", FieldType::Text),
            field("Name", FieldType::Text),
            field("Session", FieldType::Text),
            field("Token", FieldType::Text),
            field("Template", FieldType::Object(&QUERY_TEMPLATE)),
            field("Service", FieldType::Object(&QUERY_SERVICE)),
            field("DNS", FieldType::Object(&QUERY_DNS)),
        ],
        INDEXES,
    ],
);

static COORDINATE: Shape = Shape {
    fill: true,
    ..plain(
        "Coordinate",
        "coordinate.Coordinate",
        &[&[
            field("Vec", FieldType::List(&FieldType::Float, "[]float64")),
            field("Error", FieldType::Float),
            field("Adjustment", FieldType::Float),
            field("Height", FieldType::Float),
        ]],
    )
};

/// Body of `/v1/coordinate/update`.
pub static COORDINATE_UPDATE: Shape = plain(
    "CoordinateUpdateRequest",
    "structs.CoordinateUpdateRequest",
    &[&[
        field("Datacenter", FieldType::Text),
        field("Node", FieldType::Text),
        field("Segment", FieldType::Text),
        field("Coord", FieldType::Object(&COORDINATE)),
        field("Token", FieldType::Text),
    ]],
);

static TXN_KV: Shape = plain(
    "KVTxnOp",
    "api.KVTxnOp",
    &[&[
        field("Verb", FieldType::Named("api.KVOp")),
        field("Key", FieldType::Text),
        field("Value", FieldType::Base64),
        field("Flags", FieldType::Uint),
        field("Index", FieldType::Uint),
        field("Session", FieldType::Text),
    ]],
);
static TXN_NODE_ROW: Shape = plain(
    "Node",
    "api.Node",
    &[
        &[
            field("ID", FieldType::Text),
            field("Node", FieldType::Text),
            field("Address", FieldType::Text),
            field("Datacenter", FieldType::Text),
            field("TaggedAddresses", TEXT_MAP),
            field("Meta", TEXT_MAP),
            field("PeerName", FieldType::Text),
            field("Locality", FieldType::Object(&LOCALITY)),
        ],
        INDEXES,
    ],
);
static TXN_NODE: Shape = plain(
    "NodeTxnOp",
    "api.NodeTxnOp",
    &[&[field("Verb", FieldType::Named("api.NodeOp")), field("Node", FieldType::Object(&TXN_NODE_ROW))]],
);
static TXN_SERVICE_ROW: Shape = plain(
    "AgentService",
    "api.AgentService",
    &[SERVICE_ROW, INDEXES, &[field("ContentHash", FieldType::Ignored), field("Datacenter", FieldType::Ignored)]],
);
static TXN_SERVICE: Shape = plain(
    "ServiceTxnOp",
    "api.ServiceTxnOp",
    &[&[
        field("Verb", FieldType::Named("api.ServiceOp")),
        field("Node", FieldType::Text),
        field("Service", FieldType::Object(&TXN_SERVICE_ROW)),
    ]],
);
static TXN_CHECK: Shape = plain(
    "CheckTxnOp",
    "api.CheckTxnOp",
    &[&[field("Verb", FieldType::Named("api.CheckOp")), field("Check", FieldType::Object(&HEALTH_CHECK))]],
);
static TXN_OP: Shape = plain(
    "TxnOp",
    "api.TxnOp",
    &[&[
        field("KV", FieldType::Object(&TXN_KV)),
        field("Node", FieldType::Object(&TXN_NODE)),
        field("Service", FieldType::Object(&TXN_SERVICE)),
        field("Check", FieldType::Object(&TXN_CHECK)),
    ]],
);

/// Body of `/v1/txn`.
pub static TXN: FieldType = FieldType::List(&FieldType::Object(&TXN_OP), "api.TxnOps");

/// Body of `/v1/agent/token/`.
pub static AGENT_TOKEN: Shape = plain("AgentToken", "api.AgentToken", &[&[field("Token", FieldType::Text)]]);

/// Body of `/v1/operator/keyring`.
pub static KEYRING: Shape = plain(
    "keyringArgs",
    "agent.keyringArgs",
    &[&[
        field("Key", FieldType::Text),
        field("Token", FieldType::Text),
        field("RelayFactor", FieldType::Uint),
        field("LocalOnly", FieldType::Bool),
    ]],
);

/// Body of `/v1/operator/autopilot/configuration`.
pub static AUTOPILOT: Shape = plain(
    "AutopilotConfiguration",
    "api.AutopilotConfiguration",
    &[
        &[
            field("CleanupDeadServers", FieldType::Bool),
            field("LastContactThreshold", FieldType::Duration),
            field("MaxTrailingLogs", FieldType::Uint),
            field("MinQuorum", FieldType::Uint),
            field("ServerStabilizationTime", FieldType::Duration),
            field("RedundancyZoneTag", FieldType::Text),
            field("DisableUpgradeMigration", FieldType::Bool),
            field("UpgradeVersionTag", FieldType::Text),
        ],
        INDEXES,
    ],
);

/// Body of `/v1/connect/ca/configuration`.
pub static CA_CONFIGURATION: Shape = plain(
    "CAConfiguration",
    "structs.CAConfiguration",
    &[
        &[
            field("ClusterID", FieldType::Text),
            field("Provider", FieldType::Text),
            field("Config", FieldType::AnyMap),
            field("State", TEXT_MAP),
            alias("ForceWithoutCrossSigning", FieldType::Bool, &["force_without_cross_signing"]),
        ],
        INDEXES,
    ],
);

/// Body of `/v1/internal/service-virtual-ip`.
pub static SERVICE_VIRTUAL_IP: Shape = plain(
    "AssignServiceManualVIPsRequest",
    "structs.AssignServiceManualVIPsRequest",
    &[&[field("Service", FieldType::Text), field("ManualVIPs", TEXTS)]],
);

/// Body of `/v1/agent/connect/authorize`.
pub static CONNECT_AUTHORIZE: Shape = plain(
    "ConnectAuthorizeRequest",
    "structs.ConnectAuthorizeRequest",
    &[&[
        field("Target", FieldType::Text),
        field("ClientCertURI", FieldType::Text),
        field("ClientCertSerial", FieldType::Text),
    ]],
);

static JWT: Shape = plain(
    "IntentionJWTRequirement",
    "structs.IntentionJWTRequirement",
    &[&[field("Providers", FieldType::List(&FieldType::Object(&JWT_PROVIDER), "[]*structs.IntentionJWTProvider"))]],
);
static JWT_PROVIDER: Shape = plain(
    "IntentionJWTProvider",
    "structs.IntentionJWTProvider",
    &[&[
        field("Name", FieldType::Text),
        field(
            "VerifyClaims",
            FieldType::List(&FieldType::Object(&JWT_CLAIM), "[]*structs.IntentionJWTClaimVerification"),
        ),
    ]],
);
static JWT_CLAIM: Shape = plain(
    "IntentionJWTClaimVerification",
    "structs.IntentionJWTClaimVerification",
    &[&[field("Path", TEXTS), field("Value", FieldType::Text)]],
);
static PERMISSION_HEADER: Shape = plain(
    "IntentionHTTPHeaderPermission",
    "structs.IntentionHTTPHeaderPermission",
    &[&[
        field("Name", FieldType::Text),
        field("Present", FieldType::Bool),
        field("Exact", FieldType::Text),
        field("Prefix", FieldType::Text),
        field("Suffix", FieldType::Text),
        field("Contains", FieldType::Text),
        field("Regex", FieldType::Text),
        field("Invert", FieldType::Bool),
        field("IgnoreCase", FieldType::Bool),
    ]],
);
static PERMISSION_HTTP: Shape = plain(
    "IntentionHTTPPermission",
    "structs.IntentionHTTPPermission",
    &[&[
        field("PathExact", FieldType::Text),
        field("PathPrefix", FieldType::Text),
        field("PathRegex", FieldType::Text),
        field(
            "Header",
            FieldType::List(&FieldType::Object(&PERMISSION_HEADER), "[]structs.IntentionHTTPHeaderPermission"),
        ),
        field("Methods", TEXTS),
    ]],
);
static PERMISSION: Shape = plain(
    "IntentionPermission",
    "structs.IntentionPermission",
    &[&[
        field("Action", FieldType::Named("structs.IntentionAction")),
        field("HTTP", FieldType::Object(&PERMISSION_HTTP)),
        field("JWT", FieldType::Object(&JWT)),
    ]],
);

/// Body of `/v1/connect/intentions`.
pub static INTENTION: Shape = custom(
    "structs.Intention",
    &[
        &[
            field("ID", FieldType::Text),
            field("Description", FieldType::Text),
            field("SourceNS", FieldType::Text),
            field("SourceName", FieldType::Text),
            field("DestinationNS", FieldType::Text),
            field("DestinationName", FieldType::Text),
            field("SourcePartition", FieldType::Text),
            field("DestinationPartition", FieldType::Text),
            field("SourcePeer", FieldType::Text),
            field("SourceSamenessGroup", FieldType::Text),
            field("SourceType", FieldType::Named("structs.IntentionSourceType")),
            field("Action", FieldType::Named("structs.IntentionAction")),
            field("Permissions", FieldType::List(&FieldType::Object(&PERMISSION), "[]*structs.IntentionPermission")),
            field("JWT", FieldType::Object(&JWT)),
            field("DefaultAddr", FieldType::Text),
            field("DefaultPort", FieldType::Int),
            field("Meta", TEXT_MAP),
            field("Precedence", FieldType::Int),
            field("CreatedAt", FieldType::Ignored),
            field("UpdatedAt", FieldType::Ignored),
            field("Hash", FieldType::Ignored),
        ],
        INDEXES,
    ],
);

/// Body of `/v1/peering/token`.
pub static PEERING_TOKEN: Shape = plain(
    "PeeringGenerateTokenRequest",
    "api.PeeringGenerateTokenRequest",
    &[&[
        field("PeerName", FieldType::Text),
        field("Partition", FieldType::Text),
        field("Meta", TEXT_MAP),
        field("ServerExternalAddresses", TEXTS),
    ]],
);

/// Body of `/v1/peering/establish`.
pub static PEERING_ESTABLISH: Shape = plain(
    "PeeringEstablishRequest",
    "api.PeeringEstablishRequest",
    &[&[
        field("PeerName", FieldType::Text),
        field("PeeringToken", FieldType::Text),
        field("Partition", FieldType::Text),
        field("Meta", TEXT_MAP),
    ]],
);

#[cfg(test)]
mod tests {
    use super::super::{decode, shape};
    use super::*;
    use serde_json::Value;
    use tribune_types::{CheckType, GoDuration, RegisterRequest, Session};

    fn error(body: &str, kind: &FieldType) -> String {
        decode::<Value>(body.as_bytes(), kind).expect_err(body)
    }

    #[test]
    fn type_and_unknown_field_errors_match_go() {
        let service = FieldType::Object(&SERVICE_REGISTER);
        let register = FieldType::Object(&CATALOG_REGISTER);
        let session = FieldType::Object(&SESSION_CREATE);
        let cannot = "json: cannot unmarshal";
        let cases: &[(&FieldType, &str, &str)] = &[
            (&service, r#"{"Port":"a"}"#, "string into Go struct field .Port of type int"),
            (&service, r#"{"Port":1.5}"#, "number 1.5 into Go struct field .Port of type int"),
            (&service, r#"{"Tags":"a"}"#, "string into Go struct field .Tags of type []string"),
            (&service, r#"{"Tags":[1]}"#, "number into Go struct field .Tags of type string"),
            (
                &service,
                r#"{"Weights":{"Passing":"a"}}"#,
                "string into Go struct field Weights.Weights.Passing of type int",
            ),
            (&service, r#"{"Check":{"Name":3}}"#, "number into Go struct field .Check of type string"),
            (
                &service,
                r#"{"Proxy":{"Upstreams":[{"LocalBindPort":"s"}]}}"#,
                "string into Go struct field .Proxy of type int",
            ),
            (
                &service,
                r#"{"TaggedAddresses":{"lan":{"Port":"1"}}}"#,
                "string into Go struct field ServiceAddress.TaggedAddresses.Port of type int",
            ),
            (&register, r#"{"Check":{"Node":1}}"#, "number into Go struct field HealthCheck.Check.Node of type string"),
            (
                &register,
                r#"{"Check":{"Definition":{"HTTP":1}}}"#,
                "number into Go struct field HealthCheck.Check.Definition of type string",
            ),
            (
                &register,
                r#"{"Checks":{}}"#,
                "object into Go struct field RegisterRequest.Checks of type structs.HealthChecks",
            ),
            (
                &session,
                r#"{"ServiceChecks":[{"ID":1}]}"#,
                "number into Go struct field ServiceCheck.ServiceChecks.ID of type string",
            ),
            (&TXN, "{}", "object into Go value of type api.TxnOps"),
            (&TXN, r#"[{"KV":{"Flags":-1}}]"#, "number -1 into Go struct field KVTxnOp.KV.Flags of type uint64"),
            (
                &TXN,
                r#"[{"Node":{"Node":{"Node":1}}}]"#,
                "number into Go struct field Node.Node.Node.Node of type string",
            ),
        ];
        for (kind, body, expected) in cases {
            assert_eq!(error(body, kind), format!("{cannot} {expected}"));
        }
        assert_eq!(error(r#"{"Foo":1,"Port":"a"}"#, &service), "json: unknown field \"Foo\"");
        assert_eq!(error(r#"{"Check":{"Interval":"zz"}}"#, &service), "time: invalid duration \"zz\"");
    }

    #[test]
    fn keys_match_without_case_and_aliases_yield_to_canonical_keys() {
        let body = br#"{"id":"c","NAME":"n","args":["a"],"ttl":"10s","Interval":5,"tls_skip_verify":true,
            "docker_container_id":"x","DockerContainerID":"y"}"#;
        let value: Value = decode(body, &FieldType::Object(&CHECK_REGISTER)).expect("fits");
        let check: CheckType = serde_json::from_value(value.clone()).expect("a check");
        assert_eq!(value["ID"], "c");
        assert_eq!((check.name.as_str(), check.ttl, check.interval), ("n", GoDuration::secs(10), GoDuration(5)));
        assert_eq!(check.script_args, Some(vec!["a".to_owned()]));
        assert!(check.tls_skip_verify);
        assert_eq!(check.docker_container_id, "y");
    }

    #[test]
    fn nulls_are_absent_and_nested_types_are_read() {
        let body = br#"{"Node":"n","Service":{"Service":"web","Tags":null,"Weights":{"Passing":5},"Meta":{"a":null},
            "Proxy":{"Config":{"z":1,"a":{"y":null}}}},"Check":null,"Checks":[null,{"Definition":{"TTL":"1s","Foo":1}}]}"#;
        let request: RegisterRequest = decode(body, &FieldType::Object(&CATALOG_REGISTER)).expect("fits");
        let service = request.service.expect("a service");
        let weights = service.weights.expect("weights");
        assert_eq!((weights.passing, weights.warning), (5, 0));
        assert_eq!(service.tags, None);
        let config = serde_json::to_string(&service.proxy.config).expect("JSON");
        assert_eq!(config, r#"{"a":{"y":null},"z":1}"#);
        let checks = request.checks.expect("checks");
        assert_eq!((checks.len(), checks[0].definition.ttl), (1, GoDuration::secs(1)));
        let session: Session = decode(b"null", &FieldType::Object(&SESSION_CREATE)).expect("null is empty");
        assert_eq!(session, Session::default());
    }

    #[test]
    fn strings_are_quoted_as_go_does() {
        assert_eq!(shape::go_quote("a\"b\\\n\u{1}é"), "\"a\\\"b\\\\\\n\\x01é\"");
    }
}
