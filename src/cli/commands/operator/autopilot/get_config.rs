//! `operator autopilot get-config` (`spec/cli.md` 21.1).

use super::CONFIGURATION;
use crate::connect::connect_with_context;
use crate::flags::{Api, Server};
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_types::operator::AutopilotConfig;

/// The `operator autopilot get-config` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["operator", "autopilot", "get-config"],
    "Display the current Autopilot configuration",
    "Usage: {program} operator autopilot get-config [options]

  Prints the autopilot configuration.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect_with_context(cx, &self.api, "Error initializing client")?;
        let config: AutopilotConfig = cx
            .block_on(client.get(CONFIGURATION, self.api.server.params()))
            .or_exit("Error querying Autopilot configuration")?;
        cx.output(format!("CleanupDeadServers = {}", config.cleanup_dead_servers));
        cx.output(format!("LastContactThreshold = {}", config.last_contact_threshold));
        cx.output(format!("MaxTrailingLogs = {}", config.max_trailing_logs));
        cx.output(format!("MinQuorum = {}", config.min_quorum));
        cx.output(format!("ServerStabilizationTime = {}", config.server_stabilization_time));
        cx.output(format!("RedundancyZoneTag = {:?}", config.redundancy_zone_tag));
        cx.output(format!("DisableUpgradeMigration = {}", config.disable_upgrade_migration));
        cx.output(format!("UpgradeVersionTag = {:?}", config.upgrade_version_tag));
        Ok(())
    }
}
