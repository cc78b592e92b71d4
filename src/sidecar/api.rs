//! A data source that queries the HTTP API of a Tribune or Consul agent.

use crate::error::QueryError;
use crate::facts::{ARE_MESH_GATEWAYS, Answer, ChainOf, EntryOf, InstancesOf, LeafFor, QueryOf, Question};
use crate::follow::{POLL, Seen, Source};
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
const WAIT: Duration = Duration::from_secs(60);

/// Timeout for a request. It exceeds the wait time, to which the agent adds jitter.
const SILENCE: Duration = Duration::from_secs(90);

/// The cursor of a response that had no index or hash. Such a query is polled.
const NOWHERE: &str = "-";

/// A service name that no intention matches. Authorizing it reveals the default policy on agents
/// that do not report it in a header.
const NOBODY: &str = "no-service-has-this-name";

/// A [`Source`] backed by an agent's HTTP API.
#[derive(Debug)]
pub struct Api {
    client: Client,
}

/// The HTTP request for a query.
struct Asked {
    method: Method,
    path: Path,
    params: Params,
    body: Option<Body>,
    /// Name of the blocking query parameter; `None` if the endpoint does not block.
    cursor: Option<&'static str>,
}

impl Asked {
    /// Builds a blocking GET request that allows stale reads.
    fn read(path: Path) -> Asked {
        Asked { method: Method::GET, path, params: Params::new().with("stale", ""), body: None, cursor: Some("index") }
    }

    fn with(mut self, name: &str, value: &str) -> Asked {
        self.params = self.params.with_if(!value.is_empty(), name, value);
        self
    }
}

impl Api {
    /// Creates a source that uses this client.
    pub fn new(client: Client) -> Api {
        Api { client }
    }

    fn request(question: &Question) -> Asked {
        let words = |path: &'static str| Asked::read(path.into());
        let named = |words: &'static str, name: &str| Asked::read(Path::from(words).part(name));
        let matching =
            |side: &str, name: &str| words("/v1/connect/intentions/match").with("by", side).with("name", name);
        match question {
            Question::Registration(id) => Asked { cursor: Some("hash"), ..named("/v1/agent/service", id) },
            Question::Roots(()) => words("/v1/agent/connect/ca/roots"),
            Question::Leaf(service) => named("/v1/agent/connect/ca/leaf", service),
            Question::IngressLeaf(LeafFor { service, hosts }) => {
                let asked = named("/v1/agent/connect/ca/leaf", service);
                let params =
                    hosts.iter().fold(asked.params.with("ingress", ""), |params, host| params.with("host", host));
                Asked { params, ..asked }
            }
            Question::Intentions(service) => matching("destination", service),
            Question::IntentionsOf(service) => matching("source", service),
            Question::OpenByDefault(service) => {
                let caller =
                    SpiffeId { host: "a".into(), datacenter: "a".into(), subject: Subject::Service(NOBODY.into()) };
                let body = json!({ "Target": service, "ClientCertURI": caller.uri(), "ClientCertSerial": "00" });
                Asked {
                    method: Method::POST,
                    body: Some(Body::json(&body)),
                    cursor: None,
                    ..words("/v1/agent/connect/authorize")
                }
            }
            Question::ProxyDefaults(()) => words("/v1/config/proxy-defaults/global"),
            Question::MeshDefaults(()) => words("/v1/config/mesh/mesh"),
            Question::ServiceDefaults(service) => named("/v1/config/service-defaults", service),
            Question::JwtProvider(name) => named("/v1/config/jwt-provider", name),
            Question::Resolvers(()) => words("/v1/config/service-resolver"),
            Question::Entry(EntryOf { kind, name }) => {
                Asked::read(Path::from("/v1/config").part(kind.name()).part(name))
            }
            Question::GatewayServices(name) => named("/v1/catalog/gateway-services", name),
            Question::Chain(of) => chain(of, named("/v1/discovery-chain", &of.service)),
            Question::Instances(of) => named("/v1/health/connect", &of.service)
                .with("dc", &of.datacenter)
                .with("peer", &of.peer)
                .with("filter", &of.filter_in_mesh()),
            Question::Members(InstancesOf { service, datacenter, peer, filter }) => {
                named("/v1/health/service", service).with("dc", datacenter).with("peer", peer).with("filter", filter)
            }
            Question::MeshGateways(datacenter) => {
                words("/v1/catalog/services").with("dc", datacenter).with("filter", ARE_MESH_GATEWAYS)
            }
            Question::Datacenters(()) => Asked { cursor: None, ..words("/v1/catalog/datacenters") },
            Question::Query(QueryOf { name, datacenter }) => {
                let path = Path::from("/v1/query").part(name).then("/execute");
                Asked { cursor: None, ..Asked::read(path) }.with("connect", "true").with("dc", datacenter)
            }
            Question::Services(peer) => words("/v1/catalog/services").with("peer", peer),
            Question::Peers(()) => words("/v1/internal/peers"),
            Question::Domain(()) => Asked { cursor: None, ..words("/v1/agent/self") },
            Question::FederatedGateways(()) => words("/v1/internal/federation-states/mesh-gateways"),
        }
    }

