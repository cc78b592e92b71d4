//! `operator raft list-peers` (`spec/cli.md` 21.2).

use crate::connect::connect_with_context;
use crate::flags::{Api, Format, Server};
use crate::output::columns;
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_types::operator::{RaftConfiguration, RaftServer};

/// The `operator raft list-peers` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["operator", "raft", "list-peers"],
    "Display the current Raft peer configuration",
    "Usage: {program} operator raft list-peers [options]

  Prints the servers of the Raft configuration, their state and how far they
  are behind the leader.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect_with_context(cx, &self.api, "Error initializing client")?;
        let configuration: RaftConfiguration = cx
            .block_on(client.get("/v1/operator/raft/configuration", self.api.server.params()))
            .or_exit("Error getting peers: Failed to retrieve raft configuration")?;
        if !self.format.print_if_json(cx, &configuration)? {
            cx.output(columns(&table(&configuration.servers)));
        }
        Ok(())
    }
}

/// Returns the table rows, starting with the header.
pub fn table(servers: &[RaftServer]) -> Vec<Vec<String>> {
    let newest = servers.iter().find(|server| server.leader).map_or(0, |leader| leader.last_index);
    let header = row!["Node", "ID", "Address", "State", "Voter", "RaftProtocol", "Commit Index", "Trails Leader By"];
    let body = servers.iter().map(|server| {
        let behind = newest.saturating_sub(server.last_index);
        let trails = match behind {
            _ if server.leader => "-".to_string(),
            0 | 1 => format!("{behind} commit"),
            _ => format!("{behind} commits"),
        };
        let state = if server.leader { "leader" } else { "follower" };
        let protocol = if server.protocol_version.is_empty() { "<=1" } else { &server.protocol_version };
        row![server.node, server.id, server.address, state, server.voter, protocol, server.last_index, trails]
    });
    std::iter::once(header).chain(body).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_show_how_far_they_are_behind() {
        let server = |node: &str, leader, last_index| RaftServer {
            node: node.into(),
            leader,
            last_index,
            voter: true,
            ..RaftServer::default()
        };
        let rows = table(&[server("a", true, 9), server("b", false, 8), server("c", false, 2)]);
        let last: Vec<_> = rows.iter().map(|row| row[7].as_str()).collect();
        assert_eq!(last, ["Trails Leader By", "-", "1 commit", "7 commits"]);
        assert_eq!(rows[1][3..6], ["leader", "true", "<=1"]);
    }
}
