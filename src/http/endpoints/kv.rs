//! `/v1/kv` (`spec/http-api.md` 3.7).

use crate::call::Call;
use crate::encodings::{Encodings, encodings};
use crate::json::Style;
use crate::openapi::operation::{DATACENTER, Operation, Param, SERVER_READ};
use crate::params::parse_uint;
use crate::response::{ApiResponse, PLAIN};
use crate::routes::{NAMES, NS, READ, VERBATIM, routes};
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use percent_encoding::percent_decode_str;
use tribune_acl::{Access, Resource};
use tribune_messages::requests::{IndexedDirEntries, IndexedKeyList, KeyListRequest, KeyRequest, KeySearchRequest};
use tribune_rpc::method::{KvsApply, KvsGet, KvsList, KvsListKeys, KvsSearchKeys};
use tribune_server::Encoding;
use tribune_telemetry::limits;
use tribune_types::bounds::VALUE_BYTES;
use tribune_types::{Blob, DirEntry, Error, KvOp, KvRequest, Result};

routes! {
    "/v1/kv/" "GET,PUT,DELETE" kv, READ | NS | VERBATIM | NAMES;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/kv/{key}", "Read or list keys")
        .acls(
            "`key:read`; lists are filtered, and need `key:list` on the prefix if \
             `acl.enable_key_list_policy` is set",
        )
        .supports(SERVER_READ)
        .params(&[
            Param::path(
                "key",
                "The key, or with `recurse` or `keys` a prefix, which may be empty. It may contain \
                 slashes.",
            ),
            Param::flag("recurse", "Returns all entries under the prefix."),
            Param::flag("raw", "Returns the value without JSON or base64. Ignored with `recurse` and `keys`."),
            Param::flag("keys", "Returns only the names of the keys under the prefix."),
            Param::string("separator", "With `keys`, lists names only up to the first separator after the prefix."),
            Param::string(
                "contains",
                "With `keys`, searches for names that contain all of these words, ignoring case. \
                 Returns at most 1000 keys. Consul does not have this parameter.",
            ),
        ])
        .returns(
            "An array of entries with `Key`, `Value` in base64, `Flags`, `Session`, `LockIndex`, \
             `CreateIndex` and `ModifyIndex`. With `keys`, an array of strings. With `raw`, the \
             value itself.",
        )
        .statuses(&[(404, "No key matches. The response has an index, so a client can block until one exists.")]),
    Operation::put("/v1/kv/{key}", "Write a key")
        .description("`cas`, `acquire` and `release` are mutually exclusive.")
        .acls("`key:write` on the key")
        .supports(DATACENTER)
        .params(&[
            Param::path("key", "The key. It may contain slashes."),
            Param::integer("flags", "An unsigned 64-bit number to store with the value."),
            Param::integer(
                "cas",
                "Check-and-set: writes only if this is the key's `ModifyIndex`. 0 writes only if \
                 the key does not exist.",
            ),
            Param::string("acquire", "Writes only if this session can lock the key or already holds the lock."),
            Param::string("release", "Writes only if this session holds the lock, and releases it."),
        ])
        .binary("The value, stored as it is.")
        .body_is_optional()
        .returns("`true`, or `false` if `cas`, `acquire` or `release` failed.")
        .statuses(&[(413, "The value is larger than `limits.kv_max_value_size`.")]),
    Operation::delete("/v1/kv/{key}", "Delete keys")
        .acls("`key:write` on the key, or with `recurse` on everything under the prefix")
        .supports(DATACENTER)
        .params(&[
            Param::path("key", "The key, or with `recurse` a prefix, which may be empty. It may contain slashes."),
            Param::flag("recurse", "Deletes all keys under the prefix."),
            Param::integer(
                "cas",
                "Deletes only if this is the key's `ModifyIndex`. Cannot be combined with `recurse`.",
            ),
        ])
        .returns("`true`, even if the key did not exist, or `false` if `cas` failed."),
];

encodings! {
    ENTRIES: IndexedDirEntries, reply => &reply.entries;
    KEYS: IndexedKeyList, reply => &reply.keys;
}

/// The raw value, sharing its bytes with the state store.
static RAW: Encodings<IndexedDirEntries> = {
    const FORM: Encoding<IndexedDirEntries> = Encoding { name: "RAW", encode: raw };
    Encodings { forms: [FORM; 6] }
};

