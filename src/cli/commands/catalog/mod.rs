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

  All datacenters:

      $ {program} catalog datacenters

  All nodes:

      $ {program} catalog nodes

  All services:

      $ {program} catalog services",
);
