//! `version`: prints the Tribune version and the compatible Consul version (`spec/cli.md` 28).

use crate::names::one_of;
use crate::output::json;
use crate::{Command, Context, Exit, Run};
use serde_json::json;
use tribune_types::version::{BUILD_DATE, COMPATIBLE, OWN, PROTOCOL, PROTOCOL_RANGE, REVISION};

/// The `version` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["version"],
    "Print the Tribune version",
    "Usage: {program} version [options]

  Prints the version and revision of this binary, the Consul version that it
  is compatible with, and the protocol versions that it supports.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Output format: pretty or json.
    #[arg(long, default_value = "pretty", add = one_of(&["json", "pretty"]))]
    format: String,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let (min, max) = PROTOCOL_RANGE;
        match self.format.as_str() {
        "pretty" | "" => cx.output(format!(
            "Tribune v{OWN}, compatible with Consul v{COMPATIBLE}\nRevision {REVISION}\nBuild Date {BUILD_DATE}\nProtocol {PROTOCOL} spoken by default, \
             understands {min} to {max} (agent will automatically use protocol >2 when speaking to compatible agents)\n"
        )),
        "json" => cx.output(json(
            &json!({
                "Version": COMPATIBLE,
                "Revision": REVISION,
                "Prerelease": "",
                "BuildDate": BUILD_DATE,
                "RPC": {"Default": PROTOCOL, "Min": min, "Max": max},
            }),
            "   ",
        )),
        other => return Err(Exit::error(format!("Unknown format: {other}"))),
    }
        Ok(())
    }
}
