//! The messages between peered clusters (`spec/mesh.md` 16.5), and what they carry in the terms of this house.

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
    /// What it says.
    #[prost(oneof = "Payload", tags = "1, 2, 3, 4, 5")]
    pub payload: Option<Payload>,
}

/// What a message says.
#[derive(Clone, PartialEq, Oneof)]
pub enum Payload {
    /// Who dials, and why it may.
    #[prost(message, tag = "1")]
    Open(Open),
    /// Asks for resources of a type, or says what became of one.
    #[prost(message, tag = "2")]
    Request(Request),
    /// A resource.
    #[prost(message, tag = "3")]
    Response(Response),
    /// The peering was removed.
    #[prost(message, tag = "4")]
    Terminated(Nothing),
    /// The sender is there.
    #[prost(message, tag = "5")]
    Heartbeat(Nothing),
}

impl From<Payload> for ReplicationMessage {
    fn from(payload: Payload) -> Self {
        ReplicationMessage { payload: Some(payload) }
    }
}

/// A message without fields.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Nothing {}

/// The first message of who dials.
#[derive(Clone, PartialEq, Message, derive_more::Debug)]
#[prost(skip_debug)]
pub struct Open {
    /// Id that the other side has given the peering.
    #[prost(string, tag = "1")]
    pub peer_id: String,
    /// The secret of connections.
    #[prost(string, tag = "2")]
    #[debug("{}", hidden(stream_secret))]
    pub stream_secret: String,
    /// What the dialing cluster says of itself.
    #[prost(message, optional, tag = "3")]
    pub remote: Option<Remote>,
}

/// Asks for resources of a type, or says what became of one.
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    /// Id that the other side has given the peering, in the requests with which a dialer begins.
    #[prost(string, tag = "1")]
    pub peer_id: String,
    /// The response that is answered; empty in a first request.
    #[prost(string, tag = "2")]
    pub nonce: String,
    /// Type of the resources.
    #[prost(string, tag = "3")]
    pub url: String,
    /// Why the resource could not be used.
    #[prost(message, optional, tag = "5")]
    pub error: Option<Rejection>,
}

/// `google.rpc.Status` without its details, which are skipped: a peer could repeat them millions of times before it authenticates.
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
    /// Number of the response.
    #[prost(string, tag = "1")]
    pub nonce: String,
    /// Type of the resource.
    #[prost(string, tag = "2")]
    pub url: String,
    /// Its name.
    #[prost(string, tag = "3")]
    pub id: String,
    /// The resource.
    #[prost(message, optional, tag = "4")]
    pub resource: Option<Any>,
    /// What is to be done with it.
    #[prost(int32, tag = "5")]
    pub operation: i32,
}

/// The only operation.
const UPSERT: i32 = 1;

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
pub struct Any {
    /// Its type.
    #[prost(string, tag = "1")]
    pub url: String,
    /// The encoded message.
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, Message)]
pub struct Status {
    /// gRPC's number of an error.
    #[prost(int32, tag = "1")]
    pub code: i32,
    /// What is wrong.
    #[prost(string, tag = "2")]
    pub message: String,
    /// More of it.
    #[prost(message, repeated, tag = "3")]
    pub details: Vec<Any>,
}

/// Where the leader is, in the details of a refusal.
#[derive(Clone, PartialEq, Message)]
pub struct LeaderAddress {
    /// `host:port`.
    #[prost(string, tag = "1")]
    pub address: String,
}

/// The type of [`LeaderAddress`].
pub const LEADER_ADDRESS: &str = "type.googleapis.com/hashicorp.consul.internal.peerstream.LeaderAddress";

/// Gives the secret of a token for one of connections.
#[derive(Clone, PartialEq, Message, derive_more::Debug)]
#[prost(skip_debug)]
pub struct ExchangeSecretRequest {
    /// Id that the other side has given the peering.
    #[prost(string, tag = "1")]
    pub peer_id: String,
    /// The secret of the token.
    #[prost(string, tag = "2")]
    #[debug("{}", hidden(establishment_secret))]
    pub establishment_secret: String,
}

/// The secret of connections.
#[derive(Clone, PartialEq, Message, derive_more::Debug)]
#[prost(skip_debug)]
pub struct ExchangeSecretResponse {
    /// The secret.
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
struct Texts {
    #[prost(string, repeated, tag = "1")]
    texts: Vec<String>,
}

/// What clusters tell each other of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// The instances of a service.
    Service,
    /// The names of all services that the other side may use.
    Services,
    /// The roots of the sender.
    Roots,
    /// Where the sender's servers are.
    Addresses,
}

