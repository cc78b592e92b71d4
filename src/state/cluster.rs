//! The cluster version and the replica check's state. Both describe the servers rather than the
//! data, so `snapshot restore` does not take them from the archive.

use crate::storage::tables::Writer;
use crate::storage::watch::Space;
use crate::{Command, Outcome, Snapshot, WatchSet};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tribune_types::Index;
use tribune_types::replicas::{ReplicaMismatch, VersionRange};

/// Cluster versions. Each adds log commands or snapshot contents that older servers cannot apply.
pub mod version {
    use super::VersionRange;

    /// Everything from before there was a cluster version.
    pub const BASE: u32 = 1;
    /// Adds the replica check.
    pub const REPLICA_CHECK: u32 = 2;

    /// The versions that this release supports.
    pub const SUPPORTED: VersionRange = VersionRange { min: BASE, max: REPLICA_CHECK };
}

/// This server cannot take part in a cluster of some version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster is at version {cluster}, but this server supports cluster {supported}: run the same release of Tribune as the \
     other servers. The data directory is intact"
)]
pub struct UnsupportedVersion {
    /// The cluster version.
    pub cluster: u32,
    /// What this server supports.
    pub supported: VersionRange,
}

impl UnsupportedVersion {
    /// Checks that this release can apply the log and the snapshots of a cluster version.
    ///
    /// # Errors
    /// Returns an error if the version is newer than this release supports.
    pub fn check(cluster: u32) -> Result<(), UnsupportedVersion> {
        let supported = version::SUPPORTED;
        if cluster > supported.max { Err(UnsupportedVersion { cluster, supported }) } else { Ok(()) }
    }
}

impl Command {
    /// Returns the cluster version that introduced this command. The leader does not propose it
    /// until the cluster has that version.
    ///
    /// There is deliberately no wildcard arm: a new command does not compile until it states its
    /// version (see CONTRIBUTING.md).
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub fn required_version(&self) -> u32 {
        match self {
            Command::Register(_)
            | Command::Deregister(_)
            | Command::Kvs(_)
            | Command::Session(_)
            | Command::TombstoneReap(_)
            | Command::CoordinateBatch(_)
            | Command::PreparedQuery(_)
            | Command::Txn(_)
            | Command::Autopilot(_)
            | Command::SystemMetadata(_)
            | Command::AclBootstrap(_)
            | Command::AclTokenSet(_)
            | Command::AclTokenDelete(_)
            | Command::AclPolicySet(_)
            | Command::AclPolicyDelete(_)
            | Command::AclRoleSet(_)
            | Command::AclRoleDelete(_)
            | Command::AclBindingRuleSet(_)
            | Command::AclBindingRuleDelete(_)
            | Command::AclAuthMethodSet(_)
            | Command::AclAuthMethodDelete(_)
            | Command::Ca(_)
            | Command::CaLeaf(_)
            | Command::ManualVirtualIps(_)
            | Command::ConfigEntry(_)
            | Command::Intention(_)
            | Command::Peering(_)
            | Command::PeeringDelete(_)
            | Command::PeeringTerminate(_)
            | Command::TrustBundle(_)
            | Command::PeeringSecrets(_)
            | Command::Import(_)
            | Command::FederationState(_)
            | Command::Servers(_)
            | Command::Ignored(_) => version::BASE,
            // This one cannot wait for the version that it sets. The leader proposes it after every
            // server has confirmed support.
            Command::ClusterVersion(_) => version::BASE,
            Command::ReplicaCheck(_) | Command::ReplicaMismatches(_) => version::REPLICA_CHECK,
        }
    }
}

/// The diverged servers, and the Raft index at which that list last changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Mismatches {
    servers: Vec<ReplicaMismatch>,
    modify_index: Index,
}

/// The part of the state that describes the cluster.
#[derive(Clone)]
pub struct ClusterTables {
    /// The cluster version. It never decreases.
    pub version: u32,
    /// The mismatches found by replica checks.
    pub mismatches: Option<Arc<Mismatches>>,
}

impl Default for ClusterTables {
    fn default() -> Self {
        ClusterTables { version: version::BASE, mismatches: None }
    }
}

/// The state directly after a [`Command::ReplicaCheck`].
pub struct Checkpoint {
    /// The command's nonce.
    pub nonce: String,
    /// The state to hash.
    pub state: Snapshot,
}

impl Writer {
    /// Raises the cluster version to at least `version`.
    pub fn raise_version(&mut self, version: u32) -> Outcome {
        self.tables.cluster.version = self.tables.cluster.version.max(version);
        Outcome::Done
    }

    /// Captures the state for a replica check, which only clones the roots of the tables. Returns
    /// the index.
    pub fn take_checkpoint(&mut self, nonce: &str) -> Outcome {
        let state = Snapshot::from_tables(Arc::new(self.tables.clone()));
        self.checkpoint = Some(Checkpoint { nonce: nonce.to_owned(), state });
        Outcome::Number(self.index)
    }

    /// Replaces the list of diverged servers.
    pub fn set_mismatches(&mut self, servers: &[ReplicaMismatch]) -> Outcome {
        let mismatches = Mismatches { servers: servers.to_vec(), modify_index: self.index };
        self.tables.cluster.mismatches = Some(Arc::new(mismatches));
        self.touch(Space::Servers, "");
        Outcome::Done
    }
}

impl Snapshot {
    /// Returns the cluster version.
    pub fn cluster_version(&self) -> u32 {
        self.tables().cluster.version
    }

    /// Returns the servers whose state differed when they were last compared.
    pub fn replica_mismatches(&self, ws: &mut WatchSet) -> (Index, &[ReplicaMismatch]) {
        ws.watch(Space::Servers, b"");
        let mismatches = self.tables().cluster.mismatches.as_ref();
        mismatches.map_or((0, &[]), |mismatches| (mismatches.modify_index, &mismatches.servers))
    }
}
