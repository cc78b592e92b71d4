//! Raft's own snapshots: archives in `raft/snapshots`, the newest two, written under another name first.

use super::archive::{self, Configuration, LogPosition, Meta, Server, State};
use super::engine::{LogId, Membership, ServerNode, SnapshotMeta, StoredMembership, log_id, term_of};
use super::error::RaftError;
use super::log::disk::create_dir;
use super::log::sync;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use uuid::Uuid;

/// Snapshots that stay on disk.
const RETAINED: usize = 2;
/// Ending of a complete snapshot.
const ENDING: &str = "snap";
/// Ending of one that is being written or received.
const TEMPORARY: &str = "tmp";
/// What is added to a name when a file turned out to be damaged.
const DAMAGED: &str = "damaged";
/// Distance of the first index from the first position in the log: indexes begin at 1.
pub(crate) const FIRST_OFFSET: u64 = 1;

/// The state a snapshot is of.
#[derive(Clone, Debug)]
pub(crate) struct Position {
    /// Last applied entry.
    pub applied: LogId,
    /// How far indexes are ahead of positions in the log.
    pub offset: u64,
    /// Configuration at that entry.
    pub membership: StoredMembership,
}

impl Position {
    /// Index of the state.
    pub fn index(&self) -> u64 {
        self.applied.index + self.offset
    }

    /// The metadata of an archive of this state. Its size is known when it is written.
    pub fn to_meta(&self) -> Meta {
        let term = term_of(&self.applied);
        let millis = tribune_env::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
        let membership = self.membership.membership();
        let voters: BTreeSet<Uuid> = membership.voter_ids().collect();
        let servers: Vec<Server> = membership
            .nodes()
            .map(|(id, node)| Server {
                suffrage: if voters.contains(id) { 0 } else { 1 },
                id: id.to_string(),
                address: node.address.clone(),
            })
            .collect();
        let configured = *self.membership.log_id();
        let configuration_term = configured.as_ref().map_or(0, term_of);
        let sets = membership.get_joint_config();
        let joint = match sets.len() {
            0 | 1 => Vec::new(),
            _ => sets.iter().map(|set| set.iter().map(Uuid::to_string).collect()).collect(),
        };
        let usual = self.offset == FIRST_OFFSET && configuration_term == term && joint.is_empty();
        Meta {
            version: archive::meta::VERSION,
            id: format!("{term}-{}-{millis}", self.index()),
            index: self.index(),
            term,
            peers: Meta::encode_peers(&servers.iter().map(|server| server.address.as_str()).collect::<Vec<_>>()),
            configuration: Configuration { servers },
            configuration_index: configured.map_or(0, |id| id.index + self.offset),
            size: 0,
            log_position: (!usual).then_some(LogPosition { offset: self.offset, configuration_term, joint }),
        }
    }

    /// The position that [`Position::to_meta`] described.
    pub fn from_meta(meta: &Meta) -> Result<Position, String> {
        let place = meta.log_position.clone().unwrap_or(LogPosition {
            offset: FIRST_OFFSET,
            configuration_term: meta.term,
            joint: Vec::new(),
        });
        let below = |index: u64| index.checked_sub(place.offset).ok_or("index below the beginning of the log");
        let uuid = |id: &str| Uuid::parse_str(id).map_err(|_| format!("server id {id:?} is no UUID"));
        let mut nodes = BTreeMap::new();
        let mut voters = BTreeSet::new();
        for server in &meta.configuration.servers {
            let id = uuid(&server.id)?;
            nodes.insert(id, ServerNode { address: server.address.clone() });
            if server.suffrage == 0 {
                voters.insert(id);
            }
        }
        let mut sets = vec![voters];
        if !place.joint.is_empty() {
            sets = place
                .joint
                .iter()
                .map(|set| set.iter().map(|id| uuid(id)).collect())
                .collect::<Result<Vec<BTreeSet<Uuid>>, String>>()?;
        }
        let membership = Membership::new(sets, nodes).map_err(|error| error.to_string())?;
        let configured = match meta.configuration_index {
            0 => None,
            index => Some(log_id(place.configuration_term, below(index)?)),
        };
        Ok(Position {
            applied: log_id(meta.term, below(meta.index)?),
            offset: place.offset,
            membership: StoredMembership::new(configured, membership),
        })
    }

