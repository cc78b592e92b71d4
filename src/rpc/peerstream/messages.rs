//! Protobuf messages of the cluster peering stream (`spec/mesh.md` 16.5), and their conversion to
//! catalog types.

use super::count;
use crate::subscribe::messages as wire;
use prost::{Message, Oneof};
use std::sync::Arc;
use tribune_peering::{Remote, TrustBundle};
use tribune_types::secret::hidden;
use tribune_types::service::{ServiceConnect, Weights};
use tribune_types::{CheckServiceNode, HealthCheck, Locality, Node, NodeService, ServiceAddress};

/// One message of a stream, from either side.
#[derive(Clone, PartialEq, Message)]
pub struct ReplicationMessage {
    /// The message content.
    #[prost(oneof = "Payload", tags = "1, 2, 3, 4, 5")]
    pub payload: Option<Payload>,
}

/// The content of a [`ReplicationMessage`].
#[derive(Clone, PartialEq, Oneof)]
pub enum Payload {
    /// Identifies and authenticates the dialer.
    #[prost(message, tag = "1")]
    Open(Open),
    /// Subscribes to a resource type, or ACKs or NACKs a resource.
    #[prost(message, tag = "2")]
    Request(Request),
    /// A resource.
    #[prost(message, tag = "3")]
    Response(Response),
    /// The peering was removed.
    #[prost(message, tag = "4")]
    Terminated(EmptyMessage),
    /// Signals that the sender is alive.
    #[prost(message, tag = "5")]
    Heartbeat(EmptyMessage),
}

impl From<Payload> for ReplicationMessage {
    fn from(payload: Payload) -> Self {
        ReplicationMessage { payload: Some(payload) }
    }
}

/// A message without fields.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct EmptyMessage {}

/// The dialer's first message.
#[derive(Clone, PartialEq, Message, derive_more::Debug)]
#[prost(skip_debug)]
pub struct Open {
    /// The peering's ID in the accepting cluster.
    #[prost(string, tag = "1")]
    pub peer_id: String,
    /// The secret that authenticates the stream.
    #[prost(string, tag = "2")]
    #[debug("{}", hidden(stream_secret))]
    pub stream_secret: String,
    /// Information about the dialing cluster.
    #[prost(message, optional, tag = "3")]
    pub remote: Option<Remote>,
}

/// Subscribes to a resource type, or ACKs or NACKs a resource.
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    /// The peering's ID in the accepting cluster. Set in the dialer's initial requests.
    #[prost(string, tag = "1")]
    pub peer_id: String,
    /// Nonce of the response being acknowledged; empty in the initial request.
    #[prost(string, tag = "2")]
    pub nonce: String,
    /// Type of the resources.
    #[prost(string, tag = "3")]
    pub url: String,
    /// Why the resource was rejected, if this is a NACK.
    #[prost(message, optional, tag = "5")]
    pub error: Option<Rejection>,
}

/// `google.rpc.Status` without its details, which are skipped: a peer could repeat them millions of
/// times before it authenticates.
#[derive(Clone, PartialEq, Message)]
pub struct Rejection {
    /// The gRPC status code.
    #[prost(int32, tag = "1")]
    pub code: i32,
    /// The error message.
    #[prost(string, tag = "2")]
    pub message: String,
}

/// A resource.
#[derive(Clone, PartialEq, Message)]
pub struct Response {
    /// Sequence number that the ACK or NACK echoes.
    #[prost(string, tag = "1")]
    pub nonce: String,
    /// Type of the resource.
    #[prost(string, tag = "2")]
    pub url: String,
    /// Name of the resource.
    #[prost(string, tag = "3")]
    pub id: String,
    /// The resource.
    #[prost(message, optional, tag = "4")]
    pub resource: Option<Any>,
    /// The operation to apply to the resource.
    #[prost(int32, tag = "5")]
    pub operation: i32,
}

