//! Errors of the queries that a proxy depends on.

use std::fmt;
use tribune_types::{Error, ErrorKind};

/// The reason why a query has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryError {
    /// The servers rejected the query and will do so again, for example because the object or the
    /// endpoint does not exist.
    Rejected(String),
    /// The token lacks a permission. This is a rejection too.
    Denied(String),
    /// The token does not exist. This is not a rejection: it may not have been replicated yet.
    UnknownToken(String),
    /// The result is unknown, for example because no server could be reached.
    Failed(String),
}

impl QueryError {
    /// Returns whether the servers rejected the query, so that waiting for a result is pointless.
    pub fn is_rejection(&self) -> bool {
        matches!(self, QueryError::Rejected(_) | QueryError::Denied(_))
    }

    /// Returns whether the query failed because of its token.
    pub fn is_denial(&self) -> bool {
        matches!(self, QueryError::Denied(_) | QueryError::UnknownToken(_))
    }
}

impl From<Error> for QueryError {
    fn from(error: Error) -> QueryError {
        match error.kind {
            Some(ErrorKind::PermissionDenied) => QueryError::Denied(error.message),
            Some(ErrorKind::UnknownToken | ErrorKind::AclNotFound) => QueryError::UnknownToken(error.message),
            Some(ErrorKind::NotFound | ErrorKind::BadRequest | ErrorKind::UnknownMethod) => {
                QueryError::Rejected(error.message)
            }
            _ => QueryError::Failed(error.message),
        }
    }
}

impl fmt::Display for QueryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Rejected(message) | Self::Denied(message) | Self::UnknownToken(message) | Self::Failed(message)) =
            self;
        f.write_str(message)
    }
}

impl std::error::Error for QueryError {}
