//! Validates and normalizes the links, identities and templated policies of tokens and roles
//! (`spec/acl-and-tls.md` 8, 9.3, 9.5).

use std::collections::BTreeSet;
use tribune_acl::templates::Template;
use tribune_codec::go_quote;
use tribune_state::{Snapshot, WatchSet};
use tribune_types::acl::{
    AclLink, AclRole, AclToken, NodeIdentity, ServiceIdentity, TemplatedPolicy, is_identity_name,
};
use tribune_types::validate::check_uuid;
use tribune_types::{Error, Result};

/// Explanation appended to errors about invalid identity names.
const NAME_RULE: &str = "Only lowercase alphanumeric characters, '-' and '_' are allowed";

/// Resolves links to IDs, clears their names and removes duplicates.
fn resolve_links(
    links: &[AclLink],
    kind: &str,
    by_id: impl Fn(&str) -> Option<String>,
    by_name: impl Fn(&str) -> Option<String>,
) -> Result<Vec<AclLink>> {
    let mut seen = BTreeSet::new();
    let mut unique = Vec::with_capacity(links.len());
    for link in links {
        let resolved_id = if link.id.is_empty() {
            let unknown = || Error::new(format!("No such ACL {kind} with name {}", go_quote(&link.name)));
            by_name(&link.name).ok_or_else(unknown)?
        } else {
            let quoted = go_quote(&link.id);
            check_uuid(&link.id)
                .map_err(|reason| Error::new(format!("Error looking up {kind} for ID: {quoted}: {reason}")))?;
            by_id(&link.id).ok_or_else(|| Error::new(format!("No such ACL {kind} with ID {quoted}")))?
        };
        if seen.insert(resolved_id.clone()) {
            unique.push(AclLink { id: resolved_id, name: String::new() });
        }
    }
    Ok(unique)
}

fn policy_links(state: &Snapshot, links: &[AclLink]) -> Result<Vec<AclLink>> {
    let by_id = |id: &str| state.acl_policy(&mut WatchSet::none(), id).1.map(|policy| policy.id.clone());
    let by_name = |name: &str| state.acl_policy_by_name(&mut WatchSet::none(), name).1.map(|policy| policy.id.clone());
    resolve_links(links, "policy", by_id, by_name)
}

fn role_links(state: &Snapshot, links: &[AclLink]) -> Result<Vec<AclLink>> {
    let by_id = |id: &str| state.acl_role(&mut WatchSet::none(), id).1.map(|role| role.id.clone());
    let by_name = |name: &str| state.acl_role_by_name(&mut WatchSet::none(), name).1.map(|role| role.id.clone());
    resolve_links(links, "role", by_id, by_name)
}

/// The object that the identities belong to. Some error messages name it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Token { local: bool },
    Role,
}

impl Owner {
    fn name(self) -> &'static str {
        match self {
            Owner::Token { .. } => "token",
            Owner::Role => "role",
        }
    }
}

/// Validates service identities, sorts them by name and merges the datacenters of duplicates.
fn service_identities(identities: &[ServiceIdentity], owner: Owner) -> Result<Vec<ServiceIdentity>> {
    for identity in identities {
        let (name, quoted) = (&identity.service_name, go_quote(&identity.service_name));
        if name.is_empty() {
            let message = format!("Service identity is missing the service name field on this {}", owner.name());
            return Err(Error::new(message));
        }
        if owner == (Owner::Token { local: true }) && !identity.datacenters.is_empty() {
            let message = format!("Service identity {quoted} cannot specify a list of datacenters on a local token");
            return Err(Error::new(message));
        }
        if !is_identity_name(name) {
            let named = if owner == Owner::Role { String::new() } else { format!(" {quoted}") };
            return Err(Error::new(format!("Service identity{named} has an invalid name. {NAME_RULE}")));
        }
    }
    let mut sorted = identities.to_vec();
    if sorted.len() > 1 {
        sorted.sort_by(|a, b| a.service_name.cmp(&b.service_name));
    }
    sorted.dedup_by(|next, unique| {
        if next.service_name != unique.service_name {
            return false;
        }
        if next.datacenters.is_empty() || unique.datacenters.is_empty() {
            unique.datacenters.clear();
        } else {
            unique.datacenters.append(&mut next.datacenters);
            unique.datacenters.sort();
            unique.datacenters.dedup();
        }
        true
    });
    Ok(sorted)
}

