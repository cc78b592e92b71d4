//! ACL auth methods: JWT, Kubernetes service accounts and AWS IAM (`spec/acl-and-tls.md` 10).
//!
//! A [`Validator`] turns a login credential into an [`Identity`]. The rules in [`binding`] select
//! on the identity's [`Fields`] and [`interpolate()`] its variables into bind names. This crate
//! does not depend on ACL token storage or the state store.

pub mod aws;
pub mod binding;
pub mod fetch;
#[doc(hidden)]
pub mod fuzzing;
mod identity;
mod interpolate;
pub mod jwt;
pub mod kubernetes;
mod settings;

pub use identity::{Fields, Identity};
pub use interpolate::interpolate;

use futures::future::BoxFuture;
use tribune_types::acl::AuthMethod;
use tribune_types::{Error, Result};

/// Maximum credential size in bytes.
pub const MAX_CREDENTIAL: usize = 128 << 10;

/// Types of auth methods.
pub const KINDS: [&str; 3] = ["aws-iam", "jwt", "kubernetes"];

/// Validates credentials for one auth method.
pub enum Validator {
    /// `jwt`.
    Jwt(Box<jwt::Validator>),
    /// `kubernetes`.
    Kubernetes(kubernetes::Validator),
    /// `aws-iam`.
    Aws(aws::Validator),
}

impl Validator {
    /// Creates the validator for an auth method.
    ///
    /// # Errors
    /// Returns an error if the type is unknown or the configuration is invalid.
    pub fn new(method: &AuthMethod) -> Result<Validator> {
        let empty = Default::default();
        let config = method.config.as_ref().unwrap_or(&empty);
        let result = match method.kind.as_str() {
            "jwt" => jwt::Validator::new(config).map(|validator| Validator::Jwt(Box::new(validator))),
            "kubernetes" => kubernetes::Validator::new(config).map(Validator::Kubernetes),
            "aws-iam" => aws::Validator::new(config).map(Validator::Aws),
            _ => return Err(Error::new(format!("Type should be one of: [{}]", KINDS.join(" ")))),
        };
        result.map_err(Error::new)
    }

    /// Checks that a remote JWKS is reachable. Other auth methods are not contacted.
    ///
    /// # Errors
    /// Returns an error if the JWKS cannot be fetched or parsed.
    pub fn check_sources(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            match self {
                Validator::Jwt(validator) => validator.check_sources().await.map_err(Error::new),
                Validator::Kubernetes(_) | Validator::Aws(_) => Ok(()),
            }
        })
    }

    /// Returns an identity with empty values, for validating selectors and bind names.
    pub fn empty_identity(&self) -> Identity {
        match self {
            Validator::Jwt(validator) => validator.empty_identity(),
            Validator::Kubernetes(_) => kubernetes::empty_identity(),
            Validator::Aws(validator) => validator.empty_identity(),
        }
    }

    /// Validates a credential and returns its identity.
    ///
    /// # Errors
    /// Returns an error if the credential is too long or the auth method rejects it.
    pub fn validate<'a>(&'a self, credential: &'a str) -> BoxFuture<'a, Result<Identity>> {
        Box::pin(async move {
            if credential.len() > MAX_CREDENTIAL {
                return Err(Error::new(format!("bearer token is longer than {MAX_CREDENTIAL} bytes")));
            }
            let found = match self {
                Validator::Jwt(validator) => validator.validate(credential).await,
                Validator::Kubernetes(validator) => validator.validate(credential).await,
                Validator::Aws(validator) => validator.validate(credential).await,
            };
            found.map_err(Error::new)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_and_enterprise_types_are_rejected() {
        for kind in ["oidc", "", "JWT"] {
            let method = AuthMethod { kind: kind.into(), ..AuthMethod::default() };
            let error = Validator::new(&method).err().expect("an error");
            assert_eq!(error.message, "Type should be one of: [aws-iam jwt kubernetes]");
        }
    }
}
