//! The agent process: startup, signals, reload, graceful leave and exit code (`spec/cli.md` 10).

mod absence;
pub(crate) mod auto_reload;
pub(crate) mod banner;
pub(crate) mod data_dir;
pub(crate) mod notify;
pub mod preflight;
pub(crate) mod reload;
mod server;
mod signals;

pub(super) use server::{auto_config_authorizer, reconfiguration};
use signals::{CaughtSignal, Signals};

use crate::cluster::gossip;
use crate::daemon::data_dir::{DataDir, new_node_id, valid_id};
use crate::{Agent, AgentParts, Client, Delegate, LeaveState, auto};
use futures::future::BoxFuture;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tribune_acl::Tokens;
use tribune_config::{self as config, Load, LogLevel, RuntimeConfig};
use tribune_telemetry::{audit, logging, metrics};
use tribune_tls::Configurator;
use tribune_types::{Error, GoDuration, Result, version};

/// Resolves once a frontend is listening. The returned task ends when the frontend has shut down
/// after `stop`.
pub type FrontendStartup = BoxFuture<'static, Result<JoinHandle<()>>>;

/// A server that exposes the agent, such as the HTTP API or DNS. The CLI passes frontends in
/// because their crates depend on this one.
#[derive(Clone, Copy)]
pub struct Frontend {
    /// The protocol name for logs, such as `HTTP` or `DNS`.
    pub name: &'static str,
    /// Binds the listeners and returns the task that serves them until `stop` is set.
    pub open: fn(Agent, watch::Receiver<bool>) -> FrontendStartup,
}

/// Time limit for a graceful leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(15);

/// Time limit for shutdown after a fatal disk or Raft failure.
const FATAL_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for each frontend to shut down.
const FRONTENDS_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval between updates of the server metadata file.
const SERVER_METADATA_INTERVAL: Duration = Duration::from_secs(3600);

/// Number of attempts to connect to syslog, and the delay between them.
const SYSLOG_TRIES: (u32, Duration) = (12, Duration::from_secs(5));

/// Runs an agent in the foreground and returns the exit code.
pub fn run(load: Load, frontends: &'static [Frontend]) -> i32 {
    tribune_allocator::disable_huge_pages();
    let loaded = match config::load(&load) {
        Ok(loaded) => loaded,
        Err(error) => return startup_error(&error.to_string()),
    };
    let config = loaded.config;
    if let Err(error) = preflight::check_enum_values(&config) {
        return startup_error(&error.message);
    }
    let tls = match Configurator::new(crate::security::tls::settings(&config)) {
        Ok(tls) => Arc::new(tls),
        Err(error) => return startup_error(&error.to_string()),
    };
    if let Err(error) = start_log(&config) {
        return startup_error(&error);
    }
    if !config.log.log_json {
        println!("==> Starting Tribune agent...");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(std::thread::available_parallelism().map_or(1, usize::from))
        .thread_name("tribune")
        .thread_keep_alive(Duration::from_secs(1))
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return startup_error(&format!("failed to start the runtime: {error}")),
    };
    let code = runtime.block_on(run_until_exit(load, config, tls, &loaded.warnings, frontends));
    tracing::info!(target: "agent", code, "Exit code");
    logging::release();
    runtime.shutdown_timeout(Duration::from_secs(1));
    code
}

/// Prints an error that occurs before logging is set up and returns the exit code.
fn startup_error(message: &str) -> i32 {
    eprintln!("==> {message}");
    1
}

/// Converts a configured log level to a `tracing` level.
pub fn level(level: LogLevel) -> tracing::Level {
    match level {
        LogLevel::Trace => tracing::Level::TRACE,
        LogLevel::Debug => tracing::Level::DEBUG,
        LogLevel::Info => tracing::Level::INFO,
        LogLevel::Warn => tracing::Level::WARN,
        LogLevel::Err | LogLevel::Error => tracing::Level::ERROR,
    }
}