fn raw(reply: &IndexedDirEntries) -> Result<Bytes> {
    let entry = reply.entries.as_ref().and_then(|entries| entries.first());
    Ok(entry.map(|entry| entry.value.0.clone()).unwrap_or_default())
}

async fn kv(call: &mut Call<'_>) -> Result<ApiResponse> {
    // Keys are strings. Invalid UTF-8 would collapse to U+FFFD, making distinct keys overwrite each
    // other.
    if percent_decode_str(call.parts.uri.path()).decode_utf8().is_err() {
        return Err(Error::bad_request("Invalid key name: not valid UTF-8"));
    }
    let lists_names = call.method() == "GET" && call.params.has("keys");
    if call.params.has("contains") && !lists_names {
        // Ignoring the parameter would read, write or delete more keys than the client intends.
        return Err(Error::bad_request("Invalid contains: it can only be used with ?keys"));
    }
    match call.method() {
        "GET" if lists_names => keys(call).await,
        "GET" => get(call).await,
        // Boxed so that these do not enlarge the future of every blocking query.
        "PUT" => Box::pin(put(call)).await,
        _ => Box::pin(delete(call)).await,
    }
}

/// Returns the key of a single-key request.
fn key(call: &Call<'_>) -> Result<String> {
    call.argument("Missing key name").map(str::to_owned)
}

async fn get(call: &mut Call<'_>) -> Result<ApiResponse> {
    let recurse = call.params.has("recurse");
    let raw = !recurse && call.params.has("raw");
    let key = if recurse { call.rest.to_owned() } else { key(call)? };
    let request = KeyRequest { datacenter: call.datacenter(), key, query: call.read_options() };
    if recurse {
        return call.read::<KvsList>(request, &ENTRIES).await;
    }
    let encodings = if raw { &RAW } else { &ENTRIES };
    let mut response = call.read::<KvsGet>(request, encodings).await?;
    if raw && response.status == StatusCode::OK {
        response.content_type = Some(PLAIN);
        call.headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        call.headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    }
    Ok(response)
}

async fn keys(call: &mut Call<'_>) -> Result<ApiResponse> {
    let separator = call.params.get("separator").or_else(|| call.params.get("seperator"));
    let separator = separator.unwrap_or("").to_owned();
    let (datacenter, prefix, query) = (call.datacenter(), call.rest.to_owned(), call.read_options());
    let response = match call.params.get("contains") {
        Some(contains) => {
            let request = KeySearchRequest { datacenter, prefix, contains: contains.to_owned(), separator, query };
            // Servers validate this too, but their errors carry no HTTP status.
            request.terms()?;
            call.fetch::<KvsSearchKeys>(request, &KEYS).await?
        }
        None => {
            let request = KeyListRequest { datacenter, prefix, seperator: separator, query };
            call.fetch::<KvsListKeys>(request, &KEYS).await?
        }
    };
    if response.not_found && !call.rest.is_empty() {
        return Ok(ApiResponse::empty(StatusCode::NOT_FOUND));
    }
    Ok(ApiResponse::encoded(response.body))
}

/// Lists a KV directory for the web UI from key names alone, without lock information.
pub(crate) async fn list_directory(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = KeyListRequest {
        datacenter: call.datacenter(),
        prefix: call.rest.to_owned(),
        seperator: "/".to_owned(),
        query: call.read_options(),
    };
    let reply = if call.params.has("session") {
        IndexedKeyList::default()
    } else {
        call.agent.call::<KvsListKeys>(request).await?
    };
    call.set_meta(&reply.meta);
    let is_directory = |key: &str| key.ends_with('/') && key != call.rest;
    let describe_key = |key: &String| serde_json::json!({ "Key": key, "Count": usize::from(is_directory(key)) });
    call.json(&reply.keys.iter().map(describe_key).collect::<Vec<_>>())
}

/// Rejects a request that has more than one of these parameters.
fn reject_conflict(call: &Call<'_>, flags: &[&str]) -> Result<()> {
    if flags.iter().filter(|flag| call.params.has(flag)).count() <= 1 {
        return Ok(());
    }
    Err(Error::bad_request(format!("Conflicting flags: {}\n", call.params.encode())))
}

