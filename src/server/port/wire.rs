//! RPC dispatch. One table lists the served methods and how each is decoded, called and encoded
//! (`spec/rpc.md` 10).

use crate::Server;
use crate::endpoint::{Encoding, Endpoint, ReadEndpoint};
use crate::port::audit::{self, Audited};
use crate::reads::{AnyRead, any_read};
use crate::routing::forward::{Attempt, CallResponse, Failure, Routing, Target};
use bytes::{BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::any::TypeId;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::LazyLock;
use tokio::time::Instant;
use tribune_codec::msgpack;
use tribune_codec::msgpack::Bounds;
use tribune_gossip::TrafficKind;
use tribune_messages::requests::ServiceRequest;
use tribune_raft::Raft;
use tribune_rpc::method::*;
use tribune_rpc::{
    AnyStream, Archive, CallOutcome, HealthView, Method, Service, SnapshotOp, SnapshotReply, SnapshotRequest,
};
use tribune_telemetry::metrics::{Counter, measure_since_labels};
use tribune_types::bounds::NOT_STORED;
use tribune_types::{Error, Index, KvOp, KvRequest, QueryMeta, QueryOptions, Result};

static REQUESTS: Counter = Counter::new("rpc.request");
static FAILED: Counter = Counter::new("rpc.request_error");

/// Serves one call of a method.
type Serve = for<'a> fn(&'a Server, Bytes) -> BoxFuture<'a, CallOutcome>;

/// A served method.
struct Row {
    name: &'static str,
    serve: Serve,
    /// Whether the method is read-only.
    read: bool,
}

/// Registers a read that can block. Identical calls share one evaluation and one encoding.
const fn read<M: ReadEndpoint>() -> Row {
    Row { name: M::NAME, serve: |server, body| server.serve_read(decode_read::<M>(&body), body).boxed(), read: true }
}

/// Registers a method that may write.
const fn call<M: Endpoint>() -> Row {
    Row { name: M::NAME, serve: |server, body| server.serve_call::<M>(body, encode_reply::<M>).boxed(), read: false }
}

/// Registers a read-only method that does not use the shared result cache.
const fn read_only<M: Endpoint>() -> Row {
    Row { read: true, ..call::<M>() }
}

