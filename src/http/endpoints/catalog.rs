//! `/v1/catalog` (`spec/http-api.md` 3.5).

use crate::call::Call;
use crate::decode::bodies::{CATALOG_DEREGISTER, CATALOG_REGISTER};
use crate::decode::shape::FieldType;
use crate::encodings::encodings;
use crate::endpoints::health::with_non_null_tags;
use crate::openapi::operation::{
    CACHED, FILTERING, GATEWAY, MERGE_CENTRAL_CONFIG, NEAR, NODE_META, NODE_NAME, Operation, PEER, PUBLIC, SERVER_READ,
    SERVICE, TAG,
};
use crate::response::ApiResponse;
use crate::routes::{CROSS_DC, DISCOVERY, EFFECTIVE, FILTER, META, NS, PARTITION, READ, routes};
use serde::Serialize;
use std::sync::Arc;
use tribune_messages::mesh::IndexedGatewayServices;
use tribune_messages::requests::{
    DcRequest, IndexedNodeServiceList, IndexedNodeServices, IndexedNodes, IndexedServiceNodes, IndexedServices,
    NodeRequest, NodeServiceList, ServiceRequest,
};
use tribune_rpc::method::{
    CatalogDeregister, CatalogGatewayServices, CatalogListDatacenters, CatalogListNodes, CatalogListServices,
    CatalogNodeServiceList, CatalogNodeServices, CatalogRegister, CatalogServiceNodes,
};
use tribune_types::{DeregisterRequest, Error, Node, QueryOptions, RegisterRequest, Result};

/// Route flags shared by the catalog reads.
const LIST: u16 = READ | FILTER | EFFECTIVE | DISCOVERY | META;

routes! {
    "/v1/catalog/register" "PUT" register, NS | CROSS_DC;
    "/v1/catalog/deregister" "PUT" deregister, NS | CROSS_DC;
    "/v1/catalog/datacenters" "GET" datacenters;
    "/v1/catalog/nodes" "GET" nodes, LIST | PARTITION;
    "/v1/catalog/services" "GET" services, LIST | NS;
    "/v1/catalog/service/" "GET" service, LIST | NS;
    "/v1/catalog/connect/" "GET" connect, LIST | NS;
    "/v1/catalog/node/" "GET" node, LIST | NS;
    "/v1/catalog/node-services/" "GET" node_services, LIST | NS;
    "/v1/catalog/gateway-services/" "GET" gateway_services, READ | EFFECTIVE | DISCOVERY | META | NS;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::put("/v1/catalog/register", "Register a catalog entry")
        .description(
            "Writes a node, a service or checks directly to the catalog, usually for an external \
             service. On a node that runs an agent, anti-entropy reverts the change.",
        )
        .acls(
            "`node:write` to add or change a node or a node check, `service:write` for a service \
             or a service check",
        )
        .json(
            "CatalogRegistration",
            &CATALOG_REGISTER,
            "`Node` is required, and so is `Address` unless `SkipNodeUpdate` is set. `Datacenter` \
             selects the datacenter.",
        )
        .returns("`true`."),
    Operation::put("/v1/catalog/deregister", "Deregister a catalog entry")
        .acls("`node:write` on the node; for a service or a service check, `service:write` is enough")
        .json(
            "CatalogDeregistration",
            &CATALOG_DEREGISTER,
            "`Node` is required. With `ServiceID` or `CheckID`, only that service or check is \
             removed; otherwise the node is removed with all of them.",
        )
        .returns("`true`."),
    Operation::get("/v1/catalog/datacenters", "List datacenters")
        .acls(PUBLIC)
        .supports(CACHED)
        .returns("An array of datacenter names, sorted by estimated round-trip time."),
    Operation::get("/v1/catalog/nodes", "List nodes")
        .acls("`node:read`; results are filtered")
        .supports(SERVER_READ | FILTERING)
        .params(&[NEAR, NODE_META, PEER])
        .returns(
            "An array of nodes with `ID`, `Node`, `Address`, `Datacenter`, `TaggedAddresses` and \
             `Meta`.",
        ),
    Operation::get("/v1/catalog/services", "List services")
        .description("A filter selects on the fields that `/v1/catalog/service/{service}` returns.")
        .acls("`service:read`; results are filtered")
        .supports(SERVER_READ | CACHED | FILTERING)
        .params(&[NODE_META, PEER])
        .returns("An object that maps service names to their tags."),
    Operation::get("/v1/catalog/service/{service}", "List the instances of a service")
        .description("Includes unhealthy instances.")
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ | CACHED | FILTERING)
        .params(&[SERVICE, TAG, NEAR, NODE_META, PEER, MERGE_CENTRAL_CONFIG])
        .returns(
            "An array of instances, each with the fields of its node and `ServiceID`, \
             `ServiceName`, `ServiceAddress`, `ServicePort`, `ServiceTags` and `ServiceMeta`.",
        ),
    Operation::get("/v1/catalog/connect/{service}", "List the mesh instances of a service")
        .description(
            "Lists the proxies and mesh-native instances that accept mesh connections for the \
             service.",
        )
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ | CACHED | FILTERING)
        .params(&[SERVICE, TAG, NEAR, NODE_META, PEER, MERGE_CENTRAL_CONFIG])
        .returns("An array in the format of `/v1/catalog/service/{service}`."),
    Operation::get("/v1/catalog/node/{node}", "Read a node with a map of its services")
        .description("A filter selects among the services.")
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ | FILTERING)
        .params(&[NODE_NAME, PEER])
        .returns(
            "An object with `Node` and `Services`, which maps service IDs to services, or `null` \
             if the node does not exist.",
        ),
    Operation::get("/v1/catalog/node-services/{node}", "Read a node with a list of its services")
        .description("A filter selects among the services.")
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ | FILTERING)
        .params(&[NODE_NAME, PEER, MERGE_CENTRAL_CONFIG])
        .returns("An object with `Node` and an array of `Services`."),
    Operation::get("/v1/catalog/gateway-services/{gateway}", "List the services of a gateway")
        .acls("`service:read` on the gateway; results are filtered by `service:read`")
        .supports(SERVER_READ)
        .params(&[GATEWAY])
        .returns(
            "An array of objects with `Gateway`, `Service`, `GatewayKind` and the settings of the \
             link, or `null` if there are none.",
        ),
];