/// The only operation.
const UPSERT: i32 = 1;

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
pub struct Any {
    /// The type URL.
    #[prost(string, tag = "1")]
    pub url: String,
    /// The encoded message.
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, Message)]
pub struct Status {
    /// The gRPC status code.
    #[prost(int32, tag = "1")]
    pub code: i32,
    /// The error message.
    #[prost(string, tag = "2")]
    pub message: String,
    /// Structured error details.
    #[prost(message, repeated, tag = "3")]
    pub details: Vec<Any>,
}

/// The leader's address, sent in the details of an error status.
#[derive(Clone, PartialEq, Message)]
pub struct LeaderAddress {
    /// `host:port`.
    #[prost(string, tag = "1")]
    pub address: String,
}

/// The type of [`LeaderAddress`].
pub const LEADER_ADDRESS: &str = "type.googleapis.com/hashicorp.consul.internal.peerstream.LeaderAddress";

/// Exchanges a peering token's establishment secret for a stream secret.
#[derive(Clone, PartialEq, Message, derive_more::Debug)]
#[prost(skip_debug)]
pub struct ExchangeSecretRequest {
    /// The peering's ID in the accepting cluster.
    #[prost(string, tag = "1")]
    pub peer_id: String,
    /// The secret from the peering token.
    #[prost(string, tag = "2")]
    #[debug("{}", hidden(establishment_secret))]
    pub establishment_secret: String,
}

/// The result of a secret exchange.
#[derive(Clone, PartialEq, Message, derive_more::Debug)]
#[prost(skip_debug)]
pub struct ExchangeSecretResponse {
    /// The secret that authenticates streams.
    #[prost(string, tag = "1")]
    #[debug("{}", hidden(stream_secret))]
    pub stream_secret: String,
}

#[derive(Clone, PartialEq, Message)]
struct ExportedService {
    #[prost(message, repeated, tag = "1")]
    nodes: Vec<wire::CheckServiceNode>,
}

#[derive(Clone, PartialEq, Message)]
struct StringList {
    #[prost(string, repeated, tag = "1")]
    strings: Vec<String>,
}

/// The resource types that peered clusters replicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// The instances of a service.
    Service,
    /// The names of all services exported to the peer.
    Services,
    /// The sender's CA roots.
    Roots,
    /// The addresses of the sender's servers.
    Addresses,
}

/// All topics in subscription order, with their type URLs.
pub const TOPICS: [(Topic, &str); 4] = [
    (Topic::Service, "type.googleapis.com/hashicorp.consul.internal.peerstream.ExportedService"),
    (Topic::Services, "type.googleapis.com/hashicorp.consul.internal.peerstream.ExportedServiceList"),
    (Topic::Roots, "type.googleapis.com/hashicorp.consul.internal.peering.PeeringTrustBundle"),
    (Topic::Addresses, "type.googleapis.com/hashicorp.consul.internal.peering.PeeringServerAddresses"),
];

impl Topic {
    /// Returns the topic for a type URL.
    pub fn from_url(url: &str) -> Option<Topic> {
        TOPICS.iter().find(|(_, known)| *known == url).map(|(topic, _)| *topic)
    }

    /// Returns the topic's type URL.
    pub fn url(self) -> &'static str {
        TOPICS.iter().find(|(topic, _)| *topic == self).map(|(_, url)| *url).expect("all topics are listed")
    }
}

/// A decoded resource.
#[derive(Clone, Debug, PartialEq)]
pub enum Resource {
    /// The instances of the service named by the response's ID.
    Service(Vec<CheckServiceNode>),
    /// The names of all exported services.
    Services(Vec<String>),
    /// The trust bundle.
    Roots(TrustBundle),
    /// Addresses of servers.
    Addresses(Vec<String>),
}

impl Resource {
    /// Returns the resource's topic.
    pub fn topic(&self) -> Topic {
        match self {
            Resource::Service(_) => Topic::Service,
            Resource::Services(_) => Topic::Services,
            Resource::Roots(_) => Topic::Roots,
            Resource::Addresses(_) => Topic::Addresses,
        }
    }

