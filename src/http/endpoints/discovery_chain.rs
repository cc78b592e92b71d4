//! `/v1/discovery-chain` (`spec/mesh.md` 10).

use crate::call::Call;
use crate::decode::decode;
use crate::decode::shape::FieldType;
use crate::encodings::encodings;
use crate::middleware::upload::BODY_LIMIT;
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

encodings! {
    CHAIN: DiscoveryChainResponse, reply => View { chain: &reply.chain };
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct View<'a> {
    chain: &'a Option<Chain>,
}

async fn overrides(call: &mut Call<'_>) -> Result<Overrides> {
    let failed = |why: String| Error::bad_request(format!("Request decoding failed: {why}"));
    let body = call.bytes(BODY_LIMIT).await?;
    let raw: Map<String, Value> = decode(&body, &FieldType::AnyMap).map_err(failed)?;
    let overrides = Overrides::read(Value::Object(raw)).map_err(failed)?;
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
    let found = call.fetch::<DiscoveryChainGet>(request, &CHAIN).await?;
    Ok(ApiResponse::encoded(found.body))
}
