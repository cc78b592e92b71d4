//! Archives that replace the state. The log carries the hash of one alone: its bytes travel on connections of their own, so that
//! neither heartbeats nor writes wait behind them, and lie in `raft/restores` for as long as an entry may need them.
//!
//! A restore is proposed when a majority has the archive on disk. Whoever comes to its entry without it (a server that was away,
//! or is new) fetches it from the others; when the log of all of them begins behind that entry by now, they give a snapshot
//! instead, which holds what the entry did.

use super::archive::{Sum, hex};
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

/// Ending of a complete archive.
const ENDING: &str = "archive";
/// Bytes written at once; a divisor of [`SYNC_EVERY`].
const CHUNK: usize = 1 << 20;
/// Bytes after which the disk is waited for: a gigabyte that is synced at once keeps the syncs of the log waiting.
const SYNC_EVERY: u64 = 16 << 20;
/// Longest pause in an archive that is being received.
const NO_PROGRESS: Duration = Duration::from_secs(30);
/// Pause before servers are asked again for an archive, or to take one.
pub(crate) const AGAIN: Duration = Duration::from_millis(500);

/// What the log says of an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ArchiveId {
    /// SHA-256 of its bytes.
    pub hash: [u8; 32],
    /// Number of its bytes.
    pub size: u64,
}

impl ArchiveId {
    /// Bytes of the encoding: the hash, then the size.
    pub const LEN: usize = 40;

    /// The body of a log entry.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(Self::LEN);
        out.put_slice(&self.hash);
        out.put_u64(self.size);
        out.into()
    }

    /// Reads [`ArchiveId::encode`].
    pub fn decode(bytes: &[u8]) -> Option<ArchiveId> {
        let bytes: &[u8; Self::LEN] = bytes.try_into().ok()?;
        let (hash, size) = bytes.split_at(32);
        Some(ArchiveId { hash: hash.try_into().ok()?, size: u64::from_be_bytes(size.try_into().ok()?) })
    }
}

/// An archive that is here, and who may need it.
pub(crate) struct Held {
    place: ArchiveBytes,
    /// An entry that this term's leader has not written yet may refer to it; 0 when its entry was applied.
    term: u64,
    /// Last entry that is known to refer to it; 0 for none.
    entry: u64,
}

/// The archives that a server has stored.
pub(crate) type HeldArchives = Arc<Mutex<HashMap<ArchiveId, Held>>>;

/// The way to the other servers.
pub(crate) struct Others {
    pub transport: Arc<dyn Transport>,
    pub metrics: MetricsReceiver,
    pub id: Uuid,
    pub stop: watch::Receiver<bool>,
}

impl Others {
    /// All other servers of the present configuration, the leader first.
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

/// What an entry needs.
pub(crate) enum Obtained {
    /// Its archive.
    Archive(ArchiveBytes),
    /// A snapshot of a later state; its file is gone when this is dropped.
    Newer(Arrived),
}

/// The archives of restores on this server.
pub(crate) struct Restores {
    dir: Option<PathBuf>,
    held: HeldArchives,
    /// One archive is received at a time.
    fetching: tokio::sync::Mutex<()>,
    others: OnceLock<Others>,
}

/// An archive that has arrived and has no name yet.
pub(crate) struct Arrived {
    pub id: ArchiveId,
    pub received: Receiving,
}

/// Reads [`CHUNK`] bytes, or fewer at the end of the archive.
async fn read_chunk(archive: &mut (dyn AsyncRead + Send + Unpin)) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::with_capacity(CHUNK);
    let mut rest = archive.take(CHUNK as u64);
    while rest.limit() > 0 {
        let read = tokio::time::timeout(NO_PROGRESS, rest.read_buf(&mut chunk));
        if read.await.map_err(|_| ErrorKind::TimedOut)?? == 0 {
            break;
        }
    }
    Ok(chunk)
}

