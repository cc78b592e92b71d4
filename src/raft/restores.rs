//! Stores and transfers the archives of `snapshot restore`.
//!
//! The log only carries an archive's hash. The bytes travel on separate connections, so that they
//! do not delay heartbeats or writes, and stay in `raft/restores` while an entry may need them.
//!
//! A restore is proposed once a majority has the archive on disk. A server that reaches the entry
//! without the archive (because it was down or is new) fetches it from its peers. If they have all
//! purged the entry by then, they send a snapshot that includes its effect.

use super::archive::{Sha256, hex};
use super::engine::term_of;
use super::error::RaftError;
use super::log::disk::create_dir;
use super::snapshots::{ArchiveBytes, Receiving, list, remove_unfinished};
use super::{MetricsReceiver, Peer, Transport};
use bytes::{BufMut, Bytes};
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::watch;
use uuid::Uuid;

/// File extension of a complete archive.
const EXTENSION: &str = "archive";
/// Size of each write in bytes. Must divide [`SYNC_EVERY`].
const CHUNK: usize = 1 << 20;
/// Bytes between syncs. Syncing a gigabyte in one call would stall the log's syncs.
const SYNC_EVERY: u64 = 16 << 20;
/// Idle timeout while receiving an archive.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay before retrying to fetch or distribute an archive.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Identifies an archive in a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ArchiveId {
    /// SHA-256 of its bytes.
    pub hash: [u8; 32],
    /// Its size in bytes.
    pub size: u64,
}

impl ArchiveId {
    /// Encoded size in bytes: the hash, then the size.
    pub const LEN: usize = 40;

    /// Encodes the ID as the body of a log entry.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(Self::LEN);
        out.put_slice(&self.hash);
        out.put_u64(self.size);
        out.into()
    }

    /// Decodes the result of [`ArchiveId::encode`].
    pub fn decode(bytes: &[u8]) -> Option<ArchiveId> {
        let bytes: &[u8; Self::LEN] = bytes.try_into().ok()?;
        let (hash, size) = bytes.split_at(32);
        Some(ArchiveId { hash: hash.try_into().ok()?, size: u64::from_be_bytes(size.try_into().ok()?) })
    }
}

/// A locally stored archive, and the entries that may need it.
pub(crate) struct HeldArchive {
    location: ArchiveBytes,
    /// The term whose leader may still append an entry for this archive, or 0 once the entry was
    /// applied.
    term: u64,
    /// Last entry that is known to refer to it; 0 for none.
    entry: u64,
}

/// The archives that a server has stored.
pub(crate) type HeldArchives = Arc<Mutex<HashMap<ArchiveId, HeldArchive>>>;

/// The handles needed to fetch archives from peers.
pub(crate) struct PeerAccess {
    pub transport: Arc<dyn Transport>,
    pub metrics: MetricsReceiver,
    pub id: Uuid,
    pub stop: watch::Receiver<bool>,
}

impl PeerAccess {
    /// Returns all other servers in the current configuration, leader first.
    fn peers(&self) -> Vec<Peer> {
        let metrics = self.metrics.borrow_watched();
        let others = metrics.membership_config.nodes().filter(|(id, _)| **id != self.id);
        let mut peers: Vec<(bool, Peer)> = others
            .map(|(id, node)| {
                let peer = Peer { id: id.to_string(), address: node.address.clone(), voter: true };
                (metrics.current_leader != Some(*id), peer)
            })
            .collect();
        peers.sort_by_key(|(follows, _)| *follows);
        peers.into_iter().map(|(_, peer)| peer).collect()
    }
}

/// The data with which a restore entry can be applied.
pub(crate) enum Obtained {
    /// The entry's archive.
    Archive(ArchiveBytes),
    /// A snapshot of a later state. Its file is deleted on drop.
    Newer(ReceivedArchive),
}

/// The restore archives stored on this server.
pub(crate) struct Restores {
    dir: Option<PathBuf>,
    held: HeldArchives,
    /// Serializes archive downloads.
    fetching: tokio::sync::Mutex<()>,
    peer_access: OnceLock<PeerAccess>,
}

/// A received archive that is still in a temporary file.
pub(crate) struct ReceivedArchive {
    pub id: ArchiveId,
    pub received: Receiving,
}

/// Reads [`CHUNK`] bytes, or fewer at the end of the archive.
async fn read_chunk(archive: &mut (dyn AsyncRead + Send + Unpin)) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::with_capacity(CHUNK);
    let mut rest = archive.take(CHUNK as u64);
    while rest.limit() > 0 {
        let read = tokio::time::timeout(IDLE_TIMEOUT, rest.read_buf(&mut chunk));
        if read.await.map_err(|_| ErrorKind::TimedOut)?? == 0 {
            break;
        }
    }
    Ok(chunk)
}

