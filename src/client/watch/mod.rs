//! Watch plans, which follow a view with blocking queries and pass every change to a handler
//! (`spec/semantics.md` 21).
//!
//! `watch` on the command line and the `watches` of an agent's configuration run the same plans.

mod handler;
mod shape;

pub use handler::{Handler, HttpHandler, Output};

use super::{Client, Error, Method, Params, Path};
use crate::kv::KvPair;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;
use tribune_pacing::Backoff;
use tribune_types::secret::hidden;

/// Backoff after a failed query.
const RETRY_BACKOFF: Backoff = Backoff::quadratic(Duration::from_secs(5), Duration::from_secs(180));

/// Parameters that are valid for every watch type.
const COMMON: [&str; 7] = ["type", "datacenter", "token", "handler_type", "args", "handler", "http_handler_config"];

/// The data that a plan watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum View {
    /// One key.
    Key(String),
    /// All keys below a prefix.
    KeyPrefix(String),
    /// Names and tags of services.
    Services,
    /// Nodes.
    Nodes,
    /// Instances of a service with their health.
    Service {
        /// Service name.
        service: String,
        /// Tags that an instance must have.
        tags: Vec<String>,
        /// Only passing instances.
        passing_only: bool,
    },
    /// Checks in a state or of a service.
    Checks {
        /// Service name, or empty.
        service: String,
        /// State, `any` unless given.
        state: String,
    },
    /// User events.
    Event(String),
    /// CA roots (agent and library only).
    ConnectRoots,
    /// Leaf certificate of a service (agent and library only).
    ConnectLeaf(String),
    /// A local service (agent and library only).
    AgentService(String),
}

/// A view with the options of its queries.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub struct Plan {
    /// Name of the type, as given.
    pub kind: String,
    /// The data to watch.
    pub view: View,
    /// Allow stale reads from any server.
    pub stale: bool,
    /// Filter expression, or empty.
    pub filter: String,
    /// Datacenter, or empty.
    pub datacenter: String,
    /// ACL token, or empty.
    #[debug("{}", hidden(token))]
    pub token: String,
}

/// Reads the parameters of a plan and remembers which were used.
struct Reader<'a> {
    params: &'a Map<String, Value>,
    used: BTreeSet<&'a str>,
}

impl<'a> Reader<'a> {
    fn take(&mut self, name: &'a str) -> Option<&'a Value> {
        self.used.insert(name);
        self.params.get(name)
    }

    fn text(&mut self, name: &'a str) -> Result<String, String> {
        match self.take(name) {
            None | Some(Value::Null) => Ok(String::new()),
            Some(Value::String(text)) => Ok(text.clone()),
            Some(_) => Err(format!("Expecting {name} to be a string")),
        }
    }

    fn flag(&mut self, name: &'a str) -> Result<bool, String> {
        match self.take(name) {
            None | Some(Value::Null) => Ok(false),
            Some(Value::Bool(set)) => Ok(*set),
            Some(_) => Err(format!("Expecting {name} to be a boolean")),
        }
    }

    fn texts(&mut self, name: &'a str) -> Result<Vec<String>, String> {
        let invalid = || format!("Expecting {name} to be a string or []string");
        match self.take(name) {
            None | Some(Value::Null) => Ok(Vec::new()),
            Some(Value::String(text)) => Ok(vec![text.clone()]),
            Some(Value::Array(items)) => {
                items.iter().map(|item| item.as_str().map(str::to_string).ok_or_else(invalid)).collect()
            }
            Some(_) => Err(invalid()),
        }
    }
}

impl Plan {
    /// Parses a plan from the parameters of a watch definition.
    ///
    /// # Errors
    /// Returns the error messages of `spec/semantics.md` 21.1 for an invalid definition.
    pub fn parse(params: &Map<String, Value>) -> Result<Plan, String> {
        let mut reader = Reader { params, used: BTreeSet::from(COMMON) };
        let kind = reader.text("type")?;
        if kind.is_empty() {
            return Err("Watch type must be specified".into());
        }
        let stale = if kind == "event" { false } else { reader.flag("stale")? };
        let filter = match kind.as_str() {
            "services" | "nodes" | "service" | "checks" => reader.text("filter")?,
            _ => String::new(),
        };
        let (datacenter, token) = (reader.text("datacenter")?, reader.text("token")?);
        let view = Self::view(&kind, &mut reader)?;
        let unknown: BTreeSet<&str> = params.keys().map(String::as_str).collect();
        let unknown: Vec<&str> = unknown.difference(&reader.used).copied().collect();
        if !unknown.is_empty() {
            return Err(format!("Invalid parameters: [{}]", unknown.join(" ")));
        }
        Ok(Plan { kind, view, stale, filter, datacenter, token })
    }

