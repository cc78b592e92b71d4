//! `/v1/config` (`spec/mesh.md` 1).

use crate::call::{Call, record_decode_limit};
use crate::decode::bodies::plain;
use crate::decode::decode;
use crate::decode::shape::{FieldType, Shape, TEXT_MAP, field};
use crate::encodings::encodings;
use crate::middleware::upload::BODY_LIMIT;
use crate::openapi::operation::{DATACENTER, FILTERING, Operation, Param, SERVER_READ};
use crate::params::parse_uint;
use crate::response::ApiResponse;
use crate::routes::{FILTER, NS, READ, routes};
use serde_json::{Map, Value, json};
use tribune_codec::go_quote;
use tribune_mesh::wire::*;
use tribune_mesh::{ConfigEntry, Kind};
use tribune_messages::mesh::{ConfigEntryQuery, ResolvedExports};
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::{
    ConfigEntryApply, ConfigEntryDelete, ConfigEntryGet, ConfigEntryList, ConfigEntryResolvedExports,
};
use tribune_server::{check_entry_write, run_offloaded};
use tribune_types::{Error, Result};

routes! {
    "/v1/config" "PUT" write, NS;
    "/v1/config/" "GET,DELETE" entries, READ | FILTER | NS;
    "/v1/exported-services" "GET" exports, READ | NS;
}

/// The fields that all kinds share. Only the API reference uses this: `ConfigEntry::read` decodes
/// the body.
static COMMON_FIELDS: Shape = plain(
    "ConfigEntry",
    "structs.ConfigEntry",
    &[&[field("Kind", FieldType::Text), field("Name", FieldType::Text), field("Meta", TEXT_MAP)]],
);

const KIND: Param = Param::path("kind", "The kind of config entry, such as `service-defaults`.");
const NAME: Param = Param::path("name", "The name of the config entry.");
const READ_ENTRY: &str = "`service:read` for the entries of a service or a gateway; \
                          `intention:read` for `service-intentions`; any token for \
                          `proxy-defaults` and `mesh`; `mesh:read` for all other kinds";
const WRITE_ENTRY: &str = "`service:write` for service defaults, routers, splitters and resolvers, \
                           and `service:read` on the services that they route to; \
                           `intention:write` for `service-intentions`; `mesh:write` for all other \
                           kinds";

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::put("/v1/config", "Write a config entry")
        .acls(WRITE_ENTRY)
        .supports(DATACENTER)
        .params(&[Param::integer(
            "cas",
            "Writes only if this is the entry's `ModifyIndex`. 0 writes only if the entry does not exist.",
        )])
        .json(
            "ConfigEntry",
            &COMMON_FIELDS,
            "Replaces the whole entry. The other fields depend on `Kind` and are the same as in Consul.",
        )
        .returns("`true`, or `false` if `cas` failed."),
    Operation::get("/v1/config/{kind}", "List config entries")
        .description("Filtering is supported only for `service-defaults`.")
        .acls(READ_ENTRY)
        .supports(SERVER_READ | FILTERING)
        .params(&[KIND])
        .returns("An array of the config entries that the token may read."),
    Operation::get("/v1/config/{kind}/{name}", "Read a config entry")
        .acls(READ_ENTRY)
        .supports(SERVER_READ)
        .params(&[KIND, NAME])
        .returns("The config entry.")
        .statuses(&[(404, "The entry does not exist.")]),
    Operation::delete("/v1/config/{kind}/{name}", "Delete a config entry")
        .acls(WRITE_ENTRY)
        .supports(DATACENTER)
        .params(&[KIND, NAME, Param::integer("cas", "Deletes only if this is the entry's `ModifyIndex`.")])
        .returns("An empty object, or with `cas` a boolean that reports whether the entry was deleted."),
    Operation::get("/v1/exported-services", "List exported services")
        .description("Resolves the wildcards of the `exported-services` config entry.")
        .acls("`mesh:read`")
        .supports(SERVER_READ)
        .returns("An array of objects with `Service` and `Consumers`."),
];

encodings! {
    ENTRY: ConfigEntryResponse, reply => &reply.entry;
    ENTRIES: IndexedConfigEntries, reply => &reply.entries;
    EXPORTS: ResolvedExports, reply => &reply.services;
}