/// All of them in the order in which they are asked for, with the types of their resources.
pub const TOPICS: [(Topic, &str); 4] = [
    (Topic::Service, "type.googleapis.com/hashicorp.consul.internal.peerstream.ExportedService"),
    (Topic::Services, "type.googleapis.com/hashicorp.consul.internal.peerstream.ExportedServiceList"),
    (Topic::Roots, "type.googleapis.com/hashicorp.consul.internal.peering.PeeringTrustBundle"),
    (Topic::Addresses, "type.googleapis.com/hashicorp.consul.internal.peering.PeeringServerAddresses"),
];

impl Topic {
    /// The topic with resources of a type.
    pub fn of(url: &str) -> Option<Topic> {
        TOPICS.iter().find(|(_, known)| *known == url).map(|(topic, _)| *topic)
    }

    /// The type of its resources.
    pub fn url(self) -> &'static str {
        TOPICS.iter().find(|(topic, _)| *topic == self).map(|(_, url)| *url).expect("all topics are listed")
    }
}

/// What a response carries.
#[derive(Clone, Debug, PartialEq)]
pub enum Resource {
    /// The instances of the service by whose name the response goes.
    Service(Vec<CheckServiceNode>),
    /// The names of all services that may be used.
    Services(Vec<String>),
    /// Roots.
    Roots(TrustBundle),
    /// Addresses of servers.
    Addresses(Vec<String>),
}

impl Resource {
    /// What it is about.
    pub fn topic(&self) -> Topic {
        match self {
            Resource::Service(_) => Topic::Service,
            Resource::Services(_) => Topic::Services,
            Resource::Roots(_) => Topic::Roots,
            Resource::Addresses(_) => Topic::Addresses,
        }
    }

    /// The bytes of a resource.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Resource::Service(instances) => {
                ExportedService { nodes: instances.iter().map(Into::into).collect() }.encode_to_vec()
            }
            Resource::Services(texts) | Resource::Addresses(texts) => Texts { texts: texts.clone() }.encode_to_vec(),
            Resource::Roots(bundle) => bundle.encode_to_vec(),
        }
    }

    /// Reads what a response carries.
    ///
    /// # Errors
    /// What is wrong with it; the stream can go on.
    pub fn read(response: &Response) -> Result<Resource, String> {
        let topic = Topic::of(&response.url).ok_or_else(|| format!("unexpected resource type {:?}", response.url))?;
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
        let read = match topic {
            Topic::Service => {
                let encoded = count::instances(bytes).map_err(not_decoded)?;
                let decoded = encoded.into_iter().map(|bytes| wire::CheckServiceNode::decode(bytes).map(instance));
                decoded.collect::<Result<_, _>>().map(Resource::Service)
            }
            Topic::Services => Texts::decode(bytes).map(|list| Resource::Services(list.texts)),
            Topic::Addresses => Texts::decode(bytes).map(|list| Resource::Addresses(list.texts)),
            Topic::Roots => TrustBundle::decode(bytes).map(Resource::Roots),
        };
        read.map_err(|error| error.to_string())
    }
}

impl Response {
    /// A response with a resource that was encoded.
    pub fn new(nonce: u64, topic: Topic, id: &str, value: Vec<u8>) -> Response {
        let url = topic.url().to_owned();
        let resource = Some(Any { url: url.clone(), value });
        Response { nonce: format!("{nonce:08x}"), url, id: id.to_owned(), resource, operation: UPSERT }
    }
}

/// An instance as it comes from another cluster. What only its own agents and proxies need is left out.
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
                let texts =
                    serde_json::json!({ "SNI": meta.sni, "SpiffeID": meta.spiffe_id, "Protocol": meta.protocol });
                Box::new(texts)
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
    fn resources_come_back_from_their_responses() {
        let texts = || vec!["a".to_owned(), "b".to_owned()];
        let bundle = TrustBundle { trust_domain: "x.consul".into(), root_pems: texts(), ..TrustBundle::default() };
        for resource in [sample(), Resource::Services(texts()), Resource::Addresses(texts()), Resource::Roots(bundle)] {
            let response = Response::new(11, resource.topic(), "id", resource.encode());
            assert_eq!(response.nonce, "0000000b");
            assert_eq!(Resource::read(&response), Ok(resource));
        }
    }

    #[test]
    fn what_is_no_resource_is_refused() {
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
            assert!(Resource::read(&bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn no_secret_is_printed() {
        let open = Open { stream_secret: "s3cret".into(), ..Open::default() };
        let asked = ExchangeSecretRequest { establishment_secret: "s3cret".into(), ..Default::default() };
        let given = ExchangeSecretResponse { stream_secret: "s3cret".into() };
        let shown = format!("{:?}{asked:?}{given:?}", ReplicationMessage::from(Payload::Open(open)));
        assert!(!shown.contains("s3cret"), "{shown}");
    }
}
