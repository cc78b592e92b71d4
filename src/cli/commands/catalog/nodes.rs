//! `catalog nodes` (`spec/cli.md` 11).

use crate::connect::connect;
use crate::flags::{Api, Format, Pair, Partition, Server, map, non_empty, pair, reject_args};
use crate::names::NameSource;
use crate::output::{columns, pairs};
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run, data};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use tribune_client::{Params, Path};
use tribune_codec::value::null_default;

/// The `catalog nodes` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["catalog", "nodes"],
    "List all nodes in the given datacenter",
    "Usage: {program} catalog nodes [options]

  Lists the nodes of a datacenter.

      $ {program} catalog nodes

  Include their tagged addresses and metadata:

      $ {program} catalog nodes -detailed

  List the nodes that run a service, sorted by distance from a node:

      $ {program} catalog nodes -service=redis -near=web1",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Print tagged addresses and metadata as well.
    #[arg(long)]
    detailed: bool,
    /// Filter expression that a node must match. @file reads it from a file, - from stdin.
    #[arg(long, value_name = "EXPRESSION")]
    filter: String,
    /// Sort by round-trip time from this node. Use _agent for the queried agent's node.
    #[arg(long, value_parser = non_empty, add = NameSource::Nodes.completer())]
    near: Option<String>,
    /// Metadata key=value that a node must have. May be repeated.
    #[arg(long, value_parser = pair, value_name = "KEY=VALUE")]
    node_meta: Vec<Pair>,
    /// The ID or name of a service; only nodes that run it are listed.
    #[arg(long, value_parser = non_empty, value_name = "ID_OR_NAME", add = NameSource::Services.completer())]
    service: Option<String>,
    args: Vec<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    api: Api<Server, Partition>,
}

/// A node, or the node of a service instance.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct Row {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    datacenter: String,
    #[serde(deserialize_with = "null_default")]
    tagged_addresses: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_default")]
    meta: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_default", skip_serializing)]
    node_meta: BTreeMap<String, String>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        let client = connect(cx, &self.api)?;
        let filter = data::load(OsStr::new(self.filter.as_str())).or_exit("Could not process filter argument")?;
        let filter = String::from_utf8_lossy(&filter).into_owned();
        let near = self.near.as_deref().unwrap_or_default();
        let mut params =
            Params::new().with_if(!near.is_empty(), "near", near).with_if(!filter.is_empty(), "filter", filter);
        for (key, value) in map(&self.node_meta) {
            params = params.with("node-meta", format!("{key}:{value}"));
        }
        let service = self.service.as_deref().unwrap_or_default();
        let mut rows: Vec<Row> = if service.is_empty() {
            cx.block_on(client.get("/v1/catalog/nodes", params)).or_exit("Error listing nodes")?
        } else {
            let path = Path::from("/v1/catalog/service").part(service);
            cx.block_on(client.get(path, params)).or_exit("Error listing nodes for service")?
        };
        if !service.is_empty() {
            rows.iter_mut().for_each(|row| row.meta = std::mem::take(&mut row.node_meta));
        }
        if self.format.print_if_json(cx, &rows)? {
            return Ok(());
        }
        if rows.is_empty() {
            cx.error("No nodes match the given query - try expanding your search.");
            return Ok(());
        }
        cx.output(columns(&table(&rows, self.detailed)));
        Ok(())
    }
}

fn table(rows: &[Row], detailed: bool) -> Vec<Vec<String>> {
    let header = if detailed {
        row!["Node", "ID", "Address", "DC", "TaggedAddresses", "Meta"]
    } else {
        row!["Node", "ID", "Address", "DC"]
    };
    let body = rows.iter().map(|node| {
        if !detailed {
            let short = node.id.split('-').next().unwrap_or("");
            return row![node.node, short, node.address, node.datacenter];
        }
        let tagged = pairs(&node.tagged_addresses, ", ");
        row![node.node, node.id, node.address, node.datacenter, tagged, pairs(&node.meta, ", ")]
    });
    std::iter::once(header).chain(body).collect()
}
