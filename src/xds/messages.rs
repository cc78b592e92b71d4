//! The delta xDS protocol messages (`envoy.service.discovery.v3`), with only the fields that
//! Tribune uses.

use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, HashMap};

/// A subscription change, ACK or NACK from Envoy.
#[derive(Clone, PartialEq, Message)]
pub struct DeltaDiscoveryRequest {
    /// Identifies the Envoy. Set in the first request of a stream.
    #[prost(message, optional, tag = "1")]
    pub node: Option<Node>,
    /// The type of the resources.
    #[prost(string, tag = "2")]
    pub type_url: String,
    /// Names to subscribe to.
    #[prost(string, repeated, tag = "3")]
    pub resource_names_subscribe: Vec<String>,
    /// Names to unsubscribe from.
    #[prost(string, repeated, tag = "4")]
    pub resource_names_unsubscribe: Vec<String>,
    /// Versions of the resources that Envoy has from a previous stream.
    #[prost(map = "string, string", tag = "5")]
    pub initial_resource_versions: HashMap<String, String>,
    /// Nonce of the response that this request acknowledges or rejects.
    #[prost(string, tag = "6")]
    pub response_nonce: String,
    /// The reason for rejecting that response.
    #[prost(message, optional, tag = "7")]
    pub error_detail: Option<Status>,
}

/// The identity of an Envoy instance.
#[derive(Clone, PartialEq, Message)]
pub struct Node {
    /// Service ID of the proxy's registration.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Metadata from its bootstrap configuration.
    #[prost(message, optional, tag = "3")]
    pub metadata: Option<Struct>,
    /// `envoy`.
    #[prost(string, tag = "6")]
    pub user_agent_name: String,
    /// Envoy's version.
    #[prost(message, optional, tag = "8")]
    pub user_agent_build_version: Option<BuildVersion>,
}

/// A `google.protobuf.Struct` of which only string values are decoded.
#[derive(Clone, PartialEq, Message)]
pub struct Struct {
    /// Fields by name.
    #[prost(btree_map = "string, message", tag = "1")]
    pub fields: BTreeMap<String, Text>,
}

/// A `google.protobuf.Value` that holds a string.
#[derive(Clone, PartialEq, Message)]
pub struct Text {
    /// The string value.
    #[prost(string, tag = "3")]
    pub text: String,
}

/// A build version.
#[derive(Clone, PartialEq, Message)]
pub struct BuildVersion {
    /// Semantic version of the build.
    #[prost(message, optional, tag = "1")]
    pub version: Option<SemanticVersion>,
}

/// A semantic version.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SemanticVersion {
    /// Major version.
    #[prost(uint32, tag = "1")]
    pub major: u32,
    /// Minor version.
    #[prost(uint32, tag = "2")]
    pub minor: u32,
    /// Patch version.
    #[prost(uint32, tag = "3")]
    pub patch: u32,
}

/// An error (`google.rpc.Status`).
#[derive(Clone, PartialEq, Message)]
pub struct Status {
    /// gRPC status code.
    #[prost(int32, tag = "1")]
    pub code: i32,
    /// Human-readable message.
    #[prost(string, tag = "2")]
    pub message: String,
}

/// An update sent to Envoy.
#[derive(Clone, PartialEq, Message)]
pub struct DeltaDiscoveryResponse {
    /// Added and changed resources.
    #[prost(message, repeated, tag = "2")]
    pub resources: Vec<Resource>,
    /// Type of the resources.
    #[prost(string, tag = "4")]
    pub type_url: String,
    /// Identifies this response in the ACK or NACK.
    #[prost(string, tag = "5")]
    pub nonce: String,
    /// Names of removed resources.
    #[prost(string, repeated, tag = "6")]
    pub removed_resources: Vec<String>,
}

/// A resource with its version.
#[derive(Clone, PartialEq, Message)]
pub struct Resource {
    /// Version of the resource.
    #[prost(string, tag = "1")]
    pub version: String,
    /// Encoded resource.
    #[prost(message, optional, tag = "2")]
    pub resource: Option<Any>,
    /// Name of the resource.
    #[prost(string, tag = "3")]
    pub name: String,
}

/// A `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
pub struct Any {
    /// Type URL of the message.
    #[prost(string, tag = "1")]
    pub type_url: String,
    /// Encoded message.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}