fn node_identities(identities: &[NodeIdentity], owner: Owner) -> Result<Vec<NodeIdentity>> {
    for identity in identities {
        let missing =
            |what: &str| Error::new(format!("Node identity is missing the {what} field on this {}", owner.name()));
        if identity.node_name.is_empty() {
            return Err(missing("node name"));
        }
        if identity.datacenter.is_empty() {
            return Err(missing("datacenter"));
        }
        if !is_identity_name(&identity.node_name) {
            return Err(Error::new(format!("Node identity has an invalid name. {NAME_RULE}")));
        }
    }
    let mut sorted = identities.to_vec();
    if sorted.len() > 1 {
        sorted.sort_by(|a, b| (&a.node_name, &a.datacenter).cmp(&(&b.node_name, &b.datacenter)));
    }
    sorted.dedup();
    Ok(sorted)
}

fn templated_policies(policies: &[TemplatedPolicy], owner: Owner) -> Result<Vec<TemplatedPolicy>> {
    let mut unique: Vec<TemplatedPolicy> = Vec::with_capacity(policies.len());
    for policy in policies {
        let (name, quoted) = (&policy.template_name, go_quote(&policy.template_name));
        if name.is_empty() {
            let message = format!("templated policy is missing the template name field on this {}", owner.name());
            return Err(Error::new(message));
        }
        let unknown = || match owner {
            Owner::Token { .. } => Error::new(format!("no such ACL templated policy with Name {quoted}")),
            Owner::Role => Error::new(format!("templated policy with an invalid templated name: {name} for this role")),
        };
        let template = Template::named(name).ok_or_else(unknown)?;
        let variable = policy.template_variables.as_ref().map(|variables| variables.name.as_str());
        template.check(variable).map_err(|error| match owner {
            Owner::Token { .. } => {
                Error::new(format!("validation error for templated policy {quoted}: {}", error.message))
            }
            Owner::Role => Error::new(format!("encountered role with invalid templated policy: {}", error.message)),
        })?;
        let policy = TemplatedPolicy { template_id: template.id.into(), ..policy.clone() };
        let same = |existing: &TemplatedPolicy| {
            existing.template_name == policy.template_name
                && (!template.has_variables() || existing.template_variables == policy.template_variables)
        };
        if !unique.iter().any(same) {
            unique.push(policy);
        }
    }
    Ok(unique)
}

/// Validates and normalizes a token's links, identities and templated policies.
///
/// # Errors
/// Returns the errors listed in `spec/acl-and-tls.md` 9.3.
pub(super) fn normalize_token(state: &Snapshot, token: &mut AclToken) -> Result<()> {
    let owner = Owner::Token { local: token.local };
    token.policies = policy_links(state, &token.policies)?;
    token.roles = role_links(state, &token.roles)?;
    token.service_identities = service_identities(&token.service_identities, owner)?;
    token.node_identities = node_identities(&token.node_identities, owner)?;
    token.templated_policies = templated_policies(&token.templated_policies, owner)?;
    Ok(())
}

