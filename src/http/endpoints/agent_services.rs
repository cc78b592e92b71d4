//! `/v1/agent/service*` and the health of local services (`spec/http-api.md` 1.9, 3.4).

mod view;

use self::view::{HealthView, ServiceView};
use crate::call::{Call, REASON};
use crate::decode::bodies::SERVICE_REGISTER;
use crate::decode::shape::FieldType;
use crate::endpoints::agent::enable_param;
use crate::endpoints::agent_checks::normalize_definition;
use crate::openapi::operation::{FILTERING, HASH_BLOCKING, Operation, Param, SERVICE};
use crate::response::{ApiResponse, PLAIN};
use crate::routes::{FILTER, NS, READ, VERBATIM, routes};
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{ACCEPT, HeaderName};
use rand::RngExt;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_agent::local::content_hash;
use tribune_agent::{ServiceRegistration, Source};
use tribune_types::service::{ConnectProxyConfig, ServiceAddresses, ServiceConnect};
use tribune_types::{
    CheckStatus, CheckType, Error, GoDuration, HealthCheck, Locality, NodeService, Result, StringMap, Weights, validate,
};

routes! {
    "/v1/agent/services" "GET" services, READ | FILTER | NS;
    "/v1/agent/service/" "GET" service, READ | NS;
    "/v1/agent/service/register" "PUT" register, NS;
    "/v1/agent/service/deregister/" "PUT" deregister, NS | VERBATIM;
    "/v1/agent/service/maintenance/" "PUT" maintenance, NS | VERBATIM;
    "/v1/agent/health/service/id/" "GET" health_by_id, NS | VERBATIM;
    "/v1/agent/health/service/name/" "GET" health_by_name, NS;
}

const SERVICE_ID: Param = Param::path("service_id", "The ID of the service instance.");
const FORMAT: Param =
    Param::string("format", "`text` returns only the status as plain text, as does `Accept: text/plain`.");
const UNKNOWN_SERVICE: (u16, &str) = (404, "The agent has no such service.");

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/agent/services", "List local services")
        .acls("`service:read`; results are filtered")
        .supports(FILTERING)
        .returns("An object that maps service IDs to services."),
    Operation::get("/v1/agent/service/{service_id}", "Read a local service")
        .acls("`service:read` on the service")
        .supports(HASH_BLOCKING)
        .params(&[SERVICE_ID])
        .returns(
            "The service, including its `ContentHash`, which is also in the `X-Consul-ContentHash` \
             header.",
        )
        .statuses(&[UNKNOWN_SERVICE]),
    Operation::put("/v1/agent/service/register", "Register a service")
        .description(
            "Adds a service instance to this agent, or replaces the one with the same ID. The \
             agent runs its checks and syncs it to the catalog.",
        )
        .acls(
            "`service:write` on the service, on its sidecar, on the destination of a proxy and on \
             any service that it replaces; `node:write` if it replaces a node check",
        )
        .params(&[Param::flag(
            "replace-existing-checks",
            "Removes the service's existing checks that are not in this request.",
        )])
        .json(
            "ServiceDefinition",
            &SERVICE_REGISTER,
            "`Name` is required, and `ID` defaults to it. `Connect.SidecarService` also registers \
             a sidecar proxy.",
        ),
    Operation::put("/v1/agent/service/deregister/{service_id}", "Deregister a service")
        .description("Also removes its checks and its sidecar.")
        .acls("`service:write` on the service")
        .params(&[SERVICE_ID])
        .statuses(&[UNKNOWN_SERVICE]),
    Operation::put("/v1/agent/service/maintenance/{service_id}", "Set service maintenance mode")
        .acls("`service:write` on the service")
        .params(&[
            SERVICE_ID,
            Param::boolean("enable", "Turns maintenance mode on or off.").required(),
            Param::string("reason", "Stored in the notes of the maintenance check."),
        ])
        .statuses(&[UNKNOWN_SERVICE]),
    Operation::get("/v1/agent/health/service/id/{service_id}", "Read local service health by ID")
        .acls("`service:read` on the service")
        .params(&[SERVICE_ID, FORMAT])
        .returns(
            "All checks pass. The body is an object with `AggregatedStatus`, `Service` and \
             `Checks`.",
        )
        .statuses(&[
            UNKNOWN_SERVICE,
            (429, "The worst status is `warning`. The body is the same as for 200."),
            (503, "The worst status is `critical` or `maintenance`. The body is the same as for 200."),
        ]),
    Operation::get("/v1/agent/health/service/name/{service}", "Read local service health by name")
        .acls("`service:read` on the service")
        .params(&[SERVICE, FORMAT])
        .returns(
            "All checks of all local instances pass. The body is an array of objects with \
             `AggregatedStatus`, `Service` and `Checks`.",
        )
        .statuses(&[
            UNKNOWN_SERVICE,
            (429, "The worst status is `warning`. The body is the same as for 200."),
            (503, "The worst status is `critical` or `maintenance`. The body is the same as for 200."),
        ]),
];

