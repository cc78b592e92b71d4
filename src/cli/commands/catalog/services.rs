//! `catalog services` (`spec/cli.md` 11).

use crate::connect::connect;
use crate::flags::{Api, Format, Pair, map, non_empty, pair, reject_args};
use crate::names::NameSource;
use crate::output::wide_columns;
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tribune_client::{Params, Path};
use tribune_codec::value::null_default;

/// The `catalog services` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["catalog", "services"],
    "List all registered services in a datacenter",
    "Usage: {program} catalog services [options]

  Lists the names of the services of a datacenter.

      $ {program} catalog services

  Include their tags, or list only the services of one node:

      $ {program} catalog services -tags
      $ {program} catalog services -node=web1",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// The ID or name of a node; only its services are listed.
    #[arg(long, value_parser = non_empty, value_name = "ID_OR_NAME", add = NameSource::Nodes.completer())]
    node: Option<String>,
    /// Metadata key=value that the node of a service must have. May be repeated.
    #[arg(long, value_parser = pair, value_name = "KEY=VALUE")]
    node_meta: Vec<Pair>,
    /// Print each service's tags.
    #[arg(long)]
    tags: bool,
    args: Vec<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    api: Api,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NodeServices {
    #[serde(deserialize_with = "null_default")]
    services: BTreeMap<String, Instance>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Instance {
    service: String,
    #[serde(deserialize_with = "null_default")]
    tags: Vec<String>,
}

type Tags = BTreeMap<String, BTreeSet<String>>;

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        let client = connect(cx, &self.api)?;
        let params = map(&self.node_meta)
            .into_iter()
            .fold(Params::new(), |params, (key, value)| params.with("node-meta", format!("{key}:{value}")));
        let node = self.node.as_deref().unwrap_or_default();
        let mut services = Tags::new();
        if node.is_empty() {
            let found: BTreeMap<String, Option<Vec<String>>> =
                cx.block_on(client.get("/v1/catalog/services", params)).or_exit("Error listing services")?;
            services.extend(found.into_iter().map(|(name, tags)| (name, tags.into_iter().flatten().collect())));
        } else {
            let path = Path::from("/v1/catalog/node").part(node);
            let found: Option<NodeServices> =
                cx.block_on(client.get(path, params)).or_exit("Error listing services for node")?;
            for instance in found.unwrap_or_default().services.into_values() {
                services.entry(instance.service).or_default().extend(instance.tags);
            }
        }
        if self.format.print_if_json(cx, &services)? {
            return Ok(());
        }
        if services.is_empty() {
            cx.error("No services match the given query - try expanding your search.");
        } else if self.tags {
            let joined = |tags: &BTreeSet<String>| tags.iter().cloned().collect::<Vec<_>>().join(",");
            let rows: Vec<_> = services.iter().map(|(name, tags)| row![name, joined(tags)]).collect();
            cx.output(wide_columns(&rows).trim());
        } else {
            services.keys().for_each(|name| cx.output(name));
        }
        Ok(())
    }
}
