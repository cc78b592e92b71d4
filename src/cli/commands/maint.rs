//! `maint`: maintenance mode of a node or service (`spec/cli.md` 20).

use crate::connect::connect;
use crate::flags::{Api, Format, non_empty};
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tribune_client::{Client, Params, Path};

/// The `maint` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["maint"],
    "Control node or service maintenance mode",
    "Usage: {program} maint [options]

  Enables or disables maintenance mode for the agent's node or one of its
  services. Maintenance mode adds a critical check, which excludes it from DNS
  results and health queries. The mode persists across agent restarts.

  Without an action, lists what is in maintenance mode and why.

      $ {program} maint -enable -reason='disk swap'
      $ {program} maint -disable -service=web",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Leave maintenance mode.
    #[arg(long)]
    disable: bool,
    /// Enter maintenance mode.
    #[arg(long)]
    enable: bool,
    /// Reason for the maintenance, shown in the check.
    #[arg(long)]
    reason: String,
    /// ID of a service to act on instead of the node.
    #[arg(long, value_parser = non_empty, add = NameSource::ServiceIds.completer())]
    service: Option<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    api: Api<(), ()>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct Check {
    #[serde(rename = "CheckID")]
    check_id: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    notes: String,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let (enable, disable) = (self.enable, self.disable);
        let (reason, service) = (self.reason.as_str(), self.service.as_deref().unwrap_or_default());
        let conflicts = [
            (enable && disable, "Only one of -enable or -disable may be provided"),
            (!enable && !reason.is_empty(), "Reason may only be provided with -enable"),
            (!enable && !disable && !service.is_empty(), "Service requires either -enable or -disable"),
        ];
        if let Some((_, message)) = conflicts.iter().find(|(applies, _)| *applies) {
            return Err(Exit::error(*message));
        }
        let client = connect(cx, &self.api)?;
        if !enable && !disable {
            return self.list(cx, &client);
        }
        let (verb, state) = if enable { ("enabling", "enabled") } else { ("disabling", "disabled") };
        let params = Params::new().with("enable", enable).with_if(enable, "reason", reason);
        if service.is_empty() {
            cx.block_on(client.put("/v1/agent/maintenance", params, None))
                .or_exit(&format!("Error {verb} node maintenance"))?;
            cx.output(format!("Node maintenance is now {state}"));
        } else {
            let path = Path::from("/v1/agent/service/maintenance").part(service);
            cx.block_on(client.put(path, params, None)).or_exit(&format!("Error {verb} service maintenance"))?;
            cx.output(format!("Service maintenance is now {state} for {service:?}"));
        }
        Ok(())
    }
}

impl Flags {
    /// Lists the node and services in maintenance mode, with their reasons.
    fn list(&self, cx: &Context, client: &Client) -> Result<(), Exit> {
        let node = cx.block_on(super::node_name(client)).or_exit("Error querying Consul agent")?;
        let checks: BTreeMap<String, Check> =
            cx.block_on(client.get("/v1/agent/checks", Params::new())).or_exit("Error getting checks")?;
        let is_maintenance = |check: &&Check| {
            check.check_id == "_node_maintenance"
                || !check.service_id.is_empty() && check.check_id.starts_with("_service_maintenance:")
        };
        let checks: Vec<&Check> = checks.values().filter(is_maintenance).collect();
        if self.format.print_if_json(cx, &checks)? {
            return Ok(());
        }
        for check in checks {
            if check.service_id.is_empty() {
                cx.output(format!("Node:\n  Name:   {node}\n  Reason: {}\n", check.notes));
            } else {
                cx.output(format!("Service:\n  ID:     {}\n  Reason: {}\n", check.service_id, check.notes));
            }
        }
        Ok(())
    }
}