static CONTENT_HASH: HeaderName = HeaderName::from_static("x-consul-contenthash");

/// Default wait time of a hash-based blocking query.
const DEFAULT_WAIT: Duration = Duration::from_secs(300);
/// Maximum wait time of a hash-based blocking query.
const MAX_WAIT: Duration = Duration::from_secs(600);
/// The wait gets up to 1/16 of jitter, so that many watchers do not all return together.
const JITTER_FRACTION: u32 = 16;

fn may_read(authorizer: &Authorizer, service: &str) -> bool {
    authorizer.allows(Resource::Service, Access::Read, service)
}

async fn services(call: &mut Call<'_>) -> Result<ApiResponse> {
    let authorizer = call.authorizer().await?;
    let mut services: Vec<Arc<NodeService>> = call.agent.local().services().into_values().collect();
    services.retain(|service| may_read(&authorizer, &service.service));
    call.set_filtered(!authorizer.allows_all(Resource::Service, Access::Read));
    call.filter::<NodeService, _>(&mut services).await?;
    let datacenter = call.settings.datacenter.as_str();
    let by_id: BTreeMap<&str, ServiceView<'_>> =
        services.iter().map(|service| (service.id.as_str(), ServiceView::new(service, datacenter, ""))).collect();
    call.json(&by_id)
}

async fn service(call: &mut Call<'_>) -> Result<ApiResponse> {
    let (agent, local, token) = (call.agent, call.agent.local(), call.token());
    let client_hash = call.params.text("hash");
    let requested_wait = call.options.max_query_time;
    let deadline = (!client_hash.is_empty()).then(|| tokio::time::Instant::now() + effective_wait(requested_wait));
    let mut changes = local.subscribe();
    let mut timed_out = false;
    loop {
        changes.borrow_and_update();
        let authorizer = call.authorizer().await?;
        let unknown = || Error::not_found(format!("unknown service ID: {}", call.rest));
        let service = agent.registration(call.rest).ok_or_else(unknown)?;
        authorizer.check(Resource::Service, Access::Read, &service.service)?;
        let hash = content_hash(&service);
        let Some(deadline) = deadline.filter(|_| hash == client_hash && !timed_out) else {
            call.set_header(&CONTENT_HASH, &hash);
            return call.json(&ServiceView::new(&service, &call.settings.datacenter, &hash));
        };
        tokio::select! {
            changed = tokio::time::timeout_at(deadline, changes.changed()) => timed_out = changed.is_err(),
            () = agent.wait_until_denied(&token, |authorizer| !may_read(authorizer, &service.service)) => {}
        }
    }
}

/// Applies the default, the cap and jitter to a wait time.
fn effective_wait(requested_wait: GoDuration) -> Duration {
    let wait = if requested_wait.0 <= 0 { DEFAULT_WAIT } else { requested_wait.to_std().min(MAX_WAIT) };
    wait + wait.mul_f64(rand::rng().random_range(0.0..1.0) / f64::from(JITTER_FRACTION))
}

/// The body of `/v1/agent/service/register`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Definition {
    kind: String,
    #[serde(rename = "ID")]
    id: String,
    name: String,
    tags: Option<Vec<String>>,
    address: String,
    tagged_addresses: ServiceAddresses,
    meta: StringMap,
    port: i64,
    socket_path: String,
    check: Option<CheckType>,
    checks: Vec<CheckType>,
    weights: Option<Weights>,
    token: String,
    enable_tag_override: bool,
    locality: Option<Locality>,
    proxy: ConnectProxyConfig,
    connect: ServiceConnect,
}

impl Definition {
    /// Splits the definition into the service, its checks and its token.
    fn split(self) -> (NodeService, Vec<CheckType>, String) {
        let checks = CheckType::merge(self.check, self.checks);
        let mut service = NodeService {
            kind: self.kind,
            id: if self.id.is_empty() { self.name.clone() } else { self.id },
            service: self.name,
            tags: self.tags,
            address: self.address,
            tagged_addresses: self.tagged_addresses,
            meta: self.meta,
            port: self.port,
            socket_path: self.socket_path,
            weights: self.weights,
            enable_tag_override: self.enable_tag_override,
            locality: self.locality,
            proxy: self.proxy.into(),
            connect: self.connect,
            ..NodeService::default()
        };
        for upstream in &mut service.proxy.upstreams {
            if upstream.destination_type.is_empty() {
                "service".clone_into(&mut upstream.destination_type);
            }
        }
        (service, checks, self.token)
    }
}