    async fn answer(&self, question: &Question, seen: &Seen) -> Result<(Answer, Seen), QueryError> {
        let asked = Api::request(question);
        let known = Some(seen.as_str()).filter(|seen| !seen.is_empty());
        let cursor = asked.cursor.filter(|_| seen != NOWHERE);
        let params = match (known, cursor) {
            (None, _) => asked.params,
            (Some(known), Some(name)) => asked.params.with(name, known).with("wait", format!("{}s", WAIT.as_secs())),
            (Some(_), None) => {
                sleep(POLL).await;
                asked.params
            }
        };
        let sending = self.client.send(asked.method, asked.path, params, asked.body);
        let response =
            timeout(SILENCE, sending).await.map_err(|_| QueryError::Failed("the agent did not respond".to_owned()))?;
        let response = response.map_err(reason)?;
        let is_entry = matches!(
            question,
            Question::ProxyDefaults(())
                | Question::MeshDefaults(())
                | Question::ServiceDefaults(_)
                | Question::JwtProvider(_)
                | Question::Entry(_)
        );
        let place = match asked.cursor {
            Some("hash") => header(&response, "x-consul-contenthash"),
            Some(_) if response.index > 0 => Some(response.index.to_string()),
            _ => None,
        };
        let policy = header(&response, "x-consul-default-intention-policy");
        let answer = match response.status {
            // The agent reports its default intention policy in a header.
            200 if policy.is_some() => read(question, json!({ "Authorized": policy.as_deref() == Some("allow") })),
            404 if is_entry => read(question, json!({})),
            400 | 500 if is_entry && is_unknown_kind(&response) => read(question, json!({})),
            // Consul agents do not have this endpoint.
            404 if *question == Question::Peers(()) => read(question, json!([])),
            _ => read(question, response.success().map_err(reason)?.json().map_err(reason)?),
        };
        Ok((
            answer.map_err(|error| QueryError::Failed(error.to_string()))?,
            place.unwrap_or_else(|| NOWHERE.to_owned()),
        ))
    }
}

/// Adds the overrides of a discovery chain query to a request.
fn chain(of: &ChainOf, asked: Asked) -> Asked {
    let mut body = Map::new();
    if !of.protocol.is_empty() {
        body.insert("OverrideProtocol".into(), of.protocol.as_str().into());
    }
    if !of.mesh_gateway.is_empty() {
        body.insert("OverrideMeshGateway".into(), json!({ "Mode": of.mesh_gateway }));
    }
    if of.connect_timeout_ms > 0 {
        body.insert("OverrideConnectTimeout".into(), format!("{}ms", of.connect_timeout_ms).into());
    }
    let asked = asked.with("compile-dc", &of.datacenter);
    if body.is_empty() { asked } else { Asked { method: Method::POST, body: Some(Body::json(&body)), ..asked } }
}

fn header(response: &Response, name: &str) -> Option<String> {
    response.headers.get(name)?.to_str().ok().map(str::to_owned)
}

/// Returns whether the servers are too old for the kind of config entry that was requested.
fn is_unknown_kind(response: &Response) -> bool {
    ErrorKind::of_text(String::from_utf8_lossy(&response.body).trim()) == Some(ErrorKind::UnknownEntryKind)
}

/// Classifies an error. The message omits the URL, which differs for each query.
fn reason(error: Error) -> QueryError {
    let message = error.to_string();
    let text = message.split_once("\": ").map_or(message.as_str(), |(_, reason)| reason).to_owned();
    match &error {
        Error::Status { code: 400 | 404 | 405, .. } => QueryError::Rejected(text),
        Error::Status { body, .. } => tribune_types::Error { text, ..tribune_types::Error::from_text(body) }.into(),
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
fn only(value: Value) -> Value {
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
pub fn read(question: &Question, mut body: Value) -> serde_json::Result<Answer> {
    Ok(match question {
        Question::Registration(_) => Answer::Registration(typed(body)?),
        Question::Roots(()) => Answer::Roots(typed(body)?),
        Question::Leaf(_) => Answer::Leaf(typed(body)?),
        Question::IngressLeaf(_) => Answer::IngressLeaf(typed(body)?),
        Question::Entry(of) => Answer::Entry(Arc::new(of.kind.typed(without_null(body))?)),
        Question::GatewayServices(_) => Answer::GatewayServices(typed(list(body))?),
        Question::Intentions(_) => Answer::Intentions(typed(only(body))?),
        Question::IntentionsOf(_) => Answer::IntentionsOf(typed(only(body))?),
        Question::OpenByDefault(_) => Answer::OpenByDefault(typed(body["Authorized"].take())?),
        Question::ProxyDefaults(()) => Answer::ProxyDefaults(typed(body)?),
        Question::MeshDefaults(()) => Answer::MeshDefaults(typed(body)?),
        Question::ServiceDefaults(_) => Answer::ServiceDefaults(typed(body)?),
        Question::JwtProvider(_) => Answer::JwtProvider(typed(body)?),
        Question::Chain(_) => Answer::Chain(typed(body["Chain"].take())?),
        Question::Instances(_) => Answer::Instances(typed(body)?),
        Question::Members(_) => Answer::Members(typed(body)?),
        Question::Query(_) => Answer::Query(typed(body)?),
        Question::Services(_) => Answer::Services(Arc::new(keys(&body))),
        Question::Peers(()) => Answer::Peers(typed(list(body))?),
        Question::Domain(()) => {
            let domain = body["DebugConfig"]["DNSDomain"].as_str().unwrap_or_default();
            Answer::Domain(Arc::new(domain.trim_end_matches('.').to_owned()))
        }
        Question::FederatedGateways(()) => Answer::FederatedGateways(typed(body)?),
        Question::MeshGateways(_) => Answer::MeshGateways(Arc::new(keys(&body))),
        Question::Datacenters(()) => Answer::Datacenters(typed(body)?),
        Question::Resolvers(()) => Answer::Resolvers(typed(list(body))?),
    })
}

impl Source for Api {
    fn ask<'a>(&'a self, question: &'a Question, seen: &'a Seen) -> BoxFuture<'a, Result<(Answer, Seen), QueryError>> {
        Box::pin(self.answer(question, seen))
    }
}
