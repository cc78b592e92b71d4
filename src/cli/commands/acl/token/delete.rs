//! `acl token delete`.

use super::{accessor_flag, resolve_accessor};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl token delete` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "token", "delete"],
    "Delete an ACL token",
    "Usage: {program} acl token delete [options] -accessor-id TOKEN

  Deletes a token. A unique prefix of its accessor ID is sufficient.

      $ {program} acl token delete -accessor-id b6b85",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Accessor ID of the token. A unique prefix is sufficient.
    #[arg(long, add = NameSource::Tokens.completer())]
    accessor_id: String,
    /// Accessor ID of the token.
    #[arg(long, hide = true)]
    id: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let id_prefix = accessor_flag(
            cx,
            &self.accessor_id,
            &self.id,
            "Use the -accessor-id parameter to specify token by Accessor ID.",
        );
        if id_prefix.is_empty() {
            return Err(Exit::error("Must specify the -accessor-id parameter"));
        }
        let client = connect(cx, &self.api)?;
        let id = resolve_accessor(cx, &client, id_prefix)?;
        cx.block_on(client.acl_token_delete(&id)).or_exit(&format!("Error deleting token {id:?}"))?;
        cx.output(format!("Token {id:?} deleted successfully"));
        Ok(())
    }
}