    /// Encodes the resource as protobuf.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Resource::Service(instances) => {
                ExportedService { nodes: instances.iter().map(Into::into).collect() }.encode_to_vec()
            }
            Resource::Services(strings) | Resource::Addresses(strings) => {
                StringList { strings: strings.clone() }.encode_to_vec()
            }
            Resource::Roots(bundle) => bundle.encode_to_vec(),
        }
    }

    /// Decodes the resource in a response.
    ///
    /// # Errors
    /// Returns an error if the resource is invalid or exceeds a limit. The stream remains usable.
    pub fn from_response(response: &Response) -> Result<Resource, String> {
        let topic =
            Topic::from_url(&response.url).ok_or_else(|| format!("unexpected resource type {:?}", response.url))?;
        if response.operation != UPSERT {
            return Err(format!("unsupported operation: {}", response.operation));
        }
        let any = response.resource.as_ref().filter(|any| any.url == response.url);
        let bytes = &any.ok_or("the resource is missing or of another type")?.value[..];
        let not_decoded = |error: count::CountError| {
            if error != count::CountError::Malformed {
                tribune_telemetry::limits::PEER_INPUT.exceeded();
            }
            error.to_string()
        };
        if topic != Topic::Service {
            count::check_flat(bytes).map_err(not_decoded)?;
        }
        let resource = match topic {
            Topic::Service => {
                let encoded = count::instances(bytes).map_err(not_decoded)?;
                let decoded = encoded.into_iter().map(|bytes| wire::CheckServiceNode::decode(bytes).map(instance));
                decoded.collect::<Result<_, _>>().map(Resource::Service)
            }
            Topic::Services => StringList::decode(bytes).map(|list| Resource::Services(list.strings)),
            Topic::Addresses => StringList::decode(bytes).map(|list| Resource::Addresses(list.strings)),
            Topic::Roots => TrustBundle::decode(bytes).map(Resource::Roots),
        };
        resource.map_err(|error| error.to_string())
    }
}

impl Response {
    /// Creates a response for an encoded resource.
    pub fn new(nonce: u64, topic: Topic, id: &str, value: Vec<u8>) -> Response {
        let url = topic.url().to_owned();
        let resource = Some(Any { url: url.clone(), value });
        Response { nonce: format!("{nonce:08x}"), url, id: id.to_owned(), resource, operation: UPSERT }
    }
}

/// Converts an imported instance, dropping the fields that only the exporting cluster's agents and
/// proxies need.
fn instance(from: wire::CheckServiceNode) -> CheckServiceNode {
    CheckServiceNode {
        node: Arc::new(node(from.node.unwrap_or_default())),
        service: Arc::new(service(from.service.unwrap_or_default())),
        checks: from.checks.into_iter().map(|row| Arc::new(check(row))).collect(),
    }
}

fn locality(from: wire::Locality) -> Locality {
    Locality { region: from.region, zone: from.zone }
}

fn node(from: wire::Node) -> Node {
    Node {
        id: from.id,
        node: from.node,
        address: from.address,
        datacenter: from.datacenter,
        tagged_addresses: Some(from.tagged_addresses),
        meta: Some(from.meta),
        locality: from.locality.map(locality),
        ..Node::default()
    }
}

