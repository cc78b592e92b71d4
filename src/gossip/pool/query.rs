//! Results of Serf queries and keyring operations (`spec/gossip.md` 4.5).

use crate::serf::QueryReply;
use std::collections::BTreeMap;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tribune_types::secret::hidden;

/// The stream of acks and responses to one query.
#[derive(Debug)]
pub struct QueryResponses {
    pub(super) replies: mpsc::Receiver<QueryReply>,
    pub(super) deadline: Instant,
    pub(super) members: usize,
}

impl QueryResponses {
    /// Returns the next ack or response, or `None` after the deadline.
    pub async fn next(&mut self) -> Option<QueryReply> {
        tokio::time::timeout_at(self.deadline, self.replies.recv()).await.ok().flatten()
    }

    /// Returns the number of members that were alive when the query was sent.
    pub fn members(&self) -> usize {
        self.members
    }

    /// Returns the query's deadline.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }
}

/// The aggregated result of a keyring operation across the pool (`spec/gossip.md` 4.5, 6.7).
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq)]
pub struct KeyReply {
    /// Messages by node; nodes without one are left out.
    pub messages: BTreeMap<String, String>,
    /// Number of members queried.
    pub num_nodes: usize,
    /// Number of members that responded.
    pub num_responses: usize,
    /// Number of members that returned an error.
    pub num_errors: usize,
    /// Number of members that hold a key, by the key in base64.
    #[debug("{}", hidden(keys))]
    pub keys: BTreeMap<String, usize>,
    /// Number of members whose primary key it is, by the key in base64.
    #[debug("{}", hidden(primary_keys))]
    pub primary_keys: BTreeMap<String, usize>,
    /// Set if some members failed or did not respond.
    pub error: Option<String>,
}
