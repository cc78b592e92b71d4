//! Resolves ID prefixes and names to full ACL object IDs (`spec/cli.md` 9).

use crate::{Context, Exit, OrExit};
use tribune_client::Client;
use tribune_client::acl::{By, Link};

/// Length of a full ID.
const UUID_LEN: usize = 36;

/// Accessor of the anonymous token.
const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";

/// Built-in policies, whose names are accepted in place of their IDs.
const BUILTIN_POLICIES: [(&str, &str); 2] = [
    ("global-management", "00000000-0000-0000-0000-000000000001"),
    ("builtin/global-read-only", "00000000-0000-0000-0000-000000000002"),
];

/// Returns the only ID that starts with `prefix`.
fn unique_id_with_prefix(
    ids: impl Iterator<Item = String>,
    prefix: &str,
    not_found_message: String,
    ambiguous_message: &str,
) -> Result<String, String> {
    let mut found = ids.filter(|id| id.starts_with(prefix));
    match (found.next(), found.next()) {
        (None, _) => Err(not_found_message),
        (Some(id), None) => Ok(id),
        (Some(_), Some(_)) => Err(ambiguous_message.to_owned()),
    }
}

/// Resolves a prefix to a token's accessor ID.
///
/// # Errors
/// Returns an error if the prefix matches no token or several, or if listing fails.
pub(super) fn token_id(cx: &Context, client: &Client, partial: &str) -> Result<String, String> {
    if partial == "anonymous" {
        return Ok(ANONYMOUS.to_owned());
    }
    if partial.len() == UUID_LEN {
        return Ok(partial.to_owned());
    }
    let tokens = cx.block_on(client.acl_tokens()).map_err(|error| error.to_string())?;
    let none = format!("No such token ID with prefix: {partial}");
    unique_id_with_prefix(
        tokens.into_iter().map(|token| token.accessor_id),
        partial,
        none,
        "Partial token ID is not unique",
    )
}

/// Resolves a prefix to a policy ID.
///
/// # Errors
/// Fails in the same cases as [`token_id`].
pub(super) fn policy_id(cx: &Context, client: &Client, partial: &str) -> Result<String, String> {
    if let Some((_, id)) = BUILTIN_POLICIES.iter().find(|(name, _)| *name == partial) {
        return Ok((*id).to_owned());
    }
    if partial.len() == UUID_LEN {
        return Ok(partial.to_owned());
    }
    let policies = cx.block_on(client.acl_policies()).map_err(|error| error.to_string())?;
    let none = format!("No such policy ID with prefix: {partial}");
    unique_id_with_prefix(
        policies.into_iter().map(|policy| policy.id),
        partial,
        none,
        "Partial policy ID is not unique",
    )
}

/// Resolves a policy name to its ID.
///
/// # Errors
/// Returns an error if the policy does not exist or the request fails.
fn policy_by_name(cx: &Context, client: &Client, name: &str) -> Result<String, String> {
    match cx.block_on(client.acl_policy(By::Name(name))) {
        Ok(Some(policy)) => Ok(policy.id),
        Ok(None) => Err(format!("No such policy with name: {name}")),
        Err(error) => Err(format!("Failed to find policy with name {name}: {error}")),
    }
}

/// Resolves `-id` or `-name` to a policy ID.
///
/// # Errors
/// Returns `Error determining policy ID: ...` if the lookup fails.
pub(super) fn resolve_policy_id(cx: &Context, client: &Client, id: &str, name: &str) -> Result<String, Exit> {
    let found = match id {
        "" => policy_by_name(cx, client, name),
        id => policy_id(cx, client, id),
    };
    found.or_exit("Error determining policy ID")
}

/// Resolves a prefix to a role ID.
///
/// # Errors
/// Fails in the same cases as [`token_id`].
pub(super) fn role_id(cx: &Context, client: &Client, partial: &str) -> Result<String, String> {
    if partial.len() == UUID_LEN {
        return Ok(partial.to_owned());
    }
    let roles = cx.block_on(client.acl_roles()).map_err(|error| error.to_string())?;
    let none = format!("No such role ID with prefix: {partial}");
    unique_id_with_prefix(roles.into_iter().map(|role| role.id), partial, none, "Partial role ID is not unique")
}

