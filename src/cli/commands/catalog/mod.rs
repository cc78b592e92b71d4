//! `catalog`: lists datacenters, nodes and services.

pub mod datacenters;
pub mod nodes;
pub mod services;

use crate::Command;

/// The `catalog` command group.
pub static COMMAND: Command = Command::group(
    &["catalog"],
    "Interact with the catalog",
    "Usage: {program} catalog <subcommand> [options] [args]

  Lists the contents of the catalog. See each subcommand's help for more
  examples.

  List all datacenters:

      $ {program} catalog datacenters

  List all nodes:

      $ {program} catalog nodes

  List all services:

      $ {program} catalog services",
);
