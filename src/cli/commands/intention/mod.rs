//! `intention`: manages service-to-service authorization (`spec/cli.md` 16).

pub mod check;
pub mod create;
pub mod delete;
pub mod get;
pub mod list;
pub mod matching;

use crate::{Command, Context, Exit};
use tribune_client::{Client, Error, Params, Path};
use tribune_mesh::intention::Intention;

/// API path of intentions.
const INTENTIONS: &str = "/v1/connect/intentions";
/// API path of the intention with an exact source and destination.
pub const EXACT: &str = "/v1/connect/intentions/exact";

/// The `intention` command group.
pub static COMMAND: Command = Command::group(
    &["intention"],
    "Manage service mesh intentions",
    "Usage: {program} intention <subcommand> [options] [args]

  Manages intentions, which control the services that may connect to each
  other in the mesh. The name * matches all services.

  Allow web to connect to db, then check the result:

      $ {program} intention create web db
      $ {program} intention check web db

  List the intentions that apply to db, in order of precedence:

      $ {program} intention match db",
);

/// Returns the API path of the intention with the given ID.
fn path_for_id(id: &str) -> Path {
    Path::from(INTENTIONS).part(id)
}

/// Returns the path and query that select an intention by ID, or by source and destination.
fn locate(args: &[String]) -> Result<(Path, Params), Exit> {
    match args {
        [id] => Ok((path_for_id(id), Params::new())),
        [source, destination] => Ok((Path::from(EXACT), exact_params(source, destination))),
        _ => Err(Exit::error("command requires exactly 1 or 2 arguments")),
    }
}

/// Returns whether an intention exists for the source and destination in `names`.
fn exists(cx: &Context, client: &Client, names: Params) -> Result<bool, Error> {
    match cx.block_on(client.get::<Intention>(EXACT, names)) {
        Err(error) if error.status() == Some(404) => Ok(false),
        found => found.map(|_| true),
    }
}

/// Returns the query parameters for an exact source and destination.
pub fn exact_params(source: &str, destination: &str) -> Params {
    Params::new().with("source", source).with("destination", destination)
}

/// Returns a hint on how to change intentions whose source is in a peered cluster.
fn peer_hint(source: &str) -> &'static str {
    match source.starts_with("peer:") {
        true => {
            "\nFor sources in a peered cluster, use 'config write' on the destination's service-intentions entry: \
             Sources = [{ Name = \"web\" Peer = \"east\" Action = \"allow\" }]"
        }
        false => "",
    }
}

/// Formats the action: `allow`, `deny`, or the number of L7 permissions.
fn action(intention: &Intention) -> String {
    match intention.permissions.len() {
        0 => intention.action.clone(),
        1 => "1 permission".to_owned(),
        count => format!("{count} permissions"),
    }
}

/// Formats the source service, with its peer if it has one.
fn source(intention: &Intention) -> String {
    match intention.source_peer.as_str() {
        "" => intention.source_name.clone(),
        peer => format!("{} (peer {peer})", intention.source_name),
    }
}

/// Formats an intention as `web => db (allow)`.
fn summarize(intention: &Intention) -> String {
    let (source, destination) = (source(intention), &intention.destination_name);
    format!("{source} => {destination} ({})", action(intention))
}
