//! `keygen`: generates a gossip encryption key.

use crate::{Command, Context, Exit, Run};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rand::Rng;

/// Prints 32 random bytes in base64 (`spec/cli.md` 17).
pub static COMMAND: Command = Command::new::<Flags>(
    &["keygen"],
    "Generate a new encryption key",
    "Usage: {program} keygen

  Generates a new 32-byte encryption key that can be used to configure the
  agent to encrypt traffic. The output of this command is already in the
  proper format that the agent expects.",
);

/// This command has no flags.
#[derive(clap::Args)]
pub struct Flags {}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let mut key = [0u8; 32];
        rand::rng().fill_bytes(&mut key);
        cx.output(STANDARD.encode(key));
        Ok(())
    }
}
