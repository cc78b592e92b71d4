//! `/v1/internal/ui`: endpoints for the web UI (`spec/http-api.md` 3.15).

use crate::call::Call;
use crate::encodings::encodings;
use crate::endpoints::summaries::{Summary, summaries};
use crate::json::NullTags;
use crate::openapi::operation::{FILTERING, GATEWAY, NODE_NAME, Operation, PEER, Param, SERVER_READ, SERVICE};
use crate::response::ApiResponse;
use crate::routes::{FILTER, META, NS, READ, VERBATIM, routes};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tribune_codec::go_quote;
use tribune_mesh::intention::IndexedIntentions;
use tribune_messages::mesh::{IndexedNodesWithGateways, IntentionQueryMatch, IntentionQueryRequest};
use tribune_messages::overview::{IndexedCheckTimes, IndexedOverview};
use tribune_messages::requests::{
    CheckTimesRequest, DcRequest, IndexedKeyDescriptions, IndexedNodeDump, KeyDescribeRequest, NodeRequest,
    ServiceDumpRequest, ServiceRequest,
};
use tribune_rpc::method::{
    InternalCheckTimes, InternalExportedServicesForPeer, InternalGatewayIntentions, InternalGatewayServiceDump,
    InternalNodeDump, InternalNodeInfo, InternalOverview, InternalServiceDump, InternalServiceTopology, KvsDescribe,
};
use tribune_types::mesh::*;
use tribune_types::overview::Overview;
use tribune_types::{CheckServiceNode, Error, ErrorKind, Result};

routes! {
    "/v1/internal/ui/nodes" "GET" nodes, READ | FILTER | NS | META;
    "/v1/internal/ui/node/" "GET" node, READ | NS | META;
    "/v1/internal/ui/services" "GET" services, READ | FILTER | NS | META;
    "/v1/internal/ui/exported-services" "GET" exported, READ | NS | META;
    "/v1/internal/ui/keys/" "GET" keys, READ | NS | META | VERBATIM;
    "/v1/internal/ui/overview" "GET" overview, READ | NS | META;
    "/v1/internal/ui/since" "GET" since, READ | NS | META;
    "/v1/internal/ui/gateway-services-nodes/" "GET" gateway_services, READ | NS | META;
    "/v1/internal/ui/gateway-intentions/" "GET" gateway_intentions, READ | NS | META;
    "/v1/internal/ui/service-topology/" "GET" topology, READ | NS | META;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/internal/ui/nodes", "List node summaries")
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ | FILTERING)
        .returns(
            "An array of nodes with their `Services` and `Checks`, including nodes imported from \
             peers.",
        ),
    Operation::get("/v1/internal/ui/node/{node}", "Read a node summary")
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ)
        .params(&[NODE_NAME, PEER])
        .returns("The node with its `Services` and `Checks`.")
        .statuses(&[(404, "The node does not exist.")]),
    Operation::get("/v1/internal/ui/services", "List service summaries")
        .description(
            "A filter selects among the instances, with the fields of \
             `/v1/health/service/{service}`.",
        )
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ | FILTERING)
        .params(&[PEER])
        .returns("An array of services with their tags, nodes, and numbers of instances and checks."),
    Operation::get("/v1/internal/ui/exported-services", "List the services exported to a peer")
        .acls("`service:read`; results are filtered")
        .supports(SERVER_READ)
        .params(&[Param::string("peer", "The name of the peer.").required()])
        .returns("An array of service summaries without instances."),
    Operation::get("/v1/internal/ui/keys/{prefix}", "List a KV directory")
        .description("Values are not included. Consul does not have this endpoint.")
        .acls(
            "`key:read`; results are filtered, and `key:list` is needed if \
             `acl.enable_key_list_policy` is set",
        )
        .supports(SERVER_READ)
        .params(&[
            Param::path("prefix", "The directory, with a trailing slash. It is empty for the root."),
            Param::string("session", "Lists only the keys that this session has locked."),
        ])
        .returns(
            "An array of keys and directories with `Key`, `Count`, `Size`, `Flags`, `Session` and \
             `ModifyIndex`.",
        ),
    Operation::get("/v1/internal/ui/overview", "Read the datacenter overview")
        .description(
            "Reports what is failing, since when, and what it affects. Consul does not have this \
             endpoint.",
        )
        .acls(
            "`node:read` and `service:read`, and `operator:read` for the servers; results are \
             filtered",
        )
        .supports(SERVER_READ)
        .returns("An object with `Datacenter`, `Servers`, `Nodes`, `Services` and `Problems`."),
    Operation::get("/v1/internal/ui/since", "List the times of status changes")
        .description("Exactly one of `node` and `service` is required. Consul does not have this endpoint.")
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ)
        .params(&[
            Param::string("node", "Selects the checks of this node."),
            Param::string("service", "Selects the checks of this service."),
        ])
        .returns("An array of objects with `Node`, `CheckID` and `Since`."),
    Operation::get("/v1/internal/ui/gateway-services-nodes/{gateway}", "List the service summaries of a gateway")
        .acls("`service:read` on the gateway; results are filtered by `service:read`")
        .supports(SERVER_READ)
        .params(&[GATEWAY])
        .returns("An array of service summaries with their addresses at the gateway."),
    Operation::get("/v1/internal/ui/gateway-intentions/{gateway}", "List the intentions of a gateway")
        .acls("`service:read` on the gateway; results are filtered by `intention:read`")
        .supports(SERVER_READ)
        .params(&[GATEWAY])
        .returns("An array of the intentions that apply to the services linked to the gateway."),
    Operation::get("/v1/internal/ui/service-topology/{service}", "Read the topology of a service")
        .acls("`service:read` on the service; results are filtered by `service:read`")
        .supports(SERVER_READ)
        .params(&[
            SERVICE,
            Param::string("kind", "Empty for an ordinary service, or `ingress-gateway` or `api-gateway`.").required(),
        ])
        .returns(
            "An object with `Protocol`, `TransparentProxy`, `Upstreams`, `Downstreams` and \
             `FilteredByACLs`.",
        ),
];

