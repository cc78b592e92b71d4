//! Health check runners, with one module per check type and one task per check
//! (`spec/services-and-checks.md` 3-5).
//!
//! [`prepare`] validates a [`CheckSpec`], and [`Prepared::start`] runs it and returns a
//! [`CheckHandle`]. The crate does not depend on the agent: results go to a [`CheckSink`], alias
//! checks read from an [`AliasSource`], and [`CheckEnv`] holds all other settings.

mod alias;
mod dial;
mod docker;
mod grpc;
mod h2ping;
mod http;
mod node_watch;
mod output;
mod proxy;
mod runner;
mod script;
mod starts;
mod tcp;
#[cfg(test)]
mod tests;
mod tls;
mod ttl;
mod udp;
mod url;

pub use node_watch::NodeWatches;
pub use starts::StartScheduler;
pub use tls::CheckTls;
pub use tribune_types::check_kind::{CheckKind, validate};

use dial::TlsOptions;
use futures::future::BoxFuture;
use runner::{Probe, Schedule, Thresholds};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tribune_types::{CheckStatus, CheckType, Error, GoDuration, Index};

/// Receives the result of every run, even if it is unchanged. Must not block.
pub trait CheckSink: Send + Sync + 'static {
    /// Records a check's current status and output.
    fn update(&self, check_id: &str, status: CheckStatus, output: String);
}

/// The node state that an alias check evaluates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AliasView {
    /// The index for the next blocking query, or 0 for local views.
    pub index: Index,
    /// IDs of the node's services. A local view only has to contain the aliased one, if it exists.
    pub service_ids: BTreeSet<String>,
    /// Checks of the service and of its node; those of other services are ignored.
    pub checks: Vec<AliasedCheck>,
}

/// A check that an alias check mirrors.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AliasedCheck {
    /// The check ID.
    pub check_id: String,
    /// The check type. Node checks that are themselves aliases are ignored.
    pub kind: String,
    /// The check name.
    pub name: String,
    /// The service ID, or empty for node checks.
    pub service_id: String,
    /// The current status.
    pub status: String,
    /// The current output.
    pub output: String,
}

/// The data source for alias checks (`spec/services-and-checks.md` 4.2, alias).
pub trait AliasSource: Send + Sync + 'static {
    /// Returns whether `node` is this agent's node name.
    fn is_local_node(&self, node: &str) -> bool;
    /// Returns this agent's node checks and its checks of the given service.
    fn local(&self, service_id: &str) -> AliasView;
    /// Returns a receiver that is notified whenever a local check or service changes.
    fn local_changes(&self) -> watch::Receiver<u64>;
    /// Runs a blocking query for a node's checks and services (up to 15 s stale, 1 minute wait).
    fn remote<'a>(&'a self, node: &'a str, token: &'a str, min_index: Index)
    -> BoxFuture<'a, Result<AliasView, Error>>;
}

/// The origin of a definition, which determines whether it may run scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckSource {
    /// Configuration files.
    Config,
    /// The HTTP API.
    Api,
}

/// Agent-wide settings of checks; cheap to clone.
#[derive(Clone)]
pub struct CheckEnv {
    /// `enable_script_checks`.
    pub enable_script_checks: bool,
    /// `enable_local_script_checks`.
    pub enable_local_script_checks: bool,
    /// `check_output_max_size`, bytes.
    pub output_max_size: usize,
    /// `User-Agent` of HTTP checks.
    pub user_agent: Arc<str>,
    /// `DOCKER_HOST`; `None` is the default socket.
    pub docker_host: Option<Arc<str>>,
    /// TLS client configuration. With `enable_agent_tls_for_checks`, it is the agent's.
    pub tls: Arc<CheckTls>,
    /// Minimum interval between runs.
    pub min_interval: Duration,
    /// Staggers the first runs.
    pub starts: Arc<StartScheduler>,
    /// Source of alias checks.
    pub alias: Arc<dyn AliasSource>,
    /// Queries of other nodes, which alias checks share.
    pub node_watches: Arc<NodeWatches>,
}

/// Default minimum interval between runs.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Default timeouts for definitions that set none.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);
const DOCKER_TIMEOUT: Duration = Duration::from_secs(30);
const NETWORK_TIMEOUT: Duration = Duration::from_secs(10);

impl CheckEnv {
    /// Creates an environment with Consul's defaults, in which scripts are disabled.
    pub fn new(alias: Arc<dyn AliasSource>) -> CheckEnv {
        CheckEnv {
            enable_script_checks: false,
            enable_local_script_checks: false,
            output_max_size: DEFAULT_OUTPUT_MAX_SIZE,
            user_agent: "Consul Health Check".into(),
            docker_host: std::env::var("DOCKER_HOST").ok().filter(|host| !host.is_empty()).map(Into::into),
            tls: system_tls(),
            min_interval: MIN_INTERVAL,
            starts: Arc::default(),
            alias,
            node_watches: Arc::default(),
        }
    }

