//! `operator raft recover`: shows and writes `raft/peers.json` after the loss of a quorum.

use crate::connect::connect_with_context;
use crate::flags::{Api, non_empty};
use crate::output::columns;
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::{Method, Params};
use tribune_server::{PlannedServer, RecoveryPlan};

/// The `operator raft recover` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["operator", "raft", "recover"],
    "Recover a cluster that has permanently lost its quorum",
    "Usage: {program} operator raft recover [options]

  Prepares the recovery of a cluster that has permanently lost most of its
  servers. Run it against a surviving server. It shows the last log index of each
  reachable server and the raft/peers.json that it would write, and changes
  nothing:

      $ {program} operator raft recover

  Then write the file on each survivor, with the same list:

      $ {program} operator raft recover -servers=server-1,server-2 -yes

  Finally stop all survivors and start them again. Recovery can lose
  acknowledged writes. The command fails while the cluster has a leader.",
);

const PATH: &str = "/v1/operator/raft/recovery";

const DATA_LOSS: &str = "Recovery can lose data. Writes that reached only the lost servers are gone, and uncommitted writes \
in a survivor's log become committed. The lost servers must never start again with their old data.";

/// Flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Comma-separated node names or IDs of the servers that survive. The default is all reachable servers.
    #[arg(long, value_name = "NAME,...", value_parser = non_empty)]
    servers: Option<String>,
    /// Write the file instead of only showing it. Requires -servers.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    api: Api<(), ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.yes && self.servers.is_none() {
            return Err(Exit::error("-yes requires -servers, so that every survivor gets the same list"));
        }
        let client = connect_with_context(cx, &self.api, "Error initializing client")?;
        let names = self.servers.iter().flat_map(|names| names.split(','));
        let params = names.fold(Params::new(), |params, name| params.with("server", name.trim()));
        let method = if self.yes { Method::PUT } else { Method::GET };
        let plan: RecoveryPlan = cx
            .block_on(client.send(method, PATH, params, None))
            .and_then(|response| response.success()?.json())
            .or_exit("Error preparing the recovery")?;
        cx.output(columns(&table(&plan.servers)));
        cx.output(format!("\n{}:\n{}", plan.path, plan.contents));
        for warning in plan.warnings.iter().map(String::as_str).chain([DATA_LOSS]) {
            cx.output(format!("Warning: {warning}"));
        }
        if self.yes {
            cx.output(
                "\nWrote the file. Repeat this on the other survivors, stop all of them, and then start them. \
                 To cancel the recovery, delete the file.",
            );
        } else {
            let survivors = plan.servers.iter().filter(|server| server.survives);
            let names: Vec<&str> = survivors.map(PlannedServer::name).collect();
            cx.output(format!("\nNothing was changed. To write the file, add: -servers={} -yes", names.join(",")));
        }
        Ok(())
    }
}

fn table(servers: &[PlannedServer]) -> Vec<Vec<String>> {
    let header = row!["Node", "ID", "Address", "Voter", "Reachable", "Last Term", "Last Index", "Survives"];
    let body = servers.iter().map(|server| {
        let node = if server.node.is_empty() { "(unknown)" } else { &server.node };
        let if_reachable = |value: u64| if server.reachable { value.to_string() } else { "-".to_owned() };
        let (term, index) = (if_reachable(server.last_term), if_reachable(server.last_index));
        row![node, server.id, server.address, server.voter, server.reachable, term, index, server.survives]
    });
    std::iter::once(header).chain(body).collect()
}
