//! `connect ca set-config` (`spec/cli.md` 13.1).

use super::CONFIGURATION;
use crate::connect::connect_with_context;
use crate::flags::{Api, Server};
use crate::{Command, Context, Exit, OrExit, Run};
use serde_json::{Map, Value};
use tribune_client::{Body, Params, os_text};

/// The `connect ca set-config` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["connect", "ca", "set-config"],
    "Modify the current CA configuration",
    "Usage: {program} connect ca set-config [options]

  Sets the CA configuration from a JSON file in the format of get-config. A new
  key or root triggers a rotation: the new root signs from then on, and the old
  one stays trusted for a while.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Path of the JSON configuration file.
    #[arg(long)]
    config_file: String,
    /// Rotate even if the old root cannot cross-sign the new one. Connections may fail until all
    /// proxies trust the new root.
    #[arg(long)]
    force_without_cross_signing: bool,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect_with_context(cx, &self.api, "Error initializing client")?;
        let path = self.config_file.as_str();
        if path.is_empty() {
            return Err(Exit::error("The -config-file flag is required"));
        }
        let text = std::fs::read(path).map_err(|error| format!("open {path}: {}", os_text(&error)));
        let text = text.or_exit("Error reading config file")?;
        let mut config: Map<String, Value> = serde_json::from_slice(&text).or_exit("Error parsing config file")?;
        if self.force_without_cross_signing {
            config.insert("ForceWithoutCrossSigning".into(), true.into());
        }
        cx.block_on(client.put(CONFIGURATION, Params::new(), Some(Body::json(&config))))
            .or_exit("Error setting CA configuration")?;
        cx.output("Configuration updated!");
        Ok(())
    }
}
