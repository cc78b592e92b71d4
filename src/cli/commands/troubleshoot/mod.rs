//! `troubleshoot`: diagnoses connectivity problems (`spec/cli.md` 27).

mod envoy;
pub mod ports;
pub mod proxy;
pub mod upstreams;

use crate::Command;

/// The `troubleshoot` command group.
pub static COMMAND: Command = Command::group(
    &["troubleshoot"],
    "Troubleshoot ports and the service mesh",
    "Usage: {program} troubleshoot <subcommand> [options]

  Diagnoses connectivity problems. Check which ports of a host are open:

      $ {program} troubleshoot ports -host 192.0.2.1

  List the upstreams of an Envoy sidecar, and diagnose one of them:

      $ {program} troubleshoot upstreams
      $ {program} troubleshoot proxy -upstream-envoy-id db

  To check intentions, use: {program} intention check -explain",
);