impl Restores {
    /// Stores archives in `dir`, and removes those that were being received when the server stopped.
    pub fn open(dir: PathBuf) -> Result<Restores, RaftError> {
        create_dir(&dir)?;
        remove_unfinished(&dir)?;
        let mut held = HashMap::new();
        for path in list(&dir, ENDING)? {
            let stem = path.file_stem().and_then(|stem| stem.to_str());
            if let Some((id, term, entry)) = stem.and_then(parse_name) {
                held.insert(id, Held { place: ArchiveBytes::File(path), term, entry });
            }
        }
        Ok(Restores { dir: Some(dir), ..Restores::in_memory(Arc::new(Mutex::new(held))) })
    }

    /// Stores archives in `held`, which may have some from an earlier run.
    pub fn in_memory(held: HeldArchives) -> Restores {
        Restores { dir: None, held, fetching: tokio::sync::Mutex::default(), others: OnceLock::new() }
    }

    /// Says how the others are reached, as soon as the consensus runs.
    pub fn connect(&self, others: Others) {
        let _ = self.others.set(others);
    }

    /// Whether the archive is here.
    pub fn has(&self, id: &ArchiveId) -> bool {
        self.held.lock().contains_key(id)
    }

    /// An archive that is here.
    pub fn get(&self, id: &ArchiveId) -> Option<ArchiveBytes> {
        self.held.lock().get(id).map(|held| held.place.clone())
    }

