//! The error of every server endpoint: a text for people and a kind for programs.
//!
//! Servers send one another the text alone (`spec/rpc.md` 6). [`ErrorKind::of_text`] is the one place that reads it, and only how
//! it begins: further behind stands what users have written, and that may look like any error. Inside a process the kind goes
//! along.

use std::fmt;

/// Result of an endpoint.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// What callers decide by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// No leader is known, or the one that was asked does not lead: nothing was applied.
    NoLeader,
    /// A part of a large write was lost: nothing was applied.
    Resubmit,
    /// This server has too much to do, another one may not: nothing was applied.
    ServerBusy,
    /// The leader has too much to do, and nobody else can do it: nothing was applied.
    LeaderBusy,
    /// The caller asks for too much.
    Overloaded,
    /// A part of the server does not answer.
    Unavailable,
    /// The caller may not do it.
    PermissionDenied,
    /// The caller's secret is that of no token.
    UnknownToken,
    /// A token, policy, role, rule or auth method that the request is about does not exist.
    AclNotFound,
    /// There is no access control here.
    AclDisabled,
    /// No such datacenter.
    UnknownDatacenter,
    /// No server of the datacenter can be reached.
    DatacenterAway,
    /// What the request is about does not exist.
    NotFound,
    /// Nobody can make sense of the request.
    BadRequest,
    /// The server does not know the method: it is older, or of another make.
    UnknownMethod,
    /// The server does not support this kind of config entry, so it has no such entry.
    UnknownEntryKind,
}

const NO_LEADER: &str = "No cluster leader";
const PERMISSION_DENIED: &str = "Permission denied";
const ACL_NOT_FOUND: &str = "ACL not found";
const ACL_DISABLED: &str = "ACL support disabled";
const UNKNOWN_DATACENTER: &str = "No path to datacenter";
const DATACENTER_AWAY: &str = "Remote DC has no server currently reachable";
const QUERY_NOT_FOUND: &str = "Query not found";
const INTENTION_NOT_FOUND: &str = "Intention not found";
const SERVER_BUSY: &str = "rate limit exceeded, try again later or against a different server";
const LEADER_BUSY: &str = "rate limit exceeded for operation that can only be performed by the leader, try again later";

const SIGNING_BUSY: &str = "Rate limit reached, try again later";

/// Whole texts of other servers.
const WHOLE: [(&str, ErrorKind); 20] = [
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
    (DATACENTER_AWAY, ErrorKind::DatacenterAway),
    (QUERY_NOT_FOUND, ErrorKind::NotFound),
    (INTENTION_NOT_FOUND, ErrorKind::NotFound),
];

/// Beginnings of the texts of other servers.
const BEGINNINGS: [(&str, ErrorKind); 12] = [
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

/// What servers put in front of the refusal of another server, or of the log.
const WRAPPINGS: [&str; 4] =
    ["rpc error making call: ", "raft apply failed: ", "apply failed: ", "Prepared Query lookup failed: "];

/// A text without what servers have put in front of it.
fn unwrapped(mut text: &str) -> &str {
    loop {
        let applied = || text.strip_prefix("Failed to apply ")?.split_once(" request: ").map(|(_, rest)| rest);
        match WRAPPINGS.iter().find_map(|words| text.strip_prefix(words)).or_else(applied) {
            Some(rest) => text = rest,
            None => return text,
        }
    }
}

impl ErrorKind {
    /// The kind of a refusal of which another server has told the text.
    pub fn of_text(text: &str) -> Option<ErrorKind> {
        let text = unwrapped(text);
        let whole = WHOLE.iter().find(|(words, _)| text == *words);
        let found = whole.or_else(|| BEGINNINGS.iter().find(|(words, _)| text.starts_with(words)));
        found.map(|(_, kind)| *kind)
    }

    /// It proves that nothing was applied, and passes: a server asks again.
    pub fn passes(self) -> bool {
        matches!(self, ErrorKind::NoLeader | ErrorKind::Resubmit | ErrorKind::LeaderBusy)
    }

    /// It proves that nothing was applied, and holds for the server that was asked: a client agent asks another one.
    pub fn passes_elsewhere(self) -> bool {
        matches!(self, ErrorKind::NoLeader | ErrorKind::Resubmit | ErrorKind::ServerBusy)
    }

    /// The caller may not, or is nobody: asking again does not help.
    pub fn is_denial(self) -> bool {
        matches!(self, ErrorKind::PermissionDenied | ErrorKind::UnknownToken | ErrorKind::AclNotFound)
    }
}

/// An endpoint's refusal. Crosses the wire as its text alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// What a user reads.
    pub text: String,
    /// What callers decide by; none when there is nothing to decide.
    pub kind: Option<ErrorKind>,
    /// HTTP status that the error carries explicitly, if any (`spec/http-api.md` 1.3).
    pub status: Option<u16>,
}

impl Error {
    /// An error that nobody decides by (500 over HTTP).
    pub fn new(text: impl Into<String>) -> Self {
        Error { text: text.into(), kind: None, status: None }
    }

