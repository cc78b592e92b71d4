//! `connect ca`: the certificate authority (`spec/cli.md` 13.1).

pub mod get_config;
pub mod roots;
pub mod rotate;
pub mod set_config;

use crate::Command;

/// API path of the CA configuration.
const CONFIGURATION: &str = "/v1/connect/ca/configuration";

/// The `connect ca` command group.
pub static COMMAND: Command = Command::group(
    &["connect", "ca"],
    "Interact with the service mesh certificate authority (CA)",
    "Usage: {program} connect ca <subcommand> [options]

  Inspects and configures the CA. If ACLs are enabled, this requires a token
  with operator permissions.

      $ {program} connect ca roots
      $ {program} connect ca rotate
      $ {program} connect ca get-config
      $ {program} connect ca set-config -config-file ca.json",
);
