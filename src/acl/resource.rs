//! ACL resources, access types and rule levels (`spec/acl-and-tls.md` 3).

use std::borrow::Cow;
use tribune_types::name::folded;

/// The resource that a rule applies to. The first five are unnamed; the others are matched by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Resource {
    /// The ACL system itself, also snapshots.
    Acl,
    /// Gossip encryption keys.
    Keyring,
    /// Raft, autopilot, host information.
    Operator,
    /// Mesh-wide configuration. Falls back to `operator` if there is no rule.
    Mesh,
    /// Cluster peering. Falls back to `operator` if there is no rule.
    Peering,
    /// An agent's own endpoints.
    Agent,
    /// User events.
    Event,
    /// Keys.
    Key,
    /// Nodes and their checks.
    Node,
    /// Prepared queries.
    Query,
    /// Services and their checks.
    Service,
    /// Sessions, by the name of their node.
    Session,
    /// Intentions, granted through service rules.
    Intention,
}

/// Resources without names.
pub(super) const SCALARS: usize = 5;
/// Resources with names.
pub(super) const NAMED: usize = 8;

impl Resource {
    /// All resources.
    pub const ALL: [Resource; SCALARS + NAMED] = [
        Resource::Acl,
        Resource::Keyring,
        Resource::Operator,
        Resource::Mesh,
        Resource::Peering,
        Resource::Agent,
        Resource::Event,
        Resource::Key,
        Resource::Node,
        Resource::Query,
        Resource::Service,
        Resource::Session,
        Resource::Intention,
    ];

    /// Returns the name used in error messages and authorization requests.
    pub fn name(self) -> &'static str {
        match self {
            Resource::Acl => "acl",
            Resource::Keyring => "keyring",
            Resource::Operator => "operator",
            Resource::Mesh => "mesh",
            Resource::Peering => "peering",
            Resource::Agent => "agent",
            Resource::Event => "event",
            Resource::Key => "key",
            Resource::Node => "node",
            Resource::Query => "query",
            Resource::Service => "service",
            Resource::Session => "session",
            Resource::Intention => "intention",
        }
    }

    /// Parses a resource name.
    pub fn parse(name: &str) -> Option<Resource> {
        Resource::ALL.into_iter().find(|resource| resource.name() == name)
    }

    /// Normalizes a name for rule matching. Resources that are looked up case-insensitively are
    /// case-folded, or a different case would bypass the rule. Keys and events are case-sensitive.
    pub(super) fn normalize_name(self, name: &str) -> Cow<'_, str> {
        match self {
            Resource::Key | Resource::Event => Cow::Borrowed(name),
            _ => folded(name),
        }
    }

    /// Returns the index among the named resources, or `None` for an unnamed one.
    pub(super) fn named_index(self) -> Option<usize> {
        (self as usize).checked_sub(SCALARS)
    }
}

/// The type of access requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Access {
    /// Read access.
    Read,
    /// List keys.
    List,
    /// Write access.
    Write,
}

impl Access {
    /// All access types.
    pub const ALL: [Access; 3] = [Access::Read, Access::List, Access::Write];

    /// Returns the name used in error messages and authorization requests.
    pub fn name(self) -> &'static str {
        match self {
            Access::Read => "read",
            Access::List => "list",
            Access::Write => "write",
        }
    }
}

/// The level that a rule grants, ordered by precedence for when several policies cover the same
/// name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// Grants read.
    Read,
    /// Grants read and list.
    List,
    /// Grants read, list and write.
    Write,
    /// Denies all access.
    Deny,
}

impl Level {
    /// Whether a rule of this level grants the access. Anything not granted is denied.
    pub fn grants(self, access: Access) -> bool {
        match self {
            Level::Read => access == Access::Read,
            Level::List => access <= Access::List,
            Level::Write => true,
            Level::Deny => false,
        }
    }

    /// Parses a level, ignoring case.
    pub fn parse(word: &str) -> Option<Level> {
        let levels = [("read", Level::Read), ("list", Level::List), ("write", Level::Write), ("deny", Level::Deny)];
        levels.into_iter().find(|(name, _)| word.eq_ignore_ascii_case(name)).map(|(_, level)| level)
    }
}
