//! Unary gRPC calls that Consul client agents make on the RPC port (`spec/rpc.md` 12). Each is
//! translated to the equivalent net/rpc method. Query options and query metadata travel as gRPC
//! metadata.

use super::feed::to_status;
use crate::codec;
use crate::grpc_limits::ValueLimit;
use crate::method::*;
use crate::service::{CallOutcome, Service};
use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use prost::Message;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Request, Response, Status};
use tribune_messages::requests::{DcRequest, TransferLeaderRequest};
use tribune_peering::requests as peering;
use tribune_peering::{Instant, TrustBundle};
use tribune_types::{QueryMeta, QueryOptions, Timestamp};

/// The future returned by a handler.
type CallFuture = BoxFuture<'static, Result<CallReply, Status>>;

/// A handler function.
type Call = fn(CallContext) -> CallFuture;

const PEERING: &str = "hashicorp.consul.internal.peering.PeeringService";
const ENTRIES: &str = "hashicorp.consul.internal.configentry.ConfigEntryService";
const OPERATOR: &str = "hashicorp.consul.internal.operator.OperatorService";

/// Service name, method name and handler of each call.
const CALLS: [(&str, &str, Call); 9] = [
    (PEERING, "TrustBundleListByService", |context| Box::pin(trust_bundles(context))),
    (PEERING, "TrustBundleRead", |context| Box::pin(trust_bundle(context))),
    (PEERING, "PeeringList", |context| Box::pin(peerings(context))),
    (PEERING, "PeeringRead", |context| Box::pin(peering(context))),
    (PEERING, "PeeringDelete", |context| Box::pin(delete_peering(context))),
    (PEERING, "GenerateToken", |context| Box::pin(generate_token(context))),
    (PEERING, "Establish", |context| Box::pin(establish(context))),
    (ENTRIES, "GetResolvedExportedServices", |context| Box::pin(exported_services(context))),
    (OPERATOR, "TransferLeader", |context| Box::pin(transfer_leader(context))),
];

/// Returns the path of each call.
pub fn paths() -> impl Iterator<Item = String> {
    CALLS.into_iter().map(|(service, method, _)| format!("/{service}/{method}"))
}

/// Adapts a handler function to tonic's unary service.
pub struct Handler {
    call: Call,
    service: Arc<dyn Service>,
    from: SocketAddr,
}

impl Handler {
    /// Returns the handler for a path, if there is one.
    pub fn find(path: &str, service: &Arc<dyn Service>, from: SocketAddr) -> Option<Handler> {
        let path = path.trim_start_matches('/').split_once('/')?;
        let (.., call) = CALLS.into_iter().find(|(service, method, _)| (*service, *method) == path)?;
        Some(Handler { call, service: service.clone(), from })
    }
}

impl tonic::server::UnaryService<Bytes> for Handler {
    type Response = Bytes;
    type Future = BoxFuture<'static, Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let options = parse_query_options(request.metadata());
        let (service, from) = (self.service.clone(), self.from);
        let pending =
            options.map(|options| (self.call)(CallContext { service, from, options, message: request.into_inner() }));
        Box::pin(async move {
            let CallReply { message, meta } = pending?.await?;
            let mut response = Response::new(message);
            write_query_meta(&meta, response.metadata_mut());
            Ok(response)
        })
    }
}

/// Parses query options from gRPC metadata. The keys are the lowercased field names.
fn parse_query_options(metadata: &MetadataMap) -> Result<QueryOptions, Status> {
    fn value<T: FromStr + Default>(metadata: &MetadataMap, name: &str) -> Result<T, Status> {
        let Some(text) = metadata.get(name) else { return Ok(T::default()) };
        let value = text.to_str().ok().and_then(|text| text.parse().ok());
        value.ok_or_else(|| Status::invalid_argument(format!("invalid value for metadata {name}")))
    }
    Ok(QueryOptions {
        token: value(metadata, "token")?,
        min_query_index: value(metadata, "minqueryindex")?,
        max_query_time: value(metadata, "maxquerytime")?,
        allow_stale: value(metadata, "allowstale")?,
        require_consistent: value(metadata, "requireconsistent")?,
        max_stale_duration: value(metadata, "maxstaleduration")?,
        ..QueryOptions::default()
    })
}

/// Writes query metadata to the gRPC response metadata.
fn write_query_meta(meta: &QueryMeta, metadata: &mut MetadataMap) {
    let values = [
        ("index", meta.index.to_string()),
        ("lastcontact", meta.last_contact.to_string()),
        ("knownleader", meta.known_leader.to_string()),
        ("resultsfilteredbyacls", meta.results_filtered_by_acls.to_string()),
    ];
    for (name, value) in values {
        metadata.insert(name, AsciiMetadataValue::try_from(value).expect("numbers and booleans are ASCII"));
    }
}

