//! ACL auth methods: JWT, Kubernetes service accounts and AWS IAM (`spec/acl-and-tls.md` 10).
//!
//! A [`Validator`] turns a login credential into an [`Identity`]. The rules in [`binding`] select
//! on the identity's [`Fields`] and [`interpolate()`] its variables into bind names. This crate
//! does not depend on ACL token storage or the state store.

pub mod aws;
pub mod binding;
mod error;
pub mod fetch;
#[doc(hidden)]
pub mod fuzzing;
mod identity;
mod interpolate;
pub mod jwt;
pub mod kubernetes;
mod settings;

pub use error::{CredentialError, MethodError};
pub use identity::{Fields, Identity};
pub use interpolate::{InterpolateError, interpolate};
pub use settings::DecodeError;

use futures::future::BoxFuture;
use tribune_types::acl::AuthMethod;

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
    pub fn new(method: &AuthMethod) -> Result<Validator, MethodError> {
        let empty = Default::default();
        let config = method.config.as_ref().unwrap_or(&empty);
        Ok(match method.kind.as_str() {
            "jwt" => Validator::Jwt(Box::new(jwt::Validator::new(config)?)),
            "kubernetes" => Validator::Kubernetes(kubernetes::Validator::new(config)?),
            "aws-iam" => Validator::Aws(aws::Validator::new(config)?),
            _ => return Err(MethodError::UnknownType),
        })
    }

    /// Checks that a remote JWKS is reachable. Other auth methods are not contacted.
    ///
    /// # Errors
    /// Returns an error if the JWKS cannot be fetched or parsed.
    pub fn check_sources(&self) -> BoxFuture<'_, Result<(), jwt::SourceError>> {
        Box::pin(async move {
            match self {
                Validator::Jwt(validator) => validator.check_sources().await,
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
    pub fn validate<'a>(&'a self, credential: &'a str) -> BoxFuture<'a, Result<Identity, CredentialError>> {
        Box::pin(async move {
            if credential.len() > MAX_CREDENTIAL {
                return Err(CredentialError::TooLong);
            }
            Ok(match self {
                Validator::Jwt(validator) => validator.validate(credential).await?,
                Validator::Kubernetes(validator) => validator.validate(credential).await?,
                Validator::Aws(validator) => validator.validate(credential).await?,
            })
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
            assert_eq!(error.to_string(), "Type should be one of: [aws-iam jwt kubernetes]");
        }
    }
}
