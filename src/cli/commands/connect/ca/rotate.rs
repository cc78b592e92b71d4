//! `connect ca rotate`: rotates the root with a newly generated key.

use super::CONFIGURATION;
use crate::connect::connect_with_context;
use crate::flags::{Api, Server};
use crate::{Command, Context, Exit, OrExit, Run};
use serde_json::{Map, Value};
use tribune_client::{Body, Params};
use tribune_tls::x509::Key;

/// The `connect ca rotate` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["connect", "ca", "rotate"],
    "Rotate the CA root certificate",
    "Usage: {program} connect ca rotate [options]

  Generates a new key and root certificate. The old root cross-signs the new
  one, so connections keep working. Services and agents get new certificates
  within about a minute. The old root stays trusted until the last certificate
  that it signed expires.",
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
        let mut config: Map<String, Value> = cx
            .block_on(client.get(CONFIGURATION, self.api.server.params()))
            .or_exit("Error querying CA configuration")?;
        let (_, key) = Key::generate().or_exit("Error generating a key")?;
        let settings = config.entry("Config").or_insert(Value::Null);
        if !settings.is_object() {
            *settings = Value::Object(Map::new());
        }
        settings["PrivateKey"] = key.into();
        if let Some(settings) = settings.as_object_mut() {
            settings.remove("RootCert");
        }
        cx.block_on(client.put(CONFIGURATION, Params::new(), Some(Body::json(&config))))
            .or_exit("Error setting CA configuration")?;
        cx.output("Root certificate replaced!");
        Ok(())
    }
}
