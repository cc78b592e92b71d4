//! `/v1/connect/intentions` (`spec/mesh.md` 8.4).

use crate::call::{Call, consistency};
use crate::decode::bodies::INTENTION;
use crate::decode::decode;
use crate::decode::shape::FieldType;
use crate::encodings::encodings;
use crate::middleware::upload::BODY_LIMIT;
use crate::openapi::operation::{CACHED, DATACENTER, FILTERING, Operation, Param, SERVER_READ};
use crate::response::ApiResponse;
use crate::routes::{EFFECTIVE, FILTER, META, NS, READ, routes};
use serde_json::json;
use std::collections::BTreeMap;
use tribune_codec::go_quote;
use tribune_mesh::entries::intentions::CONSUL;
use tribune_mesh::intention::{IndexedIntentions, Intention, IntentionOp, IntentionRequest, NameError, plain_name};
use tribune_messages::mesh::*;
use tribune_rpc::method::{IntentionApply, IntentionCheck, IntentionGet, IntentionList, IntentionMatch};
use tribune_types::{Error, ErrorKind, Result};

routes! {
    "/v1/connect/intentions" "GET,POST" intentions, READ | FILTER | META | NS;
    "/v1/connect/intentions/match" "GET" matching, READ | EFFECTIVE | META | NS;
    "/v1/connect/intentions/check" "GET" check, READ | NS;
    "/v1/connect/intentions/exact" "GET,PUT,DELETE" exact, READ | NS;
    "/v1/connect/intentions/" "GET,PUT,DELETE" by_id, READ | NS;
}

const SOURCE: Param = Param::string("source", "The name of the source service.").required();
const DESTINATION: Param = Param::string("destination", "The name of the destination service.").required();
const INTENTION_ID: Param = Param::path("id", "The ID of the intention.");

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/connect/intentions", "List intentions")
        .acls("`intention:read`; results are filtered")
        .supports(SERVER_READ | FILTERING)
        .returns("An array of intentions, highest precedence first."),
    Operation::get("/v1/connect/intentions/exact", "Read an intention")
        .acls("`intention:read` on the source or the destination")
        .supports(SERVER_READ)
        .params(&[
            Param::string(
                "source",
                "The name of the source service, or `peer:PEER/NAME` for a service of a cluster peer.",
            )
            .required(),
            DESTINATION,
        ])
        .returns("The intention.")
        .statuses(&[(404, "The intention does not exist.")]),
    Operation::put("/v1/connect/intentions/exact", "Write an intention")
        .description("Creates or replaces the intention. Either name may be the wildcard `*`.")
        .acls("`intention:write` on the destination")
        .supports(DATACENTER)
        .params(&[SOURCE, DESTINATION])
        .json(
            "Intention",
            &INTENTION,
            "Set either `Action`, which is `allow` or `deny`, or `Permissions` for HTTP requests.",
        )
        .returns("`true`."),
    Operation::delete("/v1/connect/intentions/exact", "Delete an intention")
        .acls("`intention:write` on the destination")
        .supports(DATACENTER)
        .params(&[SOURCE, DESTINATION])
        .returns("`true`."),
    Operation::get("/v1/connect/intentions/match", "List matching intentions")
        .acls("`intention:read` on each name")
        .supports(SERVER_READ | CACHED)
        .params(&[
            Param::string("by", "`source` or `destination`.").required(),
            Param::list("name", "The name of a service.").required(),
        ])
        .returns(
            "An object that maps each name to its intentions, including wildcards, highest \
             precedence first.",
        ),
    Operation::get("/v1/connect/intentions/check", "Check a connection against intentions")
        .description("An intention with HTTP permissions counts as a denial here.")
        .acls("`service:read` on the destination")
        .supports(DATACENTER)
        .params(&[SOURCE, DESTINATION, Param::string("source-type", "The type of the source. Defaults to `consul`.")])
        .returns("An object whose `Allowed` is a boolean."),
    Operation::post("/v1/connect/intentions", "Create an intention with an ID")
        .description(
            "Intentions with IDs are a legacy API. Prefer `/v1/connect/intentions/exact` or \
             `service-intentions` config entries.",
        )
        .acls("`intention:write` on the destination")
        .supports(DATACENTER)
        .json("Intention", &INTENTION, "`SourceName`, `DestinationName` and `Action` are required.")
        .returns("An object with the `ID` of the intention."),
    Operation::get("/v1/connect/intentions/{id}", "Read an intention by ID")
        .acls("`intention:read` on the source or the destination")
        .supports(SERVER_READ)
        .params(&[INTENTION_ID])
        .returns("The intention.")
        .statuses(&[(404, "The intention does not exist.")]),
    Operation::put("/v1/connect/intentions/{id}", "Update an intention by ID")
        .acls("`intention:write` on the destination")
        .supports(DATACENTER)
        .params(&[INTENTION_ID])
        .json("Intention", &INTENTION, "Replaces the whole intention.")
        .returns("An object with the `ID` of the intention."),
    Operation::delete("/v1/connect/intentions/{id}", "Delete an intention by ID")
        .acls("`intention:write` on the destination")
        .supports(DATACENTER)
        .params(&[INTENTION_ID])
        .returns("`true`."),
];

