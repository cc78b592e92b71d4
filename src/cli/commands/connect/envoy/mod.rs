//! `connect envoy`: starts an Envoy that gets its configuration from the agent (`spec/cli.md` 13.2,
//! `spec/mesh.md` 12).

mod agent;
mod bootstrap;
mod start;
mod tags;

use super::flag_value;
use super::proxy::gateway::Gateway;
use super::proxy::registration::Registration;
use super::registered::{find_gateway_id, find_sidecar_id};
use crate::connect::connect;
use crate::flags::{Api, Tenancy};
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use agent::Proxy;
use bootstrap::Bootstrap;
use clap::ValueHint;
use tribune_client::Client;

/// The `connect envoy` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["connect", "envoy"],
    "Run or configure Envoy as a service mesh proxy",
    "Usage: {program} connect envoy [options] [-- pass-through options]

  Generates a bootstrap configuration that points Envoy at the agent's xDS
  server, then executes Envoy. The proxy must be registered with the agent.

  Run the sidecar proxy of the service with ID web:

      $ {program} connect envoy -sidecar-for web

  Pass options to Envoy:

      $ {program} connect envoy -sidecar-for web -- -l debug

  Only print the bootstrap configuration:

      $ {program} connect envoy -sidecar-for web -bootstrap > bootstrap.json

  Register and run a gateway:

      $ {program} connect envoy -gateway=mesh -register -address 192.0.2.1:8443",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Deprecated. File for the log of Envoy's admin interface.
    #[arg(long, default_value = "/dev/null", value_hint = ValueHint::FilePath)]
    admin_access_log_path: String,
    /// Bind address of Envoy's admin API, as address:port.
    #[arg(long, default_value = "localhost:19000")]
    admin_bind: String,
    /// Print the bootstrap configuration instead of starting Envoy.
    #[arg(long)]
    bootstrap: bool,
    /// Path of the Envoy binary. Defaults to 'envoy' in PATH.
    #[arg(long, value_hint = ValueHint::ExecutablePath)]
    envoy_binary: Option<String>,
    /// Bind address of a listener that exposes Envoy's /ready endpoint.
    #[arg(long)]
    envoy_ready_bind_address: Option<String>,
    /// Port of the /ready listener.
    #[arg(long, default_value_t = 0)]
    envoy_ready_bind_port: u16,
    /// Ignored; accepted for compatibility with older scripts.
    #[arg(long)]
    envoy_version: Option<String>,
    #[command(flatten)]
    gateway: Gateway,
    /// The agent's gRPC address: [http(s)://]host:port or unix:///path. Discovered from the agent
    /// by default.
    #[arg(long, env = "CONSUL_GRPC_ADDR")]
    grpc_addr: Option<String>,
    /// CA file (PEM) for the gRPC port. Defaults to that of the HTTP API.
    #[arg(long, env = "CONSUL_GRPC_CACERT", value_hint = ValueHint::FilePath)]
    grpc_ca_file: Option<String>,
    /// Directory of CA files for the gRPC port.
    #[arg(long, env = "CONSUL_GRPC_CAPATH", value_hint = ValueHint::DirPath)]
    grpc_ca_path: Option<String>,
    /// Start Envoy even if it is older than the supported versions.
    #[arg(long)]
    ignore_envoy_compatibility: bool,
    /// Do not apply the proxy-defaults config entry.
    #[arg(long)]
    no_central_config: bool,
    /// Node on which the proxy of -proxy-id is registered; the local agent's by default.
    #[arg(long, add = NameSource::Nodes.completer())]
    node_name: Option<String>,
    /// Omit deprecated tag names from metrics.
    #[arg(long)]
    omit_deprecated_tags: bool,
    /// Port of a local metrics backend to expose to Prometheus instead of Envoy's own metrics.
    #[arg(long)]
    prometheus_backend_port: Option<u16>,
    /// Path that Prometheus scrapes.
    #[arg(long, default_value = "/metrics")]
    prometheus_scrape_path: String,
    /// ID of the proxy's registration.
    #[arg(long, env = "CONNECT_PROXY_ID", add = NameSource::ServiceIds.completer())]
    proxy_id: Option<String>,
    /// Register the gateway with the local agent first. Used with -gateway.
    #[arg(long)]
    register: bool,
    /// Service name of the gateway. Defaults to its kind.
    #[arg(long, add = NameSource::Services.completer())]
    service: Option<String>,
    /// ID of the local service whose sidecar proxy to run.
    #[arg(long, env = "CONNECT_SIDECAR_FOR", add = NameSource::ServiceIds.completer())]
    sidecar_for: Option<String>,
    args: Vec<String>,
    #[command(flatten)]
    api: Api<(), Tenancy>,
}