    /// The same for the consensus library.
    pub fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: Some(self.applied), last_membership: self.membership.clone() }
    }
}

/// Where the bytes of an archive are.
#[derive(Clone, Debug)]
pub(crate) enum ArchiveBytes {
    /// In a file of this name.
    File(PathBuf),
    /// In memory, for a server without a data directory.
    Memory(Bytes),
}

impl ArchiveBytes {
    /// The archive from its start.
    pub fn open(&self) -> io::Result<Box<dyn Read + Send>> {
        match self {
            ArchiveBytes::File(path) => match File::open(path) {
                Ok(file) => Ok(Box::new(file)),
                Err(error) => Err(io::Error::new(error.kind(), format!("snapshot {}: {error}", path.display()))),
            },
            ArchiveBytes::Memory(bytes) => Ok(Box::new(io::Cursor::new(bytes.clone()))),
        }
    }

    /// The archive as a file.
    pub fn file(&self) -> io::Result<File> {
        match self {
            ArchiveBytes::File(path) => File::open(path),
            ArchiveBytes::Memory(bytes) => {
                let mut file = unnamed_file(&std::env::temp_dir())?;
                file.write_all(bytes)?;
                io::Seek::rewind(&mut file)?;
                Ok(file)
            }
        }
    }
}

/// A complete snapshot.
#[derive(Clone, Debug)]
pub(crate) struct StoredSnapshot {
    pub meta: Meta,
    place: ArchiveBytes,
}

impl StoredSnapshot {
    /// The archive from its start.
    pub fn open(&self) -> io::Result<Box<dyn Read + Send>> {
        self.place.open()
    }

    /// The archive as a file.
    pub fn file(&self) -> io::Result<File> {
        self.place.file()
    }

    fn remove(self) {
        if let ArchiveBytes::File(path) = &self.place
            && let Err(error) = fs::remove_file(path)
        {
            tracing::warn!(
                target: "agent.server.raft",
                path = %path.display(),
                %error,
                "an old raft snapshot cannot be removed",
            );
        }
    }

    /// Where it is, for messages.
    pub fn describe(&self) -> String {
        match &self.place {
            ArchiveBytes::File(path) => path.display().to_string(),
            ArchiveBytes::Memory(_) => format!("snapshot {} in memory", self.meta.id),
        }
    }
}

/// A file without a name in `dir`: it is gone when it is closed.
fn unnamed_file(dir: &Path) -> io::Result<File> {
    let path = dir.join(format!("tribune-{}-{}.{TEMPORARY}", std::process::id(), tribune_env::uuid()));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}

/// The snapshots of this server.
pub(crate) struct Snapshots {
    dir: Option<PathBuf>,
    /// Oldest first.
    kept: Arc<Mutex<Vec<StoredSnapshot>>>,
}

impl Snapshots {
    /// Stores snapshots in `dir`, and removes those that were being written when the server stopped.
    pub fn open(dir: PathBuf) -> Result<Snapshots, RaftError> {
        create_dir(&dir)?;
        remove_unfinished(&dir)?;
        Ok(Snapshots { dir: Some(dir), kept: Arc::default() })
    }

    /// Stores snapshots in `kept`, which may have one from an earlier run.
    pub fn in_memory(kept: Arc<Mutex<Vec<StoredSnapshot>>>) -> Snapshots {
        Snapshots { dir: None, kept }
    }

