//! `acl binding-rule create`.

use super::super::{Output, error_with_help, required, show};
use super::{pretty, variables};
use crate::connect::connect;
use crate::flags::{Api, Pair, pair};
use crate::names::{NameSource, one_of};
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::acl::BindingRule;

/// The `acl binding-rule create` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "binding-rule", "create"],
    "Create an ACL binding rule",
    "Usage: {program} acl binding-rule create [options]

  Creates a binding rule and prints it.

      $ {program} acl binding-rule create -method=minikube -bind-type=service \\
                  -bind-name='k8s-${serviceaccount.name}' \\
                  -selector='serviceaccount.namespace==default and serviceaccount.name==web'",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// Name to bind. May interpolate identity attributes with ${...}. This flag is required.
    #[arg(long)]
    bind_name: String,
    /// Type of binding: service, role, node, policy or templated-policy.
    #[arg(long, default_value = "service", add = one_of(&["node", "policy", "role", "service", "templated-policy"]))]
    bind_type: String,
    /// Variable of the templated policy, as name=value; ${...} interpolates identity attributes.
    #[arg(long, value_parser = pair)]
    bind_vars: Vec<Pair>,
    /// Description of the binding rule.
    #[arg(long)]
    description: String,
    /// Auth method that the rule applies to. This flag is required.
    #[arg(long, add = NameSource::AuthMethods.completer())]
    method: String,
    /// Filter expression matched against the verified identity attributes.
    #[arg(long)]
    selector: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let method = required(&self.method, "method")?;
        let bind_type = required(&self.bind_type, "bind-type")?;
        let bind_name = required(&self.bind_name, "bind-name")?;
        if bind_type != "templated-policy" && !self.bind_vars.is_empty() {
            return Err(error_with_help("Cannot specify -bind-vars when -bind-type is not templated-policy"));
        }
        let bind_vars = variables(&self.bind_vars)?;
        let client = connect(cx, &self.api)?;
        let rule = BindingRule {
            description: self.description.clone(),
            auth_method: method.to_owned(),
            bind_type: bind_type.to_owned(),
            bind_name: bind_name.to_owned(),
            bind_vars,
            selector: self.selector.clone(),
            ..BindingRule::default()
        };
        let created = cx.block_on(client.acl_binding_rule_set(&rule)).or_exit("Failed to create new binding rule")?;
        show(cx, &self.output, &created, pretty::rule)
    }
}