struct CallContext {
    service: Arc<dyn Service>,
    from: SocketAddr,
    options: QueryOptions,
    message: Bytes,
}

struct CallReply {
    message: Bytes,
    meta: QueryMeta,
}

impl CallReply {
    fn new(message: &impl Message, meta: QueryMeta) -> Result<CallReply, Status> {
        Ok(CallReply { message: message.encode_to_vec().into(), meta })
    }
}

impl CallContext {
    fn message<M: Message + Default>(&self) -> Result<M, Status> {
        ValueLimit::DEFAULT.decode(&self.message)
    }

    async fn call<M: Method>(&self, args: M::Args) -> Result<M::Reply, Status> {
        let body = codec::body::<M>(&args).map_err(|error| Status::invalid_argument(error.to_string()))?;
        match self.service.call(M::NAME, body, self.from).await {
            CallOutcome::Reply(reply) => codec::reply(&reply).map_err(|error| Status::internal(error.to_string())),
            CallOutcome::Failed(error) => Err(to_status(error)),
            CallOutcome::Unknown => Err(Status::unimplemented(format!("unknown method {}", M::NAME))),
            CallOutcome::Undecodable(text) => Err(Status::internal(text)),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
struct TrustBundlesRequest {
    #[prost(string, tag = "1")]
    service: String,
    #[prost(string, tag = "4")]
    kind: String,
}

#[derive(Clone, PartialEq, Message)]
struct TrustBundlesResponse {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(message, repeated, tag = "2")]
    bundles: Vec<TrustBundle>,
}

/// Any request whose first field is the name of a peering.
#[derive(Clone, PartialEq, Message)]
struct Named {
    #[prost(string, tag = "1")]
    name: String,
}

async fn bundles(
    context: &CallContext,
    query: peering::TrustBundleQuery,
) -> Result<(TrustBundlesResponse, QueryMeta), Status> {
    let query = peering::TrustBundleQuery { query: context.options.clone(), ..query };
    let peering::IndexedTrustBundles { bundles, meta } = context.call::<PeeringTrustBundles>(query).await?;
    Ok((TrustBundlesResponse { index: meta.index, bundles }, meta))
}

async fn trust_bundles(context: CallContext) -> Result<CallReply, Status> {
    let TrustBundlesRequest { service, kind } = context.message()?;
    if service.is_empty() {
        return Err(Status::unknown("missing service name"));
    }
    let query = peering::TrustBundleQuery { service, kind, ..Default::default() };
    let (response, meta) = bundles(&context, query).await?;
    CallReply::new(&response, meta)
}

/// The response is encoded like a list with at most one element.
async fn trust_bundle(context: CallContext) -> Result<CallReply, Status> {
    let Named { name } = context.message()?;
    let (response, meta) = bundles(&context, peering::TrustBundleQuery { name, ..Default::default() }).await?;
    CallReply::new(&response, meta)
}

#[derive(Clone, PartialEq, Message)]
struct PeeringsResponse {
    /// Each element is an encoded peering followed by its encoded stream status.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    peerings: Vec<Bytes>,
    #[prost(uint64, tag = "2")]
    index: u64,
}

/// The stream status field of a peering.
#[derive(Clone, PartialEq, Message)]
struct Connection {
    #[prost(message, optional, tag = "13")]
    status: Option<StreamStatus>,
}

#[derive(Clone, PartialEq, Message)]
struct StreamStatus {
    #[prost(string, repeated, tag = "1")]
    imported_services: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    exported_services: Vec<String>,
    #[prost(message, optional, tag = "3")]
    last_heartbeat: Option<Instant>,
    #[prost(message, optional, tag = "4")]
    last_receive: Option<Instant>,
    #[prost(message, optional, tag = "5")]
    last_send: Option<Instant>,
}

fn encode_peering(info: peering::PeeringInfo) -> Bytes {
    let time = |time: Option<Timestamp>| time.map(Instant::from);
    let stream = info.stream;
    let status = StreamStatus {
        imported_services: stream.imported_services,
        exported_services: stream.exported_services,
        last_heartbeat: time(stream.last_heartbeat),
        last_receive: time(stream.last_receive),
        last_send: time(stream.last_send),
    };
    let connection = Connection { status: Some(status) }.encode_to_vec();
    let mut row = Bytes::from(info.peering.encode_to_vec()).chain(Bytes::from(connection));
    row.copy_to_bytes(row.remaining())
}

async fn find_peerings(context: &CallContext, name: String) -> Result<(Vec<Bytes>, QueryMeta), Status> {
    let query = peering::PeeringQuery { name, query: context.options.clone(), ..Default::default() };
    let reply = context.call::<PeeringList>(query).await?;
    Ok((reply.peerings.into_iter().map(encode_peering).collect(), reply.meta))
}

async fn peerings(context: CallContext) -> Result<CallReply, Status> {
    let (peerings, meta) = find_peerings(&context, String::new()).await?;
    CallReply::new(&PeeringsResponse { peerings, index: meta.index }, meta)
}

/// The response is encoded like a list without an index.
async fn peering(context: CallContext) -> Result<CallReply, Status> {
    let Named { name } = context.message()?;
    if name.is_empty() {
        return Err(Status::invalid_argument("missing peering name"));
    }
    let (peerings, meta) = find_peerings(&context, name).await?;
    CallReply::new(&PeeringsResponse { peerings, index: 0 }, meta)
}

async fn delete_peering(context: CallContext) -> Result<CallReply, Status> {
    let (Named { name }, token) = (context.message()?, context.options.token.clone());
    context.call::<PeeringDelete>(peering::DeletePeeringRequest { name, token, ..Default::default() }).await?;
    CallReply::new(&(), QueryMeta::default())
}

#[derive(Clone, PartialEq, Message)]
struct GenerateToken {
    #[prost(string, tag = "1")]
    peer_name: String,
    #[prost(string, tag = "2")]
    partition: String,
    #[prost(btree_map = "string, string", tag = "5")]
    meta: std::collections::BTreeMap<String, String>,
    #[prost(string, repeated, tag = "6")]
    server_external_addresses: Vec<String>,
}

async fn generate_token(context: CallContext) -> Result<CallReply, Status> {
    let GenerateToken { peer_name, partition, meta, server_external_addresses } = context.message()?;
    let request = peering::GenerateTokenRequest {
        peer_name,
        partition,
        meta: Some(meta).filter(|meta| !meta.is_empty()),
        server_external_addresses: Some(server_external_addresses),
        token: context.options.token.clone(),
        ..Default::default()
    };
    let reply = context.call::<PeeringGenerateToken>(request).await?;
    CallReply::new(&reply.peering_token, QueryMeta::default())
}

#[derive(Clone, PartialEq, Message, derive_more::Debug)]
#[prost(skip_debug)]
struct Establish {
    #[prost(string, tag = "1")]
    peer_name: String,
    #[prost(string, tag = "2")]
    #[debug("{}", tribune_types::secret::hidden(peering_token))]
    peering_token: String,
    #[prost(string, tag = "3")]
    partition: String,
    #[prost(btree_map = "string, string", tag = "4")]
    meta: std::collections::BTreeMap<String, String>,
}

async fn establish(context: CallContext) -> Result<CallReply, Status> {
    let Establish { peer_name, peering_token, partition, meta } = context.message()?;
    let request = peering::EstablishRequest {
        peer_name,
        peering_token,
        partition,
        meta: Some(meta).filter(|meta| !meta.is_empty()),
        token: context.options.token.clone(),
        ..Default::default()
    };
    context.call::<PeeringEstablish>(request).await?;
    CallReply::new(&(), QueryMeta::default())
}

#[derive(Clone, PartialEq, Message)]
struct ExportsResponse {
    #[prost(message, repeated, tag = "1")]
    services: Vec<Export>,
}

#[derive(Clone, PartialEq, Message)]
struct Export {
    #[prost(string, tag = "1")]
    service: String,
    /// Clients require this field to be present.
    #[prost(message, optional, tag = "3")]
    consumers: Option<Consumers>,
}

#[derive(Clone, PartialEq, Message)]
struct Consumers {
    #[prost(string, repeated, tag = "1")]
    peers: Vec<String>,
}

async fn exported_services(context: CallContext) -> Result<CallReply, Status> {
    let request = DcRequest { query: context.options.clone(), ..DcRequest::default() };
    let reply = context.call::<ConfigEntryResolvedExports>(request).await?;
    let export = |export: tribune_messages::mesh::ResolvedExport| Export {
        service: export.service,
        consumers: Some(Consumers { peers: export.consumers.peers }),
    };
    CallReply::new(&ExportsResponse { services: reply.services.into_iter().map(export).collect() }, reply.meta)
}

async fn transfer_leader(context: CallContext) -> Result<CallReply, Status> {
    let (Named { name: id }, token) = (context.message()?, context.options.token.clone());
    context.call::<OperatorRaftTransferLeader>(TransferLeaderRequest { id, token, ..Default::default() }).await?;
    // Failure is reported as an error, so the success flag is always true.
    CallReply::new(&true, QueryMeta::default())
}
