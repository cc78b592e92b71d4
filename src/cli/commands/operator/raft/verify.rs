//! `operator raft verify`: runs a replica check. Consul has no such command.

use crate::connect::connect_with_context;
use crate::flags::{Api, Format, Server};
use crate::output::columns;
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::Method;
use tribune_messages::replicas::{ReplicaReport, ReplicaResult, ReplicaStatus};

/// Hexadecimal digits of a hash in the table.
const HASH_DIGITS: usize = 16;

/// The `operator raft verify` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["operator", "raft", "verify"],
    "Check that all servers have the same state",
    "Usage: {program} operator raft verify [options]

  Has every server hash its state at the same Raft index and compares the
  hashes. Reads and writes continue meanwhile. Requires operator:write.

  The exit status is 0 if all servers have the same state, 2 if a server has
  diverged, and 1 if the check failed or could not compare every server.",
);

/// Flags and arguments.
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
        let report: ReplicaReport = cx
            .block_on(client.send(Method::POST, "/v1/operator/raft/verify", self.api.server.params(), None))
            .and_then(|response| response.success()?.json())
            .or_exit("Error verifying the replicas")?;
        let (code, conclusion) = conclusion(&report);
        if !self.format.print_if_json(cx, &report)? {
            cx.output(format!("{}\n\n{conclusion}", columns(&table(&report))));
        }
        Exit::from_code(code)
    }
}

/// Returns the exit status and the last line of the output.
fn conclusion(report: &ReplicaReport) -> (i32, &'static str) {
    if report.servers.iter().any(|server| server.status == ReplicaStatus::Mismatch) {
        (2, "The servers differ. See \"A replica has diverged\" in docs/operations.md.")
    } else if report.is_ok() {
        (0, "All servers have the same state.")
    } else {
        (1, "Not all servers could be compared.")
    }
}

fn table(report: &ReplicaReport) -> Vec<Vec<String>> {
    let rows = report.servers.iter().map(|ReplicaResult { id, node, status, hash, tables, detail }| {
        let (index, hash) = match hash.get(..HASH_DIGITS) {
            Some(hash) => (report.index.to_string(), hash),
            None => ("-".to_owned(), "-"),
        };
        let mut result = status.to_string();
        if !tables.is_empty() {
            result = format!("{result} in {}", tables.join(", "));
        }
        if !detail.is_empty() {
            result = format!("{result}: {detail}");
        }
        row![node, id, index, hash, result]
    });
    std::iter::once(row!["Node", "ID", "Index", "Hash", "Result"]).chain(rows).collect()
}
