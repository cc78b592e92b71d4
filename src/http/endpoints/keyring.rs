//! `/v1/operator/keyring` (`spec/http-api.md` 3.14): the gossip keys of all pools.

use crate::call::Call;
use crate::decode::bodies::KEYRING;
use crate::decode::shape::{FieldType, go_quote};
use crate::openapi::operation::{Operation, Param};
use crate::params::parse_bool;
use crate::response::ApiResponse;
use crate::routes::routes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tribune_messages::cluster::{KeyringRequest, KeyringResponse};
use tribune_rpc::method::InternalKeyringOperation;
use tribune_types::{Error, QueryOptions, Result, StringMap, validate};

routes! {
    "/v1/operator/keyring" "GET,POST,PUT,DELETE" keyring;
}

const RELAY_FACTOR: Param = Param::integer(
    "relay-factor",
    "The number of other members, from 0 to 5, through which each member also relays its response.",
);

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/operator/keyring", "List gossip encryption keys")
        .acls("`keyring:read`")
        .params(&[RELAY_FACTOR, Param::boolean("local-only", "Queries only the LAN pool of the local datacenter.")])
        .returns(
            "An array with one object per gossip pool: `WAN`, `Datacenter`, `NumNodes`, and `Keys` \
             and `PrimaryKeys`, which map each key to the number of members that have it.",
        ),
    Operation::post("/v1/operator/keyring", "Install a gossip encryption key")
        .description("Adds the key to every member of all pools.")
        .acls("`keyring:write`")
        .params(&[RELAY_FACTOR])
        .json("KeyringRequest", &KEYRING, "`Key` is the key in base64."),
    Operation::put("/v1/operator/keyring", "Change the primary gossip encryption key")
        .description("Members encrypt with the primary key. It must already be installed.")
        .acls("`keyring:write`")
        .params(&[RELAY_FACTOR])
        .json("KeyringRequest", &KEYRING, "`Key` is the key in base64."),
    Operation::delete("/v1/operator/keyring", "Remove a gossip encryption key")
        .description("The primary key cannot be removed.")
        .acls("`keyring:write`")
        .params(&[RELAY_FACTOR])
        .json("KeyringRequest", &KEYRING, "`Key` is the key in base64."),
];

/// Maximum number of members that relay a response.
const MAX_RELAY: i64 = 5;

/// The body of a keyring change.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Body {
    key: String,
    token: String,
    relay_factor: u8,
}

/// The API representation of one pool's response.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct KeyringView<'a> {
    #[serde(rename = "WAN")]
    wan: bool,
    datacenter: &'a str,
    segment: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    partition: &'a str,
    #[serde(skip_serializing_if = "is_empty")]
    messages: &'a StringMap,
    keys: &'a BTreeMap<String, i64>,
    primary_keys: &'a BTreeMap<String, i64>,
    num_nodes: i64,
    #[serde(skip_serializing_if = "str::is_empty")]
    error: &'a str,
}

fn is_empty(messages: &&StringMap) -> bool {
    messages.as_ref().is_none_or(BTreeMap::is_empty)
}

fn to_view(response: &KeyringResponse) -> KeyringView<'_> {
    KeyringView {
        wan: response.wan,
        datacenter: &response.datacenter,
        segment: &response.segment,
        partition: &response.partition,
        messages: &response.messages,
        keys: &response.keys,
        primary_keys: &response.primary_keys,
        num_nodes: response.num_nodes,
        error: &response.error,
    }
}

/// Combines the failures of all pools into one error.
fn check_responses(responses: &[KeyringResponse]) -> Result<()> {
    let mut errors = Vec::new();
    for response in responses.iter().filter(|response| !response.error.is_empty()) {
        let pool = if response.wan { "WAN".to_owned() } else { format!("{} (LAN)", response.datacenter) };
        let segment =
            if response.segment.is_empty() { String::new() } else { format!(" [segment: {}]", response.segment) };
        errors.push(format!("{pool}{segment} error: {}", response.error));
        errors.extend(response.messages.iter().flatten().map(|(node, message)| format!("{node}: {message}")));
    }
    validate::error_list(&errors).map_or(Ok(()), |text| Err(Error::new(text)))
}