    /// Receives an archive to its end and writes it to disk, one chunk at a time.
    pub async fn receive(&self, archive: &mut (dyn AsyncRead + Send + Unpin)) -> io::Result<Arrived> {
        let mut received = Receiving::new(self.dir.as_deref(), "received")?;
        let (mut sum, mut size) = (Sum::default(), 0);
        loop {
            let chunk = read_chunk(archive).await?;
            if chunk.is_empty() {
                return Ok(Arrived { id: ArchiveId { hash: sum.finish(), size }, received });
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

    /// Keeps an archive that an entry of this term will refer to, or that this entry refers to; 0 for none. On disk when it
    /// returns. Blocks.
    pub fn keep(&self, arrived: Arrived, term: u64, entry: u64) -> io::Result<ArchiveId> {
        let Arrived { id, received } = arrived;
        let place = received.keep_as(&name(&id, term, entry))?;
        let before = self.held.lock().insert(id, Held { place, term, entry });
        if let Some(before) = before {
            self.change(&id, |held| held.entry = held.entry.max(before.entry));
            remove(&before.place, self.get(&id).as_ref());
        }
        Ok(id)
    }

    /// Changes who may need an archive, in its name too.
    fn change(&self, id: &ArchiveId, change: impl FnOnce(&mut Held)) {
        let mut all = self.held.lock();
        let Some(held) = all.get_mut(id) else { return };
        change(held);
        let ArchiveBytes::File(path) = &held.place else { return };
        let renamed = path.with_file_name(name(id, held.term, held.entry));
        match fs::rename(path, &renamed) {
            Ok(()) => held.place = ArchiveBytes::File(renamed),
            Err(error) => {
                tracing::warn!(
                    target: "agent.server.raft",
                    path = %path.display(),
                    %error,
                    "an archive cannot be renamed",
                )
            }
        }
    }

    /// Has the archive on disk for an entry of this term, from the server that is about to write it.
    pub async fn hold(self: &Arc<Self>, id: ArchiveId, term: u64, from: &Peer) -> io::Result<()> {
        let _one_at_a_time = self.fetching.lock().await;
        if self.has(&id) {
            self.change(&id, |held| held.term = held.term.max(term));
            return Ok(());
        }
        let others = self.others.get().ok_or_else(|| io::Error::other("raft is starting"))?;
        match self.fetch(others, from, &id, u64::MAX).await? {
            Fetched::Archive(arrived) => {
                let restores = self.clone();
                tribune_env::spawn_blocking(move || restores.keep(arrived, term, 0))
                    .await
                    .map_err(io::Error::other)??;
                Ok(())
            }
            Fetched::Newer(_) => Err(io::Error::other("a snapshot came instead of an archive")),
        }
    }

    async fn fetch(&self, others: &Others, from: &Peer, id: &ArchiveId, entry: u64) -> io::Result<Fetched> {
        let (answer, mut archive) = others.transport.fetch_archive(from, encode_wanted(id, entry)).await?;
        let newer = match answer.first() {
            Some(&THE_ARCHIVE) => false,
            Some(&NEWER) => true,
            _ => return Err(io::Error::new(ErrorKind::NotFound, format!("server {} does not have it", from.id))),
        };
        let arrived = self.receive(&mut archive).await?;
        match newer {
            true => Ok(Fetched::Newer(arrived)),
            false if arrived.id == *id => Ok(Fetched::Archive(arrived)),
            false => Err(io::Error::new(ErrorKind::InvalidData, format!("server {} sent another archive", from.id))),
        }
    }

    /// What a committed entry needs: the archive, from here or from the others, however long that takes.
    ///
    /// # Errors
    /// The server stops.
    pub async fn obtain(self: &Arc<Self>, id: ArchiveId, entry: u64) -> io::Result<Obtained> {
        let mut told = false;
        loop {
            if let Some(place) = self.get(&id) {
                self.change(&id, |held| (held.term, held.entry) = (0, held.entry.max(entry)));
                return Ok(Obtained::Archive(self.get(&id).unwrap_or(place)));
            }
            if let Some(others) = self.others.get() {
                let _one_at_a_time = self.fetching.lock().await;
                let peers = if self.has(&id) { Vec::new() } else { others.peers() };
                for peer in peers {
                    let mut stop = others.stop.clone();
                    let fetched = tokio::select! {
                        fetched = self.fetch(others, &peer, &id, entry) => fetched,
                        _ = stop.wait_for(|stop| *stop) => return Err(io::Error::other("raft stops")),
                    };
                    let kept = match fetched {
                        Ok(Fetched::Archive(arrived)) => {
                            let restores = self.clone();
                            let keeping = tribune_env::spawn_blocking(move || restores.keep(arrived, 0, entry));
                            keeping.await.map_err(io::Error::other)?
                        }
                        Ok(Fetched::Newer(arrived)) => return Ok(Obtained::Newer(arrived)),
                        Err(error) => Err(error),
                    };
                    match kept {
                        Ok(_) => break,
                        Err(error) if !std::mem::replace(&mut told, true) => {
                            tracing::warn!(
                                target: "agent.server.raft",
                                %entry,
                                server = %peer.id,
                                %error,
                                "the archive of a restore is not here and is asked for until it comes",
                            )
                        }
                        Err(_) => {}
                    }
                }
                if self.has(&id) {
                    continue;
                }
                if *others.stop.borrow() {
                    return Err(io::Error::other("raft stops"));
                }
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Whether the archive here is what it was; a damaged one is removed, so that it is fetched anew. Blocks.
    pub fn check(&self, id: &ArchiveId) -> io::Result<bool> {
        let Some(place) = self.get(id) else { return Ok(false) };
        let (mut file, mut sum, mut buffer) = (place.open()?, Sum::default(), vec![0; CHUNK]);
        loop {
            match file.read(&mut buffer)? {
                0 => break,
                read => sum.update(&buffer[..read]),
            }
        }
        let whole = sum.finish() == id.hash;
        if !whole {
            tracing::error!(
                target: "agent.server.raft",
                "the archive of a restore is damaged, it is fetched anew: {place:?}",
            );
            self.held.lock().remove(id);
            remove(&place, None);
        }
        Ok(whole)
    }

    /// Forgets an archive that no entry will refer to.
    pub fn forget(&self, id: &ArchiveId) {
        let mut held = self.held.lock();
        if held.get(id).is_some_and(|held| held.entry == 0)
            && let Some(held) = held.remove(id)
        {
            remove(&held.place, None);
        }
    }

    /// Removes archives whose entries have left the log, which begins at `first`, and those that no entry came for before the
    /// term in which `applied` was written.
    pub fn release(&self, first: u64, applied: Option<super::LogId>) {
        let applied = applied.as_ref().map_or(0, term_of);
        self.held.lock().retain(|_, held| {
            let needed = held.term >= applied.max(1) || (held.entry > 0 && held.entry >= first);
            if !needed {
                remove(&held.place, None);
            }
            needed
        });
    }
}

enum Fetched {
    Archive(Arrived),
    Newer(Arrived),
}

/// The answer to [`encode_wanted`]: not here.
pub(crate) const NOT_HERE: u8 = 0;
/// The answer: the archive follows.
pub(crate) const THE_ARCHIVE: u8 = 1;
/// The answer: a snapshot follows that holds the effect of the entry.
pub(crate) const NEWER: u8 = 2;

/// The response to a server of another cluster.
pub(crate) const REJECTED: u8 = 3;

/// Length of the result of [`encode_wanted`].
pub(crate) const WANTED_LEN: usize = ArchiveId::LEN + 8;

/// Asks for the archive of an entry: the archive's id, the entry u64.
fn encode_wanted(id: &ArchiveId, entry: u64) -> Bytes {
    let mut out = id.encode().to_vec();
    out.put_u64(entry);
    out.into()
}

/// Reads [`encode_wanted`].
pub(crate) fn decode_wanted(bytes: &[u8]) -> Option<(ArchiveId, u64)> {
    let (id, entry) = bytes.split_at_checked(ArchiveId::LEN)?;
    Some((ArchiveId::decode(id)?, u64::from_be_bytes(entry.try_into().ok()?)))
}

/// Removes an archive unless `other` is the same file.
fn remove(place: &ArchiveBytes, other: Option<&ArchiveBytes>) {
    let ArchiveBytes::File(path) = place else { return };
    if let Some(ArchiveBytes::File(other)) = other
        && other == path
    {
        return;
    }
    if let Err(error) = fs::remove_file(path)
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(target: "agent.server.raft", path = %path.display(), %error, "an old archive cannot be removed");
    }
}

/// `<hash>-<size>-<term>-<entry>.archive`.
fn name(id: &ArchiveId, term: u64, entry: u64) -> String {
    format!("{}-{}-{term}-{entry}.{ENDING}", hex(&id.hash), id.size)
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

    async fn kept(restores: &Restores, bytes: &[u8], term: u64) -> ArchiveId {
        let arrived = restores.receive(&mut &bytes[..]).await.unwrap();
        restores.keep(arrived, term, 0).unwrap()
    }

    #[tokio::test]
    async fn archives_stay_for_as_long_as_an_entry_may_need_them() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Arc::new(Restores::open(dir.path().to_owned()).unwrap());
        let restores = open();
        let (first, second) = (kept(&restores, b"first", 3).await, kept(&restores, b"second", 3).await);
        restores.release(100, Some(log_id(3, 200)));
        assert!(restores.has(&first) && restores.has(&second), "the leader of the term may still write the entries");
        assert!(matches!(restores.obtain(first, 150).await.unwrap(), Obtained::Archive(_)));
        drop(restores);

        let restores = open();
        restores.release(150, Some(log_id(4, 200)));
        assert!(restores.has(&first), "its entry is in the log");
        assert!(!restores.has(&second), "nobody can write its entry any more");
        restores.release(151, Some(log_id(4, 200)));
        assert!(!restores.has(&first));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn a_damaged_archive_is_noticed_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        let restores = Restores::open(dir.path().to_owned()).unwrap();
        let id = kept(&restores, b"whole", 1).await;
        assert!(restores.check(&id).unwrap());
        let Some(ArchiveBytes::File(path)) = restores.get(&id) else { panic!("it is in a file") };
        fs::write(path, b"whale").unwrap();
        assert!(!restores.check(&id).unwrap() && !restores.has(&id));
    }

    #[test]
    fn what_identifies_an_archive_comes_back_as_it_was() {
        let id = ArchiveId { hash: [0xa5; 32], size: 1 << 33 };
        assert_eq!(ArchiveId::decode(&id.encode()), Some(id));
        assert_eq!(ArchiveId::decode(&id.encode()[1..]), None);
        assert_eq!(decode_wanted(&encode_wanted(&id, 7)), Some((id, 7)));
        assert_eq!(parse_name(name(&id, 3, 9).strip_suffix(".archive").unwrap()), Some((id, 3, 9)));
        assert_eq!(parse_name("something-else"), None);
    }
}
