//! `operator usage instances` (`spec/cli.md` 21.3).

use crate::connect::connect;
use crate::flags::{Api, Server, reject_args};
use crate::output::wide_columns;
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run};
use serde::Deserialize;
use std::collections::BTreeMap;
use tribune_client::Params;
use tribune_types::operator::ServiceUsage;

/// The `operator usage instances` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["operator", "usage", "instances"],
    "Display service instance usage information",
    "Usage: {program} operator usage instances [options]

  Prints how many services, instances and nodes there are, and the number of
  mesh instances of each kind.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Count in all datacenters.
    #[arg(long)]
    all_datacenters: bool,
    /// Print only billable instances.
    #[arg(long)]
    billable: bool,
    /// Print only mesh instances.
    #[arg(long)]
    connect: bool,
    args: Vec<String>,
    #[command(flatten)]
    api: Api<Server, ()>,
}

type Usage = BTreeMap<String, ServiceUsage>;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Report {
    usage: Usage,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        let (billable, connect_only, all_datacenters) = (self.billable, self.connect, self.all_datacenters);
        if billable && connect_only {
            return Err(Exit::error("Cannot specify both -billable and -connect flags"));
        }
        let client = connect(cx, &self.api)?;
        let params = Params::new().with_if(all_datacenters, "global", "");
        let report: Report =
            cx.block_on(client.get("/v1/operator/usage", params)).or_exit("Error fetching usage information")?;
        let usage = report.usage;
        if !connect_only {
            let total: u64 = usage.values().map(|counts| counts.billable_service_instances).sum();
            cx.output(format!("Billable Service Instances Total: {total}"));
            for (datacenter, counts) in &usage {
                cx.output(format!("{datacenter} Billable Service Instances: {}", counts.billable_service_instances));
            }
            cx.output(format!("\nBillable Services\n{}", block(&billable_rows(&usage, all_datacenters))));
            cx.output(format!("\n\nNodes\n{}", block(&node_rows(&usage))));
        }
        if !billable {
            let gap = if connect_only { "" } else { "\n\n" };
            cx.output(format!("{gap}Connect Services\n{}", block(&connect_rows(&usage, all_datacenters))));
        }
        Ok(())
    }
}

fn block(rows: &[Vec<String>]) -> String {
    wide_columns(rows).trim().to_string()
}

fn billable_rows(usage: &Usage, all_datacenters: bool) -> Vec<Vec<String>> {
    let counts = |c: &ServiceUsage| (c.services, c.billable_service_instances);
    if !all_datacenters {
        let body = usage.values().map(|c| row![counts(c).0, counts(c).1]);
        return std::iter::once(row!["Services", "Service instances"]).chain(body).collect();
    }
    let mut rows = vec![row!["Datacenter", "Services", "Service instances"]];
    rows.extend(usage.iter().map(|(dc, c)| row![dc, counts(c).0, counts(c).1]));
    let sum = |field: fn(&ServiceUsage) -> u64| usage.values().map(field).sum::<u64>();
    rows.push(row!["", "", ""]);
    rows.push(row!["Total", sum(|c| c.services), sum(|c| c.billable_service_instances)]);
    rows
}

/// Every line of this block ends in a padded cell, hence the empty last column.
fn node_rows(usage: &Usage) -> Vec<Vec<String>> {
    let mut rows = vec![row!["Datacenter", "Count", ""]];
    rows.extend(usage.iter().map(|(datacenter, counts)| row![datacenter, counts.nodes, ""]));
    rows.push(row!["", "", ""]);
    rows.push(row!["Total", usage.values().map(|counts| counts.nodes).sum::<u64>(), ""]);
    rows
}

fn connect_rows(usage: &Usage, all_datacenters: bool) -> Vec<Vec<String>> {
    let mut rows = if all_datacenters {
        vec![row!["Datacenter", "Type", "Service instances"]]
    } else {
        vec![row!["Type", "Service instances"]]
    };
    for (datacenter, counts) in usage {
        for (kind, count) in &counts.connect_service_instances {
            rows.push(if all_datacenters { row![datacenter, kind, count] } else { row![kind, count] });
        }
    }
    if all_datacenters {
        let total: u64 = usage.values().flat_map(|counts| counts.connect_service_instances.values()).sum();
        rows.push(row!["", "", ""]);
        rows.push(row!["Total", "", total]);
    }
    rows
}
