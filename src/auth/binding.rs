//! Binding rules, which map a login identity to roles, policies and identities
//! (`spec/acl-and-tls.md` 10.5).

use super::{Identity, interpolate};
use tribune_types::acl::{
    BindingRule, TemplateVariables, TemplatedPolicy, is_identity_name, is_role_name, policy_name_error,
};

/// The combined result of all matching rules. The named roles and policies may not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bindings {
    /// Service identity names.
    pub services: Vec<String>,
    /// Node identity names.
    pub nodes: Vec<String>,
    /// Role names.
    pub roles: Vec<String>,
    /// Policy names.
    pub policies: Vec<String>,
    /// Templated policies with their variables. The template ID is not yet set.
    pub templates: Vec<TemplatedPolicy>,
}

impl Bindings {
    /// Returns whether nothing was bound.
    pub fn is_empty(&self) -> bool {
        self == &Bindings::default()
    }
}

/// Returns whether `name` is valid for the bind type, or `None` if the bind type is unknown.
fn is_valid_name(bind_type: &str, name: &str) -> Option<bool> {
    Some(match bind_type {
        "service" | "node" => is_identity_name(name),
        "role" => is_role_name(name),
        "policy" => policy_name_error(name).is_none(),
        "templated-policy" => !name.is_empty(),
        _ => return None,
    })
}

/// Validates a rule before it is stored, using an identity with empty values. `check_template`
/// validates a templated policy's name and variables.
///
/// # Errors
/// Returns Consul's `Invalid Binding Rule` message if the rule is invalid.
pub fn check(
    rule: &BindingRule,
    empty_identity: &Identity,
    check_template: impl Fn(&str, Option<&str>) -> Result<(), String>,
) -> Result<(), String> {
    const INVALID: &str = "Invalid Binding Rule: ";
    if let Err(reason) = empty_identity.fields.matches(&rule.selector) {
        return Err(format!("invalid Binding Rule: Selector is invalid: {reason}"));
    }
    for (what, value) in [("BindType", &rule.bind_type), ("BindName", &rule.bind_name)] {
        if value.is_empty() {
            return Err(format!("{INVALID}no {what} is set"));
        }
    }
    if rule.bind_vars.is_some() && rule.bind_type != "templated-policy" {
        return Err("invalid Binding Rule: BindVars cannot be set when bind type is not templated-policy.".to_owned());
    }
    let invalid = |reason: String| Err(format!("{INVALID}invalid BindName or BindVars: {reason}"));
    let failed = |reason: String| invalid(format!("failed to validate bindType {:?}: {reason}", rule.bind_type));
    if is_valid_name(&rule.bind_type, "x").is_none() {
        return invalid(format!("invalid Binding Rule: unknown BindType {:?}", rule.bind_type));
    }
    // Substitute a value that is valid in any name, so that only the rule's literal text is
    // checked.
    let sample = empty_identity.variables.keys().map(|name| (name.clone(), "fake".to_owned())).collect();
    if rule.bind_type == "templated-policy" {
        let variable = rule.bind_vars.as_ref().map(|variables| interpolate(&variables.name, &sample)).transpose();
        return match variable {
            Ok(variable) => check_template(&rule.bind_name, variable.as_deref()).or_else(failed),
            Err(reason) => failed(reason),
        };
    }
    match interpolate(&rule.bind_name, &sample) {
        Ok(name) if is_valid_name(&rule.bind_type, &name) == Some(true) => Ok(()),
        Ok(_) => failed(format!("invalid bind name: {:?}", rule.bind_name)),
        Err(reason) => failed(reason),
    }
}

