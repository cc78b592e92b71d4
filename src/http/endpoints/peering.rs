//! `/v1/peering` and `/v1/peerings`: cluster peering (`spec/mesh.md` 16.1).

use crate::call::{Call, record_decode_limit};
use crate::decode::bodies::{PEERING_ESTABLISH, PEERING_TOKEN};
use crate::decode::decode;
use crate::decode::shape::{FieldType, Shape};
use crate::encodings::encodings;
use crate::middleware::upload::BODY_LIMIT;
use crate::openapi::operation::{BLOCKING, DATACENTER, Operation, Param, SERVER_READ};
use crate::response::ApiResponse;
use crate::routes::{NS, READ, routes};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use tribune_codec::go_quote;
use tribune_messages::mesh::IndexedMeshPeers;
use tribune_messages::requests::DcRequest;
use tribune_peering::Remote;
use tribune_peering::requests::*;
use tribune_rpc::method::{InternalMeshPeers, PeeringDelete, PeeringEstablish, PeeringGenerateToken, PeeringList};
use tribune_server::REJECTED_TOKEN_PREFIX;
use tribune_types::{Error, ErrorKind, Index, Result, Timestamp};

routes! {
    "/v1/peering/token" "POST" token, NS;
    "/v1/peering/establish" "POST" establish, NS;
    "/v1/peering/" "GET,DELETE" peering, READ | NS;
    "/v1/peerings" "GET" peerings, READ | NS;
    "/v1/internal/peers" "GET" for_proxies, READ | NS;
}

const NAME: Param = Param::path("name", "The local name of the peer.");

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::post("/v1/peering/token", "Generate a peering token")
        .description("The other cluster passes the token to `/v1/peering/establish`.")
        .acls("`peering:write`")
        .supports(DATACENTER)
        .json(
            "PeeringTokenRequest",
            &PEERING_TOKEN,
            "`PeerName` is required. `ServerExternalAddresses` replaces the servers' own addresses \
             in the token.",
        )
        .returns("An object with the `PeeringToken`."),
    Operation::post("/v1/peering/establish", "Establish a peering")
        .acls("`peering:write`")
        .supports(DATACENTER)
        .json("PeeringEstablishRequest", &PEERING_ESTABLISH, "`PeerName` and `PeeringToken` are required.")
        .returns("An empty object.")
        .statuses(&[(403, "The other cluster rejected the peering token, or the caller lacks permission.")]),
    Operation::get("/v1/peerings", "List peerings")
        .description("The leader always serves this read.")
        .acls("`peering:read`")
        .supports(DATACENTER | BLOCKING)
        .returns("An array of peerings."),
    Operation::get("/v1/peering/{name}", "Read a peering")
        .description("The leader always serves this read.")
        .acls("`peering:read`")
        .supports(DATACENTER | BLOCKING)
        .params(&[NAME])
        .returns(
            "An object with `ID`, `Name`, `State`, `PeerServerAddresses`, `StreamStatus` and \
             `Remote`.",
        )
        .statuses(&[(404, "The peering does not exist.")]),
    Operation::delete("/v1/peering/{name}", "Delete a peering")
        .description("Marks the peering for deletion. The leader then removes the imported data.")
        .acls("`peering:write`")
        .supports(DATACENTER)
        .params(&[NAME]),
    Operation::get("/v1/internal/peers", "List the trust bundles of peers")
        .description("The built-in proxy uses this internal endpoint. Consul does not have it.")
        .acls("`service:write` on any service; results are filtered")
        .supports(SERVER_READ)
        .returns("An array of peers with `Name`, `TrustDomain` and their root certificates."),
];

encodings! {
    ALL: IndexedPeerings, reply => reply.peerings.iter().map(PeeringView::new).collect::<Vec<_>>();
    SINGLE_PEERING: IndexedPeerings, reply => reply.peerings.first().map(PeeringView::new);
    PROXIES: IndexedMeshPeers, reply => &reply.peers;
}

/// The API representation of a peering.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PeeringView<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    meta: &'a BTreeMap<String, String>,
    state: &'static str,
    #[serde(rename = "PeerID", skip_serializing_if = "str::is_empty")]
    peer_id: &'a str,
    #[serde(rename = "PeerCAPems", skip_serializing_if = "<[_]>::is_empty")]
    peer_ca_pems: &'a [String],
    #[serde(skip_serializing_if = "str::is_empty")]
    peer_server_name: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    peer_server_addresses: &'a [String],
    stream_status: StreamView<'a>,
    create_index: Index,
    modify_index: Index,
    remote: RemoteView<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct StreamView<'a> {
    imported_services: Option<&'a [String]>,
    exported_services: Option<&'a [String]>,
    last_heartbeat: Option<Timestamp>,
    last_receive: Option<Timestamp>,
    last_send: Option<Timestamp>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct RemoteView<'a> {
    partition: &'a str,
    datacenter: &'a str,
}

