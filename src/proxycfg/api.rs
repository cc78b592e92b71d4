//! A data source that queries the HTTP API of a Tribune or Consul agent.

use crate::data_sources::{
    ChainKey, DataQuery, DataResult, EntryKey, IngressLeafKey, InstancesKey, MESH_GATEWAY_FILTER, PreparedQueryKey,
};
use crate::error::QueryError;
use crate::follow::{Cursor, POLL_INTERVAL, Source};
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tribune_client::{Body, Client, Error, Method, Params, Path, Response};
use tribune_types::ErrorKind;
use tribune_types::spiffe::{SpiffeId, Subject};

/// Wait time of a blocking query.
const BLOCKING_WAIT: Duration = Duration::from_secs(60);

/// Timeout for a request. It exceeds the wait time, to which the agent adds jitter.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);

/// The cursor of a response that had no index or hash. Such a query is polled.
const NO_CURSOR: &str = "-";

/// A service name that no intention matches. Authorizing it reveals the default policy on agents
/// that do not report it in a header.
const UNMATCHED_SERVICE: &str = "no-service-has-this-name";

/// A [`Source`] backed by an agent's HTTP API.
#[derive(Debug)]
pub struct Api {
    client: Client,
}

/// The HTTP request for a query.
struct ApiRequest {
    method: Method,
    path: Path,
    params: Params,
    body: Option<Body>,
    /// Name of the blocking query parameter; `None` if the endpoint does not block.
    cursor: Option<&'static str>,
}

impl ApiRequest {
    /// Builds a blocking GET request that allows stale reads.
    fn read(path: Path) -> ApiRequest {
        ApiRequest {
            method: Method::GET,
            path,
            params: Params::new().with("stale", ""),
            body: None,
            cursor: Some("index"),
        }
    }

    fn with(mut self, name: &str, value: &str) -> ApiRequest {
        self.params = self.params.with_if(!value.is_empty(), name, value);
        self
    }
}

impl Api {
    /// Creates a source that uses this client.
    pub fn new(client: Client) -> Api {
        Api { client }
    }

    fn request(query: &DataQuery) -> ApiRequest {
        let get = |path: &'static str| ApiRequest::read(path.into());
        let named = |path: &'static str, name: &str| ApiRequest::read(Path::from(path).part(name));
        let matching = |side: &str, name: &str| get("/v1/connect/intentions/match").with("by", side).with("name", name);
        match query {
            DataQuery::Registration(id) => ApiRequest { cursor: Some("hash"), ..named("/v1/agent/service", id) },
            DataQuery::Roots(()) => get("/v1/agent/connect/ca/roots"),
            DataQuery::Leaf(service) => named("/v1/agent/connect/ca/leaf", service),
            DataQuery::IngressLeaf(IngressLeafKey { service, hosts }) => {
                let request = named("/v1/agent/connect/ca/leaf", service);
                let params =
                    hosts.iter().fold(request.params.with("ingress", ""), |params, host| params.with("host", host));
                ApiRequest { params, ..request }
            }
            DataQuery::Intentions(service) => matching("destination", service),
            DataQuery::IntentionsOf(service) => matching("source", service),
            DataQuery::OpenByDefault(service) => {
                let caller = SpiffeId {
                    host: "a".into(),
                    datacenter: "a".into(),
                    subject: Subject::Service(UNMATCHED_SERVICE.into()),
                };
                let body = json!({ "Target": service, "ClientCertURI": caller.uri(), "ClientCertSerial": "00" });
                ApiRequest {
                    method: Method::POST,
                    body: Some(Body::json(&body)),
                    cursor: None,
                    ..get("/v1/agent/connect/authorize")
                }
            }
            DataQuery::ProxyDefaults(()) => get("/v1/config/proxy-defaults/global"),
            DataQuery::MeshDefaults(()) => get("/v1/config/mesh/mesh"),
            DataQuery::ServiceDefaults(service) => named("/v1/config/service-defaults", service),
            DataQuery::JwtProvider(name) => named("/v1/config/jwt-provider", name),
            DataQuery::Resolvers(()) => get("/v1/config/service-resolver"),
            DataQuery::Entry(EntryKey { kind, name }) => {
                ApiRequest::read(Path::from("/v1/config").part(kind.name()).part(name))
            }
            DataQuery::GatewayServices(name) => named("/v1/catalog/gateway-services", name),
            DataQuery::Chain(key) => chain(key, named("/v1/discovery-chain", &key.service)),
            DataQuery::Instances(key) => named("/v1/health/connect", &key.service)
                .with("dc", &key.datacenter)
                .with("peer", &key.peer)
                .with("filter", &key.filter_in_mesh()),
            DataQuery::Members(InstancesKey { service, datacenter, peer, filter }) => {
                named("/v1/health/service", service).with("dc", datacenter).with("peer", peer).with("filter", filter)
            }
            DataQuery::MeshGateways(datacenter) => {
                get("/v1/catalog/services").with("dc", datacenter).with("filter", MESH_GATEWAY_FILTER)
            }
            DataQuery::Datacenters(()) => ApiRequest { cursor: None, ..get("/v1/catalog/datacenters") },
            DataQuery::Query(PreparedQueryKey { name, datacenter }) => {
                let path = Path::from("/v1/query").part(name).then("/execute");
                ApiRequest { cursor: None, ..ApiRequest::read(path) }.with("connect", "true").with("dc", datacenter)
            }
            DataQuery::Services(peer) => get("/v1/catalog/services").with("peer", peer),
            DataQuery::Peers(()) => get("/v1/internal/peers"),
            DataQuery::Domain(()) => ApiRequest { cursor: None, ..get("/v1/agent/self") },
            DataQuery::FederatedGateways(()) => get("/v1/internal/federation-states/mesh-gateways"),
        }
    }

