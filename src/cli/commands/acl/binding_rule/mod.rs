//! `acl binding-rule` (`spec/cli.md` 9.6).

pub mod create;
pub mod delete;
pub mod list;
mod pretty;
pub mod read;
pub mod update;

use crate::flags::Pair;

use crate::{Command, Exit};
use tribune_client::acl::Variables;

/// The `acl binding-rule` command group.
pub static COMMAND: Command = Command::group(
    &["acl", "binding-rule"],
    "Manage ACL binding rules",
    "Usage: {program} acl binding-rule <subcommand> [options] [args]

  Binding rules determine the privileges of tokens issued by an auth method.
  Examples:

      $ {program} acl binding-rule create -method=minikube -bind-type=service \\
                  -bind-name='k8s-${serviceaccount.name}' \\
                  -selector='serviceaccount.namespace==default'
      $ {program} acl binding-rule list
      $ {program} acl binding-rule read -id abcd
      $ {program} acl binding-rule update -id abcd -selector=''
      $ {program} acl binding-rule delete -id abcd",
);

/// Parses `-bind-vars`. The only valid variable is `name` (case-insensitive).
fn variables(pairs: &[Pair]) -> Result<Option<Variables>, Exit> {
    let mut variables = None;
    for (key, value) in pairs {
        if !key.eq_ignore_ascii_case("name") {
            return Err(super::error_with_help("Failed to decode '-bind-vars'"));
        }
        variables = Some(Variables { name: value.clone() });
    }
    Ok(variables)
}
