//! `event`: fires a user event (`spec/cli.md` 14.2).

use crate::connect::connect;
use crate::flags::{Api, non_empty};
use crate::names::NameSource;
use crate::pattern;
use crate::{Command, Context, Exit, OrExit, Run};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use tribune_client::{Body, Path};

/// The `event` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["event"],
    "Fire a new event",
    "Usage: {program} event [options] [payload]

  Sends a user event to the agents of a datacenter. An event has a name and
  an optional payload. Filters select agents by node name, service and tag.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Name of the event.
    #[arg(long, add = NameSource::Events.completer())]
    name: String,
    /// Regular expression for node names.
    #[arg(long, value_parser = non_empty, add = NameSource::Nodes.completer())]
    node: Option<String>,
    /// Regular expression for services that a node must run.
    #[arg(long, value_parser = non_empty, add = NameSource::Services.completer())]
    service: Option<String>,
    /// Regular expression for a tag that the service must have. Requires -service.
    #[arg(long, value_parser = non_empty)]
    tag: Option<String>,
    args: Vec<OsString>,
    #[command(flatten)]
    api: Api<(), ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let name = self.name.as_str();
        if self.args.len() > 1 {
            return Err(Exit::usage("Too many command line arguments."));
        }
        if name.is_empty() {
            return Err(Exit::usage("Event name must be specified"));
        }
        for (name, filter) in [("node", &self.node), ("service", &self.service), ("tag", &self.tag)] {
            let filter = filter.as_deref().unwrap_or_default();
            pattern::compile(filter).or_exit(&format!("Failed to compile {name} filter regexp"))?;
        }
        if !self.tag.as_deref().unwrap_or_default().is_empty() && self.service.as_deref().unwrap_or_default().is_empty()
        {
            return Err(Exit::error("Cannot provide tag filter without service filter."));
        }
        let client = connect(cx, &self.api)?;
        cx.block_on(super::node_name(&client)).or_exit("Error querying Consul agent")?;
        let params = super::filters(&self.node, &self.service, &self.tag);
        let payload = self.args.first().map(|payload| Body::bytes(payload.as_bytes().to_vec()));
        let response = cx
            .block_on(client.put(Path::from("/v1/event/fire").part(name), params, payload))
            .or_exit("Error firing event")?;
        let event: serde_json::Value = serde_json::from_slice(&response).or_exit("Error firing event")?;
        cx.output(format!("Event ID: {}", event["ID"].as_str().unwrap_or_default()));
        Ok(())
    }
}
