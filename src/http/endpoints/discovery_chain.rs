//! `/v1/discovery-chain` (`spec/mesh.md` 10).

use crate::call::Call;
use crate::decode::bodies::{MESH_GATEWAY, plain};
use crate::decode::decode;
use crate::decode::shape::{FieldType, Shape, field};
use crate::encodings::encodings;
use crate::middleware::upload::BODY_LIMIT;
use crate::openapi::operation::{Operation, Param, SERVER_READ, SERVICE};
use crate::response::ApiResponse;
use crate::routes::{EFFECTIVE, META, NS, READ, routes};
use serde::Serialize;
use serde_json::{Map, Value};
use tribune_mesh::chain::{Chain, DiscoveryChainResponse, Overrides};
use tribune_messages::mesh::DiscoveryChainRequest;
use tribune_rpc::method::DiscoveryChainGet;
use tribune_types::{Error, Result};

routes! {
    "/v1/discovery-chain/" "GET,POST" chain, READ | EFFECTIVE | META | NS;
}

/// The body of a POST. Only the API reference uses this: `Overrides::read` decodes the body.
static OVERRIDES: Shape = plain(
    "DiscoveryChainOverrides",
    "agent.discoveryChainReadRequest",
    &[&[
        field("OverrideMeshGateway", FieldType::Object(&MESH_GATEWAY)),
        field("OverrideProtocol", FieldType::Text),
        field("OverrideConnectTimeout", FieldType::Duration),
    ]],
);

const COMPILE_DC: Param = Param::string("compile-dc", "Compiles the chain for a proxy in this datacenter.");

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/discovery-chain/{service}", "Read a discovery chain")
        .description("Compiles the service's router, splitter and resolver into the graph that proxies use.")
        .acls("`service:read` on the service")
        .supports(SERVER_READ)
        .params(&[SERVICE, COMPILE_DC])
        .returns("An object whose `Chain` has `Protocol`, `StartNode`, `Nodes` and `Targets`."),
    Operation::post("/v1/discovery-chain/{service}", "Read a discovery chain with overrides")
        .acls("`service:read` on the service")
        .supports(SERVER_READ)
        .params(&[SERVICE, COMPILE_DC])
        .json(
            "DiscoveryChainOverrides",
            &OVERRIDES,
            "The settings of an upstream that take precedence over config entries.",
        )
        .returns("An object whose `Chain` has `Protocol`, `StartNode`, `Nodes` and `Targets`."),
];

encodings! {
    CHAIN: DiscoveryChainResponse, reply => View { chain: &reply.chain };
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct View<'a> {
    chain: &'a Option<Chain>,
}

async fn overrides(call: &mut Call<'_>) -> Result<Overrides> {
    let failed = |reason: String| Error::bad_request(format!("Request decoding failed: {reason}"));
    let body = call.bytes(BODY_LIMIT).await?;
    let raw: Map<String, Value> = decode(&body, &FieldType::AnyMap).map_err(failed)?;
    let overrides = Overrides::read(Value::Object(raw)).map_err(|error| failed(error.to_string()))?;
    match overrides.override_mesh_gateway.mode.as_str() {
        "" | "none" | "local" | "remote" => Ok(overrides),
        _ => Err(Error::bad_request("Invalid OverrideMeshGateway.Mode parameter")),
    }
}

async fn chain(call: &mut Call<'_>) -> Result<ApiResponse> {
    let name = call.rest.to_owned();
    if name.is_empty() {
        return Err(Error::bad_request("Missing chain name"));
    }
    let overrides = if call.method() == "POST" { overrides(call).await? } else { Overrides::default() };
    let request = DiscoveryChainRequest {
        datacenter: call.datacenter(),
        name,
        evaluate_in_datacenter: call.params.text("compile-dc").to_owned(),
        override_mesh_gateway: overrides.override_mesh_gateway,
        override_protocol: overrides.override_protocol,
        override_connect_timeout: overrides.override_connect_timeout,
        query: call.read_options(),
        ..DiscoveryChainRequest::default()
    };
    let response = call.fetch::<DiscoveryChainGet>(request, &CHAIN).await?;
    Ok(ApiResponse::encoded(response.body))
}