    /// An error of a kind.
    pub fn of(kind: ErrorKind, text: impl Into<String>) -> Self {
        Error { text: text.into(), kind: Some(kind), status: None }
    }

    /// What another server has told.
    pub fn from_text(text: impl Into<String>) -> Self {
        let text = text.into();
        Error { kind: ErrorKind::of_text(&text), text, status: None }
    }

    /// An error that answers with this HTTP status.
    pub fn with_status(status: u16, text: impl Into<String>) -> Self {
        Error { text: text.into(), kind: None, status: Some(status) }
    }

    /// 400.
    pub fn bad_request(text: impl Into<String>) -> Self {
        Error { kind: Some(ErrorKind::BadRequest), ..Self::with_status(400, text) }
    }

    /// 404.
    pub fn not_found(text: impl Into<String>) -> Self {
        Error { kind: Some(ErrorKind::NotFound), ..Self::with_status(404, text) }
    }

    /// The same error with words in front.
    pub fn prefixed(mut self, prefix: &str) -> Self {
        self.text.insert_str(0, prefix);
        self
    }

    /// No leader is known; callers retry within the hold time.
    pub fn no_leader() -> Self {
        Self::of(ErrorKind::NoLeader, NO_LEADER)
    }

    /// This server has too many requests.
    pub fn server_busy() -> Self {
        Self::of(ErrorKind::ServerBusy, SERVER_BUSY)
    }

    /// This server leads and has too many writes.
    pub fn leader_busy() -> Self {
        Self::of(ErrorKind::LeaderBusy, LEADER_BUSY)
    }

    /// More certificates are wanted than may be signed.
    pub fn signing_busy() -> Self {
        Self::of(ErrorKind::Overloaded, SIGNING_BUSY)
    }

    /// The caller may not do it; `why` is empty where that is not told.
    pub fn denied(why: &str) -> Self {
        let colon = if why.is_empty() { "" } else { ": " };
        Self::of(ErrorKind::PermissionDenied, format!("{PERMISSION_DENIED}{colon}{why}"))
    }

    /// The caller's secret is that of no token.
    pub fn unknown_token() -> Self {
        Self::of(ErrorKind::UnknownToken, ACL_NOT_FOUND)
    }

    /// Something of the access control is not there: `what` is `token does not exist` and the like.
    pub fn acl_not_found(what: &str) -> Self {
        Self::of(ErrorKind::AclNotFound, format!("{what}: {ACL_NOT_FOUND}"))
    }

    /// There is no access control here.
    pub fn acl_disabled() -> Self {
        Self::of(ErrorKind::AclDisabled, ACL_DISABLED)
    }

    /// No such datacenter.
    pub fn unknown_datacenter() -> Self {
        Self::of(ErrorKind::UnknownDatacenter, UNKNOWN_DATACENTER)
    }

    /// No server of a datacenter can be reached.
    pub fn datacenter_away() -> Self {
        Self::of(ErrorKind::DatacenterAway, DATACENTER_AWAY)
    }

    /// No such prepared query.
    pub fn query_not_found() -> Self {
        Self::of(ErrorKind::NotFound, QUERY_NOT_FOUND)
    }

    /// No intention is about that.
    pub fn intention_not_found() -> Self {
        Self::of(ErrorKind::NotFound, INTENTION_NOT_FOUND)
    }

    /// Whether it is of this kind.
    pub fn is(&self, kind: ErrorKind) -> bool {
        self.kind == Some(kind)
    }

    /// See [`ErrorKind::is_denial`].
    pub fn is_denial(&self) -> bool {
        self.kind.is_some_and(ErrorKind::is_denial)
    }

    /// The text of who refused, without what others have put in front of it on the way.
    pub fn first_words(&self) -> &str {
        unwrapped(&self.text)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Error {}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Error::new(text)
    }
}

impl From<&str> for Error {
    fn from(text: &str) -> Self {
        Error::new(text)
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Error::new(error.to_string())
    }
}

/// The system's words for an error as Go prints them: `address already in use`, without number, lower case.
pub fn os_text(error: &std::io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    match letters.next() {
        Some(first) => first.to_lowercase().chain(letters).collect(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_servers_tell_has_the_kind_that_it_had_there() {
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
            Error::datacenter_away(),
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
                assert_eq!(Error::from_text(error.text.clone()), error);
            }
        }
    }

    #[test]
    fn what_users_write_decides_nothing() {
        let words = WHOLE.iter().chain(&BEGINNINGS).map(|(words, _)| *words);
        for words in words.chain(WRAPPINGS) {
            for text in [
                format!("invalid session {words:?}"),
                format!("rpc error making call: raft apply failed: invalid session {words:?}"),
                format!("rpc error making call: No such ACL auth method with name \"x: {words}"),
            ] {
                assert_eq!(ErrorKind::of_text(&text), None, "{text}");
            }
        }
        assert_eq!(ErrorKind::of_text("No cluster leader, says a user"), None);
    }
}
