//! Handles incoming Raft RPCs from other servers.

use super::codec::{Reader, Request, Response, get_vote};
use super::identity::{Claim, Stamp};
use super::restores::{self, ARCHIVE_FOLLOWS, FETCH_REQUEST_LEN, NOT_AVAILABLE, REJECTED, SNAPSHOT_FOLLOWS};
use super::snapshots::{Position, StoredSnapshot};
use super::{Peer, Raft};
use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::raft::AppendEntriesResponse;
use std::fs::File;
use std::io::Write;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::Instant;
use tribune_types::Error;

impl Raft {
    /// Serves a request of another server's [`super::Transport::call`].
    pub fn handle(&self, request: Bytes) -> BoxFuture<'_, Bytes> {
        Box::pin(async move {
            let mut from = Reader(request);
            let result = match from.stamp().and_then(|stamp| Ok((stamp, Request::decode(from.0)?))) {
                Ok((stamp, request)) => self.dispatch(stamp, request).await,
                Err(error) => Err(error.to_string()),
            };
            result.unwrap_or_else(Response::Failed).encode()
        })
    }

    async fn dispatch(&self, stamp: Option<Stamp>, request: Request) -> Result<Response, String> {
        let engine = &self.0.engine;
        let lock = match request {
            // These two come from outside the cluster, and only affect a server without a log.
            Request::Reserve | Request::Admit { .. } => None,
            _ => match self.authorize(stamp, Claim::from_request(&request)).await {
                Ok(lock) => lock,
                Err(rejection) => return Ok(rejection),
            },
        };
        Ok(match request {
            Request::Probe => self.member_status(),
            Request::Reserve => self.handle_reserve(stamp.ok_or("a reservation needs a sender")?.server),
            Request::Admit { nonce, cluster, fence } => self.handle_admit(nonce, cluster, fence).await,
            Request::Append(request) => {
                let response = engine.append_entries(request).await.map_err(|error| error.to_string())?;
                if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
                    self.record_leader_contact();
                    self.0.local.offer(stamp.and_then(|stamp| stamp.cluster));
                    self.note_log_progress();
                }
                match response {
                    AppendEntriesResponse::Success => Response::Appended,
                    AppendEntriesResponse::PartialSuccess(id) => Response::AppendedUpTo(id),
                    AppendEntriesResponse::Conflict => Response::Conflict,
                    AppendEntriesResponse::HigherVote(vote) => Response::HigherVote(vote),
                }
            }
            Request::Vote(request) => Response::Vote(engine.vote(request).await.map_err(|error| error.to_string())?),
            Request::PreVote(request) => {
                Response::Vote(engine.pre_vote(request).await.map_err(|error| error.to_string())?)
            }
            Request::Transfer(_) if self.0.local.is_behind_fence() => {
                Response::Failed("this server has not caught up since it was admitted".to_owned())
            }
            Request::Transfer(request) => {
                let response = engine.handle_transfer_leader(request).await.map_err(|error| error.to_string())?;
                response.map_err(|error| error.to_string())?;
                Response::Transferring
            }
            Request::Hold { term, leader, archive } => {
                drop(lock);
                let address = self.metrics(|metrics| {
                    metrics.membership_config.get_node(&leader).map(|node| node.address.clone()).unwrap_or_default()
                });
                let leader = Peer { id: leader.to_string(), address, voter: true };
                self.0.restores.hold(archive, term, &leader).await.map_err(|error| error.to_string())?;
                Response::Holds
            }
        })
    }

    /// Serves another server's [`super::Transport::fetch_archive`]. Returns the response and the
    /// archive that follows it.
    pub fn lend_archive(&self, mut request: Bytes) -> BoxFuture<'_, (Bytes, Option<File>)> {
        Box::pin(async move {
            let stamp = Reader(request.split_off(FETCH_REQUEST_LEN.min(request.len()))).stamp();
            if !stamp.is_ok_and(|stamp| stamp.is_none_or(|stamp| self.check_cluster(stamp).is_ok())) {
                return (Bytes::from_static(&[REJECTED]), None);
            }
            let raft = self.clone();
            let found = tribune_env::spawn_blocking(move || {
                let (id, entry) = restores::decode_fetch_request(&request)?;
                if let Some(archive) = raft.0.restores.get(&id) {
                    return Some((ARCHIVE_FOLLOWS, archive.file().ok()?));
                }
                let newest = raft.0.snapshots.newest()?;
                let at = Position::from_meta(&newest.meta).ok()?;
                (at.applied.index >= entry).then_some((SNAPSHOT_FOLLOWS, newest.file().ok()?))
            });
            match found.await.ok().flatten() {
                Some((response, archive)) => (Bytes::copy_from_slice(&[response]), Some(archive)),
                None => (Bytes::from_static(&[NOT_AVAILABLE]), None),
            }
        })
    }

    fn record_leader_contact(&self) {
        *self.0.leader_contact.lock() = Some(Instant::now());
        if self.0.leader_id.borrow().is_none() {
            self.0.leader_contacted.notify_one();
        }
    }

    /// Serves another server's [`super::Transport::send_snapshot`]: stores, verifies and installs
    /// the archive.
    pub async fn handle_snapshot(&self, header: Bytes, archive: impl AsyncRead + Unpin) -> Bytes {
        let result = match self.install(header, archive).await {
            Ok(response) => response,
            Err(error) => {
                tracing::error!(
                    target: "agent.server.raft",
                    %error,
                    "failed to install a raft snapshot from the leader",
                );
                Response::Failed(error.message)
            }
        };
        result.encode()
    }

    async fn install(&self, header: Bytes, mut archive: impl AsyncRead + Unpin) -> Result<Response, Error> {
        let mut header = Reader(header);
        let vote = get_vote(&mut header).map_err(|error| Error::new(error.to_string()))?;
        let stamp = header.stamp().map_err(|error| Error::new(error.to_string()))?;
        let claim = Claim::Leader { vote, committed: None };
        if let Err(rejection) = self.authorize(stamp, claim).await {
            return Ok(rejection);
        }
        let mut received = self.0.snapshots.receive(&vote.leader_id.term.to_string())?;
        let mut buffer = vec![0; 256 << 10];
        loop {
            let read = archive.read(&mut buffer).await?;
            if read == 0 {
                break;
            }
            received.write_all(&buffer[..read])?;
            self.record_leader_contact();
        }
        // An empty server may have been admitted to another cluster during the transfer.
        let _lock = match self.authorize(stamp, claim).await {
            Ok(lock) => lock,
            Err(rejection) => return Ok(rejection),
        };
        let snapshots = self.0.snapshots.clone();
        let stored: StoredSnapshot = tribune_env::spawn_blocking(move || snapshots.finish(received))
            .await
            .map_err(|error| Error::new(error.to_string()))??;
        let at = Position::from_meta(&stored.meta).map_err(Error::new)?;
        let snapshot = openraft::storage::Snapshot { meta: at.snapshot_meta(), snapshot: stored };
        let response = self.0.engine.install_full_snapshot(vote, snapshot).await;
        self.note_log_progress();
        Ok(Response::Snapshot(response.map_err(|error| Error::new(error.to_string()))?.vote))
    }
}
