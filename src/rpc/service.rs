//! The interface that a server implements to handle the RPC port.

use super::security::AnyStream;
use super::snapshot::{SnapshotReply, SnapshotRequest};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::AsyncRead;
use tribune_messages::requests::{IndexedCheckServiceNodes, ServiceRequest};
use tribune_raft::Raft;
use tribune_types::{Error, Index, Result};

/// Bytes of a snapshot archive that arrive or leave as a stream.
pub type Archive = Box<dyn AsyncRead + Send + Unpin>;

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The encoded reply.
    Reply(Bytes),
    /// The method returned an error; the stream stays usable.
    Failed(Error),
    /// There is no such method; the stream ends.
    Unknown,
    /// The request could not be decoded; the stream ends.
    Undecodable(String),
}

/// All instances of a service at an index.
#[derive(Clone, Debug, Default)]
pub struct HealthView {
    /// Index of the view.
    pub index: Index,
    /// The instances with their nodes and checks.
    pub instances: Arc<IndexedCheckServiceNodes>,
}

/// Handles the requests that arrive on the RPC port.
pub trait Service: Send + Sync + 'static {
    /// Serves one call. Dropping the future abandons it: the caller is gone.
    fn call<'a>(&'a self, method: &'a str, body: Bytes, from: SocketAddr) -> BoxFuture<'a, CallOutcome>;

    /// Serves one snapshot exchange. For a restore `archive` yields the archive up to its end; a
    /// save must not read it.
    ///
    /// # Errors
    /// An error is sent to the client in the response.
    fn snapshot<'a>(
        &'a self,
        request: SnapshotRequest,
        archive: Archive,
        from: SocketAddr,
    ) -> BoxFuture<'a, Result<SnapshotReply>>;

    /// Returns the Raft instance that handles messages from other servers, or `None` if it is not
    /// running.
    fn raft(&self) -> Option<Raft>;

    /// Serves a WAN gossip connection that came through a mesh gateway: length-prefixed packets, or
    /// one stream.
    fn gossip(&self, stream: AnyStream, from: SocketAddr, packets: bool) -> BoxFuture<'_, ()> {
        let _ = (stream, from, packets);
        Box::pin(std::future::ready(()))
    }

    /// Called when another server opens a Raft link and announces its address, which gossip may not
    /// know yet.
    fn on_server_connected(&self, id: &str, address: SocketAddr) {
        let _ = (id, address);
    }

    /// Decides whether to admit a new event stream subscription.
    ///
    /// # Errors
    /// Returns an error if the server is overloaded.
    fn admit_subscription(&self, from: SocketAddr) -> Result<()> {
        let _ = from;
        Ok(())
    }

    /// Reads the health of one service for an event stream, like `Health.ServiceNodes` on local
    /// state. Blocks while the request's `min_query_index` is nonzero and the view's index does not
    /// exceed it.
    ///
    /// # Errors
    /// Returns an error if the query fails or is denied.
    fn health<'a>(&'a self, request: ServiceRequest) -> BoxFuture<'a, Result<HealthView>>;
}
