//! Adapts openraft's network traits to a [`Transport`] that carries plain bytes.

use super::Peer;
use super::codec::{self, Request, Response};
use super::engine::{ServerNode, TypeConfig, Vote};
use super::peers::{Fault, Peers};
use super::snapshots::StoredSnapshot;
use async_trait::async_trait;
use bytes::Bytes;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use std::fs::File;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncRead;
use uuid::Uuid;

/// Maximum bytes of entries in one message. A larger entry is sent alone.
const MESSAGE_BYTES: usize = 1 << 20;

/// Timeout for `AppendEntries`: a base value, plus an amount per MiB.
const APPEND_TIMEOUT: Duration = Duration::from_secs(10);
const APPEND_TIMEOUT_PER_MIB: Duration = Duration::from_secs(1);

/// Carries Raft messages to other servers. Servers are found by ID; the address is only the last
/// one recorded in the log.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Sends a request and returns the response from the peer's [`super::Raft::handle`].
    async fn call(&self, to: &Peer, request: Bytes) -> io::Result<Bytes>;

    /// Streams a snapshot and returns the response from the peer's
    /// [`super::Raft::handle_snapshot`].
    async fn send_snapshot(&self, to: &Peer, header: Bytes, archive: File) -> io::Result<Bytes>;

    /// Requests an archive and returns the response from the peer's [`super::Raft::lend_archive`],
    /// followed by the archive. Reading a truncated archive returns an error.
    async fn fetch_archive(&self, from: &Peer, request: Bytes) -> io::Result<(Bytes, LentArchive)>;
}

/// An archive being streamed from another server.
pub type LentArchive = Box<dyn AsyncRead + Send + Unpin>;

/// The transport of a standalone server. Every call fails.
pub(crate) struct NoTransport;

#[async_trait]
impl Transport for NoTransport {
    async fn call(&self, to: &Peer, _request: Bytes) -> io::Result<Bytes> {
        Err(io::Error::new(io::ErrorKind::NotConnected, format!("no transport to server {}", to.id)))
    }

    async fn send_snapshot(&self, to: &Peer, _header: Bytes, _archive: File) -> io::Result<Bytes> {
        Err(io::Error::new(io::ErrorKind::NotConnected, format!("no transport to server {}", to.id)))
    }

    async fn fetch_archive(&self, from: &Peer, _request: Bytes) -> io::Result<(Bytes, LentArchive)> {
        Err(io::Error::new(io::ErrorKind::NotConnected, format!("no transport to server {}", from.id)))
    }
}

/// Creates a [`Link`] for each peer.
pub(crate) struct Network(pub Arc<Peers>);

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: Uuid, node: &ServerNode) -> Link {
        let peer = Peer { id: target.to_string(), address: node.address.clone(), voter: true };
        Link { transport: self.0.clone(), peer }
    }
}

/// The openraft client for one peer.
pub(crate) struct Link {
    transport: Arc<Peers>,
    peer: Peer,
}

fn unreachable(message: impl ToString) -> Unreachable<TypeConfig> {
    Unreachable::from_string(message)
}

impl Link {
    async fn call(&self, request: Request, limit: Duration) -> Result<Response, Unreachable<TypeConfig>> {
        let reply = tokio::time::timeout(limit, self.transport.call(&self.peer, request.encode()))
            .await
            .map_err(|_| unreachable(format!("no response from server {} within {limit:?}", self.peer.id)))?
            .map_err(unreachable)?;
        match Response::decode(reply).map_err(unreachable)? {
            Response::Failed(message) => Err(unreachable(message)),
            response => Ok(response),
        }
    }

    fn unexpected_response(&self) -> RPCError<TypeConfig> {
        RPCError::Unreachable(unreachable(format!("unexpected response from server {}", self.peer.id)))
    }
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = StoredSnapshot;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut bytes = 0;
        let overflow_index = request.entries.iter().position(|entry| {
            bytes += codec::entry_size(entry);
            bytes > MESSAGE_BYTES
        });
        let cut = overflow_index.map(|fits| fits.max(1)).filter(|fits| *fits < request.entries.len());
        if let Some(cut) = cut {
            request.entries.truncate(cut);
        }
        let sent = request.entries.last().map(|entry| entry.log_id);
        // Heartbeats have a short timeout. A large entry needs longer, or it would time out and be
        // resent forever.
        let limit = match request.entries.iter().map(codec::entry_size).sum::<usize>() {
            0 => option.hard_ttl(),
            size => APPEND_TIMEOUT + APPEND_TIMEOUT_PER_MIB * (size >> 20) as u32,
        };
        let (id, term, previous) = (&self.peer.id, request.vote.leader_id.term, request.prev_log_id);
        let acknowledged = self.transport.acknowledged(id, term);
        let response = self.call(Request::Append(request), limit).await?;
        match response {
            Response::Appended => self.transport.acknowledge(id, term, sent.or(previous)),
            Response::AppendedUpTo(last) => self.transport.acknowledge(id, term, last),
            // openraft must not see this conflict, because it assumes that acknowledged entries are
            // never lost.
            Response::Conflict if acknowledged.is_some() && previous <= acknowledged => {
                self.transport.set_fault(id, Some(Fault::Reverted));
                return Err(unreachable(Fault::Reverted).into());
            }
            _ => {}
        }
        Ok(match response {
            Response::Appended if cut.is_some() => AppendEntriesResponse::PartialSuccess(sent),
            Response::Appended => AppendEntriesResponse::Success,
            Response::AppendedUpTo(id) => AppendEntriesResponse::PartialSuccess(id),
            Response::Conflict => AppendEntriesResponse::Conflict,
            Response::HigherVote(vote) => AppendEntriesResponse::HigherVote(vote),
            _ => return Err(self.unexpected_response()),
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.call(Request::Vote(request), option.hard_ttl()).await? {
            Response::Vote(vote) => Ok(vote),
            _ => Err(self.unexpected_response()),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.call(Request::PreVote(request), option.hard_ttl()).await? {
            Response::Vote(vote) => Ok(vote),
            _ => Err(self.unexpected_response()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, StoredSnapshot>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let archive = snapshot.snapshot.file().map_err(|error| StreamingError::Unreachable(unreachable(error)))?;
        let send = self.transport.send_snapshot(&self.peer, codec::encode_vote(&vote).into(), archive);
        let response = tokio::select! {
            response = send => response.map_err(|error| StreamingError::Unreachable(unreachable(error)))?,
            closed = cancel => return Err(closed.into()),
        };
        match Response::decode(response) {
            Ok(Response::Snapshot(peer_vote) | Response::HigherVote(peer_vote)) => {
                if peer_vote == vote {
                    self.transport.acknowledge(&self.peer.id, vote.leader_id.term, snapshot.meta.last_log_id);
                }
                Ok(SnapshotResponse::new(peer_vote))
            }
            Ok(Response::Failed(message)) => Err(StreamingError::Unreachable(unreachable(message))),
            Ok(_) => Err(StreamingError::Unreachable(unreachable("unexpected response type"))),
            Err(error) => Err(StreamingError::Unreachable(unreachable(error))),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.call(Request::Transfer(request), option.hard_ttl()).await? {
            Response::Transferring => Ok(Ok(())),
            _ => Err(self.unexpected_response()),
        }
    }
}
