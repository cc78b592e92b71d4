//! `/v1/agent/check*` (`spec/http-api.md` 3.3).

use crate::call::Call;
use crate::decode::bodies::{CHECK_REGISTER, CHECK_UPDATE};
use crate::decode::shape::FieldType;
use crate::openapi::operation::{FILTERING, Operation, Param};
use crate::response::ApiResponse;
use crate::routes::{FILTER, NS, READ, VERBATIM, routes};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_acl::{Access, Resource};
use tribune_agent::Source;
use tribune_checks::{CheckKind, validate};
use tribune_filter::check_syntax;
use tribune_server::with_filter;
use tribune_types::{CheckStatus, CheckType, Error, HealthCheck, Result};

routes! {
    "/v1/agent/checks" "GET" checks, READ | FILTER | NS;
    "/v1/agent/check/register" "PUT" register, NS;
    "/v1/agent/check/deregister/" "PUT" deregister, NS | VERBATIM;
    "/v1/agent/check/pass/" "PUT" pass, NS | VERBATIM;
    "/v1/agent/check/warn/" "PUT" warn, NS | VERBATIM;
    "/v1/agent/check/fail/" "PUT" fail, NS | VERBATIM;
    "/v1/agent/check/update/" "PUT" update, NS | VERBATIM;
}

const WRITE_CHECK: &str = "`service:write` for a service check, `node:write` for a node check";
const UNKNOWN_CHECK: (u16, &str) = (404, "The agent has no check with this ID.");
const CHECK_ID: Param = Param::path("check_id", "The check ID.");
const NOTE: Param = Param::string("note", "Becomes the check's output.");

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/agent/checks", "List local checks")
        .acls("`service:read` for service checks, `node:read` for node checks; results are filtered")
        .supports(FILTERING)
        .returns("An object that maps check IDs to health checks."),
    Operation::put("/v1/agent/check/register", "Register a check")
        .description("Adds a check to this agent, or replaces the one with the same ID.")
        .acls(WRITE_CHECK)
        .json(
            "CheckDefinition",
            &CHECK_REGISTER,
            "`Name` is required, and `ID` defaults to it. The check type follows from which of \
             `ScriptArgs`, `HTTP`, `TCP`, `UDP`, `GRPC`, `H2PING`, `TTL`, `AliasNode` or \
             `AliasService` is set. All but TTL and alias checks need an `Interval`.",
        )
        .statuses(&[(404, "The agent has no service with this `ServiceID`.")]),
    Operation::put("/v1/agent/check/deregister/{check_id}", "Deregister a check")
        .acls(WRITE_CHECK)
        .params(&[CHECK_ID])
        .statuses(&[UNKNOWN_CHECK]),
    Operation::put("/v1/agent/check/pass/{check_id}", "Set a TTL check to passing")
        .description("Also restarts the TTL.")
        .acls(WRITE_CHECK)
        .params(&[CHECK_ID, NOTE])
        .statuses(&[UNKNOWN_CHECK]),
    Operation::put("/v1/agent/check/warn/{check_id}", "Set a TTL check to warning")
        .description("Also restarts the TTL.")
        .acls(WRITE_CHECK)
        .params(&[CHECK_ID, NOTE])
        .statuses(&[UNKNOWN_CHECK]),
    Operation::put("/v1/agent/check/fail/{check_id}", "Set a TTL check to critical")
        .description("Also restarts the TTL.")
        .acls(WRITE_CHECK)
        .params(&[CHECK_ID, NOTE])
        .statuses(&[UNKNOWN_CHECK]),
    Operation::put("/v1/agent/check/update/{check_id}", "Update a TTL check")
        .description("Sets the status and output, and restarts the TTL.")
        .acls(WRITE_CHECK)
        .params(&[CHECK_ID])
        .json("CheckUpdate", &CHECK_UPDATE, "`Status` is `passing`, `warning` or `critical`.")
        .statuses(&[UNKNOWN_CHECK]),
];

/// The body of `/v1/agent/check/register`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Registration {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    token: String,
    #[serde(flatten)]
    pub(crate) check: CheckType,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Update {
    status: String,
    output: String,
}

