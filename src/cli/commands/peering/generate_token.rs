//! `peering generate-token` (`spec/cli.md` 22).

use super::{Format, PEERING, require_name};
use crate::connect::connect_with_context;
use crate::flags::{Api, Pair, map, pair, reject_args};
use crate::output::json;
use crate::{Command, Context, Exit, OrExit, Run};
use serde_json::{Value, json};
use tribune_client::{Body, Method, Params, Path};

/// The `peering generate-token` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["peering", "generate-token"],
    "Generate a peering token",
    "Usage: {program} peering generate-token [options]

  Generates and prints a peering token for another cluster. Anyone who has the
  token can use it once to become this peer, so treat it like a password. A new
  token for the same name replaces the previous one.

      $ {program} peering generate-token -name=east",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Local name for the peer.
    #[arg(long)]
    name: String,
    /// Metadata of the peering, as key=value. May be repeated.
    #[arg(long, value_parser = pair, value_name = "KEY=VALUE")]
    meta: Vec<Pair>,
    /// Comma-separated addresses that the peer dials instead of the servers' own, such as a load
    /// balancer's.
    #[arg(long, value_name = "HOST:PORT,...")]
    server_external_addresses: String,
    #[command(flatten)]
    format: Format,
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        require_name(&self.name)?;
        let as_json = self.format.is_json()?;
        let client = connect_with_context(cx, &self.api, "Error connect to Consul agent")?;
        let addresses = self.server_external_addresses.split(',').map(str::trim).filter(|address| !address.is_empty());
        let mut body = json!({ "PeerName": self.name, "ServerExternalAddresses": addresses.collect::<Vec<_>>() });
        if !self.meta.is_empty() {
            body["Meta"] = json!(map(&self.meta));
        }
        let request =
            client.send(Method::POST, Path::from(PEERING).part("token"), Params::new(), Some(Body::json(&body)));
        let response = cx.block_on(request).and_then(|response| response.success()?.json::<Value>());
        let response = response.or_exit(&format!("Error generating peering token for {}", self.name))?;
        match as_json {
            true => cx.output(json(&response, "")),
            false => cx.output(response["PeeringToken"].as_str().unwrap_or_default()),
        }
        Ok(())
    }
}