/// Validates and normalizes a role's links, identities and templated policies.
///
/// # Errors
/// Returns the errors listed in `spec/acl-and-tls.md` 9.5.
pub(super) fn normalize_role(state: &Snapshot, role: &mut AclRole) -> Result<()> {
    role.policies = policy_links(state, &role.policies)?;
    role.service_identities = service_identities(&role.service_identities, Owner::Role)?;
    role.node_identities = node_identities(&role.node_identities, Owner::Role)?;
    role.templated_policies = templated_policies(&role.templated_policies, Owner::Role)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_types::acl::TemplateVariables;

    const TOKEN: Owner = Owner::Token { local: false };

    fn service(name: &str, datacenters: &[&str]) -> ServiceIdentity {
        let datacenters = datacenters.iter().map(|name| (*name).to_owned()).collect();
        ServiceIdentity { service_name: name.into(), datacenters }
    }

    fn template(name: &str, variable: Option<&str>) -> TemplatedPolicy {
        let template_variables = variable.map(|name| TemplateVariables { name: name.into() });
        TemplatedPolicy { template_name: name.into(), template_variables, ..Default::default() }
    }

    #[test]
    fn duplicate_identities_are_merged() {
        let merged = service_identities(
            &[
                service("web", &["dc2", "dc1"]),
                service("db", &["dc1"]),
                service("web", &["dc3", "dc1"]),
                service("db", &[]),
            ],
            TOKEN,
        );
        assert_eq!(merged.expect("valid"), [service("db", &[]), service("web", &["dc1", "dc2", "dc3"])]);
        let node = |datacenter: &str| NodeIdentity { node_name: "n".into(), datacenter: datacenter.into() };
        let nodes = node_identities(&[node("dc2"), node("dc1"), node("dc2")], TOKEN).expect("valid");
        assert_eq!(nodes, [node("dc1"), node("dc2")]);
        let unique = templated_policies(
            &[
                template("builtin/dns", None),
                template("builtin/service", Some("web")),
                template("builtin/dns", Some("ignored")),
                template("builtin/service", Some("web")),
                template("builtin/service", Some("db")),
            ],
            TOKEN,
        );
        let names: Vec<_> =
            unique.expect("valid").into_iter().map(|policy| (policy.template_name, policy.template_id)).collect();
        assert_eq!(names.len(), 3);
        assert_eq!(names[0], ("builtin/dns".to_owned(), "00000000-0000-0000-0000-000000000005".to_owned()));
    }

    #[test]
    fn invalid_identities_fail_with_consul_error_messages() {
        let local = Owner::Token { local: true };
        let cases = [
            (service("", &[]), TOKEN, "Service identity is missing the service name field on this token"),
            (service("", &[]), Owner::Role, "Service identity is missing the service name field on this role"),
            (
                service("We b", &[]),
                TOKEN,
                "Service identity \"We b\" has an invalid name. Only lowercase alphanumeric characters, '-' and '_' are allowed",
            ),
            (
                service("We b", &[]),
                Owner::Role,
                "Service identity has an invalid name. Only lowercase alphanumeric characters, '-' and '_' are allowed",
            ),
            (
                service("x", &["dc1"]),
                local,
                "Service identity \"x\" cannot specify a list of datacenters on a local token",
            ),
        ];
        for (identity, owner, message) in cases {
            assert_eq!(service_identities(&[identity], owner).expect_err(message).message, message);
        }
        let node = |node_name: &str, datacenter: &str| NodeIdentity {
            node_name: node_name.into(),
            datacenter: datacenter.into(),
        };
        let cases = [
            (node("", "dc1"), "Node identity is missing the node name field on this token"),
            (node("n", ""), "Node identity is missing the datacenter field on this token"),
            (
                node("N", "dc1"),
                "Node identity has an invalid name. Only lowercase alphanumeric characters, '-' and '_' are allowed",
            ),
        ];
        for (identity, message) in cases {
            assert_eq!(node_identities(&[identity], TOKEN).expect_err(message).message, message);
        }
        let cases = [
            (template("", None), TOKEN, "templated policy is missing the template name field on this token"),
            (template("x", None), TOKEN, "no such ACL templated policy with Name \"x\""),
            (template("x", None), Owner::Role, "templated policy with an invalid templated name: x for this role"),
            (
                template("builtin/service", Some("")),
                TOKEN,
                "validation error for templated policy \"builtin/service\": 1 error occurred:\n\t* name is required\n\n",
            ),
            (
                template("builtin/node", None),
                Owner::Role,
                "encountered role with invalid templated policy: 1 error occurred:\n\t* Invalid type. Expected: object, given: null\n\n",
            ),
        ];
        for (policy, owner, message) in cases {
            assert_eq!(templated_policies(&[policy], owner).expect_err(message).message, message);
        }
    }
}