    fn view(kind: &str, reader: &mut Reader<'_>) -> Result<View, String> {
        let required = |text: String, what: &str| match text.is_empty() {
            true => Err(format!("Must specify a single {what} to watch")),
            false => Ok(text),
        };
        Ok(match kind {
            "key" => View::Key(required(reader.text("key")?, "key")?),
            "keyprefix" => View::KeyPrefix(required(reader.text("prefix")?, "prefix")?),
            "services" => View::Services,
            "nodes" => View::Nodes,
            "service" => View::Service {
                service: required(reader.text("service")?, "service")?,
                tags: reader.texts("tag")?,
                passing_only: reader.flag("passingonly")?,
            },
            "checks" => {
                let (service, state) = (reader.text("service")?, reader.text("state")?);
                if !service.is_empty() && !state.is_empty() {
                    return Err("Cannot specify service and state".into());
                }
                View::Checks { service, state: if state.is_empty() { "any".into() } else { state } }
            }
            "event" => View::Event(reader.text("name")?),
            "connect_roots" => View::ConnectRoots,
            "connect_leaf" => View::ConnectLeaf(required(reader.text("service")?, "service")?),
            "agent_service" => View::AgentService(required(reader.text("service_id")?, "service_id")?),
            other => return Err(format!("Unsupported watch type: {other}")),
        })
    }

    /// Returns whether the view is a stream of events rather than a state.
    pub fn is_event(&self) -> bool {
        matches!(self.view, View::Event(_))
    }

    /// Watches the view and passes every change and its index to `handler`, until the handler
    /// breaks. After a failed query, `failed` is called with a log message and the backoff to wait
    /// for. The retry uses a new client, because the certificate files may have changed.
    pub async fn run<B>(
        &self,
        connect: impl Fn() -> Result<Client, String>,
        mut handler: impl AsyncFnMut(u64, &Value) -> ControlFlow<B>,
        mut failed: impl AsyncFnMut(&str, Duration),
    ) -> B {
        let mut cursor = Cursor::default();
        let mut last: Option<Value> = None;
        let mut backoff = RETRY_BACKOFF;
        // True before the first response and after a failure, when the next response always counts
        // as a change.
        let mut fresh = true;
        let mut cached_client = None;
        loop {
            let outcome = match cached_client.take().map_or_else(&connect, Ok) {
                Ok(client) => {
                    let outcome = self.poll(&client, &cursor).await;
                    cached_client = outcome.is_ok().then_some(client);
                    outcome
                }
                Err(text) => Err(Error::Other(text)),
            };
            let (next, result) = match outcome {
                Ok(outcome) => outcome,
                Err(error) => {
                    let delay = backoff.next_delay();
                    let retry = tribune_types::GoDuration::from(delay);
                    let text = format!("Watch errored: type={} error={:?} retry={retry}", self.kind, error.to_string());
                    // A failure must not cause events to be delivered again.
                    if !self.is_event() {
                        (cursor, fresh) = (Cursor::default(), true);
                    }
                    failed(&text, delay).await;
                    continue;
                }
            };
            backoff.reset();
            if !fresh && cursor == next {
                continue;
            }
            let (index, changed) = (next.index, fresh || last.as_ref() != Some(&result));
            let backwards = next.index < cursor.index && !self.is_event();
            cursor = if backwards { Cursor::default() } else { next };
            fresh = false;
            if !changed {
                continue;
            }
            if let ControlFlow::Break(end) = handler(index, &result).await {
                return end;
            }
            last = Some(result);
        }
    }