fn start_log(config: &RuntimeConfig) -> std::result::Result<(), String> {
    let log = &config.log;
    let file = log.log_file.as_deref().map(|path| logging::Rotation {
        path: logging::Rotation::resolve_path(path),
        duration: log.log_rotate_duration.to_std(),
        bytes: log.log_rotate_bytes,
        max_files: log.log_rotate_max_files,
        mode: logging::MODE,
    });
    let syslog_facility = log.enable_syslog.then(|| log.syslog_facility.clone());
    let settings = logging::Settings { level: level(log.log_level), json: log.log_json, file, syslog_facility };
    let (tries, delay) = if log.enable_syslog { SYSLOG_TRIES } else { (1, Duration::ZERO) };
    let mut tried = 1;
    loop {
        match logging::start(&settings) {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == std::io::ErrorKind::NotConnected && tried < tries => {
                eprintln!("==> Syslog setup error: {error}, retrying");
                std::thread::sleep(delay);
                tried += 1;
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotConnected => {
                return Err("Syslog setup did not succeed within timeout (1m0s).".to_owned());
            }
            Err(error) => return Err(format!("Failed to setup logging: {error}")),
        }
    }
}

/// Returns the `prefix_filter` rules with their `+` and `-` signs.
pub(super) fn prefix_filter(config: &RuntimeConfig) -> Vec<String> {
    let allowed = config.telemetry.allowed_prefixes.iter().map(|prefix| format!("+{prefix}"));
    allowed.chain(config.telemetry.blocked_prefixes.iter().map(|prefix| format!("-{prefix}"))).collect()
}

fn start_metrics(config: &RuntimeConfig) {
    let telemetry = &config.telemetry;
    metrics::start(metrics::Settings {
        prefix: telemetry.metrics_prefix.clone(),
        disable_hostname: telemetry.disable_hostname,
        filter_default: telemetry.filter_default,
        prefix_filter: prefix_filter(config),
        prometheus_retention: telemetry.prometheus_retention_time.map(GoDuration::to_std),
        scraped: false,
        statsd_address: telemetry.statsd_address.clone(),
        statsite_address: telemetry.statsite_address.clone(),
        dogstatsd_address: telemetry.dogstatsd_addr.clone(),
        dogstatsd_tags: telemetry.dogstatsd_tags.clone(),
    });
    let labels = [("version", version::COMPATIBLE), ("pre_release", "")];
    metrics::gauge_labels("version", 1.0, &labels);
}

/// Resources that live as long as the agent.
struct Process {
    agent: Agent,
    frontends: Vec<(&'static str, JoinHandle<()>)>,
    stop_frontends: watch::Sender<bool>,
    pid_file: Option<PathBuf>,
    _data_dir: Option<DataDir>,
}

async fn run_until_exit(
    load: Load,
    config: RuntimeConfig,
    tls: Arc<Configurator>,
    warnings: &[String],
    frontends: &'static [Frontend],
) -> i32 {
    let mut signals = match Signals::listen() {
        Ok(signals) => signals,
        Err(error) => return startup_error(&format!("failed to listen for signals: {error}")),
    };
    start_metrics(&config);
    let starting = start(load, config, tls, warnings, frontends);
    tokio::pin!(starting);
    let process = loop {
        tokio::select! {
            started = &mut starting => break started,
            caught = signals.next() => {
                tracing::info!(target: "agent", signal = caught.name(), "Caught");
                match caught {
                    CaughtSignal::Hangup => tracing::error!(target: "agent", "cannot reload before agent started"),
                    CaughtSignal::Interrupt | CaughtSignal::Terminate => return 1,
                }
            }
        }
    };
    let process = match process {
        Ok(process) => process,
        Err(error) => {
            logging::release();
            tracing::error!(target: "agent", error = %error, "Error starting agent");
            return 1;
        }
    };
    tracing::info!(target: "agent", "Consul agent running!");
    crate::spawn(notify::report_status(process.agent.clone()));
    crate::spawn(tribune_allocator::collect_periodically());
    if process.agent.config().join.retry_join.is_empty() {
        notify::ready();
    }
    let mut failures = process.agent.start_joins();
    let code = tokio::select! {
        code = serve(&process.agent, &mut signals) => code,
        reason = wait_for_fatal_error(&process.agent) => {
            tracing::error!(target: "agent", error = %reason, "fatal server error, exiting so that the server can be restarted");
            notify::stopping();
            // The failure may also block shutdown.
            if tokio::time::timeout(FATAL_SHUTDOWN_TIMEOUT, process.shutdown()).await.is_err() {
                tracing::error!(target: "agent", "shutdown timed out, exiting");
            }
            return 1;
        }
        Some(error) = failures.recv() => {
            tracing::error!(target: "agent", error = %error, "Retry join failed");
            1
        }
    };
    notify::stopping();
    process.shutdown().await;
    code
}

async fn start(
    mut load: Load,
    mut config: RuntimeConfig,
    tls: Arc<Configurator>,
    warnings: &[String],
    frontends: &'static [Frontend],
) -> Result<Process> {
    // Installing the provider twice fails, which is harmless.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let (data_dir, node_id) = identity(&config)?;
    if let Some(data_dir) = data_dir.as_ref().filter(|_| config.server) {
        if data_dir.was_offline_longer_than(config.server_rejoin_age_max, SystemTime::now())? {
            absence::check_membership(&config, &tls).await?;
        }
        data_dir.record_last_seen(&node_id, SystemTime::now())?;
    }
    let config_enrollment = auto::configure(&mut load, &mut config, &tls).await?;
    if !config.log.log_json {
        print!("{}", banner::render(&config, &node_id));
    }
    logging::release();
    audit::configure(audit_settings(&config))
        .map_err(|error| Error::new(error).prefixed("failed to start the audit log: "))?;
    for warning in warnings {
        tracing::warn!(target: "agent", "{warning}");
    }
    if let Some(warning) = open_api_warning(&config) {
        tracing::warn!(target: "agent", "{warning}");
    }
    let (secrets, token_store) = crate::security::tokens::load(&config)?;
    let tokens = Tokens::new(secrets);
    let acl = config.acl_settings(Arc::clone(&tokens));
    let encrypt_enrollment = auto::encrypt(&config, &tokens, &tls).await?;
    let security = crate::security::tls::security(&tls);
    let (lan, wan, delegate) = match config.server {
        true => {
            let started = server::start(&config, acl, &node_id, &tls, security).await;
            started.map_err(|error| error.prefixed("Failed to start Consul server: "))?
        }
        false => {
            let lan = gossip::start_lan(&config, &node_id).await;
            let lan = lan.map_err(|error| error.prefixed("Failed to start Consul client: "))?;
            (lan, None, Delegate::Client(Client::from_config(&config, security)))
        }
    };
    let parts = AgentParts { config: config.clone(), load, node_id, tokens, token_store, lan, wan, delegate, tls };
    let agent = Agent::new(parts);
    let mut process = Process {
        agent: agent.clone(),
        frontends: Vec::new(),
        stop_frontends: watch::Sender::new(false),
        pid_file: None,
        _data_dir: data_dir,
    };
    match process.open(&config, frontends).await {
        Ok(()) => {
            if let Some(enrolled) = config_enrollment.or(encrypt_enrollment) {
                crate::spawn(enrolled.run_renewal(agent));
            }
            Ok(process)
        }
        Err(error) => {
            process.shutdown().await;
            Err(error)
        }
    }
}

/// Returns a warning if ACLs are disabled and the API listens on a non-loopback address.
fn open_api_warning(config: &RuntimeConfig) -> Option<String> {
    let frontends = [&config.http_addrs, &config.https_addrs];
    let addresses = frontends.into_iter().flatten().filter_map(|listener| listener.ip());
    let open: Vec<String> =
        addresses.filter(|address| !address.ip().is_loopback()).map(|address| address.to_string()).collect();
    (!config.acl.enabled && !open.is_empty()).then(|| {
        format!(
            "ACLs are disabled and the API listens on {}: any client that can reach it has full read and write access. \
             Set acl.enabled, or listen on a loopback address",
            open.join(", ")
        )
    })
}

/// Locks the data directory and determines the node ID.
fn identity(config: &RuntimeConfig) -> Result<(Option<DataDir>, String)> {
    let random = config.disable_host_node_id;
    let path = config.data_dir.as_deref().filter(|_| !config.dev_mode);
    let Some(path) = path else {
        let id = match config.node_id.as_str() {
            "" => new_node_id(true),
            id => valid_id(id)
                .map_err(|error| error.prefixed("failed to setup node ID: specified NodeID is invalid: "))?,
        };
        return Ok((None, id));
    };
    let data_dir = DataDir::open(path)?;
    let id = data_dir.node_id(&config.node_id, random).map_err(|error| error.prefixed("failed to setup node ID: "))?;
    if config.server {
        data_dir.check_foreign_log()?;
        data_dir.check_lost_log()?;
    }
    Ok((Some(data_dir), id))
}

/// Returns the audit log settings, with no sinks if auditing is disabled.
pub(super) fn audit_settings(config: &RuntimeConfig) -> audit::Settings {
    let sinks = config.audit.sinks.iter().filter(|_| config.audit.enabled).map(|sink| {
        let rotation = logging::Rotation {
            path: match sink.path.ends_with('/') {
                true => Path::new(&sink.path).join("audit.json"),
                false => PathBuf::from(&sink.path),
            },
            duration: sink.rotate_duration.to_std(),
            bytes: sink.rotate_bytes,
            max_files: sink.rotate_max_files,
            mode: sink.mode,
        };
        (sink.name.clone(), rotation)
    });
    audit::Settings { rpc: config.audit.rpc_enabled, reads: config.audit.include_reads, sinks: sinks.collect() }
}

impl Process {
    /// Starts the background tasks and frontends, and writes the PID file.
    async fn open(&mut self, config: &RuntimeConfig, frontends: &'static [Frontend]) -> Result<()> {
        self.agent.start_background_tasks()?;
        if let Some(path) = config.data_dir.clone().filter(|_| config.server && !config.dev_mode) {
            crate::spawn(update_server_metadata(path, self.agent.node_id().to_owned()));
        }
        for frontend in frontends {
            let task = (frontend.open)(self.agent.clone(), self.stop_frontends.subscribe()).await;
            let task = task.map_err(|error| error.prefixed(&format!("failed to start {} server: ", frontend.name)))?;
            self.frontends.push((frontend.name, task));
        }
        self.agent.apply_watches(config)?;
        if let Some(path) = &config.pid_file {
            write_pid_file(path)?;
            self.pid_file = Some(path.clone());
        }
        Ok(())
    }

    /// Stops everything, in the order of `spec/cli.md` 10.6.
    async fn shutdown(self) {
        self.agent.shutdown().await;
        for (protocol, _) in &self.frontends {
            tracing::info!(target: "agent", protocol, "Stopping server");
        }
        self.stop_frontends.send_replace(true);
        tracing::info!(target: "agent", "Waiting for endpoints to shut down");
        for (protocol, mut task) in self.frontends {
            if tokio::time::timeout(FRONTENDS_TIMEOUT, &mut task).await.is_err() {
                tracing::warn!(target: "agent", protocol, "Timeout stopping server");
                task.abort();
            }
        }
        tracing::info!(target: "agent", "Endpoints down");
        if let Some(path) = self.pid_file
            && let Err(error) = std::fs::remove_file(path)
        {
            tracing::warn!(target: "agent", error = %error, "could not delete pid file");
        }
    }
}

async fn update_server_metadata(data_dir: PathBuf, node_id: String) {
    loop {
        // Also runs immediately, to record that the Raft log now exists.
        if let Err(error) = crate::daemon::data_dir::write_server_metadata(&data_dir, &node_id, SystemTime::now()) {
            tracing::error!(target: "agent", error = %error, "failed to update server metadata");
        }
        tokio::time::sleep(SERVER_METADATA_INTERVAL).await;
    }
}

fn write_pid_file(path: &Path) -> Result<()> {
    let written = std::fs::write(path, std::process::id().to_string());
    written.map_err(|error| Error::new(format!("Could not open pid file: {}: {error}", path.display())))
}

/// Waits for an unrecoverable failure and returns its cause. A full disk does not count: existing
/// data stays readable, and space may be freed.
async fn wait_for_fatal_error(agent: &Agent) -> String {
    match agent.delegate() {
        Delegate::Server(server) => server.raft().failure().await,
        Delegate::Client(_) => std::future::pending().await,
    }
}

/// Waits for a signal or a leave through the API, and returns the exit code.
async fn serve(agent: &Agent, signals: &mut Signals) -> i32 {
    let mut leaving = agent.inner.leaving.subscribe();
    loop {
        tokio::select! {
            _ = leaving.wait_for(|leaving| *leaving == LeaveState::Left) => return 0,
            caught = signals.next() => {
                tracing::info!(target: "agent", signal = caught.name(), "Caught");
                let config = agent.config();
                let graceful = match caught {
                    CaughtSignal::Hangup => {
                        if let Err(error) = agent.reload().await {
                            tracing::error!(target: "agent", error = %error, "Reload config failed");
                        }
                        continue;
                    }
                    CaughtSignal::Interrupt => !config.skip_leave_on_interrupt,
                    CaughtSignal::Terminate => config.leave_on_terminate,
                };
                if !graceful {
                    tracing::info!(target: "agent", "Graceful shutdown disabled. Exiting");
                    return 1;
                }
                return leave_gracefully(agent, signals).await;
            }
        }
    }
}

/// Leaves the cluster, giving up on a timeout or a second signal.
async fn leave_gracefully(agent: &Agent, signals: &mut Signals) -> i32 {
    tracing::info!(target: "agent", "Gracefully shutting down agent...");
    let timeout = tokio::time::sleep(LEAVE_TIMEOUT);
    tokio::pin!(timeout);
    let leave = async {
        if let Err(error) = agent.leave_cluster().await {
            tracing::error!(target: "agent", error = %error, "Error on leave");
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = leave => {
            tracing::info!(target: "agent", "Graceful exit completed");
            0
        }
        caught = signals.next() => {
            tracing::info!(target: "agent", signal = caught.name(), "Caught second signal, Exiting");
            1
        }
        () = &mut timeout => {
            tracing::error!(target: "agent", "Timeout on graceful leave. Exiting");
            1
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_config::settings::ListenAddr;

    #[test]
    fn warns_when_api_is_exposed_without_acls() {
        let listens = |address: &str, acl: bool| {
            let address = ListenAddr::Ip(address.parse().expect("an address"));
            let mut config = RuntimeConfig { http_addrs: vec![address], ..RuntimeConfig::default() };
            config.acl.enabled = acl;
            open_api_warning(&config)
        };
        assert_eq!(listens("127.0.0.1:8500", false), None);
        assert_eq!(listens("[::1]:8500", false), None);
        assert_eq!(listens("0.0.0.0:8500", true), None);
        for open in ["0.0.0.0:8500", "10.0.0.1:8500", "[::]:8500"] {
            let warning = listens(open, false).expect("a warning");
            assert!(warning.starts_with(&format!("ACLs are disabled and the API listens on {open}: ")), "{warning}");
        }
    }
}