    fn check_script_permission(&self, source: CheckSource) -> Result<(), Error> {
        script_permission(source, self.enable_script_checks, self.enable_local_script_checks)
    }
}

/// Checks whether a script may run. `all` is `enable_script_checks`, and `local` is
/// `enable_local_script_checks`, which covers only configuration files.
///
/// # Errors
/// Returns an error that names the setting that would allow it.
pub fn script_permission(source: CheckSource, all: bool, local: bool) -> Result<(), Error> {
    match source {
        _ if all => Ok(()),
        CheckSource::Config if local => Ok(()),
        CheckSource::Config => Err(Error::new(
            "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or \
             'enable_local_script_checks' to true",
        )),
        CheckSource::Api => Err(Error::new(
            "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true",
        )),
    }
}

/// Returns the process-wide TLS client configuration that trusts the system CAs.
fn system_tls() -> Arc<CheckTls> {
    static SYSTEM: OnceLock<Arc<CheckTls>> = OnceLock::new();
    SYSTEM.get_or_init(|| Arc::new(CheckTls::system())).clone()
}

/// Output limit in bytes when nothing is configured.
pub const DEFAULT_OUTPUT_MAX_SIZE: usize = 4096;

/// A check to run.
pub struct CheckSpec<'a> {
    /// Check id, unique on the agent.
    pub check_id: &'a str,
    /// The definition; checked with [`validate`] by [`prepare`].
    pub def: &'a CheckType,
    /// The origin of the definition.
    pub source: CheckSource,
    /// ACL token of the check or its service, else the default one (alias checks use it).
    pub token: &'a str,
}

/// A running check. Dropping it stops the check and kills what it started.
pub struct CheckHandle {
    kind: CheckKind,
    task: JoinHandle<()>,
    ttl: Option<Arc<ttl::Ttl>>,
}

impl CheckHandle {
    /// Returns the check's type.
    pub fn kind(&self) -> CheckKind {
        self.kind
    }

    /// Restores a TTL check's remaining time and last output after an agent restart. Does nothing
    /// for other check types.
    pub fn ttl_resume(&self, remaining: Duration, last_output: &str) {
        if let Some(ttl) = &self.ttl {
            ttl.resume(remaining, last_output);
        }
    }

    /// Updates a TTL check, restarts its timer and notifies the sink. Returns the output truncated
    /// to the size limit. Fails for other check types.
    pub fn ttl_set(&self, status: CheckStatus, output: &str) -> Result<String, Error> {
        let ttl = self.ttl.as_ref().ok_or_else(|| Error::new("the check does not have associated TTL"))?;
        Ok(ttl.set(status, output))
    }
}

impl Drop for CheckHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A validated check that is ready to start.
pub struct Prepared {
    check_id: Arc<str>,
    kind: CheckKind,
    work: Work,
}

/// How a check produces results.
enum Work {
    Ttl { ttl: Duration, output_max_size: usize },
    Alias(alias::Alias),
    Scheduled { schedule: Schedule, min_interval: Duration, starts: Arc<StartScheduler> },
}

/// Validates a check and builds its runner without starting it.
///
/// # Errors
/// Returns an error if the definition is invalid (`Check is not valid: ...`), scripts are not
/// allowed for this source (`spec/services-and-checks.md` 3.3), or the platform does not support
/// the check type.
pub fn prepare(spec: CheckSpec<'_>, env: &CheckEnv) -> Result<Prepared, Error> {
    let CheckSpec { check_id, def, source, token } = spec;
    if check_id.is_empty() {
        return Err(Error::new("CheckID missing"));
    }
    validate(def).map_err(|reason| Error::new(format!("Check is not valid: {reason}")))?;
    let kind = CheckKind::from_definition(def).ok_or_else(|| Error::new("Check type is not valid"))?;
    if matches!(kind, CheckKind::Script | CheckKind::Docker) {
        env.check_script_permission(source)?;
    }
    let output_max_size = output_limit(def, env);
    let work = match kind {
        CheckKind::Ttl => Work::Ttl { ttl: def.ttl.to_std(), output_max_size },
        CheckKind::Alias => Work::Alias(alias::Alias {
            check_id: check_id.into(),
            node: def.alias_node.clone(),
            service_id: def.alias_service.clone(),
            token: token.to_owned(),
            output_max_size,
            source: env.alias.clone(),
            watches: env.node_watches.clone(),
        }),
        _ => {
            let probe = probe(kind, def, env, output_max_size)?;
            let (thresholds, interval) = (Thresholds::new(def), def.interval.to_std());
            let schedule = Schedule { probe, thresholds, interval };
            Work::Scheduled { schedule, min_interval: env.min_interval, starts: env.starts.clone() }
        }
    };
    Ok(Prepared { check_id: check_id.into(), kind, work })
}

