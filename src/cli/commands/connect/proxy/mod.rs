//! `connect proxy`: runs the built-in proxy as a standalone process (`spec/cli.md` 13.3,
//! `spec/mesh.md` 11.1).

mod from_flags;
pub mod gateway;
mod metrics;
pub mod registration;

use super::flag_value;
use super::registered::{find_gateway_id, find_sidecar_id};
use crate::connect::settings;
use crate::flags::{Api, Server};
use crate::names::{NameSource, one_of};
use crate::{Command, Context, Exit, OrExit, Run};
use from_flags::Upstream;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use tribune_agent::daemon;
use tribune_client::{Client, Settings};
use tribune_config::{INVALID_LOG_LEVEL_MESSAGE, LogLevel};
use tribune_proxycfg::{DataQuery, DataResult, Sidecar};
use tribune_telemetry::logging;

/// The `connect proxy` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["connect", "proxy"],
    "Run the built-in service mesh proxy",
    "Usage: {program} connect proxy [options]

  Runs the built-in proxy until it is interrupted. It accepts inbound mesh
  connections for a service, proxies the service's upstreams, or both. The
  token needs service:write on the service.

  Run the proxy of a service that is registered with a sidecar_service:

      $ {program} connect proxy -sidecar-for web

  Without a registration, proxy port 8181 to db using the identity of web:

      $ {program} connect proxy -service web -upstream db:8181

  Accept mesh connections on port 8443, enforce the intentions of web, and
  forward to port 8080:

      $ {program} connect proxy -service web -service-addr 127.0.0.1:8080 -listen :8443

  Register and run a gateway:

      $ {program} connect proxy -gateway=ingress -register -service entrance \\
          -address 10.0.0.1:8443

  On SIGINT or SIGTERM, the proxy stops accepting connections and drains open
  ones for up to 10 seconds. A second signal stops it immediately.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Address of the public listener, as host:port. Requires -service and -service-addr.
    #[arg(long)]
    listen: Option<String>,
    /// Write the log as JSON.
    #[arg(long)]
    log_json: bool,
    /// Minimum log level.
    #[arg(long, default_value = "INFO", add = one_of(&["debug", "err", "info", "trace", "warn"]))]
    log_level: String,
    /// Serve Prometheus metrics at this host:port.
    #[arg(long)]
    metrics_addr: Option<String>,
    /// Ignored; accepted for compatibility with Consul. See -metrics-addr.
    #[arg(long)]
    pprof_addr: Option<String>,
    /// ID of the proxy's registration on the local agent.
    #[arg(long, env = "CONNECT_PROXY_ID", add = NameSource::ServiceIds.completer())]
    proxy_id: Option<String>,
    /// Register the proxy with the local agent for as long as it runs. Used with -service and -listen.
    #[arg(long)]
    register: bool,
    /// Suffix for the registered ID, to distinguish several proxies of one service.
    #[arg(long)]
    register_id: Option<String>,
    /// Name of the service that the proxy represents.
    #[arg(long, add = NameSource::Services.completer())]
    service: Option<String>,
    /// Address of the local service, as host:port. Used with -listen.
    #[arg(long)]
    service_addr: Option<String>,
    /// ID of the local service whose sidecar proxy to run.
    #[arg(long, env = "CONNECT_SIDECAR_FOR", add = NameSource::ServiceIds.completer())]
    sidecar_for: Option<String>,
    /// Upstream, as name:port or name:address:port. Use name.query for a prepared query. May be
    /// repeated.
    #[arg(long, value_parser = Upstream::parse)]
    upstream: Vec<Upstream>,
    args: Vec<String>,
    #[command(flatten)]
    gateway: gateway::Gateway,
    #[command(flatten)]
    api: Api<Server, ()>,
}

/// How long connections may drain at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The proxy's ID and the query results that the flags already determine.
struct Plan {
    id: String,
    initial_results: Vec<(DataQuery, DataResult)>,
    registration: Option<registration::Registration>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if !self.args.is_empty() {
            return Err(Exit::error("Should have no non-flag arguments."));
        }
        let level = LogLevel::parse(&self.log_level);
        let level = level.ok_or_else(|| Exit::error(INVALID_LOG_LEVEL_MESSAGE.replace("{}", &self.log_level)))?;
        tribune_allocator::disable_huge_pages();
        cx.output("Consul Connect proxy starting...");
        let client = self.client(cx)?;
        // Connections are tied to the runtime that created them.
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("proxy").build();
        let runtime = runtime.or_exit("Failed running proxy")?;
        let plan = self.plan(cx, &runtime, &client)?;
        let log =
            logging::Settings { level: daemon::level(level), json: self.log_json, ..logging::Settings::default() };
        logging::start(&log).or_exit("Error opening the log")?;
        let metrics = flag_value(&self.metrics_addr);
        let metrics = metrics.map(|address| runtime.block_on(metrics::open(address))).transpose();
        let metrics = metrics.or_exit("Error serving metrics")?;
        cx.output("\nLog data will now stream in as it occurs:\n");
        logging::release();
        if flag_value(&self.pprof_addr).is_some() {
            tracing::warn!(target: "proxy", "profiling is not supported, use -metrics-addr for metrics");
        }
        runtime.block_on(async {
            if let Some(listener) = metrics {
                tokio::spawn(metrics::serve(listener));
            }
            tokio::spawn(tribune_allocator::collect_periodically());
            run_until_signal(cx, client, plan).await;
        });
        // The drain timeout has passed; drop the remaining connections.
        runtime.shutdown_background();
        Ok(())
    }
}

