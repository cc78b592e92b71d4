//! `acl auth-method delete`.

use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl auth-method delete` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "auth-method", "delete"],
    "Delete an ACL auth method",
    "Usage: {program} acl auth-method delete -name NAME [options]

  Deletes an auth method with its binding rules and all tokens it issued.

      $ {program} acl auth-method delete -name my-method",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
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
        cx.block_on(client.acl_auth_method_delete(name)).or_exit(&format!("Error deleting auth method {name:?}"))?;
        cx.output(format!("Auth method {name:?} deleted successfully"));
        Ok(())
    }
}
