//! The error type of all server endpoints: a message for users and an [`ErrorKind`] for code.
//!
//! Only the message crosses the wire (`spec/rpc.md` 6). [`ErrorKind::from_message`] is the only
//! place that classifies it, and it matches only the start: the rest may contain user input that
//! looks like any error. Within a process, the kind travels with the message.

use std::fmt;

/// Result of an endpoint.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The machine-readable category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// No leader is known, or the contacted server is not the leader: nothing was applied.
    NoLeader,
    /// A chunk of a large write was lost: nothing was applied.
    Resubmit,
    /// This server is rate limiting, but another may accept the request: nothing was applied.
    ServerBusy,
    /// The leader is rate limiting an operation that only it can perform: nothing was applied.
    LeaderBusy,
    /// The caller exceeded a rate limit.
    Overloaded,
    /// A component of the server is unavailable.
    Unavailable,
    /// The caller lacks permission.
    PermissionDenied,
    /// The caller's secret matches no token.
    UnknownToken,
    /// The requested token, policy, role, binding rule or auth method does not exist.
    AclNotFound,
    /// ACLs are disabled.
    AclDisabled,
    /// No such datacenter.
    UnknownDatacenter,
    /// No server of the datacenter can be reached.
    DatacenterUnreachable,
    /// The requested object does not exist.
    NotFound,
    /// The request is invalid.
    BadRequest,
    /// The server does not know the method: it is an older release or a Consul server.
    UnknownMethod,
    /// The server does not support this kind of config entry, so it has no such entry.
    UnknownEntryKind,
}

const NO_LEADER: &str = "No cluster leader";
const PERMISSION_DENIED: &str = "Permission denied";
const ACL_NOT_FOUND: &str = "ACL not found";
const ACL_DISABLED: &str = "ACL support disabled";
const UNKNOWN_DATACENTER: &str = "No path to datacenter";
const DATACENTER_UNREACHABLE: &str = "Remote DC has no server currently reachable";
const QUERY_NOT_FOUND: &str = "Query not found";
const INTENTION_NOT_FOUND: &str = "Intention not found";
const SERVER_BUSY: &str = "rate limit exceeded, try again later or against a different server";
const LEADER_BUSY: &str = "rate limit exceeded for operation that can only be performed by the leader, try again later";

const SIGNING_BUSY: &str = "Rate limit reached, try again later";

/// Messages that are matched exactly.
const EXACT_MESSAGES: [(&str, ErrorKind); 20] = [
    (NO_LEADER, ErrorKind::NoLeader),
    ("please resubmit call for rechunking", ErrorKind::Resubmit),
    (SERVER_BUSY, ErrorKind::ServerBusy),
    (LEADER_BUSY, ErrorKind::LeaderBusy),
    ("RPC rate limit exceeded", ErrorKind::Overloaded),
    (SIGNING_BUSY, ErrorKind::Overloaded),
    (ACL_NOT_FOUND, ErrorKind::UnknownToken),
    ("token does not exist: ACL not found", ErrorKind::AclNotFound),
    ("token is expired: ACL not found", ErrorKind::AclNotFound),
    ("token has expired: ACL not found", ErrorKind::AclNotFound),
    ("policy does not exist: ACL not found", ErrorKind::AclNotFound),
    ("role does not exist: ACL not found", ErrorKind::AclNotFound),
    ("binding rule does not exist: ACL not found", ErrorKind::AclNotFound),
    ("auth method does not exist: ACL not found", ErrorKind::AclNotFound),
    (
        "ACL system must be bootstrapped before making any requests that require authorization: ACL not found",
        ErrorKind::AclNotFound,
    ),
    (ACL_DISABLED, ErrorKind::AclDisabled),
    (UNKNOWN_DATACENTER, ErrorKind::UnknownDatacenter),
    (DATACENTER_UNREACHABLE, ErrorKind::DatacenterUnreachable),
    (QUERY_NOT_FOUND, ErrorKind::NotFound),
    (INTENTION_NOT_FOUND, ErrorKind::NotFound),
];

/// Messages that are matched by prefix.
const MESSAGE_PREFIXES: [(&str, ErrorKind); 12] = [
    (PERMISSION_DENIED, ErrorKind::PermissionDenied),
    ("ACL not found: ", ErrorKind::AclNotFound),
    ("Unknown service", ErrorKind::NotFound),
    ("Unknown check", ErrorKind::NotFound),
    (crate::bounds::NOT_STORED, ErrorKind::BadRequest),
    ("Invalid ACL resource requested: ", ErrorKind::BadRequest),
    ("Invalid access level for ", ErrorKind::BadRequest),
    ("rpc: can't find method ", ErrorKind::UnknownMethod),
    ("invalid config entry kind: ", ErrorKind::UnknownEntryKind),
    ("rpc error: code = PermissionDenied ", ErrorKind::PermissionDenied),
    ("rpc error: code = ResourceExhausted ", ErrorKind::Overloaded),
    ("rpc error: code = Unavailable ", ErrorKind::Unavailable),
];