async fn register(call: &mut Call<'_>) -> Result<ApiResponse> {
    let definition = call.decode(&FieldType::Object(&SERVICE_REGISTER)).await?;
    let (service, checks, token) = validate_and_split(definition)?;
    let replace = call.params.get("replace-existing-checks");
    let registration = ServiceRegistration {
        service,
        checks,
        token: if token.is_empty() { call.token() } else { token },
        source: Source::Remote,
        replace_existing_checks: replace.is_some_and(|value| value.is_empty() || value == "true"),
    };
    call.agent.check_service_register(&call.authorizer().await?, &registration)?;
    call.agent.register_service(registration).await?;
    Ok(ApiResponse::empty_ok())
}

/// Validates a definition and splits it into the service, its checks and its token.
pub(crate) fn validate_and_split(definition: Definition) -> Result<(NodeService, Vec<CheckType>, String)> {
    let (service, mut checks, token) = definition.split();
    validate_service(&service)?;
    validate::checks_length(&service, checks.len())?;
    for check in &mut checks {
        normalize_definition(check);
    }
    validate_checks(&checks, "check")?;
    validate_sidecar(&service)?;
    Ok((service, checks, token))
}

/// Validates a service in the same order as Consul.
fn validate_service(service: &NodeService) -> Result<()> {
    let reject = |text: String| Err(Error::bad_request(text));
    if service.service.is_empty() {
        return reject("Missing service name".into());
    }
    if validate::is_any_address(&service.address) {
        return reject("Invalid service address".into());
    }
    if let Some(reason) = service.weights.as_ref().and_then(validate::weights_error) {
        return reject(format!("Invalid Weights: {reason}"));
    }
    let empty = BTreeMap::new();
    let meta = service.meta.as_ref().unwrap_or(&empty);
    if let Some(reason) = validate::service_meta_error(&service.kind, meta) {
        return reject(format!("Invalid Service Meta: {reason}"));
    }
    match validate::error_list(&validate::service_errors(service)) {
        Some(list) => reject(format!("Validation failed: {list}")),
        None => Ok(()),
    }
}

/// Validates checks. `what` names them in the error message.
fn validate_checks(definitions: &[CheckType], what: &str) -> Result<()> {
    for definition in definitions {
        let invalid = |reason| Error::bad_request(format!("Invalid {what}: {reason}"));
        tribune_checks::validate(definition).map_err(invalid)?;
    }
    let unknown = |check: &&CheckType| !check.status.is_empty() && CheckStatus::parse(&check.status).is_none();
    if definitions.iter().any(|check| unknown(&check)) {
        return Err(Error::bad_request("Status for checks must 'passing', 'warning', 'critical'"));
    }
    Ok(())
}

/// Validates the nested sidecar definition. Decoding has already checked its schema.
fn validate_sidecar(service: &NodeService) -> Result<()> {
    let Some(nested) = &service.connect.sidecar_service else { return Ok(()) };
    let invalid = |reason: String| Error::bad_request(format!("Invalid SidecarService: {reason}"));
    let sidecar: Definition = serde_json::from_value((**nested).clone()).map_err(|error| invalid(error.to_string()))?;
    let (service, checks, _) = sidecar.split();
    if let Some(reason) = service.weights.as_ref().and_then(validate::weights_error) {
        return Err(invalid(format!("Invalid Weights: {reason}")));
    }
    validate_checks(&checks, "check in sidecar_service")
}

async fn deregister(call: &mut Call<'_>) -> Result<ApiResponse> {
    call.agent.check_service_update(&call.authorizer().await?, call.rest)?;
    call.agent.deregister_service(call.rest).await?;
    Ok(ApiResponse::empty_ok())
}

async fn maintenance(call: &mut Call<'_>) -> Result<ApiResponse> {
    let id = call.argument("Missing service ID")?;
    let enable = enable_param(call)?;
    call.agent.check_service_update(&call.authorizer().await?, id)?;
    call.agent.set_service_maintenance(id, enable, call.params.text("reason"), &call.token()).await?;
    Ok(ApiResponse::empty_ok())
}

/// Health of a service over all its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Passing,
    Warning,
    Critical,
    Maintenance,
}

impl Health {
    fn from_checks(checks: &[std::sync::Arc<HealthCheck>]) -> Health {
        let statuses = checks.iter().map(|check| match check.known_status() {
            _ if check.is_maintenance() => Health::Maintenance,
            Some(CheckStatus::Passing) => Health::Passing,
            Some(CheckStatus::Warning) => Health::Warning,
            _ => Health::Critical,
        });
        statuses.max().unwrap_or(Health::Passing)
    }