async fn checks(call: &mut Call<'_>) -> Result<ApiResponse> {
    let authorizer = call.authorizer().await?;
    let mut checks: Vec<Arc<HealthCheck>> = call.agent.local().checks().into_values().collect();
    checks.retain(|check| call.agent.may_read_check(&authorizer, check));
    let can_read_node = authorizer.allows(Resource::Node, Access::Read, &call.settings.node_name);
    call.set_filtered(!(can_read_node && authorizer.allows_all(Resource::Service, Access::Read)));
    if checks.is_empty() {
        // Selectors are validated only if there are rows to filter.
        let expression = &call.options.filter;
        with_filter(expression, || check_syntax(expression)).await?;
    } else {
        call.filter::<HealthCheck, _>(&mut checks).await?;
    }
    let by_id: BTreeMap<&str, HealthCheck> = checks
        .iter()
        .map(|check| (check.check_id.as_str(), HealthCheck { create_index: 0, modify_index: 0, ..(**check).clone() }))
        .collect();
    call.json(&by_id)
}

async fn register(call: &mut Call<'_>) -> Result<ApiResponse> {
    let body: Registration = call.decode(&FieldType::Object(&CHECK_REGISTER)).await?;
    let mut definition = body.check;
    if definition.name.is_empty() {
        return Err(Error::bad_request("Missing check name"));
    }
    if !definition.status.is_empty() && CheckStatus::parse(&definition.status).is_none() {
        return Err(Error::bad_request("Bad check status"));
    }
    definition.check_id = if body.id.is_empty() { definition.name.clone() } else { body.id };
    normalize_definition(&mut definition);
    validate(&definition).map_err(|reason| Error::bad_request(format!("Invalid check: {reason}")))?;
    let mut check = HealthCheck {
        node: call.settings.node_name.clone(),
        check_id: definition.check_id.clone(),
        name: definition.name.clone(),
        status: definition.status.clone(),
        notes: definition.notes.clone(),
        kind: CheckKind::reported(&definition).to_owned(),
        interval: definition.interval.to_string(),
        timeout: definition.timeout.to_string(),
        ..HealthCheck::default()
    };
    if !body.service_id.is_empty() {
        let service = call.agent.local().service(&body.service_id);
        let missing = || Error::not_found(format!("ServiceID {:?} does not exist", body.service_id));
        let service = service.ok_or_else(missing)?;
        check.service_name.clone_from(&service.service);
        check.service_tags = service.tags.clone().unwrap_or_default();
        check.service_id.clone_from(&service.id);
    }
    call.agent.check_check_register(&call.authorizer().await?, &check)?;
    let token = if body.token.is_empty() { call.token() } else { body.token };
    call.agent.register_check(check, definition, &token, Source::Remote).await?;
    Ok(ApiResponse::empty_ok())
}

/// Normalizes settings that depend on others.
pub fn normalize_definition(definition: &mut CheckType) {
    // `h2ping_use_tls` defaults to true but applies only to h2ping checks.
    definition.h2ping_use_tls &= !definition.h2ping.is_empty();
}

async fn deregister(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_check_write(call).await?;
    call.agent.deregister_check(call.rest).await?;
    Ok(ApiResponse::empty_ok())
}

/// Requires permission to modify the check named in the path.
async fn require_check_write(call: &Call<'_>) -> Result<()> {
    call.agent.check_check_update(&call.authorizer().await?, call.rest)
}

async fn set(call: &Call<'_>, status: CheckStatus) -> Result<ApiResponse> {
    require_check_write(call).await?;
    call.agent.update_ttl_check(call.rest, status, call.params.text("note"))?;
    Ok(ApiResponse::empty_ok())
}

async fn pass(call: &mut Call<'_>) -> Result<ApiResponse> {
    set(call, CheckStatus::Passing).await
}

async fn warn(call: &mut Call<'_>) -> Result<ApiResponse> {
    set(call, CheckStatus::Warning).await
}

async fn fail(call: &mut Call<'_>) -> Result<ApiResponse> {
    set(call, CheckStatus::Critical).await
}

async fn update(call: &mut Call<'_>) -> Result<ApiResponse> {
    let update: Update = call.decode(&FieldType::Object(&CHECK_UPDATE)).await?;
    let invalid = || Error::bad_request(format!("Invalid check status: '{}'", update.status));
    let status = CheckStatus::parse(&update.status).ok_or_else(invalid)?;
    require_check_write(call).await?;
    call.agent.update_ttl_check(call.rest, status, &update.output)?;
    Ok(ApiResponse::empty_ok())
}
