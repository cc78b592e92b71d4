//! Auth method validators, validation of method configurations and binding rules, login and logout
//! (`spec/acl-and-tls.md` 10). The `tribune_auth` crate verifies the credentials themselves.

mod login;

use crate::Server;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tribune_acl::templates::Template;
use tribune_auth::{Validator, binding};
use tribune_types::acl::{AuthMethod, BindingRule};
use tribune_types::{Error, Index, Result};

/// Validators cached by auth method name, so connections and key sets are reused across logins.
#[derive(Default)]
pub(crate) struct Validators(Mutex<HashMap<String, (Index, Arc<Validator>)>>);

impl Validators {
    /// Returns the validator for a stored auth method, rebuilding it if the method has changed.
    ///
    /// # Errors
    /// Returns an error if the method's configuration is invalid.
    fn for_method(&self, method: &AuthMethod) -> Result<Arc<Validator>> {
        let mut cache = self.0.lock();
        match cache.get(&method.name) {
            Some((index, validator)) if *index == method.modify_index => Ok(Arc::clone(validator)),
            _ => {
                let validator = Arc::new(Validator::new(method)?);
                cache.insert(method.name.clone(), (method.modify_index, Arc::clone(&validator)));
                Ok(validator)
            }
        }
    }

    /// Evicts the validators of deleted auth methods.
    fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.0.lock().retain(|name, _| exists(name));
    }
}

/// Validates an auth method's configuration, fetching its external sources once.
///
/// # Errors
/// Returns `Invalid Auth Method: ...` if the configuration is unusable.
pub(super) async fn check_config(method: &AuthMethod) -> Result<()> {
    let invalid = |error: &dyn std::error::Error| Error::new(format!("Invalid Auth Method: {error}"));
    Validator::new(method).map_err(|error| invalid(&error))?.check_sources().await.map_err(|error| invalid(&error))
}

/// Validates a binding rule against its auth method.
///
/// # Errors
/// Returns an error if the selector, bind type or bind name is invalid.
pub(super) fn check_content(server: &Server, method: &AuthMethod, rule: &BindingRule) -> Result<()> {
    let empty_identity = server.inner.validators.for_method(method)?.empty_identity();
    binding::check(rule, &empty_identity, check_template).map_err(|error| Error::new(error.to_string()))
}

/// Validates a templated policy's name and variable.
fn check_template(name: &str, variable: Option<&str>) -> Result<()> {
    let template = Template::named(name).ok_or_else(|| Error::new(format!("templated policy not found: {name:?}")))?;
    template.check(variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validator_is_cached_until_its_method_changes() {
        let config = serde_json::json!({"BoundIAMPrincipalARNs": ["arn:aws:iam::1:role/r"]});
        let config = serde_json::from_value(config).expect("an object");
        let mut method =
            AuthMethod { name: "a".into(), kind: "aws-iam".into(), config, modify_index: 1, ..AuthMethod::default() };
        let validators = Validators::default();
        let first = validators.for_method(&method).expect("valid");
        assert!(Arc::ptr_eq(&first, &validators.for_method(&method).expect("valid")));
        method.modify_index = 2;
        assert!(!Arc::ptr_eq(&first, &validators.for_method(&method).expect("valid")));
        validators.retain(|_| false);
        assert!(validators.0.lock().is_empty());
    }

    #[test]
    fn binding_rule_templates_are_validated() {
        assert_eq!(check_template("builtin/service", Some("web")), Ok(()));
        assert_eq!(check_template("builtin/dns", None), Ok(()));
        assert!(check_template("builtin/service", None).is_err());
        assert_eq!(check_template("x", None), Err("templated policy not found: \"x\"".into()));
    }
}
