//! `rtt`: estimated round trip between two nodes (`spec/cli.md` 15).

use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use std::sync::Arc;
use tribune_client::{Client, Params};
use tribune_types::coordinate::{Coordinate, DatacenterMap, NodeCoordinate};

/// The `rtt` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["rtt"],
    "Estimate network round trip time between nodes",
    "Usage: {program} rtt [options] node1 [node2]

  Estimates the round trip time between two nodes from their network
  coordinates. The second node defaults to the agent's own.

  Node names are those listed by `members`. With -wan, use server names
  followed by a dot and the datacenter, as in \"myserver.dc1\".",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Use WAN coordinates instead of LAN coordinates.
    #[arg(long)]
    wan: bool,
    #[arg(add = NameSource::Nodes.completer())]
    args: Vec<String>,
    #[command(flatten)]
    api: Api<(), ()>,
}

type MaybeCoordinate = Option<Arc<Coordinate>>;

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.args.is_empty() || self.args.len() > 2 {
            return Err(Exit::usage("One or two node names must be specified"));
        }
        let client = connect(cx, &self.api)?;
        let wan = self.wan;
        let first = self.args[0].clone();
        let second = match self.args.get(1) {
            Some(node) => node.clone(),
            None => cx.block_on(local_node_name(&client, wan)).or_exit("Unable to look up agent info")?,
        };
        let (coordinates, source) = if wan {
            (wan_coordinates(cx, &client, &first, &second)?, "WAN")
        } else {
            let rows: Vec<NodeCoordinate> =
                cx.block_on(client.get("/v1/coordinate/nodes", Params::new())).or_exit("Error getting coordinates")?;
            (lan_coordinates(&rows, &first, &second), "LAN")
        };
        let missing = |node: &str| Exit::error(format!("Could not find a coordinate for node {node:?}"));
        let (a, b) = (coordinates.0.ok_or_else(|| missing(&first))?, coordinates.1.ok_or_else(|| missing(&second))?);
        let milliseconds = a.distance_to(&b) * 1000.0;
        cx.output(format!("Estimated {first} <-> {second} rtt: {milliseconds:.3} ms (using {source} coordinates)"));
        Ok(())
    }
}

async fn local_node_name(client: &Client, wan: bool) -> Result<String, tribune_client::Error> {
    let agent_self: serde_json::Value = client.get("/v1/agent/self", Params::new()).await?;
    let field = |name: &str| agent_self["Config"][name].as_str().unwrap_or_default().to_string();
    Ok(if wan { format!("{}.{}", field("NodeName"), field("Datacenter")) } else { field("NodeName") })
}

fn wan_coordinates(
    cx: &Context,
    client: &Client,
    first: &str,
    second: &str,
) -> Result<(MaybeCoordinate, MaybeCoordinate), Exit> {
    let split = |name: &str| match name.split('.').collect::<Vec<_>>()[..] {
        [node, datacenter] => Ok((node.to_string(), datacenter.to_string())),
        _ => Err(Exit::error("Node names must be specified as <node name>.<datacenter> with -wan")),
    };
    let (first, second) = (split(first)?, split(second)?);
    let maps: Vec<DatacenterMap> =
        cx.block_on(client.get("/v1/coordinate/datacenters", Params::new())).or_exit("Error getting coordinates")?;
    let find = |(node, datacenter): &(String, String)| {
        let datacenter_maps = maps.iter().filter(|map| map.datacenter == *datacenter);
        datacenter_maps
            .flat_map(|map| &map.coordinates)
            .find(|row| row.node.eq_ignore_ascii_case(node))
            .and_then(|row| row.coord.clone())
    };
    Ok((find(&first), find(&second)))
}

/// Finds the coordinates of both nodes. Only coordinates in the same network segment are
/// comparable.
fn lan_coordinates(rows: &[NodeCoordinate], first: &str, second: &str) -> (MaybeCoordinate, MaybeCoordinate) {
    let rows_for = |node: &str| rows.iter().filter(move |row| row.node.eq_ignore_ascii_case(node)).collect::<Vec<_>>();
    let (firsts, seconds) = (rows_for(first), rows_for(second));
    let both = firsts.iter().find_map(|a| seconds.iter().find(|b| a.segment == b.segment).map(|b| (*a, *b)));
    match both {
        Some((a, b)) => (a.coord.clone(), b.coord.clone()),
        None if firsts.is_empty() => (None, None),
        None => (firsts[0].coord.clone(), None),
    }
}
