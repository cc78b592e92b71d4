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
pub const PATIENCE: Duration = Duration::from_millis(50);

thread_local! {
    /// The API flags of the line being completed. They are stored here because completers receive
    /// only the current word.
    pub static ASKED: RefCell<Overrides> = RefCell::default();
}

/// A kind of name that can be fetched from the agent for completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Known {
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

impl Known {
    /// Returns a completer that offers these names.
    pub fn completer(self) -> ArgValueCompleter {
        ArgValueCompleter::new(move |typed: &OsStr| candidates(&self.ask(&typed.to_string_lossy()), typed))
    }

    /// Fetches the names from the agent. The request runs on its own thread, which is abandoned on
    /// timeout, because resolving the address or loading certificates can block.
    fn ask(self, typed: &str) -> Vec<String> {
        let (asked, typed) = (ASKED.take(), typed.to_owned());
        let (send, receive) = mpsc::channel();
        std::thread::spawn(move || send.send(answer(self, asked, &typed)));
        receive.recv_timeout(PATIENCE).ok().flatten().unwrap_or_default()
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

fn answer(known: Known, asked: Overrides, typed: &str) -> Option<Vec<String>> {
    let settings = Settings::resolve(asked, &|name| std::env::var(name).ok()).ok()?;
    let client = Client::new(settings).ok()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let (path, params) = question(known, typed);
    let answer: Json = runtime.block_on(client.get(path, params.with("stale", ""))).ok()?;
    let mut names = names(known, &answer);
    if matches!(known, Known::Keys) && typed.starts_with('/') {
        // Keys are stored without a leading slash, but the commands accept one.
        names.iter_mut().for_each(|name| name.insert(0, '/'));
    }
    Some(names)
}

/// Returns the path and query parameters of a lookup.
fn question(known: Known, typed: &str) -> (Path, Params) {
    let path = match known {
        Known::Keys => {
            let typed = typed.strip_prefix('/').unwrap_or(typed);
            let folder = typed.rfind('/').map_or("", |end| &typed[..=end]);
            return (Path::from("/v1/kv").key(folder), Params::new().with("keys", "").with("separator", "/"));
        }
        Known::ServiceIds => "/v1/agent/services",
        Known::Services => "/v1/catalog/services",
        Known::Nodes => "/v1/catalog/nodes",
        Known::Members => "/v1/agent/members",
        Known::Datacenters => "/v1/catalog/datacenters",
        Known::PeerIds | Known::PeerAddresses => "/v1/operator/raft/configuration",
        Known::Events => "/v1/event/list",
        Known::Tokens => "/v1/acl/tokens",
        Known::PolicyIds | Known::PolicyNames => "/v1/acl/policies",
        Known::RoleIds | Known::RoleNames => "/v1/acl/roles",
        Known::AuthMethods => "/v1/acl/auth-methods",
        Known::BindingRules => "/v1/acl/binding-rules",
        Known::Templates => "/v1/acl/templated-policies",
        Known::Peers => "/v1/peerings",
    };
    (path.into(), Params::new())
}

/// Extracts the names from a response.
fn names(known: Known, answer: &Json) -> Vec<String> {
    let text = |value: &Json| value.as_str().map(str::to_owned);
    let field = |list: &Json, name: &str| -> Vec<String> {
        list.as_array().into_iter().flatten().filter_map(|row| text(&row[name])).collect()
    };
    match known {
        Known::Keys | Known::Datacenters => answer.as_array().into_iter().flatten().filter_map(text).collect(),
        Known::ServiceIds | Known::Services | Known::Templates => {
            answer.as_object().into_iter().flat_map(|map| map.keys().cloned()).collect()
        }
        Known::Nodes => field(answer, "Node"),
        Known::Members | Known::Events | Known::PolicyNames | Known::RoleNames | Known::AuthMethods | Known::Peers => {
            field(answer, "Name")
        }
        Known::PolicyIds | Known::RoleIds | Known::BindingRules => field(answer, "ID"),
        Known::Tokens => field(answer, "AccessorID"),
        Known::PeerIds => field(&answer["Servers"], "ID"),
        Known::PeerAddresses => field(&answer["Servers"], "Address"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_are_found_in_the_answers() {
        let raft = json!({"Servers": [{"ID": "a", "Address": "127.0.0.1:8300"}]});
        let cases = [
            (Known::Keys, json!(["a/", "b"]), ["a/", "b"].as_slice()),
            (Known::ServiceIds, json!({"web-1": {}, "web-2": {}}), &["web-1", "web-2"]),
            (Known::Nodes, json!([{"Node": "n1"}]), &["n1"]),
            (Known::Members, json!([{"Name": "n1"}, {"Nothing": 1}]), &["n1"]),
            (Known::PeerIds, raft.clone(), &["a"]),
            (Known::PeerAddresses, raft, &["127.0.0.1:8300"]),
            (Known::Services, json!("nonsense"), &[]),
        ];
        for (known, answer, expected) in cases {
            assert_eq!(names(known, &answer), expected, "{known:?}");
        }
    }

    #[test]
    fn keys_are_asked_for_folder_by_folder() {
        for (typed, path) in [("", "/v1/kv/"), ("a", "/v1/kv/"), ("a/b/c", "/v1/kv/a/b/"), ("/a/b", "/v1/kv/a/")] {
            assert_eq!(question(Known::Keys, typed).0.encoded().as_deref(), Ok(path), "{typed}");
        }
    }
}