impl Restores {
    /// Stores archives in `dir`, and removes those that were still being received when the server
    /// stopped.
    pub fn open(dir: PathBuf) -> Result<Restores, RaftError> {
        create_dir(&dir)?;
        remove_unfinished(&dir)?;
        let mut held = HashMap::new();
        for path in list(&dir, EXTENSION)? {
            let stem = path.file_stem().and_then(|stem| stem.to_str());
            if let Some((id, term, entry)) = stem.and_then(parse_name) {
                held.insert(id, HeldArchive { location: ArchiveBytes::File(path), term, entry });
            }
        }
        Ok(Restores { dir: Some(dir), ..Restores::in_memory(Arc::new(Mutex::new(held))) })
    }

    /// Stores archives in `held`, which may have some from an earlier run.
    pub fn in_memory(held: HeldArchives) -> Restores {
        Restores { dir: None, held, fetching: tokio::sync::Mutex::default(), peer_access: OnceLock::new() }
    }

    /// Provides access to the peers once Raft is running.
    pub fn connect(&self, peer_access: PeerAccess) {
        let _ = self.peer_access.set(peer_access);
    }

    /// Returns whether the archive is stored locally.
    pub fn has(&self, id: &ArchiveId) -> bool {
        self.held.lock().contains_key(id)
    }

    /// Returns the archive if it is stored locally.
    pub fn get(&self, id: &ArchiveId) -> Option<ArchiveBytes> {
        self.held.lock().get(id).map(|held| held.location.clone())
    }

    /// Receives an archive to its end and writes it to disk, one chunk at a time.
    pub async fn receive(&self, archive: &mut (dyn AsyncRead + Send + Unpin)) -> io::Result<ReceivedArchive> {
        let mut received = Receiving::new(self.dir.as_deref(), "received")?;
        let (mut sum, mut size) = (Sha256::default(), 0);
        loop {
            let chunk = read_chunk(archive).await?;
            if chunk.is_empty() {
                return Ok(ReceivedArchive { id: ArchiveId { hash: sum.finish(), size }, received });
            }
            size += chunk.len() as u64;
            let storing = tribune_env::spawn_blocking(move || {
                sum.update(&chunk);
                received.write_all(&chunk)?;
                if size % SYNC_EVERY == 0 {
                    received.sync()?;
                }
                io::Result::Ok((sum, received))
            });
            (sum, received) = storing.await.map_err(io::Error::other)??;
        }
    }

    /// Durably stores an archive for a future entry of `term`, or for the entry at index `entry` (0
    /// for none). Does blocking I/O.
    pub fn persist(&self, incoming: ReceivedArchive, term: u64, entry: u64) -> io::Result<ArchiveId> {
        let ReceivedArchive { id, received } = incoming;
        let location = received.persist_as(&name(&id, term, entry))?;
        let before = self.held.lock().insert(id, HeldArchive { location, term, entry });
        if let Some(before) = before {
            self.change(&id, |held| held.entry = held.entry.max(before.entry));
            remove(&before.location, self.get(&id).as_ref());
        }
        Ok(id)
    }

    /// Updates an archive's term and entry, and renames its file to match.
    fn change(&self, id: &ArchiveId, change: impl FnOnce(&mut HeldArchive)) {
        let mut all = self.held.lock();
        let Some(held) = all.get_mut(id) else { return };
        change(held);
        let ArchiveBytes::File(path) = &held.location else { return };
        let renamed = path.with_file_name(name(id, held.term, held.entry));
        match fs::rename(path, &renamed) {
            Ok(()) => held.location = ArchiveBytes::File(renamed),
            Err(error) => {
                tracing::warn!(
                    target: "agent.server.raft",
                    path = %path.display(),
                    %error,
                    "failed to rename a restore archive",
                )
            }
        }
    }

    /// Fetches an archive from the leader `from` and stores it for an entry that the leader is
    /// about to append in `term`.
    pub async fn hold(self: &Arc<Self>, id: ArchiveId, term: u64, from: &Peer) -> io::Result<()> {
        let _one_at_a_time = self.fetching.lock().await;
        if self.has(&id) {
            self.change(&id, |held| held.term = held.term.max(term));
            return Ok(());
        }
        let peer_access = self.peer_access.get().ok_or_else(|| io::Error::other("raft is starting"))?;
        match self.fetch(peer_access, from, &id, u64::MAX).await? {
            Fetched::Archive(incoming) => {
                let restores = self.clone();
                tribune_env::spawn_blocking(move || restores.persist(incoming, term, 0))
                    .await
                    .map_err(io::Error::other)??;
                Ok(())
            }
            Fetched::Newer(_) => Err(io::Error::other("received a snapshot instead of an archive")),
        }
    }