/// The served methods.
const SERVED: &[Row] = &[
    read_only::<StatusPing>(),
    read_only::<StatusRaftStats>(),
    read_only::<StatusClusterVersion>(),
    read_only::<StatusReplicaHash>(),
    read_only::<StatusLeader>(),
    read_only::<StatusPeers>(),
    call::<CatalogRegister>(),
    call::<CatalogDeregister>(),
    read_only::<CatalogListDatacenters>(),
    read::<CatalogListNodes>(),
    read::<CatalogListServices>(),
    read::<CatalogServiceNodes>(),
    read::<CatalogNodeServices>(),
    read::<CatalogNodeServiceList>(),
    read::<CatalogServiceList>(),
    read::<CatalogGatewayServices>(),
    read_only::<CatalogVirtualIpForService>(),
    read::<HealthChecksInState>(),
    read::<HealthNodeChecks>(),
    read::<HealthServiceChecks>(),
    read::<HealthServiceNodes>(),
    Row {
        name: KvsApply::NAME,
        serve: |server, body| server.serve_call::<KvsApply>(body, kvs_reply).boxed(),
        read: false,
    },
    read::<KvsGet>(),
    read::<KvsList>(),
    read::<KvsListKeys>(),
    read::<KvsDescribe>(),
    read::<KvsSearchKeys>(),
    call::<SessionApply>(),
    read::<SessionGet>(),
    read::<SessionList>(),
    read::<SessionNodeSessions>(),
    call::<SessionRenew>(),
    call::<TxnApply>(),
    read_only::<TxnRead>(),
    call::<CoordinateUpdate>(),
    read_only::<CoordinateListDatacenters>(),
    read::<CoordinateListNodes>(),
    read::<CoordinateNode>(),
    call::<PreparedQueryApply>(),
    read::<PreparedQueryGet>(),
    read::<PreparedQueryList>(),
    read_only::<PreparedQueryExplain>(),
    read_only::<PreparedQueryExecute>(),
    read_only::<PreparedQueryExecuteRemote>(),
    read::<InternalNodeInfo>(),
    read::<InternalNodeDump>(),
    read::<InternalOverview>(),
    read::<InternalCheckTimes>(),
    read::<InternalServiceDump>(),
    read::<InternalGatewayServiceDump>(),
    read::<InternalServiceGateways>(),
    read::<InternalGatewayIntentions>(),
    read::<InternalServiceTopology>(),
    read::<InternalIntentionUpstreams>(),
    read::<InternalExportedServicesForPeer>(),
    read::<InternalMeshPeers>(),
    call::<InternalEventFire>(),
    call::<InternalAssignManualVips>(),
    call::<InternalKeyringOperation>(),
    read_only::<OperatorRaftGetConfiguration>(),
    call::<OperatorRaftRemovePeer>(),
    call::<OperatorRaftRemovePeerByAddress>(),
    call::<OperatorRaftTransferLeader>(),
    call::<OperatorRaftVerify>(),
    read_only::<OperatorAutopilotState>(),
    read_only::<OperatorAutopilotGetConfiguration>(),
    call::<OperatorAutopilotSetConfiguration>(),
    read_only::<OperatorServerHealth>(),
    call::<OperatorResumeReplication>(),
    read_only::<OperatorUsage>(),
    call::<AclBootstrapTokens>(),
    read::<AclTokenRead>(),
    call::<AclTokenClone>(),
    call::<AclTokenSet>(),
    call::<AclTokenDelete>(),
    read::<AclTokenList>(),
    read::<AclTokenBatchRead>(),
    read::<AclPolicyRead>(),
    read::<AclPolicyBatchRead>(),
    call::<AclPolicySet>(),
    call::<AclPolicyDelete>(),
    read::<AclPolicyList>(),
    read_only::<AclPolicyResolve>(),
    read_only::<AclReplicationStatusRead>(),
    read::<AclRoleRead>(),
    read::<AclRoleBatchRead>(),
    call::<AclRoleSet>(),
    call::<AclRoleDelete>(),
    read::<AclRoleList>(),
    read_only::<AclRoleResolve>(),
    read::<AclBindingRuleRead>(),
    call::<AclBindingRuleSet>(),
    call::<AclBindingRuleDelete>(),
    read::<AclBindingRuleList>(),
    read::<AclAuthMethodRead>(),
    call::<AclAuthMethodSet>(),
    call::<AclAuthMethodDelete>(),
    read::<AclAuthMethodList>(),
    read_only::<AclAuthorize>(),
    call::<AclLogin>(),
    call::<AclLogout>(),
    read::<ConnectCaRoots>(),
    call::<ConnectCaSign>(),
    call::<ConnectCaSignIntermediate>(),
    read_only::<ConnectCaConfigurationGet>(),
    call::<ConnectCaConfigurationSet>(),
    call::<ConfigEntryApply>(),
    read_only::<ConfigEntryGet>(),
    read_only::<ConfigEntryList>(),
    read_only::<ConfigEntryListAll>(),
    call::<ConfigEntryDelete>(),
    read_only::<ConfigEntryResolveServiceConfig>(),
    read::<ConfigEntryResolvedExports>(),
    call::<FederationStateApply>(),
    read::<FederationStateGet>(),
    read::<FederationStateList>(),
    read::<FederationStateListMeshGateways>(),
    call::<PeeringGenerateToken>(),
    call::<PeeringEstablish>(),
    call::<PeeringDelete>(),
    read::<PeeringList>(),
    read::<PeeringTrustBundles>(),
    call::<IntentionApply>(),
    read::<IntentionGet>(),
    read::<IntentionList>(),
    read::<IntentionMatch>(),
    read_only::<IntentionCheck>(),
    read::<DiscoveryChainGet>(),
    call::<AutoEncryptSign>(),
    call::<AutoConfigInitialConfiguration>(),
];

