//! Types that configure the consensus library. They stay inside this room.

use bytes::Bytes;
use std::fmt;
use tribune_state::{Command, DecodeError, Outcome};
use tribune_telemetry::limits;
use tribune_types::bounds::NOT_STORED;
use tribune_types::{Error, msgpack};
use uuid::Uuid;

/// What a log entry of ours carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposalKind {
    /// An encoded [`Command`].
    Command,
    /// A whole snapshot archive that replaces the state, as logs from before [`ProposalKind::Archive`] have it.
    Restore,
    /// The id of an archive that replaces the state ([`super::restores`]).
    Archive,
}

/// The payload of a log entry. Encoded once, when it is proposed or received; clones share the bytes.
#[derive(Clone)]
pub(crate) struct Proposal {
    pub kind: ProposalKind,
    pub bytes: Bytes,
}

impl Proposal {
    /// A command of this server.
    ///
    /// # Errors
    /// 400 for one that could not be read again: nothing enters the log that any server or a later start refuses.
    pub fn command(command: &Command) -> Result<Proposal, Error> {
        let refused = |error: msgpack::Error| {
            limits::COMMAND.exceeded();
            Error::bad_request(format!("{NOT_STORED}{}", error.0))
        };
        let bytes = command.encode().map_err(refused)?;
        Ok(Proposal { kind: ProposalKind::Command, bytes })
    }

    /// What came from disk or from another server.
    pub fn encoded(kind: ProposalKind, bytes: Bytes) -> Proposal {
        Proposal { kind, bytes }
    }

    /// The command in it. Also the server that proposed it applies what the log says, so that all have the same state.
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

/// What the configuration knows of a server besides its id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerNode {
    /// `ip:port`, the last one known to the log.
    pub address: String,
}

/// openraft's tokio runtime, with election timeouts drawn from a seed so that a simulation can
/// replay them. A call into openraft that spawns a task must run inside [`Runtime::scope`]; of the
/// calls that this crate makes, only the constructor does.
pub(crate) type Runtime = openraft::rt::deterministic_rng::DeterministicRng<openraft::impls::TokioRuntime>;

openraft::declare_raft_types!(
    /// Servers are UUIDs, a term has at most one leader.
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

/// A log id from its parts.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeader::new(term), index)
}

/// The term of a log id.
pub(crate) fn term_of(id: &LogId) -> u64 {
    id.leader_id.term
}
