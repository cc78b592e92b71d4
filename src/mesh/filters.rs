//! The fields of service defaults and intentions that `?filter=` can select.

use crate::entries::ServiceDefaults;
use crate::intention::Intention;
use tribune_filter::{Field, Filterable, Typed, kind_of};

macro_rules! filterable {
    ($($type:ty { $($name:literal => $field:ident;)* })*) => {$(
        impl Filterable for $type {
            const FIELDS: &'static [Field<Self>] = &[$(Field {
                name: $name,
                kind: kind_of(|row: &$type| &row.$field),
                get: |row| Typed::value(&row.$field),
            }),*];
        }
    )*};
}

filterable! {
    ServiceDefaults {
        "Name" => name;
        "Protocol" => protocol;
        "Mode" => mode;
        "TransparentProxy" => transparent_proxy;
        "MutualTLSMode" => mutual_tls_mode;
        "MeshGateway" => mesh_gateway;
        "Expose" => expose;
        "ExternalSNI" => external_sni;
        "MaxInboundConnections" => max_inbound_connections;
        "LocalConnectTimeoutMs" => local_connect_timeout_ms;
        "LocalRequestTimeoutMs" => local_request_timeout_ms;
        "BalanceInboundConnections" => balance_inbound_connections;
        "Meta" => meta;
    }
    Intention {
        "ID" => id;
        "Description" => description;
        "SourceNS" => source_ns;
        "SourceName" => source_name;
        "DestinationNS" => destination_ns;
        "DestinationName" => destination_name;
        "SourcePartition" => source_partition;
        "DestinationPartition" => destination_partition;
        "SourcePeer" => source_peer;
        "SourceSamenessGroup" => source_sameness_group;
        "SourceType" => source_type;
        "Action" => action;
        "Meta" => meta;
        "Precedence" => precedence;
    }
}