encodings! {
    NODES: IndexedNodeDump, reply => {
        let all: Vec<_> = reply.dump.iter().chain(&reply.imported_dump).collect();
        NullTags(all)
    };
    NODE: IndexedNodeDump, reply => &NullTags(reply.dump.first());
    SERVICES: IndexedNodesWithGateways, reply => listings(reply);
    KEYS: IndexedKeyDescriptions, reply => &reply.keys;
    OVERVIEW: IndexedOverview, reply => &reply.overview;
    TIMES: IndexedCheckTimes, reply => &reply.checks;
    INTENTIONS: IndexedIntentions, reply => &reply.intentions;
}

async fn nodes(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() };
    let response = call.fetch::<InternalNodeDump>(request, &NODES).await?;
    Ok(ApiResponse::encoded(response.body))
}

async fn node(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = NodeRequest {
        datacenter: call.datacenter(),
        node: call.argument("Missing node name")?.to_owned(),
        peer_name: call.params.text("peer").to_owned(),
        query: call.read_options(),
        ..NodeRequest::default()
    };
    // A 404 also carries an index, so that the page can block until the node exists.
    call.read::<InternalNodeInfo>(request, &NODE).await
}

async fn services(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = ServiceDumpRequest {
        datacenter: call.datacenter(),
        peer_name: call.params.text("peer").to_owned(),
        query: call.read_options(),
        ..ServiceDumpRequest::default()
    };
    let response = call.fetch::<InternalServiceDump>(request, &SERVICES).await?;
    Ok(ApiResponse::encoded(response.body))
}

/// Lists the services exported to a peer.
async fn exported(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = ServiceDumpRequest {
        datacenter: call.datacenter(),
        peer_name: call.params.text("peer").to_owned(),
        query: call.read_options(),
        ..ServiceDumpRequest::default()
    };
    let reply = call.agent.call::<InternalExportedServicesForPeer>(request).await?;
    call.set_meta(&reply.meta);
    let datacenter = target_datacenter(call);
    let listing = |service: &ServiceName| Listing::new(Summary::empty(&service.name, &datacenter), false);
    call.json(&reply.services.iter().map(listing).collect::<Vec<_>>())
}

/// Lists a KV directory without values, or with `?session=` the keys that a session holds in it.
async fn keys(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = KeyDescribeRequest {
        datacenter: call.datacenter(),
        prefix: call.rest.to_owned(),
        separator: "/".to_owned(),
        session: call.params.text("session").to_owned(),
        query: call.read_options(),
    };
    match call.fetch::<KvsDescribe>(request, &KEYS).await {
        Ok(response) => Ok(ApiResponse::encoded(response.body)),
        // Consul servers do not have this RPC.
        Err(error) if error.is(ErrorKind::UnknownMethod) => crate::endpoints::kv::list_directory(call).await,
        Err(error) => Err(error),
    }
}

/// Returns the name of the request's target datacenter.
fn target_datacenter(call: &Call<'_>) -> String {
    Some(call.datacenter()).filter(|other| !other.is_empty()).unwrap_or_else(|| call.settings.datacenter.clone())
}