    const fn as_str(self) -> &'static str {
        match self {
            Health::Passing => "passing",
            Health::Warning => "warning",
            Health::Critical => "critical",
            Health::Maintenance => "maintenance",
        }
    }

    const fn status(self) -> StatusCode {
        match self {
            Health::Passing => StatusCode::OK,
            Health::Warning => StatusCode::TOO_MANY_REQUESTS,
            Health::Critical | Health::Maintenance => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

fn wants_text(call: &Call<'_>) -> bool {
    let accept = call.parts.headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or("");
    call.params.text("format") == "text" || accept.starts_with("text/plain")
}

/// Responds with `text` or JSON, as the client prefers, and sets `text` as the reason header.
fn health_response<T: serde::Serialize>(
    call: &mut Call<'_>,
    status: StatusCode,
    text: &str,
    document: &T,
) -> Result<ApiResponse> {
    call.set_header(&REASON, text);
    if wants_text(call) {
        let body = Bytes::copy_from_slice(text.as_bytes());
        return Ok(ApiResponse { content_type: Some(PLAIN), ..ApiResponse::encoded(body) }.with_status(status));
    }
    Ok(call.json(document)?.with_status(status))
}

async fn health_by_id(call: &mut Call<'_>) -> Result<ApiResponse> {
    if call.rest.is_empty() {
        return Err(Error::new("Missing serviceID"));
    }
    let authorizer = call.authorizer().await?;
    let local = call.agent.local();
    let Some(service) = local.service(call.rest) else {
        let text = format!("ServiceId {} not found", call.rest);
        return health_response(call, StatusCode::NOT_FOUND, &text, &HealthView::unknown());
    };
    authorizer.check(Resource::Service, Access::Read, &service.service)?;
    let checks = local.health_of(call.rest);
    let health = Health::from_checks(&checks);
    let datacenter = &call.settings.datacenter;
    let document = HealthView::new(health.as_str(), ServiceView::new(&service, datacenter, ""), &checks);
    health_response(call, health.status(), health.as_str(), &document)
}

async fn health_by_name(call: &mut Call<'_>) -> Result<ApiResponse> {
    if call.rest.is_empty() {
        return Err(Error::new("Missing service Name"));
    }
    call.require(Resource::Service, Access::Read, call.rest).await?;
    let local = call.agent.local();
    let services = local.services();
    let rows: Vec<_> = services
        .values()
        .filter(|service| service.service == call.rest)
        .map(|service| (service, local.health_of(&service.id)))
        .collect();
    let Some(worst) = rows.iter().map(|(_, checks)| Health::from_checks(checks)).max() else {
        let text = format!("ServiceName {} Not Found", call.rest);
        return health_response(call, StatusCode::NOT_FOUND, &text, &[(); 0]);
    };
    let datacenter = &call.settings.datacenter;
    let documents: Vec<HealthView<'_>> = rows
        .iter()
        .map(|(service, checks)| {
            HealthView::new(Health::from_checks(checks).as_str(), ServiceView::new(service, datacenter, ""), checks)
        })
        .collect();
    health_response(call, worst.status(), worst.as_str(), &documents)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn check(id: &str, status: &str) -> Arc<HealthCheck> {
        Arc::new(HealthCheck { check_id: id.into(), status: status.into(), ..HealthCheck::default() })
    }

    #[test]
    fn maintenance_is_worse_than_critical_and_no_checks_are_passing() {
        let cases: [(&[(&str, &str)], Health); 5] = [
            (&[], Health::Passing),
            (&[("a", "passing"), ("b", "warning")], Health::Warning),
            (&[("a", "critical"), ("b", "warning")], Health::Critical),
            (&[("a", "critical"), ("_node_maintenance", "critical")], Health::Maintenance),
            (&[("_service_maintenance:web", "critical")], Health::Maintenance),
        ];
        for (checks, expected) in cases {
            let checks: Vec<_> = checks.iter().map(|(id, status)| check(id, status)).collect();
            assert_eq!(Health::from_checks(&checks), expected);
        }
    }

    #[test]
    fn definitions_are_validated_in_consul_order() {
        let service = |change: fn(&mut NodeService)| {
            let mut service = NodeService { service: "web".into(), ..NodeService::default() };
            change(&mut service);
            validate_service(&service).map_err(|error| error.message)
        };
        assert_eq!(service(|_| {}), Ok(()));
        assert_eq!(service(|service| service.service.clear()), Err("Missing service name".into()));
        assert_eq!(service(|service| service.address = "0.0.0.0".into()), Err("Invalid service address".into()));
        let weights = Some(Weights { passing: 0, warning: 1 });
        let mut bad = NodeService { service: "web".into(), weights, ..NodeService::default() };
        let text = |service: &NodeService| validate_service(service).expect_err("invalid").message;
        assert_eq!(text(&bad), "Invalid Weights: Passing must be greater than 0");
        bad.weights = None;
        bad.kind = "connect-proxy".into();
        assert!(text(&bad).starts_with("Validation failed: 2 errors occurred:\n\t* Proxy.DestinationServiceName"));
    }
}
