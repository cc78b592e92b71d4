//! Errors of the queries that a proxy depends on.

use std::fmt;
use tribune_types::{Error, ErrorKind};

/// Why a query has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryError {
    /// The servers rejected the query and will do so again: the token lacks a permission, or the
    /// object or the endpoint does not exist.
    Rejected(String),
    /// The result is unknown, for example because no server could be reached.
    Failed(String),
}

impl QueryError {
    /// Returns whether the servers rejected the query, so that waiting for a result is pointless.
    pub fn is_rejection(&self) -> bool {
        matches!(self, QueryError::Rejected(_))
    }
}

impl From<Error> for QueryError {
    fn from(error: Error) -> QueryError {
        // an unknown token is not a rejection: it may not have been replicated yet
        match error.kind {
            Some(
                ErrorKind::PermissionDenied | ErrorKind::NotFound | ErrorKind::BadRequest | ErrorKind::UnknownMethod,
            ) => QueryError::Rejected(error.text),
            _ => QueryError::Failed(error.text),
        }
    }
}

impl fmt::Display for QueryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (QueryError::Rejected(message) | QueryError::Failed(message)) = self;
        f.write_str(message)
    }
}

impl std::error::Error for QueryError {}
