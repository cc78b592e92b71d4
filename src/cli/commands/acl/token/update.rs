//! `acl token update`.

use super::super::grants::{Grants, TemplateChange};
use super::super::identities::{add_nodes, add_services, nodes, services};
use super::super::lookup::{add_links, policy_links, role_links};
use super::super::{Output, show};
use super::{USE_ACCESSOR_ID, accessor_flag, pretty, resolve_accessor};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::Client;
use tribune_client::acl::{Link, Token};

/// The `acl token update` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "token", "update"],
    "Update an ACL token",
    "Usage: {program} acl token update [options]

  Updates a token. The given policies and roles replace the existing ones; the
  -append flags add to them instead. Service and node identities that are not
  given are removed, unless an identity of that kind is appended.

      $ {program} acl token update -accessor-id abcd -description \"replication\" \\
                  -append-policy-name \"token-replication\"",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// Accessor ID of the token. A unique prefix is sufficient.
    #[arg(long, add = NameSource::Tokens.completer())]
    accessor_id: String,
    /// A node identity, as NODE:DATACENTER. May be repeated.
    #[arg(long)]
    append_node_identity: Vec<String>,
    /// ID or unique ID prefix of a policy to add. May be repeated.
    #[arg(long, add = NameSource::PolicyIds.completer())]
    append_policy_id: Vec<String>,
    /// Policy to add, by name. May be repeated.
    #[arg(long, add = NameSource::PolicyNames.completer())]
    append_policy_name: Vec<String>,
    /// ID or unique ID prefix of a role to add. May be repeated.
    #[arg(long, add = NameSource::RoleIds.completer())]
    append_role_id: Vec<String>,
    /// Role to add, by name. May be repeated.
    #[arg(long, add = NameSource::RoleNames.completer())]
    append_role_name: Vec<String>,
    /// A service identity, as NAME or NAME:DATACENTER1,DATACENTER2. May be repeated.
    #[arg(long, add = NameSource::Services.completer())]
    append_service_identity: Vec<String>,
    /// Description of the token.
    #[arg(long)]
    description: String,
    /// Accessor ID of the token.
    #[arg(long, hide = true)]
    id: String,
    /// Add the node identities to the old ones.
    #[arg(long, hide = true)]
    merge_node_identities: bool,
    /// Add the policies to the old ones.
    #[arg(long, hide = true)]
    merge_policies: bool,
    /// Add the roles to the old ones.
    #[arg(long, hide = true)]
    merge_roles: bool,
    /// Add the service identities to the old ones.
    #[arg(long, hide = true)]
    merge_service_identities: bool,
    /// ID or unique ID prefix of a role. May be repeated.
    #[arg(long, add = NameSource::RoleIds.completer())]
    role_id: Vec<String>,
    /// Name of a role. May be repeated.
    #[arg(long, add = NameSource::RoleNames.completer())]
    role_name: Vec<String>,
    #[command(flatten)]
    grants: Grants,
    #[command(flatten)]
    templates: TemplateChange,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let id_prefix = accessor_flag(cx, &self.accessor_id, &self.id, USE_ACCESSOR_ID);
        if id_prefix.is_empty() {
            return Err(Exit::error("Cannot update a token without specifying the -accessor-id parameter"));
        }
        let client = connect(cx, &self.api)?;
        let id = resolve_accessor(cx, &client, id_prefix)?;
        let mut token = cx.block_on(client.acl_token(&id)).or_exit("Error when retrieving current token")?;
        if !self.description.is_empty() {
            token.description = self.description.clone();
        }
        set_links(cx, &client, self, &mut token)?;
        set_identities(self, &mut token)?;
        self.templates.read("token")?.apply(&mut token.templated_policies);
        let updated = cx.block_on(client.acl_token_update(&token)).or_exit(&format!("Failed to update token {id}"))?;
        show(cx, &self.output, &updated, pretty::token)
    }
}

