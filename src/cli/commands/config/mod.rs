//! `config`: manages config entries (`spec/cli.md` 12).

pub mod delete;
pub mod list;
pub mod read;
pub mod write;

use crate::data::load_file;
use crate::{Command, Context, Exit, OrExit};
use serde_json::Value;
use tribune_client::{Body, Client, Params, Path};
use tribune_mesh::entries::defaults::GLOBAL;
use tribune_mesh::entries::exported_services::EXPORTS;
use tribune_mesh::entries::mesh::MESH;
use tribune_mesh::{ConfigEntry, Kind};

/// API path of config entries.
const ENTRIES: &str = "/v1/config";

/// The `config` command group.
pub static COMMAND: Command = Command::group(
    &["config"],
    "Manage centralized config entries",
    "Usage: {program} config <subcommand> [options] [args]

  Manages config entries, which define service and proxy defaults, intentions
  and traffic routing.

  Create or update an entry from a file:

      $ {program} config write web.hcl

  Read one, and list those of a kind:

      $ {program} config read -kind service-defaults -name web
      $ {program} config list -kind service-defaults

  Delete one:

      $ {program} config delete -kind service-defaults -name web",
);

/// Returns the API path of an entry.
fn path(kind: &str, name: &str) -> Path {
    match name {
        // A path segment cannot be `.` or `..`, but it can end with them.
        "." | ".." => Path::from(ENTRIES).part(&format!("{kind}/{name}")),
        _ => Path::from(ENTRIES).part(kind).part(name),
    }
}

/// Returns `name`, or the fixed name of a singleton kind if `name` is empty.
fn name_or_singleton<'n>(kind: &str, name: &'n str) -> &'n str {
    match Kind::parse(kind) {
        Ok(Kind::MeshDefaults) if name.is_empty() => MESH,
        Ok(Kind::ProxyDefaults) if name.is_empty() => GLOBAL,
        Ok(Kind::ExportedServices) if name.is_empty() => EXPORTS,
        _ => name,
    }
}

/// Returns a hint that lists the valid kinds, or an empty string if `kind` is valid.
fn valid_kinds_hint(kind: &str) -> String {
    match Kind::parse(kind) {
        Ok(_) => String::new(),
        Err(_) => format!("\nValid kinds are {}.", Kind::NAMES.join(", ")),
    }
}

/// Loads an entry from an HCL or JSON file.
fn from_file(argument: &str) -> Result<ConfigEntry, Exit> {
    let text = load_file(argument).or_exit("Failed to load data")?;
    parse(&text).or_exit("Failed to decode config entry input")
}

/// Reads an entry for a check-and-set update with [`write_entry`]. Returns `None` if it does not
/// exist.
///
/// # Errors
/// Returns an error if the entry cannot be read.
pub fn read_entry_for_update(
    cx: &Context,
    client: &Client,
    kind: Kind,
    name: &str,
) -> Result<Option<ConfigEntry>, String> {
    let response = match cx.block_on(client.get::<Value>(path(kind.name(), name), Params::new())) {
        Err(error) if error.status() == Some(404) => return Ok(None),
        response => response.map_err(|error| error.to_string())?,
    };
    let index = response["ModifyIndex"].as_u64().unwrap_or_default();
    let mut entry = ConfigEntry::read(response).map_err(|error| error.to_string())?;
    entry.set_indexes(0, index);
    Ok(Some(entry))
}

/// Writes an entry with check-and-set. Returns false if it was modified since it was read.
///
/// # Errors
/// Returns an error if the request fails.
pub fn write_entry(cx: &Context, client: &Client, entry: &ConfigEntry) -> Result<bool, tribune_client::Error> {
    let params = Params::new().with("cas", entry.modify_index());
    let response = cx.block_on(client.put(ENTRIES, params, Some(Body::json(entry))))?;
    Ok(response.trim_ascii() == b"true")
}

fn parse(text: &[u8]) -> Result<ConfigEntry, String> {
    let tree = tribune_hcl::parse_one(text, "Kind")
        .map_err(|error| format!("Failed to decode config entry input: {error}"))?;
    let tree = serde_json::to_value(tree).map_err(|error| error.to_string())?;
    ConfigEntry::read(tree).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_syntaxes_give_the_same_entry() {
        let hcl = r#"
            Kind = "service-router"
            Name = "web"
            Routes = [
              { Match { HTTP { PathPrefix = "/admin" } } Destination { Service = "admin" request_timeout = "5s" } },
            ]
        "#;
        let json = r#"{"kind": "service-router", "name": "web", "routes": [{"match": {"http": {"path_prefix": "/admin"}},
            "destination": {"service": "admin", "RequestTimeout": "5s"}}]}"#;
        let entry = parse(hcl.as_bytes()).expect("HCL");
        assert_eq!(parse(json.as_bytes()), Ok(entry));
    }

    #[test]
    fn invalid_files_produce_descriptive_errors() {
        for (text, error) in [
            ("Name = \"web\"", "Payload does not contain a kind/Kind key at the top level"),
            ("Kind = \"nothing\"", "invalid config entry kind: nothing"),
            ("Kind = \"mesh\" Foo = 1", "1 error occurred:\n\t* invalid config key \"Foo\"\n\n"),
            (
                "Kind = \"mesh\"\nkind = \"mesh\"",
                "Failed to decode config entry input: At 2:1: a second Kind begins here; put each in a separate file",
            ),
            ("Kind = \"mesh", "Failed to decode config entry input: At 1:13: literal not terminated"),
        ] {
            assert_eq!(parse(text.as_bytes()).expect_err(text), error);
        }
    }
}