    async fn fetch(&self, peer_access: &PeerAccess, from: &Peer, id: &ArchiveId, entry: u64) -> io::Result<Fetched> {
        let (response, mut archive) =
            peer_access.transport.fetch_archive(from, encode_fetch_request(id, entry)).await?;
        let newer = match response.first() {
            Some(&ARCHIVE_FOLLOWS) => false,
            Some(&SNAPSHOT_FOLLOWS) => true,
            _ => {
                return Err(io::Error::new(
                    ErrorKind::NotFound,
                    format!("server {} does not have the archive", from.id),
                ));
            }
        };
        let incoming = self.receive(&mut archive).await?;
        match newer {
            true => Ok(Fetched::Newer(incoming)),
            false if incoming.id == *id => Ok(Fetched::Archive(incoming)),
            false => Err(io::Error::new(ErrorKind::InvalidData, format!("server {} sent the wrong archive", from.id))),
        }
    }

    /// Returns the archive or newer snapshot for a committed entry, retrying the peers indefinitely
    /// if it is not stored locally.
    ///
    /// # Errors
    /// Returns an error if the server is stopping.
    pub async fn obtain(self: &Arc<Self>, id: ArchiveId, entry: u64) -> io::Result<Obtained> {
        let mut logged = false;
        loop {
            if let Some(location) = self.get(&id) {
                self.change(&id, |held| (held.term, held.entry) = (0, held.entry.max(entry)));
                return Ok(Obtained::Archive(self.get(&id).unwrap_or(location)));
            }
            if let Some(peer_access) = self.peer_access.get() {
                let _one_at_a_time = self.fetching.lock().await;
                let peers = if self.has(&id) { Vec::new() } else { peer_access.peers() };
                for peer in peers {
                    let mut stop = peer_access.stop.clone();
                    let fetched = tokio::select! {
                        fetched = self.fetch(peer_access, &peer, &id, entry) => fetched,
                        _ = stop.wait_for(|stop| *stop) => return Err(io::Error::other("raft is stopping")),
                    };
                    let stored = match fetched {
                        Ok(Fetched::Archive(incoming)) => {
                            let restores = self.clone();
                            let persisting = tribune_env::spawn_blocking(move || restores.persist(incoming, 0, entry));
                            persisting.await.map_err(io::Error::other)?
                        }
                        Ok(Fetched::Newer(incoming)) => return Ok(Obtained::Newer(incoming)),
                        Err(error) => Err(error),
                    };
                    match stored {
                        Ok(_) => break,
                        Err(error) if !std::mem::replace(&mut logged, true) => {
                            tracing::warn!(
                                target: "agent.server.raft",
                                %entry,
                                server = %peer.id,
                                %error,
                                "failed to fetch a missing restore archive, retrying",
                            )
                        }
                        Err(_) => {}
                    }
                }
                if self.has(&id) {
                    continue;
                }
                if *peer_access.stop.borrow() {
                    return Err(io::Error::other("raft is stopping"));
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Verifies the local archive's hash. A corrupt archive is removed so that it is fetched again.
    /// Does blocking I/O.
    pub fn check(&self, id: &ArchiveId) -> io::Result<bool> {
        let Some(location) = self.get(id) else { return Ok(false) };
        let (mut file, mut sum, mut buffer) = (location.open()?, Sha256::default(), vec![0; CHUNK]);
        loop {
            match file.read(&mut buffer)? {
                0 => break,
                read => sum.update(&buffer[..read]),
            }
        }
        let intact = sum.finish() == id.hash;
        if !intact {
            tracing::error!(
                target: "agent.server.raft",
                "restore archive is corrupt, fetching it again: {location:?}",
            );
            self.held.lock().remove(id);
            remove(&location, None);
        }
        Ok(intact)
    }

    /// Removes an archive unless an entry refers to it.
    pub fn discard(&self, id: &ArchiveId) {
        let mut held = self.held.lock();
        if held.get(id).is_some_and(|held| held.entry == 0)
            && let Some(held) = held.remove(id)
        {
            remove(&held.location, None);
        }
    }

    /// Removes archives whose entries precede `first`, the start of the log, and those from terms
    /// before `applied` that never got an entry.
    pub fn release(&self, first: u64, applied: Option<super::LogId>) {
        let applied = applied.as_ref().map_or(0, term_of);
        self.held.lock().retain(|_, held| {
            let needed = held.term >= applied.max(1) || (held.entry > 0 && held.entry >= first);
            if !needed {
                remove(&held.location, None);
            }
            needed
        });
    }
}

enum Fetched {
    Archive(ReceivedArchive),
    Newer(ReceivedArchive),
}

/// Response to [`encode_fetch_request`]: the archive is not available.
pub(crate) const NOT_AVAILABLE: u8 = 0;
/// Response: the archive follows.
pub(crate) const ARCHIVE_FOLLOWS: u8 = 1;
/// Response: a snapshot that includes the entry's effect follows.
pub(crate) const SNAPSHOT_FOLLOWS: u8 = 2;

/// The response to a server of another cluster.
pub(crate) const REJECTED: u8 = 3;

/// Length of the result of [`encode_fetch_request`].
pub(crate) const FETCH_REQUEST_LEN: usize = ArchiveId::LEN + 8;

/// Encodes the request for an entry's archive: the archive ID, then the entry index as a u64.
fn encode_fetch_request(id: &ArchiveId, entry: u64) -> Bytes {
    let mut out = id.encode().to_vec();
    out.put_u64(entry);
    out.into()
}

/// Decodes the result of [`encode_fetch_request`].
pub(crate) fn decode_fetch_request(bytes: &[u8]) -> Option<(ArchiveId, u64)> {
    let (id, entry) = bytes.split_at_checked(ArchiveId::LEN)?;
    Some((ArchiveId::decode(id)?, u64::from_be_bytes(entry.try_into().ok()?)))
}

/// Removes an archive unless `other` is the same file.
fn remove(location: &ArchiveBytes, other: Option<&ArchiveBytes>) {
    let ArchiveBytes::File(path) = location else { return };
    if let Some(ArchiveBytes::File(other)) = other
        && other == path
    {
        return;
    }
    if let Err(error) = fs::remove_file(path)
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(target: "agent.server.raft", path = %path.display(), %error, "failed to remove an old restore archive");
    }
}

/// Returns the file name `<hash>-<size>-<term>-<entry>.archive`.
fn name(id: &ArchiveId, term: u64, entry: u64) -> String {
    format!("{}-{}-{term}-{entry}.{EXTENSION}", hex(&id.hash), id.size)
}

fn parse_name(stem: &str) -> Option<(ArchiveId, u64, u64)> {
    let mut parts = stem.split('-');
    let text = parts.next().filter(|text| text.len() == 64 && text.is_ascii())?;
    let mut hash = [0; 32];
    for (at, byte) in hash.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * at..2 * at + 2], 16).ok()?;
    }
    let mut number = || parts.next()?.parse().ok();
    let (size, term, entry) = (number()?, number()?, number()?);
    Some((ArchiveId { hash, size }, term, entry))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::log_id;

