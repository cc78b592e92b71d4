//! `services export` (`spec/cli.md` 24).

use crate::commands::config::{read_entry_for_update, write_entry};
use crate::commands::peering::is_missing;
use crate::connect::connect_with_context;
use crate::flags::{Api, reject_args};
use crate::names::NameSource;
use crate::{Command, Context, Exit, Run};
use tribune_codec::go_quote;
use tribune_mesh::Kind;
use tribune_mesh::entries::ExportedServices;
use tribune_mesh::entries::exported_services::EXPORTS;
use tribune_mesh::entries::exported_services::{Consumer, ExportedService};

/// The `services export` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["services", "export"],
    "Export a service to peers or partitions",
    "Usage: {program} services export [options]

  Exports a service to peers by adding them to the exported-services config
  entry. Existing consumers are preserved.

      $ {program} services export -name=web -consumer-peers=east,west",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Name of the service to export.
    #[arg(long, add = NameSource::Services.completer())]
    name: String,
    /// Comma-separated names of the peers.
    #[arg(long, value_name = "PEER,...")]
    consumer_peers: String,
    /// Comma-separated admin partitions. Partitions exist only in Consul Enterprise.
    #[arg(long, value_name = "PARTITION,...")]
    consumer_partitions: String,
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

/// Splits a comma-separated list.
fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(move |_| !text.is_empty())
}

impl Flags {
    fn consumers(&self) -> Result<Vec<Consumer>, Exit> {
        if self.name.is_empty() {
            return Err(Exit::error("Missing the required -name flag"));
        }
        if self.consumer_peers.is_empty() && self.consumer_partitions.is_empty() {
            return Err(Exit::error("Missing the required -consumer-peers or -consumer-partitions flag"));
        }
        if let Some(peer) = split(&self.consumer_peers).find(|peer| peer.is_empty()) {
            return Err(Exit::error(format!("Invalid peer {}", go_quote(peer))));
        }
        let peers = split(&self.consumer_peers);
        let peers = peers.map(|peer| Consumer { peer_name: peer.to_owned(), ..Consumer::default() });
        let partitions = split(&self.consumer_partitions);
        let partitions = partitions.map(|name| Consumer { partition: name.to_owned(), ..Consumer::default() });
        Ok(peers.chain(partitions).collect())
    }

    /// Describes the consumers, such as `to cluster peers "a,b" and to partitions "p"`.
    fn describe_consumers(&self) -> String {
        let parts = [("cluster peers", &self.consumer_peers), ("partitions", &self.consumer_partitions)];
        let parts = parts.into_iter().filter(|(_, names)| !names.is_empty());
        parts.map(|(what, names)| format!("to {what} {}", go_quote(names))).collect::<Vec<_>>().join(" and ")
    }
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        let consumers = self.consumers()?;
        let client = connect_with_context(cx, &self.api, "Error connect to Consul agent")?;
        let mut entry = read_entry_for_update(cx, &client, Kind::ExportedServices, EXPORTS)
            .map_err(|error| Exit::error(format!("Error reading config entry exported-services/{EXPORTS}: {error}")))?
            .as_ref()
            .and_then(ExportedServices::of)
            .cloned()
            .unwrap_or_else(|| ExportedServices { name: EXPORTS.into(), ..ExportedServices::default() });
        let position = entry.services.iter().position(|service| service.name == self.name).unwrap_or_else(|| {
            entry.services.push(ExportedService { name: self.name.clone(), ..ExportedService::default() });
            entry.services.len() - 1
        });
        let existing = &mut entry.services[position].consumers;
        for consumer in consumers {
            if !existing.contains(&consumer) {
                existing.push(consumer);
            }
        }
        match write_entry(cx, &client, &entry.into()) {
            Err(error) => Err(Exit::error(format!("Error writing config entry: {error}"))),
            Ok(false) => Err(Exit::error("Config entry was changed during update. Please try again")),
            Ok(true) => {
                // A service can be exported before the peering exists.
                for peer in split(&self.consumer_peers).filter(|peer| is_missing(cx, &client, peer)) {
                    cx.error(format!("WARNING: there is no peering with the name {} yet", go_quote(peer)));
                }
                cx.output(format!(
                    "Successfully exported service {} {}",
                    go_quote(&self.name),
                    self.describe_consumers()
                ));
                Ok(())
            }
        }
    }
}
