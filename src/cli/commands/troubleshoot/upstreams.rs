//! `troubleshoot upstreams`: lists an Envoy's upstreams.

use super::envoy::Admin;
use crate::{Command, Context, Exit, Run};

/// The `troubleshoot upstreams` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["troubleshoot", "upstreams"],
    "Get upstream Envoy identifiers and IPs configured for the proxy",
    "Usage: {program} troubleshoot upstreams [options]

  Lists the upstreams of an Envoy: the explicit ones from its registration,
  and those it reaches by virtual IP as a transparent proxy.

      $ {program} troubleshoot upstreams -envoy-admin-endpoint localhost:19000",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    admin: Admin,
    args: Vec<String>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let dump = cx.block_on(self.admin.dump()).map_err(Exit::error)?;
        let explicit = dump.explicit_upstreams();
        cx.output(format!("==> Upstreams (explicit upstreams only) ({})\n", explicit.len()));
        explicit.iter().for_each(|name| cx.output(format!("  {name}")));
        let transparent = dump.transparent_upstreams();
        cx.output(format!("\n==> Upstream IPs (transparent proxy only) ({})", transparent.len()));
        if !transparent.is_empty() {
            cx.output("IPs \tVirtual \tCluster Names");
        }
        for row in &transparent {
            cx.output(format!("{}\t{}\t{}", row.addresses.join(", "), true, row.clusters.join(", ")));
        }
        cx.output(
            "\nIf you cannot find the upstream address or cluster for a transparent proxy upstream:\n  \
             -> Check intentions: Transparent proxy upstreams are configured based on intentions. Make sure you have configured \
             intentions to allow traffic to your upstream.\n  \
             -> To check that the right cluster is being dialed, run a DNS lookup for the upstream you are dialing: its address must \
             be in the list.",
        );
        Ok(())
    }
}