    /// Goes through the snapshots on disk, newest first, until `restore` accepts one. A damaged one is reported and put
    /// aside under another name, never deleted.
    pub fn recover(
        &self,
        restore: impl Fn(&StoredSnapshot) -> Result<(), String>,
    ) -> Result<Option<StoredSnapshot>, RaftError> {
        let Some(dir) = &self.dir else {
            let newest = self.newest();
            newest.iter().try_for_each(restore).map_err(RaftError::Engine)?;
            return Ok(newest);
        };
        let mut found: Vec<(u64, u64, u128, PathBuf)> = list(dir, ENDING)?
            .into_iter()
            .filter_map(|path| {
                parse_id(path.file_stem()?.to_str()?).map(|(term, index, millis)| (term, index, millis, path))
            })
            .collect();
        found.sort();
        let mut newest = None;
        for (.., path) in found.into_iter().rev() {
            let usable = match read_meta(&path) {
                Ok(meta) if newest.is_some() => Ok(StoredSnapshot { meta, place: ArchiveBytes::File(path.clone()) }),
                Ok(meta) => {
                    let snapshot = StoredSnapshot { meta, place: ArchiveBytes::File(path.clone()) };
                    restore(&snapshot).map(|()| snapshot)
                }
                Err(error) => Err(error),
            };
            match usable {
                Ok(snapshot) => {
                    newest.get_or_insert_with(|| snapshot.clone());
                    self.kept.lock().insert(0, snapshot);
                }
                Err(reason) => {
                    let aside = path.with_extension(format!("{ENDING}.{DAMAGED}"));
                    tracing::error!(
                        target: "agent.server.raft",
                        path = %path.display(),
                        error = %reason,
                        renamed = %aside.display(),
                        "a raft snapshot is damaged and put aside; an older one and more of the log take its place if they are there",
                    );
                    fs::rename(&path, &aside).map_err(|error| RaftError::access(&path, error))?;
                }
            }
        }
        Ok(newest)
    }

    /// The newest snapshot.
    pub fn newest(&self) -> Option<StoredSnapshot> {
        self.kept.lock().last().cloned()
    }

    /// The oldest one, when all that shall be kept are there: the log is needed from here on.
    pub fn oldest_retained(&self) -> Option<StoredSnapshot> {
        let kept = self.kept.lock();
        match &self.dir {
            Some(_) if kept.len() < RETAINED => None,
            _ => kept.first().cloned(),
        }
    }

    /// Writes a snapshot and reads it back. It counts once this returns.
    pub fn write(
        &self,
        mut meta: Meta,
        state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<StoredSnapshot> {
        let Some(dir) = &self.dir else {
            let bytes = archive::write(io::Cursor::new(Vec::new()), &mut meta, state)?.into_inner();
            read_back(&bytes[..])?;
            return Ok(self.keep(StoredSnapshot { meta, place: ArchiveBytes::Memory(bytes.into()) }));
        };
        let incoming = Incoming::new(dir, &meta.id)?;
        archive::write(&incoming.file, &mut meta, state)?;
        read_back(File::open(&incoming.path)?)?;
        let place = incoming.keep_as(&format!("{}.{ENDING}", meta.id))?;
        Ok(self.keep(StoredSnapshot { meta, place }))
    }

    /// A place for a snapshot that another server sends.
    pub fn receive(&self, id: &str) -> io::Result<Receiving> {
        Receiving::new(self.dir.as_deref(), &format!("{id}-received"))
    }

    /// Verifies what was received and keeps it.
    pub fn finish(&self, received: Receiving) -> io::Result<StoredSnapshot> {
        let meta = archive::verify(received.open()?)?;
        let place = received.keep_as(&format!("{}.{ENDING}", meta.id))?;
        Ok(self.keep(StoredSnapshot { meta, place }))
    }

    /// Removes all but the newest snapshot, to make room. The log must not be needed from the older ones on any more.
    pub fn drop_older(&self) {
        let mut kept = self.kept.lock();
        while kept.len() > 1 {
            kept.remove(0).remove();
        }
    }

    fn keep(&self, snapshot: StoredSnapshot) -> StoredSnapshot {
        let mut kept = self.kept.lock();
        kept.retain(|other| other.meta.id != snapshot.meta.id);
        kept.push(snapshot.clone());
        kept.sort_by_key(|snapshot| parse_id(&snapshot.meta.id));
        let retained = if self.dir.is_some() { RETAINED } else { 1 };
        while kept.len() > retained {
            kept.remove(0).remove();
        }
        snapshot
    }
}

/// Refuses a snapshot that could not be restored: the log that it would replace is still there.
fn read_back(archive: impl Read + Send) -> io::Result<()> {
    let read = State::open_own(archive).map_err(io::Error::from).and_then(|mut state| {
        archive::read_ahead(&mut state, |state| tribune_state::verify(state))
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    });
    read.map_err(|error| io::Error::new(error.kind(), format!("the snapshot was written but cannot be read: {error}")))
}

/// An archive on its way from somebody else.
pub(crate) enum Receiving {
    /// To disk.
    File(Incoming),
    /// To memory.
    Memory(Vec<u8>),
}

impl Receiving {
    /// A place below `dir`, or in memory.
    pub fn new(dir: Option<&Path>, name: &str) -> io::Result<Receiving> {
        match dir {
            Some(dir) => Ok(Receiving::File(Incoming::new(dir, name)?)),
            None => Ok(Receiving::Memory(Vec::new())),
        }
    }

