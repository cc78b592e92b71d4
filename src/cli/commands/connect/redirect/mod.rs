//! `connect redirect-traffic`: installs the iptables rules for a transparent proxy (`spec/cli.md`
//! 13.5, `spec/mesh.md` 15.2).

mod rules;

use crate::connect::connect;
use crate::flags::{Api, Tenancy};
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use rules::Rules;
use serde_json::Value;
use std::net::SocketAddr;
use tribune_client::{Client, Error, Params, Path};
use tribune_proxycfg::OUTBOUND_PORT;

/// The `connect redirect-traffic` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["connect", "redirect-traffic"],
    "Apply iptables rules for traffic redirection",
    "Usage: {program} connect redirect-traffic [options]

  Redirects this machine's outbound TCP connections to its transparent proxy,
  and inbound connections to the proxy's public listener. The proxy's own
  traffic is exempt, so it must run as a dedicated user. Requires root and
  iptables. Running the command again replaces the previous rules.

      $ {program} connect redirect-traffic -proxy-uid 1234 -proxy-id web-sidecar-proxy

  On a machine without a default route, virtual IPs need a route such as
  'ip route add 240.0.0.0/4 dev lo'.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// IP address to redirect all DNS queries to.
    #[arg(long)]
    consul_dns_ip: Option<String>,
    /// Port to redirect all DNS queries to.
    #[arg(long)]
    consul_dns_port: Option<u16>,
    /// Inbound port to exclude from redirection. May be repeated.
    #[arg(long)]
    exclude_inbound_port: Vec<String>,
    /// Outbound CIDR to exclude from redirection. May be repeated.
    #[arg(long)]
    exclude_outbound_cidr: Vec<String>,
    /// Outbound port to exclude from redirection. May be repeated.
    #[arg(long)]
    exclude_outbound_port: Vec<String>,
    /// User ID to exclude from redirection. May be repeated.
    #[arg(long)]
    exclude_uid: Vec<String>,
    /// Network namespace to apply the rules in, such as /var/run/netns/web.
    #[arg(long, value_hint = clap::ValueHint::AnyPath)]
    netns: Option<String>,
    /// Node on which the proxy of -proxy-id is registered. Defaults to the local agent's.
    #[arg(long, add = NameSource::Nodes.completer())]
    node_name: Option<String>,
    /// Service ID of the proxy. Its registration determines the ports and exclusions.
    #[arg(long, add = NameSource::ServiceIds.completer())]
    proxy_id: Option<String>,
    /// The proxy's inbound port.
    #[arg(long)]
    proxy_inbound_port: Option<u16>,
    /// The proxy's outbound port. The default is 15001.
    #[arg(long)]
    proxy_outbound_port: Option<u16>,
    /// User ID that the proxy runs as.
    #[arg(long)]
    proxy_uid: Option<String>,
    #[command(flatten)]
    api: Api<(), Tenancy>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let set = |flag: &Option<String>| flag.clone().filter(|value| !value.is_empty());
        let proxy_uid = set(&self.proxy_uid).ok_or_else(|| Exit::error("-proxy-uid is required"))?;
        let (inbound, outbound) =
            (self.proxy_inbound_port.unwrap_or(0), self.proxy_outbound_port.unwrap_or(OUTBOUND_PORT));
        let mut rules = Rules {
            proxy_uid,
            inbound,
            outbound,
            dns: (set(&self.consul_dns_ip), self.consul_dns_port.filter(|port| *port > 0)),
            excluded_inbound_ports: self.exclude_inbound_port.clone(),
            excluded_outbound_ports: self.exclude_outbound_port.clone(),
            excluded_outbound_cidrs: self.exclude_outbound_cidr.clone(),
            excluded_uids: self.exclude_uid.clone(),
        };
        match set(&self.proxy_id) {
            None if inbound == 0 => return Err(Exit::error("either -proxy-id or -proxy-inbound-port are required")),
            None => {}
            Some(_) if inbound != 0 || outbound != OUTBOUND_PORT => {
                return Err(Exit::error(
                    "-proxy-inbound-port or -proxy-outbound-port cannot be provided together with -proxy-id. Proxy's \
                     inbound and outbound ports are retrieved from the proxy's configuration instead.",
                ));
            }
            Some(id) => {
                let client = connect(cx, &self.api)?;
                let registered = cx.block_on(fetch_registration(&client, &id, set(&self.node_name)));
                let (proxy, exposed) =
                    registered.or_exit("Failed to create configuration to apply traffic redirection rules")?;
                apply_registration(&mut rules, &proxy, exposed);
            }
        }
        rules.apply(set(&self.netns).as_deref()).or_exit("Error setting up traffic redirection rules")?;
        cx.output("Successfully applied traffic redirection rules");
        Ok(())
    }
}

/// Reads a port that is given as a number or a string.
fn port(value: &Value) -> Option<u16> {
    let number = value.as_u64().or_else(|| value.as_str()?.parse().ok())?;
    u16::try_from(number).ok().filter(|port| *port > 0)
}

/// Copies the ports and exclusions from a proxy's registration into `rules`.
fn apply_registration(rules: &mut Rules, proxy: &Value, exposed: Vec<u16>) {
    let settings = &proxy["Proxy"];
    rules.inbound = port(&settings["Config"]["bind_port"]).or_else(|| port(&proxy["Port"])).unwrap_or(0);
    rules.outbound = port(&settings["TransparentProxy"]["OutboundListenerPort"]).unwrap_or(OUTBOUND_PORT);
    let listeners = ["envoy_prometheus_bind_addr", "envoy_stats_bind_addr"].map(|name| &settings["Config"][name]);
    let listeners =
        listeners.into_iter().filter_map(|address| Some(address.as_str()?.parse::<SocketAddr>().ok()?.port()));
    let paths = settings["Expose"]["Paths"].as_array().into_iter().flatten();
    let paths = paths.filter_map(|path| port(&path["ListenerPort"]));
    rules.excluded_inbound_ports.extend(listeners.chain(paths).chain(exposed).map(|port| port.to_string()));
}

/// Fetches a proxy's registration and the ports on which it exposes checks.
async fn fetch_registration(client: &Client, id: &str, node: Option<String>) -> Result<(Value, Vec<u16>), String> {
    let to_message = |error: Error| error.to_string();
    let missing = || format!("proxy service with ID {id:?} not found");
    let Some(node) = node else {
        let found = client.get::<Value>(Path::from("/v1/agent/service").part(id), Params::new()).await;
        let proxy = found.map_err(|error| if error.status() == Some(404) { missing() } else { to_message(error) })?;
        let checks: Value = client.get("/v1/agent/checks", Params::new()).await.map_err(to_message)?;
        let service = &proxy["Proxy"]["DestinationServiceID"];
        let service_checks =
            checks.as_object().into_iter().flatten().filter(|(_, check)| check["ServiceID"] == *service);
        let exposed = service_checks.filter_map(|(_, check)| port(&check["ExposedPort"])).collect();
        return Ok((proxy, exposed));
    };
    let path = Path::from("/v1/catalog/node-services").part(&node);
    let found: Value = client.get(path, Params::new()).await.map_err(to_message)?;
    let services = found["Services"].as_array().into_iter().flatten();
    let proxy = services.into_iter().find(|service| service["ID"] == id).cloned();
    Ok((proxy.ok_or_else(missing)?, Vec::new()))
}