/// Applies the rules to an identity. A rule whose selector fails to evaluate does not match.
///
/// # Errors
/// Returns an error if a bind name cannot be interpolated or is invalid.
pub fn evaluate<'a>(rules: impl Iterator<Item = &'a BindingRule>, identity: &Identity) -> Result<Bindings, String> {
    let mut bindings = Bindings::default();
    for rule in rules.filter(|rule| identity.fields.matches(&rule.selector) == Ok(true)) {
        let bind_error =
            |reason: String| format!("cannot compute {:?} bind name for bind target: {reason}", rule.bind_type);
        if rule.bind_type == "templated-policy" {
            let variables = rule.bind_vars.as_ref().map(|variables| {
                interpolate(&variables.name, &identity.variables).map(|name| TemplateVariables { name })
            });
            bindings.templates.push(TemplatedPolicy {
                template_name: rule.bind_name.clone(),
                template_variables: variables.transpose().map_err(bind_error)?,
                ..TemplatedPolicy::default()
            });
            continue;
        }
        let name = interpolate(&rule.bind_name, &identity.variables).map_err(bind_error)?;
        if is_valid_name(&rule.bind_type, &name) != Some(true) {
            return Err(format!("computed {:?} bind name for bind target is invalid: {name:?}", rule.bind_type));
        }
        let names = match rule.bind_type.as_str() {
            "service" => &mut bindings.services,
            "node" => &mut bindings.nodes,
            "role" => &mut bindings.roles,
            _ => &mut bindings.policies,
        };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    Ok(bindings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{Fields, KubernetesFields, ServiceAccount};
    use crate::kubernetes;

    fn rule(bind_type: &str, bind_name: &str, selector: &str) -> BindingRule {
        BindingRule {
            bind_type: bind_type.into(),
            bind_name: bind_name.into(),
            selector: selector.into(),
            ..BindingRule::default()
        }
    }

    fn web() -> Identity {
        let account = ServiceAccount { namespace: "default".into(), name: "Web".into(), uid: "u".into() };
        Identity {
            fields: Fields::Kubernetes(KubernetesFields { service_account: account }),
            variables: [("serviceaccount.name".to_owned(), "Web".to_owned())].into(),
        }
    }

    #[test]
    fn invalid_rules_are_rejected_with_consul_messages() {
        let template = |name: &str, _: Option<&str>| match name {
            "builtin/service" => Ok(()),
            other => Err(format!("templated policy not found: {other}")),
        };
        let with_vars = |bind_type: &str, name: &str| BindingRule {
            bind_vars: Some(TemplateVariables { name: name.into() }),
            ..rule(bind_type, "builtin/service", "")
        };
        let invalid = "Invalid Binding Rule: invalid BindName or BindVars: ";
        let cases = [
            (rule("service", "a-${serviceaccount.name}", "serviceaccount.name == x"), None),
            (rule("role", "A_b", ""), None),
            (rule("policy", "a/b", ""), None),
            (with_vars("templated-policy", "${serviceaccount.name}"), None),
            (rule("", "x", ""), Some("Invalid Binding Rule: no BindType is set".to_owned())),
            (rule("service", "", ""), Some("Invalid Binding Rule: no BindName is set".to_owned())),
            (
                rule("service", "x y", ""),
                Some(format!("{invalid}failed to validate bindType \"service\": invalid bind name: \"x y\"")),
            ),
            (rule("foo", "x", ""), Some(format!("{invalid}invalid Binding Rule: unknown BindType \"foo\""))),
            (
                with_vars("service", "x"),
                Some("invalid Binding Rule: BindVars cannot be set when bind type is not templated-policy.".to_owned()),
            ),
            (
                rule("service", "${nope}", ""),
                Some(format!("{invalid}failed to validate bindType \"service\": 1:3: unknown variable accessed: nope")),
            ),
            (
                rule("templated-policy", "x", ""),
                Some(format!(
                    "{invalid}failed to validate bindType \"templated-policy\": templated policy not found: x"
                )),
            ),
            (
                rule("service", "x", "nope == 1"),
                Some("invalid Binding Rule: Selector is invalid: Selector \"nope\" is not valid".to_owned()),
            ),
        ];
        for (rule, expected) in cases {
            assert_eq!(check(&rule, &kubernetes::empty_identity(), template).err(), expected, "{rule:?}");
        }
    }

    #[test]
    fn all_matching_rules_apply_and_values_are_lowercased() {
        let rules = [
            rule("service", "k8s-${serviceaccount.name}", "serviceaccount.namespace == default"),
            rule("service", "k8s-web", ""),
            rule("node", "n", "serviceaccount.namespace == other"),
            rule("role", "R", ""),
            rule("policy", "p", "broken =="),
            BindingRule {
                bind_vars: Some(TemplateVariables { name: "${serviceaccount.name}".into() }),
                ..rule("templated-policy", "builtin/node", "")
            },
        ];
        let found = evaluate(rules.iter(), &web()).expect("bindings");
        assert_eq!((found.services, found.roles), (vec!["k8s-web".to_owned()], vec!["R".to_owned()]));
        assert!(found.nodes.is_empty() && found.policies.is_empty());
        assert_eq!(found.templates[0].template_variables.as_ref().map(|v| v.name.as_str()), Some("web"));
        assert!(evaluate([rule("service", "a b", "")].iter(), &web()).is_err());
        assert!(evaluate([].iter(), &web()).expect("bindings").is_empty());
    }
}
