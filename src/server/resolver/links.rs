//! Collects the rules that apply to a token in this datacenter, from its policies, roles,
//! identities and templated policies (`spec/acl-and-tls.md` 4.3, 8).

use std::borrow::Borrow;
use tribune_acl::templates::{NODE, SERVICE, Template};
use tribune_types::acl::{AclPolicy, AclRole, AclToken, NodeIdentity, ServiceIdentity, TemplatedPolicy};

/// Returns true if the list is empty or contains `datacenter`.
fn applies_in(datacenters: &[String], datacenter: &str) -> bool {
    datacenters.is_empty() || datacenters.iter().any(|known| known == datacenter)
}

/// Returns the source of all rules that apply to a token in `datacenter`. `policies` are those of
/// the token and its roles.
pub(super) fn rule_sources<'a>(
    datacenter: &str,
    token: &AclToken,
    roles: &[impl Borrow<AclRole>],
    policies: impl IntoIterator<Item = &'a AclPolicy>,
) -> Vec<String> {
    let mut texts: Vec<String> = policies
        .into_iter()
        .filter(|policy| applies_in(&policy.datacenters, datacenter))
        .map(|policy| policy.rules.clone())
        .collect();
    let parts = (&token.service_identities[..], &token.node_identities[..], &token.templated_policies[..]);
    add_synthetic_rules(datacenter, parts, &mut texts);
    for role in roles {
        let role: &AclRole = role.borrow();
        let parts = (&role.service_identities[..], &role.node_identities[..], &role.templated_policies[..]);
        add_synthetic_rules(datacenter, parts, &mut texts);
    }
    texts
}

type Parts<'a> = (&'a [ServiceIdentity], &'a [NodeIdentity], &'a [TemplatedPolicy]);

/// Appends the rules of identities and templated policies.
fn add_synthetic_rules(datacenter: &str, (services, nodes, templates): Parts<'_>, texts: &mut Vec<String>) {
    let services = services.iter().filter(|identity| applies_in(&identity.datacenters, datacenter));
    texts.extend(services.map(|identity| SERVICE.policy(&identity.service_name).rules));
    let nodes = nodes.iter().filter(|identity| identity.datacenter == datacenter);
    texts.extend(nodes.map(|identity| NODE.policy(&identity.node_name).rules));
    for policy in templates.iter().filter(|policy| applies_in(&policy.datacenters, datacenter)) {
        let template = Template::with_id(&policy.template_id).or_else(|| Template::named(&policy.template_name));
        let name = policy.template_variables.as_ref().map_or("", |variables| variables.name.as_str());
        texts.extend(template.map(|template| template.policy(name).rules));
    }
}