    /// Brings to the disk what has come.
    pub fn sync(&self) -> io::Result<()> {
        match self {
            Receiving::File(incoming) => sync::data(&incoming.file),
            Receiving::Memory(_) => Ok(()),
        }
    }

    /// What has come, from its start.
    pub fn open(&self) -> io::Result<Box<dyn Read + Send + '_>> {
        match self {
            Receiving::File(incoming) => Ok(Box::new(File::open(&incoming.path)?)),
            Receiving::Memory(bytes) => Ok(Box::new(&bytes[..])),
        }
    }

    /// Makes it durable under its name.
    pub fn keep_as(self, name: &str) -> io::Result<ArchiveBytes> {
        match self {
            Receiving::File(incoming) => incoming.keep_as(name),
            Receiving::Memory(bytes) => Ok(ArchiveBytes::Memory(bytes.into())),
        }
    }
}

impl Write for Receiving {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Receiving::File(incoming) => (&incoming.file).write(bytes),
            Receiving::Memory(memory) => memory.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A file under a temporary name; removed unless it gets its real one.
pub(crate) struct Incoming {
    file: File,
    path: PathBuf,
    named: bool,
}

impl Incoming {
    fn new(dir: &Path, id: &str) -> io::Result<Incoming> {
        let path = dir.join(format!("{id}-{}.{TEMPORARY}", tribune_env::uuid().simple()));
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Incoming { file, path, named: false })
    }

    /// Makes it durable and gives it its name.
    fn keep_as(mut self, name: &str) -> io::Result<ArchiveBytes> {
        sync::all(&self.file)?;
        let path = self.path.with_file_name(name);
        fs::rename(&self.path, &path)?;
        self.named = true;
        sync::path(path.parent().expect("it is in a directory"))?;
        Ok(ArchiveBytes::File(path))
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if !self.named {
            // a leftover is removed at the next start
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Term, index and time of an id.
fn parse_id(id: &str) -> Option<(u64, u64, u128)> {
    let mut parts = id.split('-');
    let id = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    parts.next().is_none().then_some(id)
}

/// Removes what was being written or received in `dir` when the server stopped.
pub(crate) fn remove_unfinished(dir: &Path) -> Result<(), RaftError> {
    list(dir, TEMPORARY)?
        .iter()
        .try_for_each(|path| fs::remove_file(path).map_err(|error| RaftError::access(path, error)))
}

/// The files in `dir` with this ending.
pub(crate) fn list(dir: &Path, ending: &str) -> Result<Vec<PathBuf>, RaftError> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).map_err(|error| RaftError::access(dir, error))? {
        let path = entry.map_err(|error| RaftError::access(dir, error))?.path();
        if path.extension().is_some_and(|found| found == ending) {
            paths.push(path);
        }
    }
    Ok(paths)
}

/// The metadata at the beginning of an archive.
fn read_meta(path: &Path) -> Result<Meta, String> {
    let file = File::open(path).map_err(|error| error.to_string())?;
    State::open_own(file).map(|state| state.meta().clone()).map_err(|error| error.to_string())
}
