//! The services used by consul-dataplane, which runs Envoy without a local agent: server discovery,
//! Envoy bootstrap, CA roots, certificate signing and ACL login (`spec/mesh.md` 17). Field numbers
//! match the `hashicorp.consul.*` protobuf packages.

use crate::call::{Call, Replies};
use futures::StreamExt;
use prost::Message;
use std::collections::HashMap;
use std::sync::Arc;
use tonic::Status;
use tribune_agent::{Agent, MemberStatus};
use tribune_messages::acl::{AclLoginParams, AclLoginRequest, AclLogoutRequest};
use tribune_messages::ca::CaSignRequest;
use tribune_messages::requests::{DcRequest, NodeRequest};
use tribune_rpc::method::{AclLogin, AclLogout, CatalogNodeServices, ConnectCaRoots, ConnectCaSign};
use tribune_types::ca::CaRoot;
use tribune_types::{GoDuration, QueryOptions};

/// A message with no fields, or whose fields are all ignored.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Empty {}

#[derive(Clone, PartialEq, Message)]
pub struct Features {
    #[prost(message, repeated, tag = "1")]
    features: Vec<Feature>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Feature {
    #[prost(int32, tag = "1")]
    name: i32,
    #[prost(bool, tag = "2")]
    supported: bool,
}

/// Supported features: watching servers, edge certificate management and Envoy bootstrap. FIPS (4)
/// is Enterprise only.
const FEATURES: [(i32, bool); 4] = [(1, true), (2, true), (3, true), (4, false)];

/// `DataplaneService/GetSupportedDataplaneFeatures`.
pub async fn features(call: Call<Empty>) -> Result<Features, Status> {
    call.require_service_write().await?;
    let features = FEATURES.map(|(name, supported)| Feature { name, supported });
    Ok(Features { features: features.to_vec() })
}

#[derive(Clone, PartialEq, Message)]
pub struct BootstrapRequest {
    #[prost(string, tag = "1")]
    node_id: String,
    #[prost(string, tag = "2")]
    node_name: String,
    /// The proxy ID as sent by older clients.
    #[prost(string, tag = "3")]
    service_id: String,
    #[prost(string, tag = "6")]
    proxy_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct BootstrapReply {
    #[prost(string, tag = "2")]
    service: String,
    #[prost(string, tag = "3")]
    namespace: String,
    #[prost(string, tag = "4")]
    partition: String,
    #[prost(string, tag = "5")]
    datacenter: String,
    /// A `google.protobuf.Struct`.
    #[prost(bytes = "vec", optional, tag = "6")]
    config: Option<Vec<u8>>,
    #[prost(string, tag = "8")]
    node_name: String,
    #[prost(string, repeated, tag = "9")]
    access_logs: Vec<String>,
    #[prost(string, tag = "10")]
    identity: String,
}

/// `DataplaneService/GetEnvoyBootstrapParams`.
pub async fn bootstrap(call: Call<BootstrapRequest>) -> Result<BootstrapReply, Status> {
    let BootstrapRequest { node_id, node_name, service_id, proxy_id } = &call.message;
    let id = if proxy_id.is_empty() { service_id } else { proxy_id };
    let node = if node_name.is_empty() { node_id } else { node_name };
    if id.is_empty() || node.is_empty() {
        return Err(Status::invalid_argument("a node ID or name and a proxy ID are required"));
    }
    let query = QueryOptions { token: call.token.clone(), ..QueryOptions::default() };
    let args = NodeRequest { node: node.clone(), merge_central_config: true, query, ..NodeRequest::default() };
    let node_services = call.rpc::<CatalogNodeServices>(args).await?.node_services;
    let node = node_services.as_ref().and_then(|found| found.node.as_ref());
    let service = node_services.as_ref().and_then(|found| found.services.as_ref()?.get(id));
    let (Some(node), Some(service)) = (node, service) else {
        return Err(Status::not_found("Service not found"));
    };
    let proxy = &service.proxy;
    let name =
        if proxy.destination_service_name.is_empty() { &service.service } else { &proxy.destination_service_name };
    let config = serde_json::json!(proxy.config.clone().unwrap_or_default());
    let config = tribune_xds::encode::encode("google.protobuf.Struct", &config);
    Ok(BootstrapReply {
        service: name.clone(),
        identity: name.clone(),
        namespace: "default".to_owned(),
        partition: "default".to_owned(),
        datacenter: call.agent.config().datacenter.clone(),
        config: Some(config.map_err(|error| Status::internal(error.to_string()))?),
        node_name: node.node.clone(),
        access_logs: tribune_xds::access_logs(proxy).iter().map(ToString::to_string).collect(),
    })
}

#[derive(Clone, PartialEq, Message)]
pub struct Servers {
    #[prost(message, repeated, tag = "1")]
    servers: Vec<Server>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Server {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    address: String,
    #[prost(string, tag = "3")]
    version: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WatchServers {
    /// Whether to return WAN addresses.
    #[prost(bool, tag = "1")]
    wan: bool,
}

/// Returns the alive servers of the local datacenter according to gossip.
fn servers(agent: &Agent, wan: bool) -> Servers {
    let datacenter = agent.config().datacenter.to_lowercase();
    let members = if wan { agent.members_wan() } else { agent.members() };
    let is_server = |member: &tribune_agent::Member| {
        let tag = |name: &str| member.tags.get(name).map_or("", String::as_str);
        tag("role") == "consul" && tag("dc") == datacenter && member.status == MemberStatus::Alive
    };
    let mut servers: Vec<Server> = members
        .into_iter()
        .filter(is_server)
        .map(|member| {
            let tag = |name: &str| member.tags.get(name).cloned().unwrap_or_default();
            let version = tag("build").split(':').next().unwrap_or_default().to_owned();
            Server { id: tag("id"), address: member.addr, version }
        })
        .collect();
    servers.sort_by(|one, other| one.id.cmp(&other.id));
    Servers { servers }
}

/// `ServerDiscoveryService/WatchServers`: streams the current servers and every change.
pub async fn watch_servers(call: Call<WatchServers>) -> Result<Replies<Servers>, Status> {
    let pool = if call.message.wan { call.agent.wan() } else { Some(call.agent.lan()) };
    let pool = pool.ok_or_else(|| Status::unavailable("WAN addresses are only available from servers"))?;
    let changes = pool.changes();
    let state = (call, changes, None::<Servers>);
    let all = futures::stream::unfold(state, |(call, mut changes, last)| async move {
        loop {
            changes.mark_unchanged();
            let current = servers(&call.agent, call.message.wan);
            if last.as_ref() != Some(&current) {
                return Some((Ok(current.clone()), (call, changes, Some(current))));
            }
            changes.changed().await.ok()?;
        }
    });
    Ok(all.boxed())
}

#[derive(Clone, PartialEq, Message)]
pub struct Roots {
    #[prost(string, tag = "1")]
    active: String,
    #[prost(string, tag = "2")]
    trust_domain: String,
    #[prost(message, repeated, tag = "3")]
    roots: Vec<Root>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Root {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint64, tag = "3")]
    serial_number: u64,
    #[prost(string, tag = "4")]
    signing_key_id: String,
    #[prost(string, tag = "5")]
    root_cert: String,
    #[prost(string, repeated, tag = "6")]
    intermediate_certs: Vec<String>,
    #[prost(bool, tag = "7")]
    active: bool,
}

/// Wait time of the blocking query for CA roots.
const BLOCKING_QUERY_TIME: GoDuration = GoDuration::secs(300);

/// `ConnectCAService/WatchRoots`: streams the current CA roots and every change.
pub async fn watch_roots(call: Call<Empty>) -> Result<Replies<Roots>, Status> {
    let start = Some((call, 0, None::<Roots>));
    let all = futures::stream::unfold(start, |state| async move {
        let (call, index, last) = state?;
        Some(match next_roots(&call, index, last.as_ref()).await {
            Ok((roots, index)) => (Ok(roots.clone()), Some((call, index, Some(roots)))),
            // An error ends the stream.
            Err(status) => (Err(status), None),
        })
    });
    Ok(all.boxed())
}

/// Runs blocking queries until the roots differ from `last`.
async fn next_roots(call: &Call<Empty>, mut index: u64, last: Option<&Roots>) -> Result<(Roots, u64), Status> {
    loop {
        call.require_service_write().await?;
        let query = QueryOptions {
            token: call.token.clone(),
            min_query_index: index,
            max_query_time: BLOCKING_QUERY_TIME,
            ..QueryOptions::default()
        };
        let reply = call.rpc::<ConnectCaRoots>(DcRequest { query, ..DcRequest::default() }).await?;
        index = reply.meta.index;
        let root = |root: &Arc<CaRoot>| Root {
            id: root.id.clone(),
            name: root.name.clone(),
            serial_number: root.serial_number,
            signing_key_id: root.signing_key_id.clone(),
            root_cert: root.root_cert.clone(),
            intermediate_certs: root.intermediate_certs.clone().unwrap_or_default(),
            active: root.active,
        };
        let current = Roots {
            active: reply.active_root_id.clone(),
            trust_domain: reply.trust_domain.clone(),
            roots: reply.roots.iter().map(root).collect(),
        };
        if last != Some(&current) {
            return Ok((current, index));
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct SignRequest {
    #[prost(string, tag = "1")]
    csr: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct SignReply {
    #[prost(string, tag = "2")]
    cert_pem: String,
}

/// `ConnectCAService/Sign`.
pub async fn sign(call: Call<SignRequest>) -> Result<SignReply, Status> {
    let args = CaSignRequest { csr: call.message.csr.clone(), token: call.token.clone(), ..CaSignRequest::default() };
    Ok(SignReply { cert_pem: call.rpc::<ConnectCaSign>(args).await?.cert_pem })
}

#[derive(Clone, PartialEq, Message, derive_more::Debug)]
#[prost(skip_debug)]
pub struct LoginRequest {
    #[prost(string, tag = "1")]
    auth_method: String,
    #[prost(string, tag = "2")]
    #[debug(skip)]
    bearer_token: String,
    #[prost(map = "string, string", tag = "3")]
    meta: HashMap<String, String>,
    #[prost(string, tag = "6")]
    datacenter: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct LoginReply {
    #[prost(message, optional, tag = "1")]
    token: Option<LoginToken>,
}

#[derive(Clone, PartialEq, Message, derive_more::Debug)]
#[prost(skip_debug)]
pub struct LoginToken {
    #[prost(string, tag = "1")]
    accessor_id: String,
    #[prost(string, tag = "2")]
    #[debug(skip)]
    secret_id: String,
}

/// `ACLService/Login`.
pub async fn login(call: Call<LoginRequest>) -> Result<LoginReply, Status> {
    let LoginRequest { auth_method, bearer_token, meta, datacenter } = call.message.clone();
    let auth = AclLoginParams { auth_method, bearer_token, meta: Some(meta.into_iter().collect()) };
    let args = AclLoginRequest { datacenter, auth: Some(auth), ..AclLoginRequest::default() };
    let token = call.rpc::<AclLogin>(args).await?;
    let token = LoginToken { accessor_id: token.accessor_id.clone(), secret_id: token.secret_id.clone() };
    Ok(LoginReply { token: Some(token) })
}

#[derive(Clone, PartialEq, Message, derive_more::Debug)]
#[prost(skip_debug)]
pub struct LogoutRequest {
    #[prost(string, tag = "1")]
    #[debug(skip)]
    token: String,
    #[prost(string, tag = "2")]
    datacenter: String,
}

/// `ACLService/Logout`.
pub async fn logout(call: Call<LogoutRequest>) -> Result<Empty, Status> {
    let LogoutRequest { token, datacenter } = call.message.clone();
    if token.is_empty() {
        return Err(Status::invalid_argument("token is required"));
    }
    call.rpc::<AclLogout>(AclLogoutRequest { datacenter, token }).await?;
    Ok(Empty {})
}
