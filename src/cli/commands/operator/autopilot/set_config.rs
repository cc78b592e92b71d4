//! `operator autopilot set-config` (`spec/cli.md` 21.1).

use super::CONFIGURATION;
use crate::connect::connect_with_context;
use crate::flags::{Api, Server};
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::{Body, Params};
use tribune_types::GoDuration;
use tribune_types::operator::AutopilotConfig;

/// The `operator autopilot set-config` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["operator", "autopilot", "set-config"],
    "Modify the current Autopilot configuration",
    "Usage: {program} operator autopilot set-config [options]

  Updates the Autopilot configuration. Omitted settings keep their values.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Whether to remove failed servers when a new one joins: true or false.
    #[arg(long, value_name = "true|false")]
    cleanup_dead_servers: Option<bool>,
    /// (Enterprise-only) Stored but has no effect.
    #[arg(long, value_name = "true|false")]
    disable_upgrade_migration: Option<bool>,
    /// Maximum time without leader contact before a server is unhealthy, such as 200ms.
    #[arg(long)]
    last_contact_threshold: Option<GoDuration>,
    /// Maximum number of log entries that a healthy server may trail the leader by.
    #[arg(long)]
    max_trailing_logs: Option<u64>,
    /// Minimum number of voters; dead servers are not removed below it.
    #[arg(long)]
    min_quorum: Option<u64>,
    /// (Enterprise-only) Stored but has no effect.
    #[arg(long)]
    redundancy_zone_tag: Option<String>,
    /// How long a new server must be healthy before it becomes a voter, such as 10s.
    #[arg(long)]
    server_stabilization_time: Option<GoDuration>,
    /// (Enterprise-only) Stored but has no effect.
    #[arg(long)]
    upgrade_version_tag: Option<String>,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect_with_context(cx, &self.api, "Error initializing client")?;
        let mut config: AutopilotConfig =
            cx.block_on(client.get(CONFIGURATION, Params::new())).or_exit("Error querying Autopilot configuration")?;
        set(&mut config.cleanup_dead_servers, &self.cleanup_dead_servers);
        set(&mut config.disable_upgrade_migration, &self.disable_upgrade_migration);
        set(&mut config.last_contact_threshold, &self.last_contact_threshold);
        set(&mut config.max_trailing_logs, &self.max_trailing_logs);
        set(&mut config.min_quorum, &self.min_quorum);
        set(&mut config.redundancy_zone_tag, &self.redundancy_zone_tag);
        set(&mut config.server_stabilization_time, &self.server_stabilization_time);
        set(&mut config.upgrade_version_tag, &self.upgrade_version_tag);
        let params = Params::new().with("cas", config.modify_index);
        let response = cx
            .block_on(client.put(CONFIGURATION, params, Some(Body::json(&config))))
            .or_exit("Error setting Autopilot configuration")?;
        if !String::from_utf8_lossy(&response).contains("true") {
            cx.output("Configuration could not be atomically updated, please try again");
            return Err(Exit::code(1));
        }
        cx.output("Configuration updated!");
        Ok(())
    }
}

/// Overwrites `field` if the flag was given.
fn set<T: Clone>(field: &mut T, flag: &Option<T>) {
    if let Some(value) = flag {
        field.clone_from(value);
    }
}