/// Runs the proxy until it receives a signal.
async fn run_until_signal(cx: &Context, client: Client, plan: Plan) {
    let source = Arc::new(tribune_proxycfg::Api::new(client.clone()));
    let sidecar = Sidecar::start(source, &plan.id, plan.initial_results);
    let registered = plan.registration.map(|registration| registration.maintain(client, sidecar.wait_listening()));
    crate::interrupted().await;
    cx.output("Consul Connect proxy shutdown");
    let shutdown = async {
        if let Some(registered) = registered {
            registered.deregister().await;
        }
        sidecar.stop(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        () = shutdown => {}
        () = crate::interrupted() => {}
    }
}

impl Flags {
    /// Creates a client for the local datacenter. `-datacenter` applies only to upstreams.
    fn client(&self, cx: &Context) -> Result<Client, Exit> {
        let client = settings(cx, &self.api)
            .and_then(|settings| Client::new(Settings { datacenter: String::new(), ..settings }));
        client.or_exit("Error connecting to Consul agent")
    }

    /// Determines which gateway to run and prints it to stdout.
    fn gateway_plan(&self, cx: &Context, client: &Client, kind: &str) -> Result<Plan, Exit> {
        let context = "Error preparing configuration";
        let name = flag_value(&self.service).unwrap_or(kind);
        let id = match flag_value(&self.proxy_id) {
            Some(id) => id.to_owned(),
            None if self.register => name.to_owned(),
            None => cx.block_on(find_gateway_id(client, kind, flag_value(&self.service))).or_exit(context)?,
        };
        cx.output(format!("Configuration mode: {}", if self.register { "Flags" } else { "Agent API" }));
        cx.output(format!("           Gateway: {kind}"));
        cx.output(format!("          Proxy ID: {id}"));
        if !self.register {
            return Ok(Plan { id, initial_results: Vec::new(), registration: None });
        }
        let gateway = self.gateway.registration(kind, &id, name).or_exit(context)?;
        let registration = Some(registration::Registration::gateway(&gateway, self.gateway.deregister_after_critical));
        let initial_results = vec![(DataQuery::Registration(id.clone()), DataResult::Registration(Arc::new(gateway)))];
        Ok(Plan { id, initial_results, registration })
    }

    /// Determines which proxy to run and prints it to stdout.
    fn plan(&self, cx: &Context, runtime: &Runtime, client: &Client) -> Result<Plan, Exit> {
        let context = "Error preparing configuration";
        if let Some(kind) = self.gateway.kind(self.register).or_exit(context)? {
            return self.gateway_plan(cx, client, kind);
        }
        let mut id = flag_value(&self.proxy_id).map(str::to_owned);
        if let Some(service) = flag_value(&self.sidecar_for) {
            id = Some(runtime.block_on(find_sidecar_id(client, service)).or_exit(context)?);
        }
        if let Some(id) = id {
            cx.output("Configuration mode: Agent API");
            if let Some(service) = flag_value(&self.sidecar_for) {
                cx.output(format!("    Sidecar for ID: {service}"));
            }
            cx.output(format!("          Proxy ID: {id}"));
            if self.register {
                return Err(Exit::error(registration::NOTHING_TO_REGISTER));
            }
            return Ok(Plan { id, initial_results: Vec::new(), registration: None });
        }
        let Some(service) = flag_value(&self.service) else {
            let text = "-service or -proxy-id must be specified so that proxy can configure itself.";
            return Err(Exit::error(format!("{context}: {text}")));
        };
        cx.output("Configuration mode: Flags");
        cx.output(format!("           Service: {service}"));
        let (listen, application) = (flag_value(&self.listen), flag_value(&self.service_addr));
        let datacenter = flag_value(&self.api.server.datacenter).unwrap_or_default();
        let upstreams = self.upstream.iter().map(|upstream| upstream.to_service_upstream(datacenter)).collect();
        let proxy = from_flags::proxy(service, listen.zip(application), upstreams).or_exit(context)?;
        self.upstream.iter().for_each(|upstream| cx.output(format!("          Upstream: {upstream}")));
        let public = match (listen, application) {
            (Some(listen), Some(application)) => format!("{listen} => {application}"),
            (Some(_), None) => {
                let text =
                    "-service-addr must be specified with -listen so the proxy knows the backend service address.";
                return Err(Exit::error(format!("{context}: {text}")));
            }
            (None, _) => "Disabled".to_owned(),
        };
        cx.output(format!("   Public listener: {public}"));
        let registration = match (self.register, listen) {
            (false, _) => None,
            (true, None) => return Err(Exit::error(registration::NOTHING_TO_REGISTER)),
            (true, Some(_)) => Some(registration::Registration::new(&proxy, flag_value(&self.register_id))),
        };
        let id = proxy.id.clone();
        let initial_results = vec![(DataQuery::Registration(id.clone()), DataResult::Registration(Arc::new(proxy)))];
        Ok(Plan { id, initial_results, registration })
    }
}