impl<'a> PeeringView<'a> {
    fn new(info: &'a PeeringInfo) -> PeeringView<'a> {
        let (row, stream) = (&*info.peering, &info.stream);
        let non_empty = |names: &'a Vec<String>| Some(names.as_slice()).filter(|names| !names.is_empty());
        PeeringView {
            id: &row.id,
            name: &row.name,
            deleted_at: row.deleted_at.map(|at| Timestamp::from_unix(at.seconds)),
            meta: &row.meta,
            state: row.state().name(),
            peer_id: &row.peer_id,
            peer_ca_pems: &row.peer_ca_pems,
            peer_server_name: &row.peer_server_name,
            peer_server_addresses: row.addresses(),
            stream_status: StreamView {
                imported_services: non_empty(&stream.imported_services),
                exported_services: non_empty(&stream.exported_services),
                last_heartbeat: stream.last_heartbeat,
                last_receive: stream.last_receive,
                last_send: stream.last_send,
            },
            create_index: row.create_index,
            modify_index: row.modify_index,
            remote: row.remote.as_ref().map_or_else(RemoteView::default, |Remote { partition, datacenter }| {
                RemoteView { partition, datacenter }
            }),
        }
    }
}

async fn body<T: DeserializeOwned + Default>(call: &mut Call<'_>, shape: &'static Shape) -> Result<T> {
    let body = call.bytes(BODY_LIMIT).await?;
    let decoded = decode(&body, &FieldType::Object(shape));
    decoded.map_err(|reason| Error::bad_request(format!("Body decoding failed: {}", record_decode_limit(reason))))
}

async fn token(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request: GenerateTokenRequest = body(call, &PEERING_TOKEN).await?;
    if request.peer_name.is_empty() {
        return Err(Error::bad_request("PeerName is required in the payload when generating a new peering token."));
    }
    let request = GenerateTokenRequest { datacenter: call.datacenter(), token: call.token(), ..request };
    call.json(&call.agent.call::<PeeringGenerateToken>(request).await?)
}

async fn establish(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request: EstablishRequest = body(call, &PEERING_ESTABLISH).await?;
    for (value, name) in [(&request.peer_name, "PeerName"), (&request.peering_token, "PeeringToken")] {
        if value.is_empty() {
            let text = format!("{name} is required in the payload when establishing a peering.");
            return Err(Error::bad_request(text));
        }
    }
    let request = EstablishRequest { datacenter: call.datacenter(), token: call.token(), ..request };
    call.agent.call::<PeeringEstablish>(request).await.map_err(|error| match error.root_message() {
        // Errors from the leader carry only a message, so match on that.
        text if text.starts_with(REJECTED_TOKEN_PREFIX) => Error::with_status(403, text),
        _ => error,
    })?;
    call.json(&serde_json::json!({}))
}

fn query(call: &Call<'_>, name: &str) -> PeeringQuery {
    let mut query = call.read_options();
    // Only the leader knows the state of the peering streams.
    query.allow_stale = false;
    PeeringQuery { datacenter: call.datacenter(), name: name.to_owned(), query }
}

async fn peering(call: &mut Call<'_>) -> Result<ApiResponse> {
    let name = call.argument("Must specify a name to fetch.")?.to_owned();
    if call.method() == "DELETE" {
        let request = DeletePeeringRequest { datacenter: call.datacenter(), name, token: call.token() };
        call.agent.call::<PeeringDelete>(request).await?;
        return Ok(ApiResponse::empty_ok());
    }
    let response = call.fetch::<PeeringList>(query(call, &name), &SINGLE_PEERING).await?;
    if response.not_found {
        call.clear_meta();
        return Err(Error::not_found(format!("Peering not found for {}", go_quote(&name))));
    }
    Ok(ApiResponse::encoded(response.body))
}

async fn peerings(call: &mut Call<'_>) -> Result<ApiResponse> {
    let response = call.fetch::<PeeringList>(query(call, ""), &ALL).await?;
    Ok(ApiResponse::encoded(response.body))
}

/// Returns the peers that proxies accept traffic from, and their trust roots. Consul has no such
/// endpoint.
async fn for_proxies(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() };
    match call.read::<InternalMeshPeers>(request, &PROXIES).await {
        // Consul servers do not have this RPC.
        Err(error) if error.is(ErrorKind::UnknownMethod) => call.json(&[(); 0]),
        response => response,
    }
}
