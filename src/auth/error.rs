//! Errors of a [`Validator`](crate::Validator) of any type.

use crate::{KINDS, MAX_CREDENTIAL, aws, jwt, kubernetes};

/// Why an auth method's configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum MethodError {
    /// The type is not one of [`KINDS`].
    #[error("Type should be one of: [{}]", KINDS.join(" "))]
    UnknownType,
    /// The configuration of a `jwt` method is invalid.
    #[error(transparent)]
    Jwt(#[from] jwt::ConfigError),
    /// The configuration of a `kubernetes` method is invalid.
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::ConfigError),
    /// The configuration of an `aws-iam` method is invalid.
    #[error(transparent)]
    Aws(#[from] aws::ConfigError),
}

/// Why a login credential was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// The credential exceeds [`MAX_CREDENTIAL`].
    #[error("bearer token is longer than {MAX_CREDENTIAL} bytes")]
    TooLong,
    /// A `jwt` method did not accept it.
    #[error(transparent)]
    Jwt(#[from] jwt::TokenError),
    /// A `kubernetes` method did not accept it.
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::TokenError),
    /// An `aws-iam` method did not accept it.
    #[error(transparent)]
    Aws(#[from] aws::TokenError),
}

impl From<MethodError> for tribune_types::Error {
    fn from(error: MethodError) -> Self {
        Self::new(error.to_string())
    }
}

impl From<CredentialError> for tribune_types::Error {
    fn from(error: CredentialError) -> Self {
        Self::new(error.to_string())
    }
}
