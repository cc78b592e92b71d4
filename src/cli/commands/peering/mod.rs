//! `peering`: manages cluster peering (`spec/cli.md` 22).

pub mod delete;
pub mod establish;
pub mod exported;
pub mod generate_token;
pub mod list;
pub mod read;

use crate::names::one_of;
use crate::{Command, Context, Exit, OrExit};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use tribune_client::{Client, Params, Path};

/// API path of peerings.
const PEERING: &str = "/v1/peering";

/// The `peering` command group.
pub static COMMAND: Command = Command::group(
    &["peering"],
    "Create and manage peering connections between clusters",
    "Usage: {program} peering <subcommand> [options]

  Peered clusters can use the services that each exports to the other with the
  exported-services config entry. One cluster generates a token, and the other
  uses it to establish the peering:

      $ {program} peering generate-token -name=east
      $ {program} peering establish -name=west -peering-token=TOKEN

  List, inspect and delete peerings:

      $ {program} peering list
      $ {program} peering read -name=east
      $ {program} peering delete -name=east",
);

/// Returns whether the agent reports that the peering does not exist.
pub fn is_missing(cx: &Context, client: &Client, name: &str) -> bool {
    let found = cx.block_on(client.get::<Value>(Path::from(PEERING).part(name), Params::new()));
    found.is_err_and(|error| error.status() == Some(404))
}

/// The `-format` flag of the peering commands, for which Consul has a different error message.
#[derive(clap::Args)]
struct Format {
    /// Output format: pretty or json.
    #[arg(long, default_value = "pretty", add = one_of(&["pretty", "json"]))]
    format: String,
}

impl Format {
    /// Returns true for JSON, and an error for an unknown format.
    fn is_json(&self) -> Result<bool, Exit> {
        match self.format.as_str() {
            "pretty" => Ok(false),
            "json" => Ok(true),
            _ => Err(Exit::error("Invalid format, valid formats are {json|pretty}")),
        }
    }
}

/// The fields of a peering that are printed.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Peering {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    deleted_at: Option<String>,
    meta: BTreeMap<String, String>,
    state: String,
    #[serde(rename = "PeerID")]
    peer_id: String,
    #[serde(rename = "PeerCAPems")]
    peer_ca_pems: Vec<String>,
    peer_server_name: String,
    peer_server_addresses: Vec<String>,
    stream_status: StreamStatus,
    create_index: u64,
    modify_index: u64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct StreamStatus {
    imported_services: Option<Vec<String>>,
    exported_services: Option<Vec<String>>,
    last_heartbeat: Option<String>,
    last_receive: Option<String>,
    last_send: Option<String>,
}

fn require_name(name: &str) -> Result<(), Exit> {
    if name.is_empty() { Err(Exit::error("Missing the required -name flag")) } else { Ok(()) }
}

/// Fetches a peering as raw JSON.
fn find(cx: &Context, client: &Client, name: &str) -> Result<Value, Exit> {
    match cx.block_on(client.get::<Value>(Path::from(PEERING).part(name), Params::new())) {
        Err(error) if error.status() == Some(404) => Err(Exit::error(format!("No peering with name {name} found."))),
        found => found.or_exit("Error reading peering"),
    }
}

fn parse_peering(response: &Value) -> Result<Peering, Exit> {
    serde_json::from_value(response.clone()).or_exit("Error reading peering")
}