    /// Runs one query, which blocks if the cursor is set.
    async fn poll(&self, client: &Client, cursor: &Cursor) -> Result<(Cursor, Value), Error> {
        let (path, mut params) = self.request();
        params = params.with_if(self.stale, "stale", "").with_if(!self.filter.is_empty(), "filter", &self.filter);
        params = params.with_if(!self.datacenter.is_empty(), "dc", &self.datacenter);
        params = match &cursor.hash {
            Some(hash) => params.with("hash", hash),
            None => params.with_if(cursor.index > 0, "index", cursor.index),
        };
        let response = client.send(Method::GET, path, params, None).await?;
        let missing = response.status == 404 && matches!(self.view, View::Key(_) | View::KeyPrefix(_));
        let response = if missing { response } else { response.success()? };
        let hash =
            response.headers.get("x-consul-contenthash").and_then(|value| value.to_str().ok()).map(str::to_string);
        // A response without an index must not make the next query non-blocking.
        let mut next = Cursor { index: response.index.max(1), hash };
        let result = match &self.view {
            _ if missing => Value::Null,
            View::Key(_) => response.json::<Vec<KvPair>>()?.into_iter().next().map_or(Value::Null, |pair| json!(pair)),
            View::KeyPrefix(_) => json!(response.json::<Vec<KvPair>>()?),
            View::Event(_) => {
                let events: Vec<Value> = response.json()?;
                next.index = events.last().map_or(next.index, event_index);
                let last_delivered =
                    events.iter().position(|event| cursor.index > 0 && event_index(event) == cursor.index);
                json!(
                    events[last_delivered.map_or(0, |position| position + 1)..]
                        .iter()
                        .map(shape::event)
                        .collect::<Vec<_>>()
                )
            }
            View::Nodes => shape::list(response.json()?, shape::node),
            View::Service { .. } => shape::list(response.json()?, shape::service_entry),
            View::Checks { .. } => shape::list(response.json()?, shape::check),
            _ => response.json()?,
        };
        Ok((next, result))
    }

    fn request(&self) -> (Path, Params) {
        let plain = Params::new();
        match &self.view {
            View::Key(key) => (Path::from("/v1/kv").key(without_slash(key)), plain),
            View::KeyPrefix(prefix) => (Path::from("/v1/kv").key(without_slash(prefix)), plain.with("recurse", "")),
            View::Services => ("/v1/catalog/services".into(), plain),
            View::Nodes => ("/v1/catalog/nodes".into(), plain),
            View::Service { service, tags, passing_only } => {
                let params = tags.iter().fold(plain, |params, tag| params.with("tag", tag));
                (Path::from("/v1/health/service").part(service), params.with_if(*passing_only, "passing", 1))
            }
            View::Checks { service, state } if service.is_empty() => {
                (Path::from("/v1/health/state").part(state), plain)
            }
            View::Checks { service, .. } => (Path::from("/v1/health/checks").part(service), plain),
            View::Event(name) => ("/v1/event/list".into(), plain.with_if(!name.is_empty(), "name", name)),
            View::ConnectRoots => ("/v1/agent/connect/ca/roots".into(), plain),
            View::ConnectLeaf(service) => (Path::from("/v1/agent/connect/ca/leaf").part(service), plain),
            View::AgentService(id) => (Path::from("/v1/agent/service").part(id), plain),
        }
    }
}

/// Strips a leading slash, since keys are stored without one.
fn without_slash(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

/// The index or content hash that the next blocking query waits on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Cursor {
    index: u64,
    hash: Option<String>,
}

/// Returns the pseudo-index of a user event: the XOR of the halves of its ID.
fn event_index(event: &Value) -> u64 {
    let id: String = event["ID"].as_str().unwrap_or_default().chars().filter(|c| *c != '-').collect();
    let half =
        |range: std::ops::Range<usize>| id.get(range).and_then(|hex| u64::from_str_radix(hex, 16).ok()).unwrap_or(0);
    half(0..16) ^ half(16..32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(params: Value) -> Result<Plan, String> {
        Plan::parse(params.as_object().expect("an object"))
    }

    #[test]
    fn invalid_definitions_are_rejected_with_consuls_messages() {
        let cases = [
            (json!({}), "Watch type must be specified"),
            (json!({"type": "nosuch"}), "Unsupported watch type: nosuch"),
            (json!({"type": "key"}), "Must specify a single key to watch"),
            (json!({"type": "keyprefix"}), "Must specify a single prefix to watch"),
            (json!({"type": "service"}), "Must specify a single service to watch"),
            (json!({"type": "checks", "service": "a", "state": "b"}), "Cannot specify service and state"),
            (json!({"type": "nodes", "key": "a", "tag": "b"}), "Invalid parameters: [key tag]"),
            (json!({"type": "event", "stale": true}), "Invalid parameters: [stale]"),
        ];
        for (params, error) in cases {
            assert_eq!(parse(params).expect_err(error), error);
        }
    }

    #[test]
    fn a_tag_may_be_text_or_list() {
        for tag in [json!("a"), json!(["a"])] {
            let plan =
                parse(json!({"type": "service", "service": "web", "tag": tag, "passingonly": true})).expect("valid");
            let (path, params) = plan.request();
            assert_eq!(path.encoded().as_deref(), Ok("/v1/health/service/web"));
            assert_eq!(params.encode(), "passing=1&tag=a");
        }
    }

    #[test]
    fn an_event_id_folds_into_an_index() {
        let event = json!({"ID": "00000000-0000-0001-0000-000000000003"});
        assert_eq!(event_index(&event), 2);
    }
}
