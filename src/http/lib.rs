//! The Consul-compatible HTTP API, with one module per endpoint group.
//!
//! `listen` accepts connections, and `api` builds the middleware stack around the router from
//! [`routes`]. `dispatch` passes each handler a [`call::Call`] and gets an
//! [`response::ApiResponse`] back. Reads are evaluated and encoded by the server crate, so
//! identical reads share that work. This crate does not depend on the state store or Raft.

pub mod call;
pub mod decode;
pub mod encodings;
pub mod errors;
#[doc(hidden)]
pub mod fuzzing;
pub mod json;
pub mod params;
pub mod response;
pub mod routes;

mod api;
mod dispatch;
mod endpoints;
mod middleware;
mod openapi;
mod transport;

use futures::future::BoxFuture;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tribune_acl::DefaultPolicy;
use tribune_agent::Agent;
use tribune_agent::daemon::Frontend;
use tribune_config::RuntimeConfig;
use tribune_types::{Cidr, GoDuration, Result};

/// The HTTP API as a frontend of an agent.
pub const FRONTEND: Frontend = Frontend { name: "HTTP", open: serve };

/// Binds the listeners of `addresses.http` and serves them until `stop` becomes true.
///
/// # Errors
/// Returns an error such as `listen tcp 127.0.0.1:8500: bind: address already in use`.
pub fn serve(agent: Agent, stop: watch::Receiver<bool>) -> BoxFuture<'static, Result<JoinHandle<()>>> {
    Box::pin(transport::listen::serve(agent, stop))
}

/// The configuration that request handling needs, preprocessed at startup.
pub struct Settings {
    /// JSON is always indented.
    pub dev: bool,
    /// The local datacenter.
    pub datacenter: String,
    /// The local node name.
    pub node_name: String,
    /// Whether ACLs are enabled.
    pub acl_enabled: bool,
    /// The default ACL policy, `allow` or `deny`.
    pub default_policy: HeaderValue,
    /// Headers added to every response.
    pub response_headers: HeaderMap,
    /// Path prefixes that are rejected with 403.
    pub block_endpoints: Vec<String>,
    /// Networks that may write; empty allows all.
    pub allow_write_http_from: Vec<Cidr>,
    /// Whether to translate the addresses of other datacenters to their WAN form.
    pub translate_wan_addrs: bool,
    /// Whether to reject paths with unprintable characters.
    pub reject_unprintable: bool,
    /// The web UI, or `None` if it is disabled.
    pub(crate) ui: Option<endpoints::pages::Ui>,
    /// Whether `?cached` is honored.
    pub use_cache: bool,
    /// Maximum staleness of service discovery reads.
    pub discovery_max_stale: GoDuration,
}

impl Settings {
    /// Extracts the settings from a configuration, dropping invalid header names and values.
    pub fn new(config: &RuntimeConfig) -> Settings {
        let headers = config.http_config.response_headers.iter().filter_map(|(name, value)| {
            let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
            Some((name, HeaderValue::from_str(value).ok()?))
        });
        let policy = if config.acl.enabled { config.acl.default_policy } else { DefaultPolicy::Allow };
        Settings {
            dev: config.dev_mode,
            datacenter: config.datacenter.clone(),
            node_name: config.node_name.clone(),
            acl_enabled: config.acl.enabled,
            default_policy: HeaderValue::from_static(policy.name()),
            response_headers: headers.collect(),
            block_endpoints: config.http_config.block_endpoints.clone(),
            allow_write_http_from: config.http_config.allow_write_http_from.clone(),
            translate_wan_addrs: config.translate_wan_addrs,
            reject_unprintable: !config.disable_http_unprintable_char_filter,
            ui: endpoints::pages::Ui::new(config),
            use_cache: config.http_config.use_cache,
            discovery_max_stale: config.discovery_max_stale,
        }
    }
}