encodings! {
    ALL: IndexedIntentions, reply => &reply.intentions;
    SINGLE_INTENTION: IndexedIntentions, reply => reply.intentions.first();
}

async fn intentions(call: &mut Call<'_>) -> Result<ApiResponse> {
    if call.method() == "POST" {
        return create(call).await;
    }
    let request =
        IntentionListRequest { datacenter: call.datacenter(), query: call.read_options(), ..Default::default() };
    let response = call.fetch::<IntentionList>(request, &ALL).await?;
    Ok(ApiResponse::encoded(response.body))
}

/// Decodes the intention in the request body.
async fn body(call: &mut Call<'_>) -> Result<Result<Intention, String>> {
    let body = call.bytes(BODY_LIMIT).await?;
    Ok(decode(&body, &FieldType::Object(&INTENTION)))
}

/// Rejects non-default partitions and namespaces, which are Enterprise features.
fn check_edition(intention: &Intention) -> Result<()> {
    let is_default = |name: &str| name.is_empty() || name.eq_ignore_ascii_case("default");
    for (name, side) in [(&intention.destination_partition, "destination"), (&intention.source_partition, "source")] {
        if !matches!(name.as_str(), "" | "default") {
            return Err(Error::bad_request(format!("Cannot specify a {side} partition with this endpoint")));
        }
    }
    for (name, field) in [(&intention.source_ns, "SourceNS"), (&intention.destination_ns, "DestinationNS")] {
        if !is_default(name) {
            let text = format!("Invalid {field}({name}): Namespaces is a Consul Enterprise feature");
            return Err(Error::bad_request(text));
        }
    }
    Ok(())
}

async fn apply(call: &Call<'_>, op: IntentionOp, intention: Intention) -> Result<String> {
    let intention = Some(intention);
    let request =
        IntentionRequest { datacenter: call.datacenter(), op, intention, token: call.token(), ..Default::default() };
    call.agent.call::<IntentionApply>(request).await
}

async fn create(call: &mut Call<'_>) -> Result<ApiResponse> {
    let intention = body(call).await?;
    let intention = intention.map_err(|reason| Error::new(format!("Failed to decode request body: {reason}")))?;
    check_edition(&intention)?;
    let id = apply(call, IntentionOp::Create, intention).await?;
    call.json(&json!({ "ID": id }))
}

/// Responds with one intention. A malformed ID yields 400.
async fn get(call: &mut Call<'_>, request: IntentionQueryRequest) -> Result<ApiResponse> {
    let response = call.fetch::<IntentionGet>(request, &SINGLE_INTENTION).await.map_err(|error| match error {
        error if error.is(ErrorKind::NotFound) => Error::not_found(error.message),
        error if error.message.contains("UUID") => Error::bad_request(error.message),
        error => error,
    })?;
    Ok(ApiResponse::encoded(response.body))
}

async fn by_id(call: &mut Call<'_>) -> Result<ApiResponse> {
    let id = call.rest.to_owned();
    match call.method() {
        "GET" => {
            let request = IntentionQueryRequest { intention_id: id, ..query(call) };
            get(call, request).await
        }
        "PUT" => {
            let intention = body(call).await?;
            let intention =
                intention.map_err(|reason| Error::bad_request(format!("Request decode failed: {reason}")))?;
            check_edition(&intention)?;
            let id = apply(call, IntentionOp::Update, Intention { id, ..intention }).await?;
            call.json(&json!({ "ID": id }))
        }
        _ => {
            apply(call, IntentionOp::Delete, Intention { id, ..Intention::default() }).await?;
            call.json(&true)
        }
    }
}

fn query(call: &Call<'_>) -> IntentionQueryRequest {
    IntentionQueryRequest { datacenter: call.datacenter(), query: call.read_options(), ..Default::default() }
}

/// A service name in a parameter: `[[partition/]namespace/]name`, or `peer:<peer>/[namespace/]name`
/// where peers are allowed.
struct QualifiedName {
    peer: String,
    name: String,
}

impl QualifiedName {
    fn parse(text: &str, allow_peer: bool) -> Result<QualifiedName, NameError> {
        // A peer takes the position of the partition.
        let (peer, rest) = match text.strip_prefix("peer:").filter(|_| allow_peer) {
            None => ("", text),
            Some(rest) => rest.split_once('/').ok_or(NameError::MissingService)?,
        };
        Ok(QualifiedName { peer: peer.to_owned(), name: plain_name(rest)?.to_owned() })
    }
}

/// Returns the value of a parameter that must occur exactly once.
fn required_param<'c>(call: &'c Call<'_>, name: &'c str) -> Result<&'c str> {
    let mut values = call.params.all(name);
    match (values.next(), values.next()) {
        (Some(value), None) => Ok(value),
        _ => Err(Error::new(format!("required query parameter '{name}' not set"))),
    }
}