impl Prepared {
    /// Starts the check on the current Tokio runtime. [`StartScheduler`] staggers the first runs.
    pub fn start(self, sink: Arc<dyn CheckSink>) -> CheckHandle {
        let Prepared { check_id, kind, work } = self;
        let (task, ttl) = match work {
            Work::Ttl { ttl, output_max_size } => {
                let ttl = Arc::new(ttl::Ttl::new(check_id, ttl, output_max_size, sink));
                (tokio::spawn(ttl.clone().run()), Some(ttl))
            }
            Work::Alias(alias) => (tokio::spawn(alias.run(sink)), None),
            Work::Scheduled { mut schedule, min_interval, starts } => {
                schedule.interval = clamp_interval(&check_id, schedule.interval, min_interval);
                let delay = starts.delay(schedule.interval, Instant::now());
                (tokio::spawn(schedule.run(check_id, delay, sink)), None)
            }
        };
        CheckHandle { kind, task, ttl }
    }
}

/// Returns the smaller of the agent's output limit and the check's own.
fn output_limit(def: &CheckType, env: &CheckEnv) -> usize {
    match usize::try_from(def.output_max_size) {
        Ok(check_limit) if check_limit > 0 => check_limit.min(env.output_max_size),
        _ => env.output_max_size,
    }
}

/// Raises an interval to the minimum and logs a warning if it was lower.
fn clamp_interval(check_id: &str, interval: Duration, minimum: Duration) -> Duration {
    if interval < minimum {
        let minimum_interval = GoDuration::from(minimum);
        tracing::warn!(target: "agent", check = %check_id, minimum_interval = %minimum_interval, "check has interval below minimum");
    }
    interval.max(minimum)
}

/// Builds the probe for an interval-based check.
fn probe(kind: CheckKind, def: &CheckType, env: &CheckEnv, output_max_size: usize) -> Result<Box<dyn Probe>, Error> {
    let timeout = |default| if def.timeout.0 > 0 { def.timeout.to_std() } else { default };
    let tls_options = || TlsOptions { server_name: def.tls_server_name.clone(), skip_verify: def.tls_skip_verify };
    let tls = |enabled: bool| enabled.then(|| (tls_options(), env.tls.clone()));
    let through_proxy = |proxy: &str, direct: &str| if proxy.is_empty() { direct.to_owned() } else { proxy.to_owned() };
    let args = || def.script_args.clone().unwrap_or_default();
    Ok(match kind {
        CheckKind::Http => Box::new(http::Http {
            url: through_proxy(&def.proxy_http, &def.http),
            method: def.method.clone(),
            headers: def.header.clone(),
            body: def.body.clone(),
            disable_redirects: def.disable_redirects,
            tls_options: tls_options(),
            tls: env.tls.clone(),
            user_agent: env.user_agent.clone(),
            timeout: timeout(NETWORK_TIMEOUT),
            output_max_size,
        }),
        CheckKind::Tcp => Box::new(tcp::Tcp {
            address: def.tcp.clone(),
            tls: tls(def.tcp_use_tls),
            timeout: timeout(NETWORK_TIMEOUT),
        }),
        CheckKind::Udp => Box::new(udp::Udp { address: def.udp.clone(), timeout: timeout(NETWORK_TIMEOUT) }),
        CheckKind::Grpc => Box::new(grpc::Grpc {
            target: through_proxy(&def.proxy_grpc, &def.grpc),
            tls: tls(def.grpc_use_tls),
            timeout: timeout(NETWORK_TIMEOUT),
        }),
        CheckKind::H2Ping => Box::new(h2ping::H2Ping {
            address: def.h2ping.clone(),
            tls: tls(def.h2ping_use_tls),
            timeout: timeout(NETWORK_TIMEOUT),
        }),
        CheckKind::Script => {
            Box::new(script::Script { args: args(), timeout: timeout(SCRIPT_TIMEOUT), output_max_size })
        }
        CheckKind::Docker => Box::new(docker::Docker {
            container: def.docker_container_id.clone(),
            args: args(),
            engine: docker::Engine::parse(env.docker_host.as_deref()).map_err(|error| Error::new(error.to_string()))?,
            timeout: timeout(DOCKER_TIMEOUT),
            output_max_size,
        }),
        // OS service checks are Windows-only.
        CheckKind::OsService => return Err(Error::new("not implemented")),
        CheckKind::Ttl | CheckKind::Alias => unreachable!("these do not run at intervals"),
    })
}
