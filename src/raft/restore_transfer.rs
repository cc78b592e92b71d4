//! The leader's side of `snapshot restore`: distributes the archive to the other servers, and
//! proposes its ID once a majority has it on disk.

use super::codec::{Request, Response};
use super::engine::{Proposal, ProposalKind};
use super::restores::{ArchiveId, RETRY_INTERVAL, ReceivedArchive};
use super::version::archive_version;
use super::{LEADERSHIP_LOST, Peer, Raft, archive, background};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use tokio::io::AsyncRead;
use tribune_state::Outcome;
use tribune_types::Error;

/// Number of failed attempts after which a server is given up.
const MAX_ATTEMPTS: u32 = 3;

const RESTORE_ERROR: &str = "Raft error when restoring snapshot: ";

impl Raft {
    /// Verifies an archive and replaces the cluster's state with it (`spec/snapshot.md` 5). The
    /// restore is durable on a majority when this returns. The caller must rerun its leader tasks.
    ///
    /// The archive's ID goes through the log, so the restore is ordered like any write and every
    /// server applies the same bytes at the same index.
    ///
    /// # Errors
    /// Returns an error, leaving the state unchanged, if the archive is invalid, this server is not
    /// the leader, or no majority could store the archive.
    pub async fn restore_snapshot(&self, mut archive: impl AsyncRead + Send + Unpin) -> Result<(), Error> {
        let failed = |error: std::io::Error| Error::new(format!("failed to store snapshot: {error}"));
        let incoming = self.0.restores.receive(&mut archive).await.map_err(failed)?;
        let (incoming, version) = verify_archive(incoming).await?;
        let _one_at_a_time = self.0.restoring.lock().await;
        if !self.metrics(|metrics| metrics.state == ServerState::Leader) {
            return Err(Error::no_leader());
        }
        self.check_archive_version(version).map_err(|error| error.prefixed(RESTORE_ERROR))?;
        let (term, restores) = (self.term(), self.0.restores.clone());
        let stored = tribune_env::spawn_blocking(move || restores.persist(incoming, term, 0));
        let id = stored.await.map_err(|error| Error::new(error.to_string()))?.map_err(failed)?;
        if let Err(error) = self.distribute(id, term).await {
            self.0.restores.discard(&id);
            return Err(error);
        }
        match self.write(Proposal::encoded(ProposalKind::Archive, id.encode())).await? {
            Outcome::Error(error) => Err(error.prefixed(RESTORE_ERROR)),
            _ => {
                // The restore is complete. Take a snapshot so that the archive can be deleted
                // sooner.
                let inner = self.0.clone();
                tokio::spawn(async move { background::snapshot_and_purge(&inner).await });
                Ok(())
            }
        }
    }

    /// Waits until a majority of the voters has stored the archive. The rest fetch it on their own.
    async fn distribute(&self, archive: ArchiveId, term: u64) -> Result<(), Error> {
        let (_, peers) = self.configuration();
        let (local, others): (Vec<Peer>, Vec<Peer>) =
            peers.into_iter().filter(|peer| peer.voter).partition(|peer| peer.id == self.id());
        let mut missing = ((local.len() + others.len()) / 2 + 1).saturating_sub(local.len());
        let request = Request::Hold { term, leader: self.0.id, archive }.encode();
        let mut requests: FuturesUnordered<_> =
            others.iter().map(|peer| self.request_hold(peer, request.clone())).collect();
        let mut errors = Vec::new();
        while missing > 0 {
            tokio::select! {
                response = requests.next() => match response {
                    Some(Ok(())) => missing -= 1,
                    Some(Err(reason)) => errors.push(reason),
                    None => {
                        let message = format!("no majority of the servers could store the archive: {}", errors.join("; "));
                        return Err(Error::new(message).prefixed(RESTORE_ERROR));
                    }
                },
                () = self.deposed() => return Err(Error::new(LEADERSHIP_LOST)),
            }
        }
        Ok(())
    }

    /// Requests that a server fetch the archive from this one. Retries indefinitely while it is
    /// unreachable.
    async fn request_hold(&self, peer: &Peer, request: Bytes) -> Result<(), String> {
        let mut failures = 0;
        loop {
            if let Ok(response) = self.0.transport.call(peer, request.clone()).await {
                let reason = match Response::decode(response) {
                    Ok(Response::Holds) => return Ok(()),
                    Ok(Response::Failed(message)) => message,
                    Ok(_) => "unexpected response type".to_owned(),
                    Err(error) => error.to_string(),
                };
                failures += 1;
                if failures == MAX_ATTEMPTS {
                    return Err(format!("server {}: {reason}", peer.id));
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Verifies the archive's checksums and returns it with its cluster version.
async fn verify_archive(incoming: ReceivedArchive) -> Result<(ReceivedArchive, Option<u32>), Error> {
    let verifying = tribune_env::spawn_blocking(move || match incoming.received.open().map(archive::verify) {
        Ok(Ok(_)) => {
            let version = incoming.received.open().ok().and_then(archive_version);
            Ok((incoming, version))
        }
        Ok(Err(error @ (archive::ArchiveError::Version(_) | archive::ArchiveError::Size { .. }))) => {
            Err(Error::new(error.to_string()).prefixed(RESTORE_ERROR))
        }
        Ok(Err(error)) => Err(Error::new(error.to_string())),
        Err(error) => Err(Error::new(error.to_string())),
    });
    verifying.await.map_err(|error| Error::new(error.to_string()))?
}