/// Replaces or appends links. Doing both is an error; doing neither leaves them unchanged.
fn combine(
    existing: &mut Vec<Link>,
    replacements: Vec<Link>,
    appended: Vec<Link>,
    merge: bool,
    what: &str,
) -> Result<(), Exit> {
    if !replacements.is_empty() && !appended.is_empty() {
        let plural = if what == "policy" { "policies" } else { "roles" };
        return Err(Exit::error(format!(
            "Cannot combine the use of {what}-id/{what}-name flags with append- variants. To set or overwrite existing \
             {plural}, use -{what}-id or -{what}-name. To append to existing {plural}, use -append-{what}-id or \
             -append-{what}-name."
        )));
    }
    add_links(existing, appended);
    if merge {
        add_links(existing, replacements);
    } else if !replacements.is_empty() {
        *existing = replacements;
    }
    Ok(())
}

fn set_links(cx: &Context, client: &Client, flags: &Flags, token: &mut Token) -> Result<(), Exit> {
    for (what, merge, is_set) in
        [("policy", "merge-policies", flags.merge_policies), ("role", "merge-roles", flags.merge_roles)]
    {
        if is_set {
            cx.error(format!(
                "{merge} is deprecated and will be removed in a future Consul version. Use `append-{what}-name` or \
                 `append-{what}-id` instead."
            ));
        }
    }
    let (replacements, appended) = (
        policy_links(cx, client, &flags.grants.policy_name, &flags.grants.policy_id)?,
        policy_links(cx, client, &flags.append_policy_name, &flags.append_policy_id)?,
    );
    combine(&mut token.policies, replacements, appended, flags.merge_policies, "policy")?;
    let (replacements, appended) = (
        role_links(cx, client, &flags.role_name, &flags.role_id)?,
        role_links(cx, client, &flags.append_role_name, &flags.append_role_id)?,
    );
    combine(&mut token.roles, replacements, appended, flags.merge_roles, "role")
}

/// Rejects combining the replace and append flags of one identity kind.
fn reject_both(replacements: &[String], appended: &[String], what: &str) -> Result<(), Exit> {
    if replacements.is_empty() || appended.is_empty() {
        return Ok(());
    }
    Err(Exit::error(format!(
        "Cannot combine the use of {what}-identity flag with append-{what}-identity. To set or overwrite existing \
         {what} identities, use -{what}-identity. To append to existing {what} identities, use \
         -append-{what}-identity."
    )))
}

fn set_identities(flags: &Flags, token: &mut Token) -> Result<(), Exit> {
    reject_both(&flags.grants.service_identity, &flags.append_service_identity, "service")?;
    reject_both(&flags.grants.node_identity, &flags.append_node_identity, "node")?;
    let (replacements, appended) =
        (services(&flags.grants.service_identity)?, services(&flags.append_service_identity)?);
    if flags.merge_service_identities || !appended.is_empty() {
        add_services(&mut token.service_identities, replacements);
        add_services(&mut token.service_identities, appended);
    } else {
        token.service_identities = replacements;
    }
    let (replacements, appended) = (nodes(&flags.grants.node_identity)?, nodes(&flags.append_node_identity)?);
    if flags.merge_node_identities || !appended.is_empty() {
        add_nodes(&mut token.node_identities, replacements);
        add_nodes(&mut token.node_identities, appended);
    } else {
        token.node_identities = replacements;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(name: &str) -> Link {
        Link { id: String::new(), name: name.into() }
    }

    #[test]
    fn links_are_replaced_added_or_left_alone() {
        // Each case is (replacements, appended, merge, expected).
        type Names = &'static [&'static str];
        let cases: [(Names, Names, bool, Names); 4] = [
            (&[], &[], false, &["a"]),
            (&["b"], &[], false, &["b"]),
            (&["b"], &[], true, &["a", "b"]),
            (&[], &["a", "b"], false, &["a", "b"]),
        ];
        let links = |names: &[&str]| names.iter().map(|name| link(name)).collect::<Vec<_>>();
        for (replacements, appended, merge, expected) in cases {
            let mut existing = links(&["a"]);
            combine(&mut existing, links(replacements), links(appended), merge, "policy").expect("combines");
            assert_eq!(existing, links(expected));
        }
        let error = combine(&mut Vec::new(), links(&["a"]), links(&["b"]), false, "role").expect_err("both");
        assert_eq!(
            error.message.as_deref(),
            Some(
                "Cannot combine the use of role-id/role-name flags with append- variants. To set or overwrite existing roles, use -role-id or -role-name. To append to existing roles, use -append-role-id or -append-role-name."
            )
        );
    }
}