/// Builds the write request, and returns whether it is a check-and-set.
fn request(call: &Call<'_>, mut entry: ConfigEntry, ops: [ConfigEntryOp; 2]) -> Result<(ConfigEntryRequest, bool)> {
    let index = call.params.get("cas").filter(|index| !index.is_empty()).map(parse_uint).transpose()?;
    if let Some(index) = index {
        entry.set_indexes(0, index);
    }
    let op = ops[usize::from(index.is_some())];
    let request =
        ConfigEntryRequest { op, datacenter: call.datacenter(), entry, token: call.token(), checked_at: None };
    Ok((request, index.is_some()))
}

/// Bodies above this size are authorized before they are converted to an entry. The leader
/// authorizes every write again.
const LARGE_BODY_BYTES: usize = 16 << 10;

/// Checks that the caller may write an entry of this kind and name. The policies of the primary
/// datacenter decide, and they can be scoped to it, so agents in other datacenters leave the
/// decision to its leader.
async fn authorize(call: &Call<'_>, entry: &ConfigEntry) -> Result<()> {
    let config = call.config();
    let is_local = |datacenter: &str| datacenter.is_empty() || datacenter == config.datacenter;
    if !is_local(&config.primary_datacenter) || !is_local(&call.datacenter()) {
        return Ok(());
    }
    check_entry_write(&call.authorizer().await?, entry)
}

async fn write(call: &mut Call<'_>) -> Result<ApiResponse> {
    let body = call.bytes(BODY_LIMIT).await?;
    let invalid = |reason: String| Error::bad_request(format!("Request decoding failed: {reason}"));
    let raw: Map<String, Value> = decode(&body, &FieldType::AnyMap).map_err(record_decode_limit).map_err(invalid)?;
    let read = |raw| ConfigEntry::read(Value::Object(raw)).map_err(|error| invalid(error.to_string()));
    let entry = if body.len() > LARGE_BODY_BYTES {
        let is_identity = |key: &str| key.eq_ignore_ascii_case("kind") || key.eq_ignore_ascii_case("name");
        let identity = raw.iter().filter(|(key, _)| is_identity(key)).map(|(key, value)| (key.clone(), value.clone()));
        authorize(call, &read(identity.collect())?).await?;
        run_offloaded(|| read(raw)).await?
    } else {
        read(raw)?
    };
    let (request, _) = request(call, entry, [ConfigEntryOp::Upsert, ConfigEntryOp::UpsertCas])?;
    let applied = call.agent.call::<ConfigEntryApply>(request).await?;
    call.json(&applied)
}

async fn entries(call: &mut Call<'_>) -> Result<ApiResponse> {
    match (call.method(), call.rest.split_once('/')) {
        ("GET", Some((kind, name))) => read(call, kind, name).await,
        ("GET", None) => list(call).await,
        (_, Some((kind, name))) => delete(call, kind, name).await,
        (_, None) => Err(Error::not_found("Must provide both a kind and name to delete")),
    }
}

fn query(call: &Call<'_>, kind: &str, name: &str) -> ConfigEntryQuery {
    ConfigEntryQuery {
        datacenter: call.datacenter(),
        kind: kind.to_owned(),
        name: name.to_owned(),
        query: call.read_options(),
    }
}

async fn read(call: &mut Call<'_>, kind: &str, name: &str) -> Result<ApiResponse> {
    let response = call.fetch::<ConfigEntryGet>(query(call, kind, name), &ENTRY).await?;
    if response.not_found {
        let (kind, name) = (go_quote(kind), go_quote(name));
        return Err(Error::not_found(format!("Config entry not found for {kind} / {name}")));
    }
    Ok(ApiResponse::encoded(response.body))
}

async fn list(call: &mut Call<'_>) -> Result<ApiResponse> {
    let response = call.fetch::<ConfigEntryList>(query(call, call.rest, ""), &ENTRIES).await?;
    Ok(ApiResponse::encoded(response.body))
}

async fn delete(call: &Call<'_>, kind: &str, name: &str) -> Result<ApiResponse> {
    let mut entry = Kind::parse(kind).map_err(|error| Error::bad_request(error.to_string()))?.empty();
    entry.set_name(name);
    let (request, is_cas) = request(call, entry, [ConfigEntryOp::Delete, ConfigEntryOp::DeleteCas])?;
    let reply = call.agent.call::<ConfigEntryDelete>(request).await?;
    // Only check-and-set deletes report their outcome.
    if is_cas { call.json(&reply.deleted) } else { call.json(&json!({})) }
}

/// Lists the services exported to other clusters.
async fn exports(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() };
    let response = call.fetch::<ConfigEntryResolvedExports>(request, &EXPORTS).await?;
    Ok(ApiResponse::encoded(response.body))
}
