//! Conversion of the tables' errors to the RPC error in [`Outcome::Error`](crate::Outcome::Error).
//!
//! Each table defines its own error type next to its writes. The messages are part of the result of
//! a log entry, so they must be the same on servers of all versions, and most are Consul's.

use crate::acl::{AuthMethodError, BindingRuleError, PolicyError, RoleError, TokenError};
use crate::catalog::imports::ImportError;
use crate::catalog::register::RegisterError;
use crate::kv::KvError;
use crate::mesh::ca::CaError;
use crate::mesh::config_entries::ConfigEntryError;
use crate::mesh::federation::FederationError;
use crate::mesh::intentions::IntentionError;
use crate::mesh::peerings::PeeringError;
use crate::query::QueryError;
use crate::sessions::SessionError;
use crate::system::MissingMetadataKey;
use tribune_types::Error;

/// Converts errors that have no [`ErrorKind`](tribune_types::ErrorKind).
macro_rules! without_kind {
    ($($error:ty),* $(,)?) => {$(
        impl From<$error> for Error {
            fn from(error: $error) -> Error {
                Error::new(error.to_string())
            }
        }
    )*};
}

without_kind!(
    AuthMethodError,
    BindingRuleError,
    CaError,
    ConfigEntryError,
    FederationError,
    ImportError,
    IntentionError,
    KvError,
    MissingMetadataKey,
    PolicyError,
    QueryError,
    RegisterError,
    RoleError,
    SessionError
);

impl From<TokenError> for Error {
    fn from(error: TokenError) -> Error {
        match error {
            TokenError::AlreadyBootstrapped(_) => Error::denied(&error.to_string()),
            // Consul gives no reason.
            TokenError::Unprivileged => Error::denied(""),
            _ => Error::new(error.to_string()),
        }
    }
}

impl From<PeeringError> for Error {
    fn from(error: PeeringError) -> Error {
        match error {
            PeeringError::InvalidSecret(_) => Error::denied(&error.to_string()),
            PeeringError::NotFound(_) => Error::not_found(error.to_string()),
            _ => Error::new(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_types::ErrorKind;

    #[test]
    fn conversion_sets_the_kind_and_the_message() {
        let denied = Some(ErrorKind::PermissionDenied);
        for (error, kind, message) in [
            (
                Error::from(TokenError::AlreadyBootstrapped(7)),
                denied,
                "Permission denied: ACL bootstrap no longer allowed (reset index: 7)",
            ),
            (TokenError::Unprivileged.into(), denied, "Permission denied"),
            (TokenError::MissingSecret.into(), None, "Missing ACL Token SecretID"),
            (PeeringError::InvalidSecret("stream").into(), denied, "Permission denied: invalid peering stream secret"),
            (PeeringError::NotFound("a".into()).into(), Some(ErrorKind::NotFound), "unknown peering \"a\" for secret"),
            (KvError::MissingSession.into(), None, "missing session"),
        ] {
            assert_eq!((error.kind, error.message.as_str()), (kind, message));
        }
    }
}