/// Prefixes that servers add to an error from another server or from Raft.
const WRAPPER_PREFIXES: [&str; 4] =
    ["rpc error making call: ", "raft apply failed: ", "apply failed: ", "Prepared Query lookup failed: "];

/// Strips the prefixes that servers have added to a message.
fn strip_wrappers(mut message: &str) -> &str {
    loop {
        let applied = || message.strip_prefix("Failed to apply ")?.split_once(" request: ").map(|(_, rest)| rest);
        match WRAPPER_PREFIXES.iter().find_map(|pattern| message.strip_prefix(pattern)).or_else(applied) {
            Some(rest) => message = rest,
            None => return message,
        }
    }
}

impl ErrorKind {
    /// Classifies an error message received from another server.
    pub fn from_message(message: &str) -> Option<ErrorKind> {
        let message = strip_wrappers(message);
        let exact = EXACT_MESSAGES.iter().find(|(pattern, _)| message == *pattern);
        let found = exact.or_else(|| MESSAGE_PREFIXES.iter().find(|(pattern, _)| message.starts_with(pattern)));
        found.map(|(_, kind)| *kind)
    }

    /// Returns whether a server may retry: the error is transient and proves that nothing was
    /// applied.
    pub fn is_retryable(self) -> bool {
        matches!(self, ErrorKind::NoLeader | ErrorKind::Resubmit | ErrorKind::LeaderBusy)
    }

    /// Returns whether a client agent may retry on another server: nothing was applied, and the
    /// error is specific to the server that returned it.
    pub fn is_retryable_elsewhere(self) -> bool {
        matches!(self, ErrorKind::NoLeader | ErrorKind::Resubmit | ErrorKind::ServerBusy)
    }

    /// Returns whether this is an ACL denial, which a retry does not fix.
    pub fn is_denial(self) -> bool {
        matches!(self, ErrorKind::PermissionDenied | ErrorKind::UnknownToken | ErrorKind::AclNotFound)
    }
}

/// An error returned by an endpoint. Only its message crosses the wire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The message shown to users.
    pub message: String,
    /// The category, or `None` if callers need not distinguish this error.
    pub kind: Option<ErrorKind>,
    /// HTTP status that the error carries explicitly, if any (`spec/http-api.md` 1.3).
    pub status: Option<u16>,
}

impl Error {
    /// Creates an error without a kind (500 over HTTP).
    pub fn new(message: impl Into<String>) -> Self {
        Error { message: message.into(), kind: None, status: None }
    }

    /// Creates an error of a kind.
    pub fn with_kind(kind: ErrorKind, message: impl Into<String>) -> Self {
        Error { message: message.into(), kind: Some(kind), status: None }
    }

    /// Creates an error from another server's message and classifies it.
    pub fn from_message(message: impl Into<String>) -> Self {
        let message = message.into();
        Error { kind: ErrorKind::from_message(&message), message, status: None }
    }

    /// Creates an error with an explicit HTTP status.
    pub fn with_status(status: u16, message: impl Into<String>) -> Self {
        Error { message: message.into(), kind: None, status: Some(status) }
    }

