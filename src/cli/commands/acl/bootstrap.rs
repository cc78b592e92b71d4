//! `acl bootstrap`: the first management token (`spec/cli.md` 9.1).

use super::{Output, show, token::pretty};
use crate::connect::connect;
use crate::flags::{Api, Server};
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::os_text;

/// The `acl bootstrap` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "bootstrap"],
    "Bootstrap the ACL system",
    "Usage: {program} acl bootstrap [options] [FILE]

  Creates and prints the cluster's initial management token. This works only
  once, unless bootstrapping is reset with a file on the leader.

      $ {program} acl bootstrap

  To supply your own secret ID, pass a file, or - for stdin:

      $ {program} acl bootstrap secret.txt",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    args: Vec<String>,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.args.len() > 1 {
            return Err(Exit::error("This command takes up to one argument"));
        }
        let client = connect(cx, &self.api)?;
        let secret = match self.args.first() {
            Some(source) => load(source).or_exit("Error reading provided token")?,
            None => String::new(),
        };
        let token = cx.block_on(client.acl_bootstrap(&secret)).or_exit("Failed ACL bootstrapping")?;
        show(cx, &self.output, &token, pretty::token)
    }
}

fn load(source: &str) -> Result<String, String> {
    let text = match source {
        "" => return Err("Failed to load data: must specify a file path or '-' for stdin".to_owned()),
        "-" => std::io::read_to_string(std::io::stdin())
            .map_err(|error| format!("Failed to read stdin: {}", os_text(&error)))?,
        path => std::fs::read_to_string(path)
            .map_err(|error| format!("Failed to read file: open {path}: {}", os_text(&error)))?,
    };
    Ok(text.trim().to_owned())
}