fn service(from: wire::NodeService) -> NodeService {
    let tagged = from.tagged_addresses.into_iter();
    let tagged = tagged.map(|(name, at)| (name, ServiceAddress { address: at.address, port: at.port.into() }));
    let connect = from.connect.unwrap_or_default();
    let mut row = NodeService {
        kind: from.kind,
        id: from.id,
        service: from.service,
        tags: Some(from.tags),
        address: from.address,
        tagged_addresses: Some(tagged.collect()).filter(|tagged: &std::collections::BTreeMap<_, _>| !tagged.is_empty()),
        meta: Some(from.meta).filter(|meta| !meta.is_empty()),
        port: from.port.into(),
        socket_path: from.socket_path,
        weights: from
            .weights
            .map(|weights| Weights { passing: weights.passing.into(), warning: weights.warning.into() }),
        enable_tag_override: from.enable_tag_override,
        connect: ServiceConnect {
            native: connect.native,
            peer_meta: connect.peer_meta.map(|meta| {
                let strings =
                    serde_json::json!({ "SNI": meta.sni, "SpiffeID": meta.spiffe_id, "Protocol": meta.protocol });
                Box::new(strings)
            }),
            ..ServiceConnect::default()
        },
        locality: from.locality.map(locality),
        ..NodeService::default()
    };
    let proxy = from.proxy.unwrap_or_default();
    row.proxy.destination_service_name = proxy.destination_service_name;
    row.proxy.destination_service_id = proxy.destination_service_id;
    row
}

fn check(from: wire::HealthCheck) -> HealthCheck {
    HealthCheck {
        node: from.node,
        check_id: from.check_id,
        name: from.name,
        status: from.status,
        notes: from.notes,
        output: from.output,
        service_id: from.service_id,
        service_name: from.service_name,
        service_tags: from.service_tags,
        kind: from.kind,
        ..HealthCheck::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Resource {
        let node = Node { node: "n".into(), address: "10.0.0.1".into(), datacenter: "dc1".into(), ..Node::default() };
        let mut service = NodeService { id: "web".into(), service: "web".into(), port: 80, ..NodeService::default() };
        service.connect.peer_meta =
            Some(Box::new(serde_json::json!({ "SNI": ["s"], "SpiffeID": ["i"], "Protocol": "tcp" })));
        service.tags = Some(vec!["v1".into()]);
        let check =
            HealthCheck { node: "n".into(), check_id: "c".into(), status: "passing".into(), ..HealthCheck::default() };
        let node = Node { meta: Some(Default::default()), tagged_addresses: Some(Default::default()), ..node };
        Resource::Service(vec![CheckServiceNode {
            node: Arc::new(node),
            service: Arc::new(service),
            checks: vec![Arc::new(check)],
        }])
    }

    #[test]
    fn resources_round_trip_through_responses() {
        let strings = || vec!["a".to_owned(), "b".to_owned()];
        let bundle = TrustBundle { trust_domain: "x.consul".into(), root_pems: strings(), ..TrustBundle::default() };
        for resource in
            [sample(), Resource::Services(strings()), Resource::Addresses(strings()), Resource::Roots(bundle)]
        {
            let response = Response::new(11, resource.topic(), "id", resource.encode());
            assert_eq!(response.nonce, "0000000b");
            assert_eq!(Resource::from_response(&response), Ok(resource));
        }
    }

    #[test]
    fn invalid_resources_are_rejected() {
        let good = Response::new(1, Topic::Service, "web", sample().encode());
        let cases: [fn(&mut Response); 5] = [
            |response| response.url = "type.googleapis.com/other".into(),
            |response| response.operation = 2,
            |response| response.resource = None,
            |response| response.resource.as_mut().expect("one").url = Topic::Roots.url().into(),
            |response| response.resource.as_mut().expect("one").value = vec![0xff; 9],
        ];
        for change in cases {
            let mut bad = good.clone();
            change(&mut bad);
            assert!(Resource::from_response(&bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn debug_output_hides_secrets() {
        let open = Open { stream_secret: "s3cret".into(), ..Open::default() };
        let request = ExchangeSecretRequest { establishment_secret: "s3cret".into(), ..Default::default() };
        let response = ExchangeSecretResponse { stream_secret: "s3cret".into() };
        let shown = format!("{:?}{request:?}{response:?}", ReplicationMessage::from(Payload::Open(open)));
        assert!(!shown.contains("s3cret"), "{shown}");
    }
}