encodings! {
    NODES: IndexedNodes, reply => &reply.nodes;
    SERVICES: IndexedServices, reply => &reply.services;
    SERVICE_NODES: IndexedServiceNodes, reply => &reply.service_nodes;
    NODE_SERVICES: IndexedNodeServices, reply => node_view(reply);
    NODE_SERVICE_LIST: IndexedNodeServiceList, reply => list_view(&reply.node_services);
    GATEWAY_SERVICES: IndexedGatewayServices, reply => Some(&reply.services).filter(|rows| !rows.is_empty());
}

/// A node with its instances, tags never null.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeView<S> {
    node: Option<Arc<Node>>,
    services: S,
}

fn node_view(reply: &IndexedNodeServices) -> impl Serialize {
    reply.node_services.as_ref().map(|node_services| NodeView {
        node: node_services.node.clone(),
        services: node_services.services.as_ref().map(|services| {
            let entries = services.iter().map(|(id, service)| (id.clone(), with_non_null_tags(service)));
            entries.collect::<std::collections::BTreeMap<_, _>>()
        }),
    })
}

fn list_view(list: &NodeServiceList) -> impl Serialize {
    NodeView {
        node: list.node.clone(),
        services: list.services.as_ref().map(|services| services.iter().map(with_non_null_tags).collect::<Vec<_>>()),
    }
}

/// Adds a hint to a decode error if the unknown field is the Enterprise-only `Namespace`.
fn add_namespace_hint(error: Error) -> Error {
    let hint = error.message.ends_with("unknown field \"Namespace\"")
        || error.message.ends_with("unknown field \"namespace\"");
    if hint {
        Error { message: error.message + " - Namespaces are a Consul Enterprise feature", ..error }
    } else {
        error
    }
}

async fn register(call: &mut Call<'_>) -> Result<ApiResponse> {
    let mut request: RegisterRequest =
        call.decode(&FieldType::Object(&CATALOG_REGISTER)).await.map_err(add_namespace_hint)?;
    (request.create_index, request.modify_index) = (0, 0);
    if request.datacenter.is_empty() {
        request.datacenter = call.settings.datacenter.clone();
    }
    request.token = call.token();
    call.agent.call::<CatalogRegister>(request).await?;
    call.json(&true)
}

