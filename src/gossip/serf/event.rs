//! Events that a pool delivers to its subscribers (`spec/gossip.md` 4.3-4.5).

use super::member::Member;
use bytes::Bytes;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tribune_types::error::{Error, Result};

/// A membership change, user event or query.
#[derive(Clone, Debug)]
pub enum Event {
    /// Members joined or came back.
    Join(Vec<Arc<Member>>),
    /// Members left gracefully.
    Leave(Vec<Arc<Member>>),
    /// Members stopped responding.
    Failed(Vec<Arc<Member>>),
    /// Members changed address, versions or tags.
    Update(Vec<Arc<Member>>),
    /// Members were removed from the member list.
    Reap(Vec<Arc<Member>>),
    /// A user event.
    User(UserEvent),
    /// A query that this node may respond to.
    Query(IncomingQuery),
}

impl Event {
    /// Returns the affected members. Empty for user events and queries.
    pub fn members(&self) -> &[Arc<Member>] {
        match self {
            Event::Join(members)
            | Event::Leave(members)
            | Event::Failed(members)
            | Event::Update(members)
            | Event::Reap(members) => members,
            Event::User(_) | Event::Query(_) => &[],
        }
    }
}

/// A received user event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserEvent {
    /// Lamport time.
    pub ltime: u64,
    /// Event name.
    pub name: String,
    /// Opaque event payload.
    pub payload: Bytes,
    /// Whether subscribers may keep only the latest event with this name.
    pub coalesce: bool,
}

/// Callback that sends the response to a query.
pub(crate) type Responder = dyn Fn(Bytes) -> Result<()> + Send + Sync;

/// A received query that this node can respond to.
#[derive(Clone)]
pub struct IncomingQuery {
    /// Lamport time.
    pub ltime: u64,
    /// Distinguishes queries with the same Lamport time.
    pub id: u32,
    /// Query name.
    pub name: String,
    /// Opaque query payload.
    pub payload: Bytes,
    /// Name of the node that sent the query.
    pub source: String,
    /// Address to send the response to.
    pub source_address: SocketAddr,
    /// Time left to respond when the query arrived.
    pub timeout: Duration,
    pub(crate) responder: Arc<Responder>,
}

impl IncomingQuery {
    /// Sends this node's response.
    ///
    /// # Errors
    /// Returns an error if a response was already sent, the deadline has passed, or the response is
    /// too large (`spec/gossip.md` 4.5).
    pub fn respond(&self, payload: impl Into<Bytes>) -> Result<(), Error> {
        (self.responder)(payload.into())
    }
}

impl fmt::Debug for IncomingQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IncomingQuery")
            .field("ltime", &self.ltime)
            .field("id", &self.id)
            .field("name", &self.name)
            .finish()
    }
}
