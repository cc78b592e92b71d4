//! The openraft type configuration and aliases. These types are private to this crate.

use bytes::Bytes;
use std::fmt;
use tribune_codec::msgpack;
use tribune_state::{Command, DecodeError, Outcome};
use tribune_telemetry::limits;
use tribune_types::Error;
use tribune_types::bounds::NOT_STORED;
use uuid::Uuid;

/// The kind of payload in a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposalKind {
    /// An encoded [`Command`].
    Command,
    /// A whole snapshot archive that replaces the state. Only found in logs that predate
    /// [`ProposalKind::Archive`].
    Restore,
    /// The id of an archive that replaces the state ([`super::restores`]).
    Archive,
}

/// The payload of a log entry. It is encoded once, when proposed or received, and clones share the
/// bytes.
#[derive(Clone)]
pub(crate) struct Proposal {
    pub kind: ProposalKind,
    pub bytes: Bytes,
}

impl Proposal {
    /// Encodes a command for the log.
    ///
    /// # Errors
    /// Returns a 400 error if the command could not be decoded again, so that no server ever has an
    /// unreadable entry in its log.
    pub fn command(command: &Command) -> Result<Proposal, Error> {
        let invalid = |error: msgpack::Error| {
            limits::COMMAND.exceeded();
            Error::bad_request(format!("{NOT_STORED}{}", error.0))
        };
        let bytes = command.encode().map_err(invalid)?;
        Ok(Proposal { kind: ProposalKind::Command, bytes })
    }

    /// Wraps a payload that was read from disk or received from another server.
    pub fn encoded(kind: ProposalKind, bytes: Bytes) -> Proposal {
        Proposal { kind, bytes }
    }

    /// Decodes the command. The proposing server also applies the decoded form, so that all servers
    /// reach the same state.
    pub fn read_command(&self) -> Result<Command, DecodeError> {
        Command::decode(&self.bytes)
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {} bytes", self.kind, self.bytes.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The per-server data in the Raft configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerNode {
    /// The last `ip:port` recorded in the log.
    pub address: String,
}

/// openraft's tokio runtime, with election timeouts drawn from a seed so that a simulation can
/// replay them. A call into openraft that spawns a task must run inside [`Runtime::scope`]; of the
/// calls that this crate makes, only the constructor does.
pub(crate) type Runtime = openraft::rt::deterministic_rng::DeterministicRng<openraft::impls::TokioRuntime>;

openraft::declare_raft_types!(
    /// The openraft type configuration: node IDs are UUIDs, and each term has at most one leader.
    pub(crate) TypeConfig:
        D = Proposal,
        R = Outcome,
        NodeId = Uuid,
        Node = ServerNode,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, Uuid>,
        AsyncRuntime = Runtime,
);

pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<Uuid, ServerNode>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type CommittedLeader = openraft::alias::CommittedLeaderIdOf<TypeConfig>;
pub(crate) type Payload = openraft::EntryPayload<Proposal, Uuid, ServerNode>;

/// Builds a log ID from a term and an index.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeader::new(term), index)
}

/// Returns the term of a log ID.
pub(crate) fn term_of(id: &LogId) -> u64 {
    id.leader_id.term
}
