//! `acl token clone`.

use super::super::lookup::token_id;
use super::super::{Output, show};
use super::{accessor_flag, pretty};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl token clone` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "token", "clone"],
    "Clone an ACL token",
    "Usage: {program} acl token clone [options]

  Creates a new token with the policies, roles and identities of another one.

      $ {program} acl token clone -accessor-id abcd -description \"replication\"",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// Accessor ID of the token. A unique prefix is sufficient.
    #[arg(long, add = NameSource::Tokens.completer())]
    accessor_id: String,
    /// Description of the new token. Defaults to that of the original.
    #[arg(long)]
    description: String,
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
            "The -id parameter is deprecated. Use the -accessor-id parameter instead.",
        );
        if id_prefix.is_empty() {
            return Err(Exit::error("Cannot update a token without specifying the -accessor-id parameter"));
        }
        let client = connect(cx, &self.api)?;
        let id = token_id(cx, &client, id_prefix).or_exit("Error determining token Accessor ID")?;
        let token =
            cx.block_on(client.acl_token_clone(&id, self.description.as_str())).or_exit("Error cloning token")?;
        show(cx, &self.output, &token, pretty::token)
    }
}