/// Resolves a role name to its ID.
///
/// # Errors
/// Returns an error if the role does not exist or the request fails.
pub(super) fn role_by_name(cx: &Context, client: &Client, name: &str) -> Result<String, String> {
    match cx.block_on(client.acl_role(By::Name(name))) {
        Ok(Some(role)) => Ok(role.id),
        Ok(None) => Err(format!("No such role with name {name}")),
        Err(error) => Err(error.to_string()),
    }
}

/// Resolves a prefix to a binding rule ID.
///
/// # Errors
/// Fails in the same cases as [`token_id`].
pub(super) fn rule_id(cx: &Context, client: &Client, partial: &str) -> Result<String, String> {
    if partial.len() == UUID_LEN {
        return Ok(partial.to_owned());
    }
    let rules = cx.block_on(client.acl_binding_rules("")).map_err(|error| error.to_string())?;
    let none = format!("no such rule ID with prefix: {partial}: ACL not found");
    unique_id_with_prefix(rules.into_iter().map(|rule| rule.id), partial, none, "Partial rule ID is not unique")
}

/// A function that resolves an ID prefix to a full ID.
type Resolve = fn(&Context, &Client, &str) -> Result<String, String>;

/// Builds links from name and ID flags. ID prefixes are resolved here, names by the agent.
fn links(
    cx: &Context,
    client: &Client,
    names: &[String],
    ids: &[String],
    object_kind: &str,
    resolve: Resolve,
) -> Result<Vec<Link>, Exit> {
    let by_name = names.iter().map(|name| Ok(Link { id: String::new(), name: name.clone() }));
    let by_id = ids.iter().map(|id| {
        let full_id = resolve(cx, client, id)
            .map_err(|error| Exit::error(format!("Error resolving {object_kind} ID {id}: {error}")))?;
        Ok(Link { id: full_id, name: String::new() })
    });
    by_name.chain(by_id).collect()
}

/// Builds policy links from names and ID prefixes.
///
/// # Errors
/// Returns an error if a prefix cannot be resolved.
pub(super) fn policy_links(cx: &Context, client: &Client, names: &[String], ids: &[String]) -> Result<Vec<Link>, Exit> {
    links(cx, client, names, ids, "policy", policy_id)
}

/// Builds role links from names and ID prefixes.
///
/// # Errors
/// Returns an error if a prefix cannot be resolved.
pub(super) fn role_links(cx: &Context, client: &Client, names: &[String], ids: &[String]) -> Result<Vec<Link>, Exit> {
    links(cx, client, names, ids, "role", role_id)
}

/// Adds links, skipping duplicates.
pub(super) fn add_links(existing: &mut Vec<Link>, more: Vec<Link>) {
    for link in more {
        let same = |old: &Link| if link.id.is_empty() { old.name == link.name } else { old.id == link.id };
        if !existing.iter().any(same) {
            existing.push(link);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_must_belong_to_one_id() {
        let find = |prefix: &str| {
            let ids = ["abc-1", "abd-2"].into_iter().map(str::to_owned);
            unique_id_with_prefix(ids, prefix, "none".into(), "several")
        };
        assert_eq!(find("abd"), Ok("abd-2".into()));
        assert_eq!(find("x"), Err("none".into()));
        assert_eq!(find("ab"), Err("several".into()));
    }

    #[test]
    fn add_links_skips_duplicates() {
        let link = |id: &str, name: &str| Link { id: id.into(), name: name.into() };
        let mut existing = vec![link("1", "a")];
        add_links(&mut existing, vec![link("", "a"), link("1", ""), link("", "b"), link("2", "")]);
        assert_eq!(existing, [link("1", "a"), link("", "b"), link("2", "")]);
    }
}