/// Returns the 413 error for a body over the limit, with its `length` if known.
pub fn too_large(length: Option<u64>, limit: u64, setting: &str) -> Error {
    if setting == "kv_max_value_size" {
        limits::KV_VALUE.exceeded()
    } else {
        limits::TXN_BYTES.exceeded()
    }
    let length = length.map_or_else(String::new, |length| format!("({length} bytes)"));
    Error::with_status(
        413,
        format!(
            "Request body{length} too large, max size: {limit} bytes. \
             See https://developer.hashicorp.com/docs/agent/config/config-files#{setting}."
        ),
    )
}

async fn put(call: &mut Call<'_>) -> Result<ApiResponse> {
    let key = key(call)?;
    reject_conflict(call, &["cas", "acquire", "release"])?;
    let mut entry = DirEntry { key, ..DirEntry::default() };
    let mut op = KvOp::Set;
    if let Some(flags) = call.params.get("flags") {
        entry.flags = parse_uint(flags)?;
    }
    if let Some(index) = call.params.get("cas") {
        entry.modify_index = parse_uint(index)?;
        op = KvOp::Cas;
    }
    for (param, lock) in [("acquire", KvOp::Lock), ("release", KvOp::Unlock)] {
        if let Some(session) = call.params.get(param) {
            entry.session = session.to_owned();
            op = lock;
        }
    }
    let limit = call.config().limits.kv_max_value_size.min(VALUE_BYTES as u64);
    if let Some(length) = call.content_length().filter(|length| *length > limit) {
        return Err(too_large(Some(length), limit, "kv_max_value_size"));
    }
    if call.is_large() && call.datacenter().is_empty() && call.config().server {
        // Authorize before reading a large body. Only on servers, since a client agent's ACL cache
        // may be stale.
        call.require(Resource::Key, Access::Write, &entry.key).await?;
    }
    let value = call.bytes(limit as usize).await;
    entry.value = Blob(value.map_err(|error| match error.status {
        Some(413) => too_large(None, limit, "kv_max_value_size"),
        _ => error,
    })?);
    let applied = apply(call, op, entry).await?;
    boolean(call, op == KvOp::Set || applied)
}

async fn delete(call: &mut Call<'_>) -> Result<ApiResponse> {
    reject_conflict(call, &["recurse", "cas"])?;
    let recurse = call.params.has("recurse");
    let key = if recurse { call.rest.to_owned() } else { key(call)? };
    let mut entry = DirEntry { key, ..DirEntry::default() };
    let mut op = if recurse { KvOp::DeleteTree } else { KvOp::Delete };
    if let Some(index) = call.params.get("cas") {
        entry.modify_index = parse_uint(index)?;
        op = KvOp::DeleteCas;
    }
    let applied = apply(call, op, entry).await?;
    boolean(call, op != KvOp::DeleteCas || applied)
}

async fn apply(call: &Call<'_>, op: KvOp, dir_ent: DirEntry) -> Result<bool> {
    let request = KvRequest { datacenter: call.datacenter(), op, dir_ent, token: call.token() };
    call.agent.call::<KvsApply>(request).await
}

/// Responds with `true` or `false` without running the JSON encoder.
fn boolean(call: &Call<'_>, value: bool) -> Result<ApiResponse> {
    let text: &'static str = match (value, call.style) {
        (true, Style::Pretty) => "true\n",
        (false, Style::Pretty) => "false\n",
        (true, _) => "true",
        (false, _) => "false",
    };
    Ok(ApiResponse::encoded(Bytes::from_static(text.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn a_raw_value_is_the_stored_bytes_themselves() {
        let value = Bytes::from_static(b"some stored bytes");
        let entry = DirEntry { value: Blob(value.clone()), ..DirEntry::default() };
        let reply = IndexedDirEntries { entries: Some(vec![Arc::new(entry)]), ..IndexedDirEntries::default() };
        let body = raw(&reply).expect("always");
        assert_eq!(body.as_ptr(), value.as_ptr());
        assert!(raw(&IndexedDirEntries::default()).expect("always").is_empty());
    }

    #[test]
    fn too_large_error_names_the_limit_and_the_setting() {
        let error = too_large(Some(600_000), 524_288, "kv_max_value_size");
        assert_eq!(error.status, Some(413));
        assert_eq!(
            error.message,
            "Request body(600000 bytes) too large, max size: 524288 bytes. \
             See https://developer.hashicorp.com/docs/agent/config/config-files#kv_max_value_size."
        );
        assert!(
            too_large(None, 1, "txn_max_req_len").message.starts_with("Request body too large, max size: 1 bytes.")
        );
    }
}