/// Decodes the request of a read method.
fn decode_read<M: ReadEndpoint>(body: &[u8]) -> Result<Box<dyn AnyRead>, CallOutcome> {
    let args = decode_request::<M>(body, true).map_err(|error| CallOutcome::Undecodable(error.to_string()))?;
    Ok(any_read::encoded::<M>(args, &Encoding { name: "msgpack", encode: encode_rows::<M::Reply> }))
}

static TABLE: LazyLock<HashMap<&'static str, &'static Row>> =
    LazyLock::new(|| SERVED.iter().map(|row| (row.name, row)).collect());

/// Returns true if a method is read-only. Unknown methods count as writes.
pub(crate) fn is_read(method: &str) -> bool {
    TABLE.get(method).is_some_and(|row| row.read)
}

/// Encodes a request or a reply.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes> {
    msgpack::to_vec(value).map(Bytes::from).map_err(|error| Error::new(error.to_string()))
}

fn encode_reply<M: Method>(_args: &M::Args, reply: &M::Reply) -> Result<Bytes> {
    if TypeId::of::<M::Reply>() == TypeId::of::<()>() {
        return Ok(Bytes::from_static(&[0x80]));
    }
    encode(reply)
}

/// Decodes the reply of another server.
pub(crate) fn decode_reply<M: Method>(reply: &[u8]) -> Result<M::Reply> {
    msgpack::from_slice(reply).map_err(|error| Error::new(format!("rpc error making call: {error}")))
}

/// Encodes a KV reply. Only conditional operations report whether they were applied.
fn kvs_reply(args: &KvRequest, applied: &bool) -> Result<Bytes> {
    let conditional = matches!(args.op, KvOp::Cas | KvOp::DeleteCas | KvOp::Lock | KvOp::Unlock);
    encode(&(*applied && conditional))
}

/// Number of fields that a reply has for its metadata.
const META_FIELDS: u32 = 7;

fn is_meta_field(name: &[u8]) -> bool {
    matches!(
        name,
        b"Backend"
            | b"ConsistencyLevel"
            | b"Index"
            | b"KnownLeader"
            | b"LastContact"
            | b"NotModified"
            | b"ResultsFilteredByACLs"
    )
}

/// Parses a MessagePack map header. Returns the entry count and the offset of the first entry.
pub(crate) fn map_header(bytes: &[u8]) -> Option<(u32, usize)> {
    Some(match *bytes.first()? {
        marker @ 0x80..=0x8f => (u32::from(marker & 0x0f), 1),
        0xde => (u32::from(u16::from_be_bytes(bytes.get(1..3)?.try_into().ok()?)), 3),
        0xdf => (u32::from_be_bytes(bytes.get(1..5)?.try_into().ok()?), 5),
        _ => return None,
    })
}

/// Encodes a reply as a field count followed by its non-metadata fields. Metadata differs between
/// callers, so omitting it lets them share the encoding.
fn encode_rows<R: Serialize>(reply: &R) -> Result<Bytes> {
    let bytes = msgpack::to_vec(reply).map_err(|error| Error::new(error.to_string()))?;
    let broken = |_| Error::new("a reply is not encoded as a map");
    let (fields, mut at) = map_header(&bytes).ok_or(()).map_err(broken)?;
    let mut rows = BytesMut::with_capacity(bytes.len());
    rows.put_u32(0);
    let mut count = 0;
    for _ in 0..fields {
        let name = msgpack::value_len(&bytes[at..]).map_err(|_| ()).map_err(broken)?;
        let value = msgpack::value_len(&bytes[at + name..]).map_err(|_| ()).map_err(broken)?;
        // Field names are shorter than 32 bytes, so their header is one byte.
        if !is_meta_field(&bytes[at + 1..at + name]) {
            rows.put_slice(&bytes[at..at + name + value]);
            count += 1u32;
        }
        at += name + value;
    }
    rows[..4].copy_from_slice(&count.to_be_bytes());
    Ok(rows.freeze())
}

