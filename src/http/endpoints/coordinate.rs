//! `/v1/coordinate` (`spec/http-api.md` 3.11).

use crate::call::Call;
use crate::decode::bodies::COORDINATE_UPDATE;
use crate::decode::shape::FieldType;
use crate::encodings::encodings;
use crate::openapi::operation::{DATACENTER, NODE_NAME, Operation, PUBLIC, Param, SERVER_READ};
use crate::response::ApiResponse;
use crate::routes::{META, NS, PARTITION, READ, routes};
use hyper::StatusCode;
use tribune_messages::requests::{CoordinateUpdateRequest, DcRequest, IndexedCoordinates, NodeRequest};
use tribune_rpc::method::{CoordinateListDatacenters, CoordinateListNodes, CoordinateNode, CoordinateUpdate};
use tribune_types::{Error, NodeCoordinate, Result};

routes! {
    "/v1/coordinate/datacenters" "GET" datacenters;
    "/v1/coordinate/nodes" "GET" nodes, READ | PARTITION | META;
    "/v1/coordinate/node/" "GET" node, READ | PARTITION | META;
    "/v1/coordinate/update" "PUT" update, NS;
}

const DISABLED: (u16, &str) = (401, "`disable_coordinates` is set.");

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/coordinate/datacenters", "List WAN coordinates")
        .acls(PUBLIC)
        .returns("An array of objects with `Datacenter`, `AreaID` and the `Coordinates` of its servers.")
        .statuses(&[DISABLED]),
    Operation::get("/v1/coordinate/nodes", "List LAN coordinates")
        .acls("`node:read`; results are filtered")
        .supports(SERVER_READ)
        .params(&[Param::string(
            "segment",
            "An empty value selects the default network segment, and any other value selects all \
             named segments.",
        )])
        .returns("An array of objects with `Node`, `Segment` and `Coord`.")
        .statuses(&[DISABLED]),
    Operation::get("/v1/coordinate/node/{node}", "Read the coordinate of a node")
        .acls("`node:read` on the node")
        .supports(SERVER_READ)
        .params(&[NODE_NAME])
        .returns("An array of objects with `Node`, `Segment` and `Coord`.")
        .statuses(&[DISABLED, (404, "The node has no coordinate.")]),
    Operation::put("/v1/coordinate/update", "Update the coordinate of a node")
        .description("The servers apply updates in batches, so the change is not visible immediately.")
        .acls("`node:write` on the node")
        .supports(DATACENTER)
        .json("CoordinateUpdate", &COORDINATE_UPDATE, "`Node` and `Coord` are required.")
        .statuses(&[DISABLED]),
];

encodings! {
    ALL: IndexedCoordinates, reply => &reply.coordinates;
    DEFAULT_SEGMENT: IndexedCoordinates, reply => segment(reply, true);
    OTHER_SEGMENT: IndexedCoordinates, reply => segment(reply, false);
}

/// Returns the rows of the default segment, or of all named ones. Tribune has no named segments,
/// but external rows may.
fn segment(reply: &IndexedCoordinates, default: bool) -> Vec<&NodeCoordinate> {
    reply.coordinates.iter().filter(|row| row.segment.is_empty() == default).collect()
}

fn require_enabled(call: &Call<'_>) -> Result<()> {
    if call.config().disable_coordinates {
        return Err(Error::with_status(401, "Coordinate support disabled"));
    }
    Ok(())
}

async fn datacenters(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_enabled(call)?;
    let maps = call.agent.call::<CoordinateListDatacenters>(DcRequest::default()).await?;
    call.json(&maps)
}

async fn nodes(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_enabled(call)?;
    let request = DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() };
    let encodings = match call.params.get("segment") {
        None => &ALL,
        Some("") => &DEFAULT_SEGMENT,
        Some(_) => &OTHER_SEGMENT,
    };
    let response = call.fetch::<CoordinateListNodes>(request, encodings).await?;
    Ok(ApiResponse::encoded(response.body))
}

async fn node(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_enabled(call)?;
    let request = NodeRequest {
        datacenter: call.datacenter(),
        node: call.argument("Missing node name")?.to_owned(),
        query: call.read_options(),
        ..NodeRequest::default()
    };
    let response = call.read::<CoordinateNode>(request, &ALL).await?;
    if response.status == StatusCode::NOT_FOUND {
        call.clear_meta();
    }
    Ok(response)
}

async fn update(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_enabled(call)?;
    let mut request: CoordinateUpdateRequest = call.decode(&FieldType::Object(&COORDINATE_UPDATE)).await?;
    if !call.params.datacenter().is_empty() {
        request.datacenter = call.datacenter();
    }
    request.token = call.token();
    call.agent.call::<CoordinateUpdate>(request).await?;
    Ok(ApiResponse::empty_ok())
}