    async fn fetch(&self, query: &DataQuery, last_cursor: &Cursor) -> Result<(DataResult, Cursor), QueryError> {
        let request = Api::request(query);
        let previous = Some(last_cursor.as_str()).filter(|last_cursor| !last_cursor.is_empty());
        let cursor = request.cursor.filter(|_| last_cursor != NO_CURSOR);
        let params = match (previous, cursor) {
            (None, _) => request.params,
            (Some(previous), Some(name)) => {
                request.params.with(name, previous).with("wait", format!("{}s", BLOCKING_WAIT.as_secs()))
            }
            (Some(_), None) => {
                sleep(POLL_INTERVAL).await;
                request.params
            }
        };
        let sending = self.client.send(request.method, request.path, params, request.body);
        let response = timeout(REQUEST_TIMEOUT, sending)
            .await
            .map_err(|_| QueryError::Failed("the agent did not respond".to_owned()))?;
        let response = response.map_err(classify_error)?;
        let is_entry = matches!(
            query,
            DataQuery::ProxyDefaults(())
                | DataQuery::MeshDefaults(())
                | DataQuery::ServiceDefaults(_)
                | DataQuery::JwtProvider(_)
                | DataQuery::Entry(_)
        );
        let next_cursor = match request.cursor {
            Some("hash") => header(&response, "x-consul-contenthash"),
            Some(_) if response.index > 0 => Some(response.index.to_string()),
            _ => None,
        };
        let policy = header(&response, "x-consul-default-intention-policy");
        let result = match response.status {
            // The agent reports its default intention policy in a header.
            200 if policy.is_some() => read(query, json!({ "Authorized": policy.as_deref() == Some("allow") })),
            404 if is_entry => read(query, json!({})),
            400 | 500 if is_entry && is_unknown_kind(&response) => read(query, json!({})),
            // Consul agents do not have this endpoint.
            404 if *query == DataQuery::Peers(()) => read(query, json!([])),
            _ => read(query, response.success().map_err(classify_error)?.json().map_err(classify_error)?),
        };
        Ok((
            result.map_err(|error| QueryError::Failed(error.to_string()))?,
            next_cursor.unwrap_or_else(|| NO_CURSOR.to_owned()),
        ))
    }
}

/// Adds the overrides of a discovery chain query to a request.
fn chain(key: &ChainKey, request: ApiRequest) -> ApiRequest {
    let mut body = Map::new();
    if !key.protocol.is_empty() {
        body.insert("OverrideProtocol".into(), key.protocol.as_str().into());
    }
    if !key.mesh_gateway.is_empty() {
        body.insert("OverrideMeshGateway".into(), json!({ "Mode": key.mesh_gateway }));
    }
    if key.connect_timeout_ms > 0 {
        body.insert("OverrideConnectTimeout".into(), format!("{}ms", key.connect_timeout_ms).into());
    }
    let request = request.with("compile-dc", &key.datacenter);
    if body.is_empty() {
        request
    } else {
        ApiRequest { method: Method::POST, body: Some(Body::json(&body)), ..request }
    }
}

fn header(response: &Response, name: &str) -> Option<String> {
    response.headers.get(name)?.to_str().ok().map(str::to_owned)
}