/// Assembles a reply from its metadata and the output of [`encode_rows`].
fn join_rows(meta: &QueryMeta, rows: &[u8]) -> Result<Bytes> {
    let (count, rows) = rows.split_at(4);
    let fields = u32::from_be_bytes(count.try_into().expect("four bytes")) + META_FIELDS;
    let mut reply = Vec::with_capacity(rows.len() + 128);
    match u8::try_from(fields) {
        Ok(few @ 0..16) => reply.push(0x80 | few),
        _ => {
            reply.push(0xdf);
            reply.extend_from_slice(&fields.to_be_bytes());
        }
    }
    let start = reply.len();
    msgpack::append(&mut reply, meta).map_err(|error| Error::new(error.to_string()))?;
    debug_assert_eq!(reply[start], 0x80 | META_FIELDS as u8, "metadata has seven fields");
    reply.remove(start);
    reply.extend_from_slice(rows);
    Ok(Bytes::from(reply))
}

/// The index field of an encoded reply.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Indexed {
    index: Index,
}

/// A forwarded reply that identical calls share, with its index.
type Relayed = Result<(Bytes, Index), Failure>;

impl Server {
    /// Serves a read from the shared result cache, or forwards it.
    async fn serve_read(&self, read: Result<Box<dyn AnyRead>, CallOutcome>, mut body: Bytes) -> CallOutcome {
        let mut read = match read {
            Ok(read) => read,
            Err(failure) => return failure,
        };
        if read.prepare_forwarding(self) {
            body = match read.encode() {
                Ok(body) => body,
                Err(error) => return CallOutcome::Failed(error),
            };
        }
        to_outcome(self.route_read(read, body).await)
    }

    async fn route_read(&self, read: Box<dyn AnyRead>, body: Bytes) -> Result<Bytes> {
        let request = &*read;
        let send = |target, attempt| {
            let body = body.clone();
            async move {
                if target == Target::Here {
                    return Ok(None);
                }
                self.relay_read(target, request.info().name, body, request.options(), attempt).await.map(Some)
            }
        };
        if let Some(reply) = self.with_retries(Routing::read(request), send).await? {
            return Ok(reply);
        }
        let response = self.read_local(read).await?;
        join_rows(&response.meta, &response.body.into_bytes())
    }

