//! Errors of outgoing RPCs.

use tribune_types::bounds::NOT_STORED;
use tribune_types::error::os_message;
use tribune_types::{Error, ErrorKind};

/// A failed call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No connection could be made: nothing was sent.
    #[error("rpc error getting client: failed to get conn: {0}")]
    Unreachable(String),
    /// Another caller was dialing and failed: nothing was sent.
    #[error("rpc error: lead thread didn't get connection")]
    LeadFailed,
    /// The session could not open another stream: nothing was sent.
    #[error("rpc error getting client: failed to start stream: {0}")]
    NoStream(String),
    /// This side is shutting down: nothing was sent.
    #[error("rpc error: shutdown")]
    Closed,
    /// The connection broke or sent malformed data; the call may have been served.
    #[error("rpc error making call: {0}")]
    Broken(String),
    /// The request exceeds the servers' size or nesting limit: nothing was sent.
    #[error("{NOT_STORED}{0}")]
    TooLarge(String),
    /// The reply could not be decoded.
    #[error("rpc error making call: {0}")]
    Undecodable(String),
    /// No response arrived in time; the call may have been served.
    #[error("rpc error making call: i/o deadline reached")]
    Timeout,
    /// The method returned an error.
    #[error("rpc error making call: {0}")]
    Remote(String),
}

impl CallError {
    /// Returns whether a retry is safe: always if nothing was sent or applied, and after a broken
    /// connection only for a read.
    pub fn is_retryable(&self, read: bool) -> bool {
        match self {
            CallError::Unreachable(_) | CallError::LeadFailed | CallError::NoStream(_) => true,
            CallError::Broken(_) => read,
            CallError::Timeout | CallError::Closed | CallError::TooLarge(_) | CallError::Undecodable(_) => false,
            CallError::Remote(_) => self.kind().is_some_and(ErrorKind::is_retryable_elsewhere),
        }
    }

    /// Classifies an error returned by the server, or a local rejection of the request.
    pub fn kind(&self) -> Option<ErrorKind> {
        match self {
            CallError::Remote(text) => ErrorKind::from_message(text),
            CallError::TooLarge(_) => Some(ErrorKind::BadRequest),
            _ => None,
        }
    }

    /// Returns whether the connection must be discarded.
    pub fn is_broken(&self) -> bool {
        matches!(self, CallError::Broken(_) | CallError::NoStream(_))
    }
}

/// Formats an I/O error as Consul does.
pub(super) fn io_message(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::UnexpectedEof => "EOF".into(),
        _ => os_message(error),
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        Error { kind: error.kind(), ..Error::new(error.to_string()) }
    }
}
