//! `connect expose` (`spec/cli.md` 13.4).

use crate::commands::config::{read_entry_for_update, write_entry};
use crate::commands::intention::{EXACT, exact_params};
use crate::connect::connect;
use crate::flags::{Api, reject_args};
use crate::names::{NameSource, one_of};
use crate::{Command, Context, Exit, Run};
use tribune_client::{Body, Client};
use tribune_codec::go_quote;
use tribune_mesh::Kind;
use tribune_mesh::entries::IngressGateway;
use tribune_mesh::entries::gateways::{IngressListener, IngressService};
use tribune_mesh::entries::intentions::CONSUL;
use tribune_mesh::intention::{Intention, NameError, plain_name};

/// The `connect expose` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["connect", "expose"],
    "Expose a mesh service through an ingress gateway",
    "Usage: {program} connect expose [options]

  Exposes a service to clients outside the mesh on a port of an ingress
  gateway. Updates the gateway's config entry and creates an intention that
  allows the gateway to connect to the service.

      $ {program} connect expose -ingress-gateway=entrance -service=web -port=8080
      $ {program} connect expose -ingress-gateway=entrance -service=web -port=80 \\
          -protocol=http -host=www.example.com",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Host name that routes to an HTTP service. May be repeated.
    #[arg(long)]
    host: Vec<String>,
    /// Name of the ingress gateway.
    #[arg(long, add = NameSource::Services.completer())]
    ingress_gateway: String,
    /// Port of the gateway.
    #[arg(long)]
    port: i64,
    /// Protocol of the listener.
    #[arg(long, default_value = "tcp", add = one_of(&["grpc", "http", "http2", "tcp"]))]
    protocol: String,
    /// Name of the service to expose.
    #[arg(long, add = NameSource::Services.completer())]
    service: String,
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Flags {
    /// Adds the service to the listener. Returns true if it was already present.
    fn add(&self, gateway: &mut IngressGateway, service: &str) -> Result<bool, Exit> {
        let listener = match gateway.listeners.iter_mut().find(|listener| listener.port == self.port) {
            Some(listener) if !listener.protocol.eq_ignore_ascii_case(&self.protocol) => {
                let (port, protocol) = (self.port, &listener.protocol);
                let text = format!(
                    "Listener on port {port} already configured with conflicting protocol {}\nTo add a service to this listener, use \
                     -protocol={protocol}",
                    go_quote(protocol)
                );
                return Err(Exit::error(text));
            }
            Some(listener) => listener,
            None => {
                let (port, protocol) = (self.port, self.protocol.clone());
                gateway.listeners.push(IngressListener { port, protocol, ..IngressListener::default() });
                gateway.listeners.last_mut().expect("one was added")
            }
        };
        let hosts = self.host.clone();
        match listener.services.iter_mut().find(|existing| existing.name == service) {
            Some(existing) => existing.hosts = hosts,
            None => {
                listener.services.push(IngressService { name: service.into(), hosts, ..IngressService::default() });
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Creates an allow intention unless one exists for the pair. Returns true if it was created.
fn allow(cx: &Context, client: &Client, from: &str, to: &str) -> Result<bool, tribune_client::Error> {
    match cx.block_on(client.get::<Intention>(EXACT, exact_params(from, to))) {
        Ok(_) => return Ok(false),
        Err(error) if error.status() == Some(404) => {}
        Err(error) => return Err(error),
    }
    let intention = Intention {
        source_name: from.into(),
        destination_name: to.into(),
        source_type: CONSUL.into(),
        action: "allow".into(),
        ..Intention::default()
    };
    cx.block_on(client.put(EXACT, exact_params(from, to), Some(Body::json(&intention)))).map(|_| true)
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        for (is_missing, text) in [
            (self.service.is_empty(), "A service name must be given via the -service flag."),
            (
                self.ingress_gateway.is_empty(),
                "An ingress gateway service must be given via the -ingress-gateway flag.",
            ),
            (self.port == 0, "A port must be provided via the -port flag."),
        ] {
            if is_missing {
                return Err(Exit::error(text));
            }
        }
        let invalid = |why: NameError| Exit::error(format!("Invalid service name: {why}"));
        let (service, gateway) =
            (plain_name(&self.service).map_err(invalid)?, plain_name(&self.ingress_gateway).map_err(invalid)?);
        let client = connect(cx, &self.api)?;
        let stored = read_entry_for_update(cx, &client, Kind::IngressGateway, gateway)
            .map_err(|error| Exit::error(format!("Error fetching existing ingress gateway configuration: {error}")))?;
        let mut entry = stored.as_ref().and_then(IngressGateway::of).cloned().unwrap_or_default();
        gateway.clone_into(&mut entry.name);
        if self.add(&mut entry, service)? {
            let (service, port) = (go_quote(service), self.port);
            cx.output(format!("Updating service definition for {service} on listener with port {port}"));
        }
        match write_entry(cx, &client, &entry.into()) {
            Err(error) => return Err(Exit::error(format!("Error writing ingress config entry: {error}"))),
            Ok(false) => {
                let text = "Ingress config entry was changed while attempting to update, please try again.";
                return Err(Exit::error(text));
            }
            Ok(true) => {}
        }
        let (from, to) = (go_quote(gateway), go_quote(service));
        cx.output(format!("Successfully updated config entry for ingress service {from}"));
        let created = allow(cx, &client, gateway, service)
            .map_err(|error| Exit::error(format!("Error upserting intention: {error}")))?;
        cx.output(match created {
            true => format!("Successfully set up intention for {from} -> {to}"),
            false => format!("Intention already exists for {from} -> {to}"),
        });
        Ok(())
    }
}