/// Returns what is failing, since when, and what it affects. Consul has no such endpoint.
async fn overview(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() };
    match call.read::<InternalOverview>(request.clone(), &OVERVIEW).await {
        // Consul servers do not have this RPC, but their node dump has most of the data.
        Err(error) if error.is(ErrorKind::UnknownMethod) => {
            let reply = call.agent.call::<InternalNodeDump>(request).await?;
            call.set_meta(&reply.meta);
            call.json(&Overview { datacenter: target_datacenter(call), ..tribune_server::overview(&reply.dump) })
        }
        response => response,
    }
}

/// Returns when the checks of a node or a service entered their current status. Consul has no such
/// endpoint.
async fn since(call: &mut Call<'_>) -> Result<ApiResponse> {
    let [node, service_name] = ["node", "service"].map(|name| call.params.text(name).to_owned());
    if node.is_empty() == service_name.is_empty() {
        return Err(Error::bad_request("Must specify exactly one of ?node or ?service"));
    }
    let request = CheckTimesRequest { datacenter: call.datacenter(), node, service_name, query: call.read_options() };
    match call.read::<InternalCheckTimes>(request, &TIMES).await {
        // Consul servers do not have this RPC.
        Err(error) if error.is(ErrorKind::UnknownMethod) => call.json(&[(); 0]),
        response => response,
    }
}

/// A service in the list of services.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listing {
    #[serde(flatten)]
    summary: Summary,
    connected_with_proxy: bool,
    connected_with_gateway: bool,
}

impl Listing {
    fn new(summary: Summary, connected_with_gateway: bool) -> Listing {
        let connected_with_proxy = summary.has_proxy;
        Listing { summary, connected_with_proxy, connected_with_gateway }
    }
}

/// Returns one entry per service, sorted by name. A peer's service is separate from a local one
/// with the same name.
fn listings(reply: &IndexedNodesWithGateways) -> Vec<Listing> {
    let mut services_by_gateway: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for row in &reply.gateways {
        services_by_gateway.entry(&row.gateway.name).or_default().insert(&row.service.name);
    }
    let linked: BTreeSet<&str> = services_by_gateway.values().flatten().copied().collect();
    let mut by_peer: BTreeMap<&str, Vec<&CheckServiceNode>> = BTreeMap::new();
    let all = reply.nodes.iter().chain(&reply.imported_nodes);
    all.for_each(|row| by_peer.entry(&row.service.peer_name).or_default().push(row));
    let mut listings = Vec::new();
    for (peer, rows) in &by_peer {
        listings.extend(summaries(rows.iter().copied()).into_iter().map(|(name, mut summary)| {
            let is_local = peer.is_empty();
            summary.gateway_config.associated_service_count =
                services_by_gateway.get(name).filter(|_| is_local).map_or(0, BTreeSet::len);
            Listing::new(summary, is_local && linked.contains(name))
        }));
    }
    listings.sort_by(|a, b| a.summary.name.cmp(&b.summary.name));
    listings
}

/// Builds the request for the gateway or service named in the path.
fn request(call: &Call<'_>, missing: &str) -> Result<ServiceRequest> {
    Ok(ServiceRequest {
        datacenter: call.datacenter(),
        service_name: call.argument(missing)?.to_owned(),
        query: call.read_options(),
        ..ServiceRequest::default()
    })
}

/// Returns a service's addresses at a gateway: its configured hosts, or else its ingress DNS names.
fn addresses(row: &GatewayService, domains: &[String]) -> Vec<String> {
    let by_dns = domains.iter().map(|domain| format!("{}.ingress.{domain}", row.service.name));
    let names: Vec<String> = if row.hosts.is_empty() { by_dns.collect() } else { row.hosts.clone() };
    let at_port = names.into_iter().map(|name| format!("{name}:{}", row.port));
    at_port.filter(|_| row.port != 0).collect()
}