    async fn store_archive(restores: &Restores, bytes: &[u8], term: u64) -> ArchiveId {
        let incoming = restores.receive(&mut &bytes[..]).await.unwrap();
        restores.persist(incoming, term, 0).unwrap()
    }

    #[tokio::test]
    async fn archives_stay_for_as_long_as_an_entry_may_need_them() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Arc::new(Restores::open(dir.path().to_owned()).unwrap());
        let restores = open();
        let (first, second) =
            (store_archive(&restores, b"first", 3).await, store_archive(&restores, b"second", 3).await);
        restores.release(100, Some(log_id(3, 200)));
        assert!(restores.has(&first) && restores.has(&second), "the leader of the term may still write the entries");
        assert!(matches!(restores.obtain(first, 150).await.unwrap(), Obtained::Archive(_)));
        drop(restores);

        let restores = open();
        restores.release(150, Some(log_id(4, 200)));
        assert!(restores.has(&first), "its entry is in the log");
        assert!(!restores.has(&second), "no leader can write its entry anymore");
        restores.release(151, Some(log_id(4, 200)));
        assert!(!restores.has(&first));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn corrupt_archive_is_detected_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        let restores = Restores::open(dir.path().to_owned()).unwrap();
        let id = store_archive(&restores, b"whole", 1).await;
        assert!(restores.check(&id).unwrap());
        let Some(ArchiveBytes::File(path)) = restores.get(&id) else { panic!("it is in a file") };
        fs::write(path, b"whale").unwrap();
        assert!(!restores.check(&id).unwrap() && !restores.has(&id));
    }

    #[test]
    fn archive_ids_round_trip() {
        let id = ArchiveId { hash: [0xa5; 32], size: 1 << 33 };
        assert_eq!(ArchiveId::decode(&id.encode()), Some(id));
        assert_eq!(ArchiveId::decode(&id.encode()[1..]), None);
        assert_eq!(decode_fetch_request(&encode_fetch_request(&id, 7)), Some((id, 7)));
        assert_eq!(parse_name(name(&id, 3, 9).strip_suffix(".archive").unwrap()), Some((id, 3, 9)));
        assert_eq!(parse_name("something-else"), None);
    }
}
