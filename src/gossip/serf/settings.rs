//! Settings of the Serf layer (`spec/gossip.md` 4.6).

use super::log::Logger;
use super::member::{Member, Tags};
use crate::AdmissionError;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Admission callback that rejects members by returning the reason (`spec/gossip.md` 6.4). Called
/// for every new or updated member, and with all members of a joining push/pull.
pub type MergeCheck = Arc<dyn Fn(&[Member]) -> Result<(), AdmissionError> + Send + Sync>;

/// Settings of one node.
#[derive(Clone)]
pub struct Settings {
    /// Name of the local node.
    pub name: String,
    /// Address to which members send query responses.
    pub address: SocketAddr,
    /// Tags of the local node.
    pub tags: Tags,
    /// Interval between gossip rounds. The default query timeout is a multiple of it.
    pub gossip_interval: Duration,
    /// Multiplier for the number of times a broadcast is retransmitted.
    pub retransmit_mult: u32,
    /// Interval between checks for members to reap.
    pub reap_interval: Duration,
    /// Interval between attempts to reconnect to failed members.
    pub reconnect_interval: Duration,
    /// Time after which a failed member is reaped.
    pub reconnect_timeout: Duration,
    /// Time after which a member that left is reaped.
    pub tombstone_timeout: Duration,
    /// Time after which a buffered intent for an unknown member expires.
    pub intent_timeout: Duration,
    /// A member that comes back sooner than this is flapping.
    pub flap_timeout: Duration,
    /// Interval between queue depth checks.
    pub queue_check_interval: Duration,
    /// Lower bound on the maximum depth of each broadcast queue.
    pub min_queue_depth: usize,
    /// How long to wait for a broadcast to be sent.
    pub broadcast_timeout: Duration,
    /// How long to wait for a leave to propagate.
    pub leave_propagate_delay: Duration,
    /// Maximum size of a user event in bytes.
    pub event_size_limit: usize,
    /// Whether to resolve a conflict over the local name by querying the pool.
    pub resolve_conflicts: bool,
    /// Callback that decides which members are admitted.
    pub merge_check: Option<MergeCheck>,
    /// Whether to disable network coordinates.
    pub disable_coordinates: bool,
    /// The pool's logger.
    pub log: Logger,
    /// Value of the label `network` of metrics.
    pub network: &'static str,
}

impl Settings {
    /// Returns the agent's default settings for a node name and address.
    pub fn new(name: impl Into<String>, address: SocketAddr) -> Settings {
        Settings {
            name: name.into(),
            address,
            tags: Tags::new(),
            gossip_interval: Duration::from_millis(200),
            retransmit_mult: 4,
            reap_interval: Duration::from_secs(15),
            reconnect_interval: Duration::from_secs(30),
            reconnect_timeout: Duration::from_secs(72 * 3600),
            tombstone_timeout: Duration::from_secs(24 * 3600),
            intent_timeout: Duration::from_secs(5 * 60),
            flap_timeout: Duration::from_secs(60),
            queue_check_interval: Duration::from_secs(30),
            min_queue_depth: 4096,
            broadcast_timeout: Duration::from_secs(5),
            leave_propagate_delay: Duration::from_secs(3),
            event_size_limit: 512,
            resolve_conflicts: false,
            merge_check: None,
            disable_coordinates: false,
            log: Logger::ServerLan,
            network: "lan",
        }
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("name", &self.name).field("address", &self.address).finish_non_exhaustive()
    }
}
