//! Binding rules, which map a login identity to roles, policies and identities
//! (`spec/acl-and-tls.md` 10.5).

use super::{Identity, InterpolateError, interpolate};
use tribune_filter::ExpressionError;
use tribune_types::acl::{
    BindingRule, TemplateVariables, TemplatedPolicy, is_identity_name, is_role_name, policy_name_error,
};

/// Why a binding rule is invalid. `T` is the error of checking a templated policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError<T> {
    /// The selector is malformed or names a field that the auth method does not have.
    #[error("invalid Binding Rule: Selector is invalid: {0}")]
    Selector(#[source] ExpressionError),
    /// This required field is empty.
    #[error("Invalid Binding Rule: no {0} is set")]
    MissingField(&'static str),
    /// `BindVars` is set on a rule that binds no templated policy.
    #[error("invalid Binding Rule: BindVars cannot be set when bind type is not templated-policy.")]
    UnexpectedVariables,
    /// This bind type does not exist.
    #[error("{INVALID_TARGET}: invalid Binding Rule: unknown BindType {0:?}")]
    UnknownBindType(String),
    /// `BindName` or `BindVars` is invalid.
    #[error("{INVALID_TARGET}: failed to validate bindType {bind_type:?}: {source}")]
    Target {
        /// The rule's bind type.
        bind_type: String,
        /// The cause.
        source: TargetError<T>,
    },
}

const INVALID_TARGET: &str = "Invalid Binding Rule: invalid BindName or BindVars";

/// Why a rule's `BindName` or `BindVars` is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TargetError<T> {
    /// A placeholder is invalid.
    #[error(transparent)]
    Interpolate(InterpolateError),
    /// This bind name cannot yield a valid name.
    #[error("invalid bind name: {0:?}")]
    InvalidName(String),
    /// The templated policy does not exist or rejects its variables.
    #[error(transparent)]
    Template(T),
}

/// Why a matching rule could not be applied to an identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BindError {
    /// The bind name or the variables cannot be interpolated.
    #[error("cannot compute {bind_type:?} bind name for bind target: {source}")]
    Interpolate {
        /// The rule's bind type.
        bind_type: String,
        /// The cause.
        source: InterpolateError,
    },
    /// The identity's values make the name invalid.
    #[error("computed {bind_type:?} bind name for bind target is invalid: {name:?}")]
    InvalidName {
        /// The rule's bind type.
        bind_type: String,
        /// The interpolated name.
        name: String,
    },
}

impl From<BindError> for tribune_types::Error {
    fn from(error: BindError) -> Self {
        Self::new(error.to_string())
    }
}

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
pub fn check<T>(
    rule: &BindingRule,
    empty_identity: &Identity,
    check_template: impl Fn(&str, Option<&str>) -> Result<(), T>,
) -> Result<(), RuleError<T>> {
    empty_identity.fields.matches(&rule.selector).map_err(RuleError::Selector)?;
    for (field, value) in [("BindType", &rule.bind_type), ("BindName", &rule.bind_name)] {
        if value.is_empty() {
            return Err(RuleError::MissingField(field));
        }
    }
    if rule.bind_vars.is_some() && rule.bind_type != "templated-policy" {
        return Err(RuleError::UnexpectedVariables);
    }
    if is_valid_name(&rule.bind_type, "x").is_none() {
        return Err(RuleError::UnknownBindType(rule.bind_type.clone()));
    }
    check_target(rule, empty_identity, check_template)
        .map_err(|source| RuleError::Target { bind_type: rule.bind_type.clone(), source })
}

/// Validates a rule's `BindName` and `BindVars`.
fn check_target<T>(
    rule: &BindingRule,
    empty_identity: &Identity,
    check_template: impl Fn(&str, Option<&str>) -> Result<(), T>,
) -> Result<(), TargetError<T>> {
    // Substitute a value that is valid in any name, so that only the rule's literal text is
    // checked.
    let sample = empty_identity.variables.keys().map(|name| (name.clone(), "fake".to_owned())).collect();
    let fill = |text: &str| interpolate(text, &sample).map_err(TargetError::Interpolate);
    if rule.bind_type == "templated-policy" {
        let variable = rule.bind_vars.as_ref().map(|variables| fill(&variables.name)).transpose()?;
        return check_template(&rule.bind_name, variable.as_deref()).map_err(TargetError::Template);
    }
    match is_valid_name(&rule.bind_type, &fill(&rule.bind_name)?) {
        Some(true) => Ok(()),
        _ => Err(TargetError::InvalidName(rule.bind_name.clone())),
    }
}

/// Applies the rules to an identity. A rule whose selector fails to evaluate does not match.
///
/// # Errors
/// Returns an error if a bind name cannot be interpolated or is invalid.
pub fn evaluate<'a>(rules: impl Iterator<Item = &'a BindingRule>, identity: &Identity) -> Result<Bindings, BindError> {
    let mut bindings = Bindings::default();
    for rule in rules.filter(|rule| identity.fields.matches(&rule.selector) == Ok(true)) {
        let bind_error = |source| BindError::Interpolate { bind_type: rule.bind_type.clone(), source };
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
            return Err(BindError::InvalidName { bind_type: rule.bind_type.clone(), name });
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
            other => Err(tribune_types::Error::new(format!("templated policy not found: {other}"))),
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
            let error = check(&rule, &kubernetes::empty_identity(), template).err();
            assert_eq!(error.map(|error| error.to_string()), expected, "{rule:?}");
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
        let bindings = evaluate(rules.iter(), &web()).expect("bindings");
        assert_eq!((bindings.services, bindings.roles), (vec!["k8s-web".to_owned()], vec!["R".to_owned()]));
        assert!(bindings.nodes.is_empty() && bindings.policies.is_empty());
        assert_eq!(bindings.templates[0].template_variables.as_ref().map(|v| v.name.as_str()), Some("web"));
        assert!(evaluate([rule("service", "a b", "")].iter(), &web()).is_err());
        assert!(evaluate([].iter(), &web()).expect("bindings").is_empty());
    }
}