/// Parses the service name in a required parameter.
fn name_param(call: &Call<'_>, param: &str, allow_peer: bool) -> Result<QualifiedName> {
    let text = required_param(call, param)?;
    QualifiedName::parse(text, allow_peer)
        .map_err(|reason| Error::new(format!("{param} {} is invalid: {reason}", go_quote(text))))
}

async fn exact(call: &mut Call<'_>) -> Result<ApiResponse> {
    let is_get = call.method() == "GET";
    for param in ["source", "destination"] {
        if required_param(call, param)?.is_empty() && !is_get {
            return Err(Error::new(format!("required query parameter '{param}' not set")));
        }
    }
    let (source, destination) = (name_param(call, "source", is_get)?, name_param(call, "destination", false)?);
    if is_get {
        let exact = IntentionQueryExact {
            source_name: source.name,
            source_ns: namespace(),
            source_peer: source.peer,
            destination_name: destination.name,
            destination_ns: namespace(),
            ..Default::default()
        };
        let request = IntentionQueryRequest { exact: Some(exact), ..query(call) };
        return get(call, request).await;
    }
    let (op, intention) = match call.method() {
        "PUT" => {
            let intention = body(call).await?;
            let intention =
                intention.map_err(|reason| Error::bad_request(format!("Request decode failed: {reason}")))?;
            check_edition(&intention)?;
            (IntentionOp::Upsert, intention)
        }
        _ => (IntentionOp::Delete, Intention::default()),
    };
    let (source_name, destination_name) = (source.name, destination.name);
    apply(call, op, Intention { id: String::new(), source_name, destination_name, ..intention }).await?;
    call.json(&true)
}

/// Returns the only namespace. Consul servers before 1.9 require it explicitly.
fn namespace() -> String {
    "default".to_owned()
}

async fn matching(call: &mut Call<'_>) -> Result<ApiResponse> {
    let side = required_param(call, "by")?;
    if !matches!(side, "source" | "destination") {
        return Err(Error::new("'by' parameter must be one of 'source' or 'destination'"));
    }
    let names: Vec<String> = call.params.all("name").map(str::to_owned).collect();
    if names.is_empty() {
        return Err(Error::new("required query parameter 'name' not set"));
    }
    let plain = |name: &String| match QualifiedName::parse(name, false) {
        Ok(named) => Ok(named.name),
        Err(reason) => Err(Error::new(format!("name {} is invalid: {reason}", go_quote(name)))),
    };
    let plain = names.iter().map(plain).collect::<Result<Vec<String>>>()?;
    let matching = Some(IntentionQueryMatch::new(side, plain));
    let request = IntentionQueryRequest { matching, ..query(call) };
    let options = request.query.clone();
    let matches = if options.use_cache {
        let (cached, hit) = call.agent.cached::<IntentionMatch>(request).await?;
        call.set_cache(hit);
        let response = cached.shared();
        call.set_meta(&response.meta);
        response.body.matches.clone()
    } else {
        let reply = call.agent.call::<IntentionMatch>(request).await?;
        call.set_meta(&reply.meta);
        reply.matches
    };
    call.set_effective_consistency(consistency(&options));
    call.json(&names.into_iter().zip(matches).collect::<BTreeMap<_, _>>())
}

async fn check(call: &mut Call<'_>) -> Result<ApiResponse> {
    let source_type = call.params.get("source-type").unwrap_or(CONSUL).to_owned();
    // Sources of other types have their own name formats.
    let source_name = match source_type == CONSUL {
        true => name_param(call, "source", false)?.name,
        false => required_param(call, "source")?.to_owned(),
    };
    let destination_name = name_param(call, "destination", false)?.name;
    let check = IntentionQueryCheck {
        source_type,
        source_name,
        source_ns: namespace(),
        destination_name,
        destination_ns: namespace(),
        ..Default::default()
    };
    let request = IntentionQueryRequest { check: Some(check), ..query(call) };
    let reply = call.agent.call::<IntentionCheck>(request).await?;
    call.json(&reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_parse_with_optional_partition_namespace_or_peer() {
        for (text, expected) in [
            ("web", Ok(("", "web"))),
            ("default/web", Ok(("", "web"))),
            ("default/default/web", Ok(("", "web"))),
            ("Default/web", Ok(("", "web"))),
            ("b/web", Err("Namespaces is a Consul Enterprise feature")),
            ("a/default/web", Err("Partitions is a Consul Enterprise feature")),
            ("a/b/c/web", Err("input can contain at most two '/'")),
            ("peer:east/web", Ok(("east", "web"))),
            ("peer:east/default/web", Ok(("east", "web"))),
            ("peer:east/b/web", Err("Namespaces is a Consul Enterprise feature")),
            ("peer:east", Err("need to specify the service name as well")),
        ] {
            let named = QualifiedName::parse(text, true);
            assert_eq!(
                named.as_ref().map(|named| (named.peer.as_str(), named.name.as_str())).map_err(ToString::to_string),
                expected.map_err(str::to_owned)
            );
        }
        let error = QualifiedName::parse("peer:east/web", false).err().map(|error| error.to_string());
        assert_eq!(error.as_deref(), Some("cannot specify a peer here"));
    }
}