impl Flags {
    /// Returns the proxy's service ID, registering the gateway first with `-register`.
    async fn id(&self, cx: &Context, client: &Client) -> Result<String, String> {
        let kind = self.gateway.kind(self.register)?;
        let Some(kind) = kind.filter(|_| self.register) else {
            if self.register {
                return Err("Auto-Registration can only be used for gateways".to_owned());
            }
            return match (flag_value(&self.proxy_id), flag_value(&self.sidecar_for), kind) {
                (Some(id), ..) => Ok(id.to_owned()),
                (_, Some(service), _) => find_sidecar_id(client, service).await,
                (_, _, Some(kind)) => find_gateway_id(client, kind, flag_value(&self.service)).await,
                _ => Err("No proxy ID specified. One of -proxy-id, -sidecar-for, or -gateway is required".to_owned()),
            };
        };
        let name = flag_value(&self.service).unwrap_or(kind);
        let id = flag_value(&self.proxy_id).unwrap_or(name);
        let gateway = self.gateway.registration(kind, id, name)?;
        let registration = Registration::external_gateway(&gateway, self.gateway.deregister_after_critical);
        registration.register(client).await.map_err(|error| format!("Error registering service {name:?}: {error}"))?;
        if !self.bootstrap {
            cx.output(format!("Registered service: {name}"));
        }
        Ok(id.to_owned())
    }
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if let [first_arg, pipe] = self.args.as_slice()
            && first_arg == start::PIPE_WRITER_ARG
        {
            return start::write(pipe.as_ref()).map_err(|_| Exit::code(99));
        }
        let client = connect(cx, &self.api)?;
        if flag_value(&self.node_name).is_some() && flag_value(&self.proxy_id).is_none() {
            return Err(Exit::error("'-node-name' requires '-proxy-id'"));
        }
        let settings = client.settings().clone();
        let (proxy, xds) = cx
            .block_on(async {
                let id = self.id(cx, &client).await?;
                let proxy = Proxy::find(&client, &id, flag_value(&self.node_name), !self.no_central_config).await?;
                Ok::<_, String>((proxy, agent::xds_info(&client).await))
            })
            .map_err(Exit::error)?;
        if settings.token.is_empty() && xds.needs_token {
            cx.error("No ACL token was provided to Envoy. Because the ACL system is enabled, pass a suitable ACL token for this service to Envoy to avoid potential communication failure.");
        }
        let grpc_addr = match flag_value(&self.grpc_addr) {
            // Otherwise Envoy would retry plaintext against the TLS port forever.
            Some(grpc_addr) if xds.tls.as_ref().is_some_and(|tls| !grpc_addr.contains("://") && grpc_addr.ends_with(tls)) => {
                format!("https://{grpc_addr}")
            }
            Some(grpc_addr) => grpc_addr.to_owned(),
            None => xds.address.unwrap_or_else(|| {
                cx.error("-grpc-addr not provided and unable to discover a gRPC address for xDS. Defaulting to localhost:8502");
                "localhost:8502".to_owned()
            }),
        };
        let ca_paths = (
            flag_value(&self.grpc_ca_file).unwrap_or(&settings.ca_file),
            flag_value(&self.grpc_ca_path).unwrap_or(&settings.ca_path),
        );
        let inputs = Bootstrap {
            flags: self,
            proxy: &proxy,
            token: &settings.token,
            host: settings.endpoint.host(),
            grpc_addr: &grpc_addr,
            ca_paths,
            certificate: [&settings.client_cert, &settings.client_key],
            requires_client_cert: xds.requires_client_cert,
        };
        let bootstrap = inputs.document().map_err(Exit::error)?;
        if self.bootstrap {
            let text = serde_json::to_string_pretty(&bootstrap).or_exit("Error writing the configuration")?;
            cx.output(text);
            return Ok(());
        }
        if let Some(taken) = start::admin_addr_in_use(&bootstrap) {
            return Err(Exit::error(format!(
                "{taken} is in use, perhaps by another Envoy: choose another address with -admin-bind"
            )));
        }
        let program = start::find(flag_value(&self.envoy_binary)).map_err(Exit::error)?;
        if !self.ignore_envoy_compatibility {
            start::check_version(&program, &xds.versions).map_err(Exit::error)?;
        }
        Err(Exit::error(start::exec_envoy(&program, &bootstrap, &self.args)))
    }
}
