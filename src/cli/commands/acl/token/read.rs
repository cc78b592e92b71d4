//! `acl token read`.

use super::super::{Output, show};
use super::{USE_ACCESSOR_ID, accessor_flag, expanded, pretty, resolve_accessor};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl token read` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "token", "read"],
    "Read an ACL token",
    "Usage: {program} acl token read [options] -accessor-id TOKENID

  Prints a token. A unique prefix of its accessor ID is sufficient.

      $ {program} acl token read -accessor-id 4be56c77-8244-4c7d-b08c-667b8c71baed

  Read the token that the command itself uses:

      $ {program} acl token read -self

  Include the rules of all linked policies and roles:

      $ {program} acl token read -expanded -accessor-id 4be56c77",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// Accessor ID of the token. A unique prefix is sufficient.
    #[arg(long, add = NameSource::Tokens.completer())]
    accessor_id: String,
    /// Show the rules of all policies, roles and identities.
    #[arg(long)]
    expanded: bool,
    /// Accessor ID of the token.
    #[arg(long, hide = true)]
    id: String,
    /// Read the token that the command itself uses.
    #[arg(long = "self")]
    own: bool,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect(cx, &self.api)?;
        if self.own {
            if self.expanded {
                return Err(Exit::error(
                    "Cannot use both -expanded and -self. Instead, use -expanded and -accessor-id=<accessor id>.",
                ));
            }
            let token = cx.block_on(client.acl_token_self()).or_exit("Error reading token")?;
            return show(cx, &self.output, &token, pretty::token);
        }
        let id_prefix = accessor_flag(cx, &self.accessor_id, &self.id, USE_ACCESSOR_ID);
        if id_prefix.is_empty() {
            return Err(Exit::error("Must specify the -accessor-id parameter"));
        }
        let id = resolve_accessor(cx, &client, id_prefix)?;
        let failure = format!("Error reading token {id:?}");
        if self.expanded {
            let token = cx.block_on(client.acl_token_expanded(&id)).or_exit(&failure)?;
            return show(cx, &self.output, &token, expanded::token);
        }
        let token = cx.block_on(client.acl_token(&id)).or_exit(&failure)?;
        show(cx, &self.output, &token, pretty::token)
    }
}
