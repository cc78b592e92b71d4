//! `acl token` (`spec/cli.md` 9.3).

pub mod clone;
pub mod create;
pub mod delete;
mod expanded;
pub mod list;
pub(super) mod pretty;
pub mod read;
pub mod update;

use super::lookup::token_id;
use crate::{Command, Context, Exit, OrExit};
use tribune_client::Client;

/// The `acl token` command group.
pub static COMMAND: Command = Command::group(
    &["acl", "token"],
    "Manage ACL tokens",
    "Usage: {program} acl token <subcommand> [options] [args]

  Tokens authenticate API requests. Examples:

      $ {program} acl token create -description \"web servers\" -policy-name web
      $ {program} acl token list
      $ {program} acl token read -accessor-id 986193
      $ {program} acl token delete -accessor-id 986193",
);

/// Deprecation notice for `-id`.
const USE_ACCESSOR_ID: &str = "Use the -accessor-id parameter to specify token by Accessor ID";

/// Returns `-accessor-id`, falling back to the deprecated `-id` with a notice on stderr.
fn accessor_flag<'a>(cx: &Context, accessor: &'a str, id: &'a str, advice: &str) -> &'a str {
    if accessor.is_empty() && !id.is_empty() {
        cx.error(advice);
        return id;
    }
    accessor
}

/// Resolves a prefix to a full accessor ID.
fn resolve_accessor(cx: &Context, client: &Client, id_prefix: &str) -> Result<String, Exit> {
    token_id(cx, client, id_prefix).or_exit("Error determining token ID")
}