/// Parses `?relay-factor=`, falling back to the body's value.
fn relay_factor(text: &str, fallback: u8) -> Result<u8> {
    if text.is_empty() {
        return Ok(fallback);
    }
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let reason = match digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        true => Some("invalid syntax"),
        false => text.parse::<i64>().is_err().then_some("value out of range"),
    };
    if let Some(reason) = reason {
        let text = format!("Error parsing relay factor: strconv.Atoi: parsing {}: {reason}", go_quote(text));
        return Err(Error::bad_request(text));
    }
    let number: i64 = text.parse().unwrap_or(-1);
    match u8::try_from(number) {
        Ok(factor) if number <= MAX_RELAY => Ok(factor),
        _ => {
            let text = format!("Invalid relay-factor: Relay factor must be in range: [0, {MAX_RELAY}]");
            Err(Error::bad_request(text))
        }
    }
}

/// Parses `?local-only=`, which is valid only for list requests.
fn local_only(text: &str, is_list: bool) -> Result<bool> {
    if text.is_empty() {
        return Ok(false);
    }
    let Some(local) = parse_bool(text) else {
        let reason = format!("strconv.ParseBool: parsing {}: invalid syntax", go_quote(text));
        return Err(Error::bad_request(format!("Error parsing local-only: {reason}")));
    };
    if local && !is_list {
        let text = "Invalid use of local-only: local-only can only be set for list requests";
        return Err(Error::bad_request(text));
    }
    Ok(local)
}

async fn keyring(call: &mut Call<'_>) -> Result<ApiResponse> {
    let operation = match call.method() {
        "POST" => "install",
        "PUT" => "use",
        "DELETE" => "remove",
        _ => "list",
    };
    let is_list = operation == "list";
    let body: Body = if is_list { Body::default() } else { call.decode(&FieldType::Object(&KEYRING)).await? };
    let request = KeyringRequest {
        operation: operation.to_owned(),
        key: body.key,
        local_only: local_only(call.params.text("local-only"), is_list)?,
        relay_factor: relay_factor(call.params.text("relay-factor"), body.relay_factor)?,
        query: QueryOptions {
            token: Some(call.token()).filter(|token| !token.is_empty()).unwrap_or(body.token),
            allow_stale: is_list,
            ..QueryOptions::default()
        },
        ..KeyringRequest::default()
    };
    let reply = call.agent.call::<InternalKeyringOperation>(request).await?;
    check_responses(&reply.responses)?;
    if is_list {
        call.json(&reply.responses.iter().map(to_view).collect::<Vec<_>>())
    } else {
        Ok(ApiResponse::empty_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameter_errors_match_consul() {
        for (text, expected) in [
            ("", Ok(3)),
            ("5", Ok(5)),
            ("+2", Ok(2)),
            ("6", Err("Invalid relay-factor: Relay factor must be in range: [0, 5]")),
            ("-1", Err("Invalid relay-factor: Relay factor must be in range: [0, 5]")),
            ("x", Err("Error parsing relay factor: strconv.Atoi: parsing \"x\": invalid syntax")),
        ] {
            assert_eq!(relay_factor(text, 3), expected.map_err(Error::bad_request), "{text}");
        }
        for (text, is_list, expected) in [
            ("", false, Ok(false)),
            ("true", true, Ok(true)),
            ("false", false, Ok(false)),
            ("1", false, Err("Invalid use of local-only: local-only can only be set for list requests")),
            ("x", true, Err("Error parsing local-only: strconv.ParseBool: parsing \"x\": invalid syntax")),
        ] {
            assert_eq!(local_only(text, is_list), expected.map_err(Error::bad_request), "{text}");
        }
    }

    #[test]
    fn failing_pools_are_listed_with_their_nodes() {
        let failing = |wan: bool, error: &str| KeyringResponse {
            wan,
            datacenter: "dc1".into(),
            error: error.into(),
            messages: Some(BTreeMap::from([("n1".to_owned(), "no".to_owned())])),
            ..KeyringResponse::default()
        };
        assert_eq!(check_responses(&[failing(true, "")]), Ok(()));
        let text = "4 errors occurred:\n\t* WAN error: 1/1\n\t* n1: no\n\t* dc1 (LAN) error: 2/2\n\t* n1: no\n\n";
        assert_eq!(check_responses(&[failing(true, "1/1"), failing(false, "2/2")]), Err(Error::new(text)));
    }
}