async fn deregister(call: &mut Call<'_>) -> Result<ApiResponse> {
    let mut request: DeregisterRequest =
        call.decode(&FieldType::Object(&CATALOG_DEREGISTER)).await.map_err(add_namespace_hint)?;
    if request.datacenter.is_empty() {
        request.datacenter = call.settings.datacenter.clone();
    }
    request.token = call.token();
    call.agent.call::<CatalogDeregister>(request).await?;
    call.json(&true)
}

/// Lists datacenters, without blocking or query metadata. If the query options are invalid, the
/// error message precedes the list (`spec/http-api.md` 4).
async fn datacenters(call: &mut Call<'_>) -> Result<ApiResponse> {
    let options = call.params.options(call.settings.discovery_max_stale).and_then(|mut options| {
        call.cache_options(&mut options)?;
        Ok(options)
    });
    let (query, error) = match options {
        Ok(options) => (options, None),
        Err(error) => (QueryOptions::default(), Some(error)),
    };
    let response = if query.use_cache {
        let query = QueryOptions { token: call.token(), ..query };
        let request = DcRequest { query, ..DcRequest::default() };
        let (value, hit) = call.agent.cached_call::<CatalogListDatacenters>(request).await?;
        call.set_cache(hit);
        call.json(&*value.shared().body)?
    } else {
        call.json(&call.agent.call::<CatalogListDatacenters>(DcRequest::default()).await?)?
    };
    let (Some(error), crate::response::Payload::Whole(list)) = (error, &response.payload) else {
        return Ok(response);
    };
    let text = error.message + &String::from_utf8_lossy(list);
    Ok(ApiResponse::text(hyper::StatusCode::BAD_REQUEST, text))
}

async fn nodes(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = DcRequest {
        datacenter: call.datacenter(),
        node_meta_filters: call.params.node_meta(),
        source: call.source(),
        peer_name: call.params.text("peer").to_owned(),
        query: call.read_options(),
    };
    call.read::<CatalogListNodes>(request, &NODES).await
}

async fn services(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = DcRequest {
        datacenter: call.datacenter(),
        node_meta_filters: call.params.node_meta(),
        peer_name: call.params.text("peer").to_owned(),
        query: call.read_options(),
        ..DcRequest::default()
    };
    call.read::<CatalogListServices>(request, &SERVICES).await
}

/// Builds the request for any query about the instances of one service.
///
/// # Errors
/// Returns 400 if the service name is missing.
pub fn service_request(call: &Call<'_>, connect: bool) -> Result<ServiceRequest> {
    let service_tags: Vec<String> = call.params.all("tag").map(str::to_owned).collect();
    Ok(ServiceRequest {
        datacenter: call.datacenter(),
        node_meta_filters: call.params.node_meta(),
        service_name: call.argument("Missing service name")?.to_owned(),
        tag_filter: !service_tags.is_empty(),
        service_tags,
        connect,
        merge_central_config: call.params.has("merge-central-config"),
        source: call.source(),
        peer_name: call.params.text("peer").to_owned(),
        query: call.read_options(),
        ..ServiceRequest::default()
    })
}

async fn service(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = service_request(call, false)?;
    call.read::<CatalogServiceNodes>(request, &SERVICE_NODES).await
}

async fn connect(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = service_request(call, true)?;
    call.read::<CatalogServiceNodes>(request, &SERVICE_NODES).await
}

fn node_request(call: &Call<'_>) -> Result<NodeRequest> {
    Ok(NodeRequest {
        datacenter: call.datacenter(),
        node: call.argument("Missing node name")?.to_owned(),
        peer_name: call.params.text("peer").to_owned(),
        query: call.read_options(),
        ..NodeRequest::default()
    })
}

async fn node(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = node_request(call)?;
    let response = call.fetch::<CatalogNodeServices>(request, &NODE_SERVICES).await?;
    Ok(ApiResponse::encoded(response.body))
}

async fn node_services(call: &mut Call<'_>) -> Result<ApiResponse> {
    let merge_central_config = call.params.has("merge-central-config");
    let request = NodeRequest { merge_central_config, ..node_request(call)? };
    let response = call.fetch::<CatalogNodeServiceList>(request, &NODE_SERVICE_LIST).await?;
    Ok(ApiResponse::encoded(response.body))
}

async fn gateway_services(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = ServiceRequest {
        datacenter: call.datacenter(),
        service_name: call.argument("Missing gateway name")?.to_owned(),
        query: call.read_options(),
        ..ServiceRequest::default()
    };
    call.read::<CatalogGatewayServices>(request, &GATEWAY_SERVICES).await
}
