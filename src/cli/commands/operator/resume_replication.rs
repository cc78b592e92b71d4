//! `operator resume-replication`: accepts a rollback of the primary datacenter.

use crate::connect::connect;
use crate::flags::{Api, Server};
use crate::{Command, Context, Exit, OrExit, Run};
use serde_json::Value;
use tribune_client::Method;

/// The `operator resume-replication` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["operator", "resume-replication"],
    "Resume replication after the primary lost state",
    "Usage: {program} operator resume-replication [options]

  A secondary datacenter pauses replication when the primary datacenter has
  lost state. This command accepts the primary as it is now: the secondary
  deletes the policies, roles, global tokens and config entries that the
  primary no longer has, and adopts its CA. Run it in each secondary.
  The primary must be reachable and accept the replication token.

  It is not needed after a current snapshot was restored in the primary.
  The token needs operator:write.",
);

/// Flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect(cx, &self.api)?;
        let request = client.send(Method::POST, "/v1/operator/replication/resume", self.api.server.params(), None);
        let response = cx.block_on(request).and_then(|response| response.success()?.json::<Value>());
        let is_resumed = response.or_exit("Error resuming replication")?["Resumed"] == true;
        cx.output(if is_resumed { "Replication resumed" } else { "Replication is not paused" });
        Ok(())
    }
}