/// Returns whether the servers are too old for the kind of config entry that was requested.
fn is_unknown_kind(response: &Response) -> bool {
    ErrorKind::from_message(String::from_utf8_lossy(&response.body).trim()) == Some(ErrorKind::UnknownEntryKind)
}

/// Classifies an error. The message omits the URL, which differs for each query.
fn classify_error(error: Error) -> QueryError {
    let message = error.to_string();
    let text = message.split_once("\": ").map_or(message.as_str(), |(_, reason)| reason).to_owned();
    match &error {
        Error::Status { code: 400 | 404 | 405, .. } => QueryError::Rejected(text),
        Error::Status { body, .. } => {
            tribune_types::Error { message: text, ..tribune_types::Error::from_message(body) }.into()
        }
        _ => QueryError::Failed(text),
    }
}

/// Recursively removes null fields, so that they deserialize like absent ones.
fn without_null(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
            Value::Object(fields.map(|(name, value)| (name, without_null(value))).collect())
        }
        Value::Array(values) => Value::Array(values.into_iter().map(without_null).collect()),
        value => value,
    }
}

fn typed<T: DeserializeOwned>(value: Value) -> serde_json::Result<Arc<T>> {
    T::deserialize(without_null(value)).map(Arc::new)
}

/// Returns the list in an object that has a single key.
fn sole_list(value: Value) -> Value {
    let Value::Object(fields) = value else { return Value::Null };
    fields.into_iter().next().map_or_else(|| json!([]), |(_, value)| list(value))
}

/// Returns the keys of an object.
fn keys(body: &Value) -> Vec<String> {
    body.as_object().map(|fields| fields.keys().cloned().collect()).unwrap_or_default()
}

/// Converts `null` to an empty list.
fn list(value: Value) -> Value {
    if value.is_null() { json!([]) } else { value }
}

/// Parses a response body into the result of a query.
pub fn read(query: &DataQuery, mut body: Value) -> serde_json::Result<DataResult> {
    Ok(match query {
        DataQuery::Registration(_) => DataResult::Registration(typed(body)?),
        DataQuery::Roots(()) => DataResult::Roots(typed(body)?),
        DataQuery::Leaf(_) => DataResult::Leaf(typed(body)?),
        DataQuery::IngressLeaf(_) => DataResult::IngressLeaf(typed(body)?),
        DataQuery::Entry(key) => DataResult::Entry(Arc::new(key.kind.typed(without_null(body))?)),
        DataQuery::GatewayServices(_) => DataResult::GatewayServices(typed(list(body))?),
        DataQuery::Intentions(_) => DataResult::Intentions(typed(sole_list(body))?),
        DataQuery::IntentionsOf(_) => DataResult::IntentionsOf(typed(sole_list(body))?),
        DataQuery::OpenByDefault(_) => DataResult::OpenByDefault(typed(body["Authorized"].take())?),
        DataQuery::ProxyDefaults(()) => DataResult::ProxyDefaults(typed(body)?),
        DataQuery::MeshDefaults(()) => DataResult::MeshDefaults(typed(body)?),
        DataQuery::ServiceDefaults(_) => DataResult::ServiceDefaults(typed(body)?),
        DataQuery::JwtProvider(_) => DataResult::JwtProvider(typed(body)?),
        DataQuery::Chain(_) => DataResult::Chain(typed(body["Chain"].take())?),
        DataQuery::Instances(_) => DataResult::Instances(typed(body)?),
        DataQuery::Members(_) => DataResult::Members(typed(body)?),
        DataQuery::Query(_) => DataResult::Query(typed(body)?),
        DataQuery::Services(_) => DataResult::Services(Arc::new(keys(&body))),
        DataQuery::Peers(()) => DataResult::Peers(typed(list(body))?),
        DataQuery::Domain(()) => {
            let domain = body["DebugConfig"]["DNSDomain"].as_str().unwrap_or_default();
            DataResult::Domain(Arc::new(domain.trim_end_matches('.').to_owned()))
        }
        DataQuery::FederatedGateways(()) => DataResult::FederatedGateways(typed(body)?),
        DataQuery::MeshGateways(_) => DataResult::MeshGateways(Arc::new(keys(&body))),
        DataQuery::Datacenters(()) => DataResult::Datacenters(typed(body)?),
        DataQuery::Resolvers(()) => DataResult::Resolvers(typed(list(body))?),
    })
}

impl Source for Api {
    fn fetch<'a>(
        &'a self,
        query: &'a DataQuery,
        last_cursor: &'a Cursor,
    ) -> BoxFuture<'a, Result<(DataResult, Cursor), QueryError>> {
        Box::pin(self.fetch(query, last_cursor))
    }
}
