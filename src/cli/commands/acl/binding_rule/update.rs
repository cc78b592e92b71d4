//! `acl binding-rule update`.

use super::super::lookup::rule_id;
use super::super::{Output, error_with_help, required, show};
use super::{pretty, variables};
use crate::connect::connect;
use crate::flags::{Api, Pair, pair};
use crate::names::{NameSource, one_of};
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::acl::BindingRule;

/// The `acl binding-rule update` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "binding-rule", "update"],
    "Update an ACL binding rule",
    "Usage: {program} acl binding-rule update -id ID [options]

  Updates a binding rule. Omitted fields keep their current values unless
  -no-merge is set, except that -bind-type defaults to service. An empty
  -selector= matches every identity.

      $ {program} acl binding-rule update -id=43cb72df-9c6f-4315-ac8a-01a9d98155ef \\
                  -description=\"new description\" -bind-type=role \\
                  -bind-name='k8s-${serviceaccount.name}' \\
                  -selector='serviceaccount.namespace==default'",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// Name to bind. May interpolate identity attributes with ${...}.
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
    /// ID of the binding rule. A unique prefix is sufficient.
    #[arg(long, add = NameSource::BindingRules.completer())]
    id: String,
    /// Replace all fields instead of merging; omitted fields are cleared.
    #[arg(long)]
    no_merge: bool,
    /// Filter expression matched against the verified identity attributes.
    #[arg(long)]
    selector: Option<String>,
    #[command(flatten)]
    api: Api,
}

/// The bind type that has variables.
const TEMPLATED: &str = "templated-policy";

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.id.is_empty() {
            return Err(Exit::error("Cannot update a binding rule without specifying the -id parameter"));
        }
        let client = connect(cx, &self.api)?;
        let id = rule_id(cx, &client, self.id.as_str()).or_exit("Error determining binding rule ID")?;
        let found = cx.block_on(client.acl_binding_rule(&id)).or_exit("Error when retrieving current binding rule")?;
        let old = found.ok_or_else(|| Exit::error(format!("Binding rule not found with ID {id:?}")))?;
        let rule = if self.no_merge { replaced(self, old)? } else { merged(self, old)? };
        let updated =
            cx.block_on(client.acl_binding_rule_set(&rule)).or_exit(&format!("Error updating binding rule {id:?}"))?;
        show(cx, &self.output, &updated, pretty::rule)
    }
}

/// Builds the rule from the flags alone. The auth method cannot change.
fn replaced(flags: &Flags, old: BindingRule) -> Result<BindingRule, Exit> {
    let bind_type = required(&flags.bind_type, "bind-type")?;
    let bind_name = required(&flags.bind_name, "bind-name")?;
    if bind_type != TEMPLATED && !flags.bind_vars.is_empty() {
        return Err(error_with_help("-bind-vars cannot be specified when -bind-type is not templated-policy"));
    }
    Ok(BindingRule {
        id: old.id,
        auth_method: old.auth_method,
        description: flags.description.clone(),
        bind_type: bind_type.to_owned(),
        bind_name: bind_name.to_owned(),
        bind_vars: variables(&flags.bind_vars)?,
        selector: flags.selector.as_deref().unwrap_or_default().to_owned(),
        ..BindingRule::default()
    })
}

/// Merges the flags into the existing rule.
fn merged(flags: &Flags, mut rule: BindingRule) -> Result<BindingRule, Exit> {
    for (flag_value, field) in [
        (&flags.description, &mut rule.description),
        (&flags.bind_name, &mut rule.bind_name),
        (&flags.bind_type, &mut rule.bind_type),
    ] {
        if !flag_value.is_empty() {
            field.clone_from(flag_value);
        }
    }
    if flags.selector.is_some() {
        rule.selector = flags.selector.as_deref().unwrap_or_default().to_owned();
    }
    if !flags.bind_vars.is_empty() {
        rule.bind_vars = variables(&flags.bind_vars)?;
    }
    if rule.bind_type != TEMPLATED {
        rule.bind_vars = None;
    }
    Ok(rule)
}
