//! `acl auth-method read`.

use super::super::{Output, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl auth-method read` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "auth-method", "read"],
    "Read an ACL auth method",
    "Usage: {program} acl auth-method read -name NAME [options]

  Prints an auth method with its configuration.

      $ {program} acl auth-method read -name my-method",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// Name of the auth method. This flag is required.
    #[arg(long, add = NameSource::AuthMethods.completer())]
    name: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let name = self.name.as_str();
        if name.is_empty() {
            return Err(Exit::error("Must specify the -name parameter"));
        }
        let client = connect(cx, &self.api)?;
        let found =
            cx.block_on(client.acl_auth_method(name)).or_exit(&format!("Error reading auth method {name:?}"))?;
        let method = found.ok_or_else(|| Exit::error(format!("Auth method not found with name {name:?}")))?;
        show(cx, &self.output, &method, pretty::method)
    }
}
