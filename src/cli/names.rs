//! Completion of flag values, from fixed choices or from names fetched from the agent.
//!
//! Completion must never block the shell. If the agent does not respond within [`LOOKUP_TIMEOUT`],
//! there are no candidates and no error is printed.

use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use serde_json::Value as Json;
use std::cell::RefCell;
use std::ffi::OsStr;
use std::sync::mpsc;
use std::time::Duration;
use tribune_client::{Client, Overrides, Params, Path, Settings};

/// Time limit for the lookup. Together with shell and program startup, it stays below 100 ms.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_millis(50);

thread_local! {
    /// The API flags of the line being completed. They are stored here because completers receive
    /// only the current word.
    pub static API_OVERRIDES: RefCell<Overrides> = RefCell::default();
}

/// A kind of name that can be fetched from the agent for completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameSource {
    /// KV keys, one path segment at a time.
    Keys,
    /// IDs of the agent's own services.
    ServiceIds,
    /// Services of the catalog.
    Services,
    /// Nodes of the catalog.
    Nodes,
    /// Gossip members.
    Members,
    /// Datacenters.
    Datacenters,
    /// Node IDs of the servers.
    PeerIds,
    /// Addresses of the servers.
    PeerAddresses,
    /// Names of recent events.
    Events,
    /// Accessor IDs of tokens.
    Tokens,
    /// IDs of policies.
    PolicyIds,
    /// Names of policies.
    PolicyNames,
    /// IDs of roles.
    RoleIds,
    /// Names of roles.
    RoleNames,
    /// Names of auth methods.
    AuthMethods,
    /// IDs of binding rules.
    BindingRules,
    /// Names of templated policies.
    Templates,
    /// Names of cluster peers.
    Peers,
}

impl NameSource {
    /// Returns a completer that offers these names.
    pub fn completer(self) -> ArgValueCompleter {
        ArgValueCompleter::new(move |typed: &OsStr| {
            candidates(&self.fetch_with_timeout(&typed.to_string_lossy()), typed)
        })
    }

    /// Fetches the names from the agent. The request runs on its own thread, which is abandoned on
    /// timeout, because resolving the address or loading certificates can block.
    fn fetch_with_timeout(self, typed: &str) -> Vec<String> {
        let (overrides, typed) = (API_OVERRIDES.take(), typed.to_owned());
        let (send, receive) = mpsc::channel();
        std::thread::spawn(move || send.send(fetch_names(self, overrides, &typed)));
        receive.recv_timeout(LOOKUP_TIMEOUT).ok().flatten().unwrap_or_default()
    }
}

/// Returns a completer that offers fixed choices. It does not validate the value.
pub fn one_of(choices: &'static [&'static str]) -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| candidates(choices, typed))
}

fn candidates(names: &[impl AsRef<str>], typed: &OsStr) -> Vec<CompletionCandidate> {
    let names = names.iter().map(AsRef::as_ref);
    names.filter(|name| name.as_bytes().starts_with(typed.as_encoded_bytes())).map(CompletionCandidate::new).collect()
}

fn fetch_names(source: NameSource, overrides: Overrides, typed: &str) -> Option<Vec<String>> {
    let settings = Settings::resolve(overrides, &|name| std::env::var(name).ok()).ok()?;
    let client = Client::new(settings).ok()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let (path, params) = lookup_request(source, typed);
    let response: Json = runtime.block_on(client.get(path, params.with("stale", ""))).ok()?;
    let mut names = names(source, &response);
    if matches!(source, NameSource::Keys) && typed.starts_with('/') {
        // Keys are stored without a leading slash, but the commands accept one.
        names.iter_mut().for_each(|name| name.insert(0, '/'));
    }
    Some(names)
}

/// Returns the path and query parameters of a lookup.
fn lookup_request(source: NameSource, typed: &str) -> (Path, Params) {
    let path = match source {
        NameSource::Keys => {
            let typed = typed.strip_prefix('/').unwrap_or(typed);
            let dir = typed.rfind('/').map_or("", |end| &typed[..=end]);
            return (Path::from("/v1/kv").key(dir), Params::new().with("keys", "").with("separator", "/"));
        }
        NameSource::ServiceIds => "/v1/agent/services",
        NameSource::Services => "/v1/catalog/services",
        NameSource::Nodes => "/v1/catalog/nodes",
        NameSource::Members => "/v1/agent/members",
        NameSource::Datacenters => "/v1/catalog/datacenters",
        NameSource::PeerIds | NameSource::PeerAddresses => "/v1/operator/raft/configuration",
        NameSource::Events => "/v1/event/list",
        NameSource::Tokens => "/v1/acl/tokens",
        NameSource::PolicyIds | NameSource::PolicyNames => "/v1/acl/policies",
        NameSource::RoleIds | NameSource::RoleNames => "/v1/acl/roles",
        NameSource::AuthMethods => "/v1/acl/auth-methods",
        NameSource::BindingRules => "/v1/acl/binding-rules",
        NameSource::Templates => "/v1/acl/templated-policies",
        NameSource::Peers => "/v1/peerings",
    };
    (path.into(), Params::new())
}

/// Extracts the names from a response.
fn names(source: NameSource, response: &Json) -> Vec<String> {
    let text = |value: &Json| value.as_str().map(str::to_owned);
    let field = |list: &Json, name: &str| -> Vec<String> {
        list.as_array().into_iter().flatten().filter_map(|row| text(&row[name])).collect()
    };
    match source {
        NameSource::Keys | NameSource::Datacenters => {
            response.as_array().into_iter().flatten().filter_map(text).collect()
        }
        NameSource::ServiceIds | NameSource::Services | NameSource::Templates => {
            response.as_object().into_iter().flat_map(|map| map.keys().cloned()).collect()
        }
        NameSource::Nodes => field(response, "Node"),
        NameSource::Members
        | NameSource::Events
        | NameSource::PolicyNames
        | NameSource::RoleNames
        | NameSource::AuthMethods
        | NameSource::Peers => field(response, "Name"),
        NameSource::PolicyIds | NameSource::RoleIds | NameSource::BindingRules => field(response, "ID"),
        NameSource::Tokens => field(response, "AccessorID"),
        NameSource::PeerIds => field(&response["Servers"], "ID"),
        NameSource::PeerAddresses => field(&response["Servers"], "Address"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_are_extracted_from_responses() {
        let raft = json!({"Servers": [{"ID": "a", "Address": "127.0.0.1:8300"}]});
        let cases = [
            (NameSource::Keys, json!(["a/", "b"]), ["a/", "b"].as_slice()),
            (NameSource::ServiceIds, json!({"web-1": {}, "web-2": {}}), &["web-1", "web-2"]),
            (NameSource::Nodes, json!([{"Node": "n1"}]), &["n1"]),
            (NameSource::Members, json!([{"Name": "n1"}, {"Nothing": 1}]), &["n1"]),
            (NameSource::PeerIds, raft.clone(), &["a"]),
            (NameSource::PeerAddresses, raft, &["127.0.0.1:8300"]),
            (NameSource::Services, json!("nonsense"), &[]),
        ];
        for (source, response, expected) in cases {
            assert_eq!(names(source, &response), expected, "{source:?}");
        }
    }

    #[test]
    fn keys_are_listed_one_segment_at_a_time() {
        for (typed, path) in [("", "/v1/kv/"), ("a", "/v1/kv/"), ("a/b/c", "/v1/kv/a/b/"), ("/a/b", "/v1/kv/a/")] {
            assert_eq!(lookup_request(NameSource::Keys, typed).0.encoded().as_deref(), Ok(path), "{typed}");
        }
    }
}
