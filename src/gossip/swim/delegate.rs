//! The callbacks through which SWIM calls the Serf layer.

use super::{Node, Time};
use crate::AdmissionError;
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Why a remote member list must not be merged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Rejection {
    /// Name of the member that caused it.
    pub name: Arc<str>,
    /// Gossip address of that member.
    pub address: SocketAddr,
    /// Message for the log and for the remote side.
    pub reason: String,
}

/// The layer above a [`Swim`](super::Swim). Every callback runs synchronously inside a `Swim`
/// method.
pub trait Delegate {
    /// Returns the local node's metadata (tags), at most 512 bytes.
    fn meta(&self) -> Bytes;

    /// Handles a user message, without its type byte.
    fn user_message(&mut self, now: Time, message: &[u8]);

    /// Returns messages to piggyback on a packet. Each costs `overhead` extra bytes, and the total
    /// must not exceed `limit`.
    fn broadcasts(&mut self, now: Time, overhead: usize, limit: usize) -> Vec<Bytes>;

    /// Returns whether there are no broadcasts to send.
    fn is_silent(&self) -> bool;

    /// Returns the local state for a push/pull.
    fn local_state(&mut self, join: bool) -> Bytes;

    /// Merges the remote state from a push/pull.
    fn merge_state(&mut self, now: Time, state: &[u8], join: bool);

    /// Called when a member joins or comes back.
    fn joined(&mut self, now: Time, node: &Node);

    /// Called when a member dies or leaves, as indicated by `node.state`.
    fn left(&mut self, now: Time, node: &Node);

    /// Called when a live member's metadata changes.
    fn updated(&mut self, now: Time, node: &Node);

    /// Called when a node claims the name of a member that is known at another address.
    fn conflict(&mut self, now: Time, existing: &Node, other: &Node);

    /// Returns whether two nodes with different addresses are the same member. If so, a member that
    /// restarted at a new address reclaims its name immediately instead of after
    /// [`Timing::dead_node_reclaim`](super::Timing::dead_node_reclaim).
    fn same_identity(&self, existing: &Node, other: &Node) -> bool {
        let _ = (existing, other);
        false
    }

    /// Checks whether a node may be a member. Called for every `alive` message.
    fn admit(&self, node: &Node) -> Result<(), AdmissionError>;

    /// Checks the nodes of a joining push/pull. An error rejects the whole exchange.
    fn admit_merge(&self, nodes: &[Node]) -> Result<(), AdmissionError>;

    /// Checks the live members of every remote push/pull state. On an error nothing is merged, and
    /// the local state is not sent in response.
    fn review(&mut self, now: Time, live: &mut dyn Iterator<Item = Node>) -> Result<(), Rejection> {
        let _ = (now, live);
        Ok(())
    }

    /// Called after [`Delegate::admit`] rejected `claimed`. `known` is the live member with that
    /// name and address, if any. Returns whether to suspect that member.
    fn rejected(&mut self, now: Time, claimed: &Node, known: Option<&Node>) -> bool {
        let _ = (now, claimed, known);
        false
    }

    /// Returns whether `claimed` replaces a dead or departed member regardless of incarnation
    /// numbers and addresses.
    fn supersedes(&self, gone: &Node, claimed: &Node) -> bool {
        let _ = (gone, claimed);
        false
    }

    /// Returns the payload for acks to direct pings (the local coordinate).
    fn ack_payload(&self) -> Bytes;

    /// Called when a direct probe is acked in time.
    fn ping_done(&mut self, now: Time, node: &Node, rtt: Duration, payload: &[u8]);
}