    /// Forwards a read to another server. Identical blocking queries share one call.
    async fn relay_read(
        &self,
        target: Target,
        method: &'static str,
        body: Bytes,
        options: &QueryOptions,
        attempt: Attempt,
    ) -> Result<Bytes, Failure> {
        let Some(deadline) = self.shared_until(options) else {
            return self.relay(&target, method, body, attempt).await;
        };
        let send = |(target, method, body): &(Target, &'static str, Bytes)| -> BoxFuture<'static, Relayed> {
            let (server, target, method, body) = (self.clone(), target.clone(), *method, body.clone());
            Box::pin(async move {
                let reply = server.relay(&target, method, body, attempt).await?;
                let indexed: Indexed = msgpack::from_slice(&reply).unwrap_or_default();
                Ok((reply, indexed.index))
            })
        };
        let key = (target, method, body);
        let shared_calls = &self.inner.shared_calls;
        let response =
            shared_calls.wait(key, options.min_query_index, deadline, send, |(_, index): &(Bytes, Index)| *index);
        response.await.map(|(reply, _)| reply)
    }

    /// Serves a call locally or forwards it.
    async fn serve_call<M: Endpoint>(
        &self,
        mut body: Bytes,
        encode: fn(&M::Args, &M::Reply) -> Result<Bytes>,
    ) -> CallOutcome {
        let mut args = match decode_request::<M>(&body, is_read(M::NAME)) {
            Ok(args) => args,
            Err(error) => return CallOutcome::Undecodable(error.to_string()),
        };
        if self.prepare_forwarding::<M>(&mut args) {
            // Encoding writes out the fields that the caller omitted, so the result needs a limit
            // too.
            let bounds = Bounds { bytes: request_limit(M::NAME), ..Bounds::ANY };
            let mut addressed = Vec::new();
            if let Err(error) = msgpack::append_within(bounds, &mut addressed, &args) {
                return CallOutcome::Failed(Error::bad_request(format!("{NOT_STORED}{}", error.0)));
            }
            body = addressed.into();
        }
        to_outcome(match self.route_call::<M>(&args, Some(&body)).await {
            Ok(CallResponse::Local(reply)) => encode(&args, &reply),
            Ok(CallResponse::Forwarded(reply)) => Ok(reply),
            Err(error) => Err(error),
        })
    }
}

fn to_outcome(result: Result<Bytes>) -> CallOutcome {
    match result {
        Ok(reply) => CallOutcome::Reply(reply),
        Err(error) => CallOutcome::Failed(error),
    }
}

impl Service for Server {
    fn call<'a>(&'a self, method: &'a str, body: Bytes, from: SocketAddr) -> BoxFuture<'a, CallOutcome> {
        let Some(row) = TABLE.get(method) else { return Box::pin(std::future::ready(CallOutcome::Unknown)) };
        Box::pin(async move {
            REQUESTS.add(1);
            let start = Instant::now();
            let audited = Audited::begin(self, row.name, !row.read, || audit::extract_token(&body), from).await;
            let outcome = match self.limit(row.name, Some(from)) {
                Ok(()) => (row.serve)(self, body).await,
                Err(error) => CallOutcome::Failed(error),
            };
            if let Some(audited) = audited {
                audited.end_with_outcome(&outcome).await;
            }
            let failed = !matches!(outcome, CallOutcome::Reply(_));
            if failed {
                FAILED.add(1);
            }
            let labels = [
                ("method", row.name),
                ("errored", if failed { "true" } else { "false" }),
                ("request_type", if row.read { "read" } else { "write" }),
                ("rpc_type", "net/rpc"),
                ("leader", if self.raft().is_leader() { "true" } else { "false" }),
            ];
            measure_since_labels("rpc.server.call", start, &labels);
            outcome
        })
    }

    fn snapshot<'a>(
        &'a self,
        request: SnapshotRequest,
        archive: Archive,
        from: SocketAddr,
    ) -> BoxFuture<'a, Result<SnapshotReply>> {
        Box::pin(async move {
            let write = request.op == SnapshotOp::Restore;
            let method = if write { "Snapshot.Restore" } else { "Snapshot.Save" };
            let audited = Audited::begin(self, method, write, || request.token.clone(), from).await;
            let reply = Server::snapshot(self, request, archive).await;
            if let Some(audited) = audited {
                audited.end(reply.as_ref().err()).await;
            }
            reply
        })
    }

    fn raft(&self) -> Option<Raft> {
        Some(self.inner.raft.clone())
    }

    fn gossip(&self, stream: AnyStream, from: SocketAddr, packets: bool) -> BoxFuture<'_, ()> {
        let traffic = if packets { TrafficKind::Packets } else { TrafficKind::Stream };
        Box::pin(async move {
            if let Some(wan) = &self.gossip().wan {
                wan.serve(Box::new(stream), from, traffic).await;
            }
        })
    }

    fn on_server_connected(&self, id: &str, address: SocketAddr) {
        self.inner.directory.record_announced(id, address);
    }

    fn admit_subscription(&self, from: SocketAddr) -> Result<()> {
        self.limit(HealthServiceNodes::NAME, Some(from))
    }

    fn health<'a>(&'a self, request: ServiceRequest) -> BoxFuture<'a, Result<HealthView>> {
        Box::pin(async move {
            let elsewhere = !request.datacenter.is_empty() && request.datacenter != self.config().datacenter;
            if !elsewhere {
                self.admit((&request.query).into()).await?;
            }
            let read = any_read::typed::<HealthServiceNodes>(request);
            let response = if elsewhere { self.read_anywhere(read).await? } else { self.read_local(read).await? };
            Ok(HealthView { index: response.meta.index, instances: response.body.into_reply() })
        })
    }
}