    /// Creates a 400 Bad Request error.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Error { kind: Some(ErrorKind::BadRequest), ..Self::with_status(400, message) }
    }

    /// Creates a 404 Not Found error.
    pub fn not_found(message: impl Into<String>) -> Self {
        Error { kind: Some(ErrorKind::NotFound), ..Self::with_status(404, message) }
    }

    /// Prepends `prefix` to the message.
    pub fn prefixed(mut self, prefix: &str) -> Self {
        self.message.insert_str(0, prefix);
        self
    }

    /// Returns the error for an unknown leader. Callers retry within the hold time.
    pub fn no_leader() -> Self {
        Self::with_kind(ErrorKind::NoLeader, NO_LEADER)
    }

    /// Returns the error for a server that is rate limiting requests.
    pub fn server_busy() -> Self {
        Self::with_kind(ErrorKind::ServerBusy, SERVER_BUSY)
    }

    /// Returns the error for a leader that is rate limiting writes.
    pub fn leader_busy() -> Self {
        Self::with_kind(ErrorKind::LeaderBusy, LEADER_BUSY)
    }

    /// Returns the error for an exceeded certificate signing rate limit.
    pub fn signing_busy() -> Self {
        Self::with_kind(ErrorKind::Overloaded, SIGNING_BUSY)
    }

    /// Returns a permission error. `reason` is appended unless it is empty.
    pub fn denied(reason: &str) -> Self {
        let colon = if reason.is_empty() { "" } else { ": " };
        Self::with_kind(ErrorKind::PermissionDenied, format!("{PERMISSION_DENIED}{colon}{reason}"))
    }

    /// Returns the error for a secret that matches no token.
    pub fn unknown_token() -> Self {
        Self::with_kind(ErrorKind::UnknownToken, ACL_NOT_FOUND)
    }

    /// Returns the error for a missing ACL object. `what` is a message such as `token does not
    /// exist`.
    pub fn acl_not_found(what: &str) -> Self {
        Self::with_kind(ErrorKind::AclNotFound, format!("{what}: {ACL_NOT_FOUND}"))
    }

    /// Returns the error for an ACL request while ACLs are disabled.
    pub fn acl_disabled() -> Self {
        Self::with_kind(ErrorKind::AclDisabled, ACL_DISABLED)
    }

    /// Returns the error for an unknown datacenter.
    pub fn unknown_datacenter() -> Self {
        Self::with_kind(ErrorKind::UnknownDatacenter, UNKNOWN_DATACENTER)
    }

    /// Returns the error for a datacenter with no reachable server.
    pub fn datacenter_unreachable() -> Self {
        Self::with_kind(ErrorKind::DatacenterUnreachable, DATACENTER_UNREACHABLE)
    }

    /// Returns the error for a missing prepared query.
    pub fn query_not_found() -> Self {
        Self::with_kind(ErrorKind::NotFound, QUERY_NOT_FOUND)
    }

    /// Returns the error for a missing intention.
    pub fn intention_not_found() -> Self {
        Self::with_kind(ErrorKind::NotFound, INTENTION_NOT_FOUND)
    }

    /// Returns whether the error is of this kind.
    pub fn is(&self, kind: ErrorKind) -> bool {
        self.kind == Some(kind)
    }

    /// See [`ErrorKind::is_denial`].
    pub fn is_denial(&self) -> bool {
        self.kind.is_some_and(ErrorKind::is_denial)
    }

    /// Returns the original message, without the prefixes that forwarding servers added.
    pub fn root_message(&self) -> &str {
        strip_wrappers(&self.message)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Error::new(message)
    }
}

impl From<&str> for Error {
    fn from(message: &str) -> Self {
        Error::new(message)
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Error::new(error.to_string())
    }
}

/// Formats an OS error as Go does: lowercase and without the error number, as in `address already
/// in use`.
pub fn os_message(error: &std::io::Error) -> String {
    let message = error.to_string();
    let message = message.split(" (os error").next().unwrap_or_default();
    let mut chars = message.chars();
    match chars.next() {
        Some(first) => first.to_lowercase().chain(chars).collect(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_is_recovered_from_a_forwarded_message() {
        let errors = [
            Error::no_leader(),
            Error::server_busy(),
            Error::leader_busy(),
            Error::signing_busy(),
            Error::denied(""),
            Error::denied("provided token lacks permission 'key:write' on \"a\""),
            Error::unknown_token(),
            Error::acl_not_found("role does not exist"),
            Error::acl_disabled(),
            Error::unknown_datacenter(),
            Error::datacenter_unreachable(),
            Error::query_not_found(),
        ];
        for error in errors {
            assert!(error.kind.is_some());
            for prefix in [
                "",
                "rpc error making call: ",
                "rpc error making call: rpc error making call: ",
                "rpc error making call: raft apply failed: ",
                "Failed to apply token write request: ",
            ] {
                let error = error.clone().prefixed(prefix);
                assert_eq!(Error::from_message(error.message.clone()), error);
            }
        }
    }

    #[test]
    fn user_input_in_a_message_does_not_affect_the_kind() {
        let pattern = EXACT_MESSAGES.iter().chain(&MESSAGE_PREFIXES).map(|(pattern, _)| *pattern);
        for pattern in pattern.chain(WRAPPER_PREFIXES) {
            for message in [
                format!("invalid session {pattern:?}"),
                format!("rpc error making call: raft apply failed: invalid session {pattern:?}"),
                format!("rpc error making call: No such ACL auth method with name \"x: {pattern}"),
            ] {
                assert_eq!(ErrorKind::from_message(&message), None, "{message}");
            }
        }
        assert_eq!(ErrorKind::from_message("No cluster leader, says a user"), None);
    }
}