async fn gateway_services(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = request(call, "Missing gateway name")?;
    let datacenter = target_datacenter(call);
    let reply = call.agent.call::<InternalGatewayServiceDump>(request).await?;
    call.set_meta(&reply.meta);
    let config = call.config();
    let domains = [&config.domain, &config.alt_domain].map(|domain| domain.as_str());
    let domains = domains.into_iter().filter(|domain| !domain.trim_matches('.').is_empty());
    let domains: Vec<String> = domains.map(|domain| format!("{datacenter}.{domain}")).collect();
    let instance = |row: &ServiceInfo| {
        Some(CheckServiceNode { node: row.node.clone()?, service: row.service.clone()?, checks: row.checks.clone() })
    };
    let instances: Vec<CheckServiceNode> = reply.dump.iter().filter_map(instance).collect();
    let mut by_name = summaries(instances.iter());
    for row in reply.dump.iter().filter_map(|row| row.gateway_service.as_ref()) {
        let name = row.service.name.as_str();
        let summary = by_name.entry(name).or_insert_with(|| Summary::empty(name, &datacenter));
        for address in addresses(row, &domains) {
            if !summary.gateway_config.addresses.contains(&address) {
                summary.gateway_config.addresses.push(address);
            }
        }
    }
    call.json(&by_name.into_values().collect::<Vec<_>>())
}

async fn gateway_intentions(call: &mut Call<'_>) -> Result<ApiResponse> {
    let name = call.argument("Missing gateway name")?.to_owned();
    let request = IntentionQueryRequest {
        datacenter: call.datacenter(),
        matching: Some(IntentionQueryMatch::new("destination", [name])),
        query: call.read_options(),
        ..IntentionQueryRequest::default()
    };
    let response = call.fetch::<InternalGatewayIntentions>(request, &INTENTIONS).await?;
    Ok(ApiResponse::encoded(response.body))
}

/// An upstream or downstream of a service.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TopologyService<'a> {
    #[serde(flatten)]
    summary: Summary,
    source: &'a str,
    intention: &'a IntentionDecision,
}

/// The upstreams and downstreams of a service.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TopologyView<'a> {
    protocol: &'a str,
    transparent_proxy: bool,
    upstreams: Vec<TopologyService<'a>>,
    downstreams: Vec<TopologyService<'a>>,
    #[serde(rename = "FilteredByACLs")]
    filtered_by_acls: bool,
}

/// Returns the upstreams or the downstreams, sorted by name.
fn topology_services<'a>(
    rows: &'a [CheckServiceNode],
    sources: &'a BTreeMap<String, String>,
    decisions: &'a BTreeMap<String, IntentionDecision>,
    datacenter: &str,
) -> Vec<TopologyService<'a>> {
    let mut by_name = summaries(rows.iter());
    by_name.retain(|_, summary| !summary.is_proxy());
    let to_entry = |(name, source): (&'a String, &'a String)| TopologyService {
        summary: by_name.remove(name.as_str()).unwrap_or_else(|| Summary::empty(name, datacenter)),
        source,
        intention: &decisions[name],
    };
    let with_decision = sources.iter().filter(|(name, _)| decisions.contains_key(*name));
    with_decision.map(to_entry).collect()
}

async fn topology(call: &mut Call<'_>) -> Result<ApiResponse> {
    let mut request = request(call, "Missing service name")?;
    match call.params.get("kind") {
        None => return Err(Error::bad_request("Missing service kind")),
        Some(kind @ ("" | "ingress-gateway" | "api-gateway")) => kind.clone_into(&mut request.service_kind),
        Some(kind) => return Err(Error::bad_request(format!("Unsupported service kind {}", go_quote(kind)))),
    }
    let datacenter = target_datacenter(call);
    let reply = call.agent.call::<InternalServiceTopology>(request).await?;
    call.set_meta(&reply.meta);
    let service_topology = reply.service_topology.unwrap_or_default();
    let (upstream_sources, downstream_sources) =
        (&service_topology.upstream_sources, &service_topology.downstream_sources);
    call.json(&TopologyView {
        protocol: &service_topology.metrics_protocol,
        transparent_proxy: service_topology.transparent_proxy,
        upstreams: topology_services(
            &service_topology.upstreams,
            upstream_sources,
            &service_topology.upstream_decisions,
            &datacenter,
        ),
        downstreams: topology_services(
            &service_topology.downstreams,
            downstream_sources,
            &service_topology.downstream_decisions,
            &datacenter,
        ),
        filtered_by_acls: reply.filtered_by_acls,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_reached_under_its_hosts_or_its_name_in_dns() {
        let named = |name: &str| ServiceName { name: name.into() };
        let row = |port, hosts: &[&str]| GatewayService {
            service: named("web"),
            port,
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            ..GatewayService::default()
        };
        let domains = ["dc1.consul.".to_owned(), "dc1.alt.".to_owned()];
        assert_eq!(addresses(&row(80, &[]), &domains), ["web.ingress.dc1.consul.:80", "web.ingress.dc1.alt.:80"]);
        assert_eq!(addresses(&row(80, &["a.b"]), &domains), ["a.b:80"]);
        assert!(addresses(&row(0, &[]), &domains).is_empty());
    }
}
