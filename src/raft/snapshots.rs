//! The Raft snapshot store: the two newest archives in `raft/snapshots`, each written to a
//! temporary file and then renamed.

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

/// Number of snapshots retained on disk.
const RETAINED: usize = 2;
/// File extension of a complete snapshot.
const EXTENSION: &str = "snap";
/// File extension of a snapshot that is being written or received.
const TEMPORARY: &str = "tmp";
/// Suffix added to the file name of a corrupt snapshot.
const CORRUPT_SUFFIX: &str = "damaged";
/// Initial offset between openraft's log positions, which start at 0, and Raft indexes, which start
/// at 1.
pub(crate) const FIRST_OFFSET: u64 = 1;

/// The point in the log that a snapshot represents.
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
    /// Returns the Raft index of the state.
    pub fn index(&self) -> u64 {
        self.applied.index + self.offset
    }

    /// Builds the archive metadata for this position. The size is filled in when the archive is
    /// written.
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

    /// Reverses [`Position::to_meta`].
    pub fn from_meta(meta: &Meta) -> Result<Position, String> {
        let position = meta.log_position.clone().unwrap_or(LogPosition {
            offset: FIRST_OFFSET,
            configuration_term: meta.term,
            joint: Vec::new(),
        });
        let to_log_index =
            |index: u64| index.checked_sub(position.offset).ok_or("index below the beginning of the log");
        let uuid = |id: &str| Uuid::parse_str(id).map_err(|_| format!("server id {id:?} is not a UUID"));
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
        if !position.joint.is_empty() {
            sets = position
                .joint
                .iter()
                .map(|set| set.iter().map(|id| uuid(id)).collect())
                .collect::<Result<Vec<BTreeSet<Uuid>>, String>>()?;
        }
        let membership = Membership::new(sets, nodes).map_err(|error| error.to_string())?;
        let configured = match meta.configuration_index {
            0 => None,
            index => Some(log_id(position.configuration_term, to_log_index(index)?)),
        };
        Ok(Position {
            applied: log_id(meta.term, to_log_index(meta.index)?),
            offset: position.offset,
            membership: StoredMembership::new(configured, membership),
        })
    }

    /// Returns openraft's snapshot metadata for this position.
    pub fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: Some(self.applied), last_membership: self.membership.clone() }
    }
}

/// The location of an archive's bytes.
#[derive(Clone, Debug)]
pub(crate) enum ArchiveBytes {
    /// In the file at this path.
    File(PathBuf),
    /// In memory, for a server without a data directory.
    Memory(Bytes),
}

impl ArchiveBytes {
    /// Opens the archive for reading.
    pub fn open(&self) -> io::Result<Box<dyn Read + Send>> {
        match self {
            ArchiveBytes::File(path) => match File::open(path) {
                Ok(file) => Ok(Box::new(file)),
                Err(error) => Err(io::Error::new(error.kind(), format!("snapshot {}: {error}", path.display()))),
            },
            ArchiveBytes::Memory(bytes) => Ok(Box::new(io::Cursor::new(bytes.clone()))),
        }
    }

    /// Opens the archive as a file, using a temporary file if it is in memory.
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
    location: ArchiveBytes,
}

impl StoredSnapshot {
    /// Opens the archive for reading.
    pub fn open(&self) -> io::Result<Box<dyn Read + Send>> {
        self.location.open()
    }

    /// Opens the archive as a file.
    pub fn file(&self) -> io::Result<File> {
        self.location.file()
    }

    fn remove(self) {
        if let ArchiveBytes::File(path) = &self.location
            && let Err(error) = fs::remove_file(path)
        {
            tracing::warn!(
                target: "agent.server.raft",
                path = %path.display(),
                %error,
                "failed to remove an old raft snapshot",
            );
        }
    }

    /// Describes the snapshot's location for log and error messages.
    pub fn describe(&self) -> String {
        match &self.location {
            ArchiveBytes::File(path) => path.display().to_string(),
            ArchiveBytes::Memory(_) => format!("snapshot {} in memory", self.meta.id),
        }
    }
}

/// Creates an unlinked file in `dir`, which disappears when it is closed.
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
    stored: Arc<Mutex<Vec<StoredSnapshot>>>,
}

impl Snapshots {
    /// Stores snapshots in `dir`, and removes those that were still being written when the server
    /// stopped.
    pub fn open(dir: PathBuf) -> Result<Snapshots, RaftError> {
        create_dir(&dir)?;
        remove_unfinished(&dir)?;
        Ok(Snapshots { dir: Some(dir), stored: Arc::default() })
    }

    /// Stores snapshots in `stored`, which may have one from an earlier run.
    pub fn in_memory(stored: Arc<Mutex<Vec<StoredSnapshot>>>) -> Snapshots {
        Snapshots { dir: None, stored }
    }

    /// Tries the snapshots on disk, newest first, until `restore` accepts one. A corrupt snapshot
    /// is logged and renamed, never deleted.
    pub fn recover(
        &self,
        restore: impl Fn(&StoredSnapshot) -> Result<(), String>,
    ) -> Result<Option<StoredSnapshot>, RaftError> {
        let Some(dir) = &self.dir else {
            let newest = self.newest();
            newest.iter().try_for_each(restore).map_err(RaftError::Engine)?;
            return Ok(newest);
        };
        let mut candidates: Vec<(u64, u64, u128, PathBuf)> = list(dir, EXTENSION)?
            .into_iter()
            .filter_map(|path| {
                parse_id(path.file_stem()?.to_str()?).map(|(term, index, millis)| (term, index, millis, path))
            })
            .collect();
        candidates.sort();
        let mut newest = None;
        for (.., path) in candidates.into_iter().rev() {
            let usable = match read_meta(&path) {
                Ok(meta) if newest.is_some() => Ok(StoredSnapshot { meta, location: ArchiveBytes::File(path.clone()) }),
                Ok(meta) => {
                    let snapshot = StoredSnapshot { meta, location: ArchiveBytes::File(path.clone()) };
                    restore(&snapshot).map(|()| snapshot)
                }
                Err(error) => Err(error),
            };
            match usable {
                Ok(snapshot) => {
                    newest.get_or_insert_with(|| snapshot.clone());
                    self.stored.lock().insert(0, snapshot);
                }
                Err(reason) => {
                    let aside = path.with_extension(format!("{EXTENSION}.{CORRUPT_SUFFIX}"));
                    tracing::error!(
                        target: "agent.server.raft",
                        path = %path.display(),
                        error = %reason,
                        renamed = %aside.display(),
                        "renamed a corrupt raft snapshot; falling back to an older snapshot and the log, if available",
                    );
                    fs::rename(&path, &aside).map_err(|error| RaftError::access(&path, error))?;
                }
            }
        }
        Ok(newest)
    }

    /// Returns the newest snapshot.
    pub fn newest(&self) -> Option<StoredSnapshot> {
        self.stored.lock().last().cloned()
    }

    /// Returns the oldest snapshot, from which on the log is needed, or `None` if fewer than
    /// [`RETAINED`] are on disk.
    pub fn oldest_retained(&self) -> Option<StoredSnapshot> {
        let stored = self.stored.lock();
        match &self.dir {
            Some(_) if stored.len() < RETAINED => None,
            _ => stored.first().cloned(),
        }
    }

    /// Writes a snapshot, verifies it by reading it back, and makes it durable.
    pub fn write(
        &self,
        mut meta: Meta,
        state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<StoredSnapshot> {
        let Some(dir) = &self.dir else {
            let bytes = archive::write(io::Cursor::new(Vec::new()), &mut meta, state)?.into_inner();
            read_back(&bytes[..])?;
            return Ok(self.insert(StoredSnapshot { meta, location: ArchiveBytes::Memory(bytes.into()) }));
        };
        let incoming = Incoming::new(dir, &meta.id)?;
        archive::write(&incoming.file, &mut meta, state)?;
        read_back(File::open(&incoming.path)?)?;
        let location = incoming.persist_as(&format!("{}.{EXTENSION}", meta.id))?;
        Ok(self.insert(StoredSnapshot { meta, location }))
    }

    /// Creates the destination for a snapshot that another server sends.
    pub fn receive(&self, id: &str) -> io::Result<Receiving> {
        Receiving::new(self.dir.as_deref(), &format!("{id}-received"))
    }

    /// Verifies and stores a received snapshot.
    pub fn finish(&self, received: Receiving) -> io::Result<StoredSnapshot> {
        let meta = archive::verify(received.open()?)?;
        let location = received.persist_as(&format!("{}.{EXTENSION}", meta.id))?;
        Ok(self.insert(StoredSnapshot { meta, location }))
    }

    /// Removes all but the newest snapshot to free disk space. The caller must not rely on the
    /// older ones afterwards.
    pub fn drop_older(&self) {
        let mut stored = self.stored.lock();
        while stored.len() > 1 {
            stored.remove(0).remove();
        }
    }

    fn insert(&self, snapshot: StoredSnapshot) -> StoredSnapshot {
        let mut stored = self.stored.lock();
        stored.retain(|other| other.meta.id != snapshot.meta.id);
        stored.push(snapshot.clone());
        stored.sort_by_key(|snapshot| parse_id(&snapshot.meta.id));
        let retained = if self.dir.is_some() { RETAINED } else { 1 };
        while stored.len() > retained {
            stored.remove(0).remove();
        }
        snapshot
    }
}

/// Checks that a new snapshot can be restored, while the log that it replaces still exists.
fn read_back(archive: impl Read + Send) -> io::Result<()> {
    let read = State::open_trusted(archive).map_err(io::Error::from).and_then(|mut state| {
        archive::read_ahead(&mut state, |state| tribune_state::verify(state))
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    });
    read.map_err(|error| io::Error::new(error.kind(), format!("the snapshot was written but cannot be read: {error}")))
}

/// An archive that is being received.
pub(crate) enum Receiving {
    /// To disk.
    File(Incoming),
    /// To memory.
    Memory(Vec<u8>),
}

impl Receiving {
    /// Creates a temporary file in `dir`, or a memory buffer if there is no directory.
    pub fn new(dir: Option<&Path>, name: &str) -> io::Result<Receiving> {
        match dir {
            Some(dir) => Ok(Receiving::File(Incoming::new(dir, name)?)),
            None => Ok(Receiving::Memory(Vec::new())),
        }
    }

    /// Syncs the data received so far.
    pub fn sync(&self) -> io::Result<()> {
        match self {
            Receiving::File(incoming) => sync::data(&incoming.file),
            Receiving::Memory(_) => Ok(()),
        }
    }

    /// Opens the received data for reading.
    pub fn open(&self) -> io::Result<Box<dyn Read + Send + '_>> {
        match self {
            Receiving::File(incoming) => Ok(Box::new(File::open(&incoming.path)?)),
            Receiving::Memory(bytes) => Ok(Box::new(&bytes[..])),
        }
    }

    /// Makes the archive durable under its final name.
    pub fn persist_as(self, name: &str) -> io::Result<ArchiveBytes> {
        match self {
            Receiving::File(incoming) => incoming.persist_as(name),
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

/// A temporary file that is removed on drop unless it was persisted.
pub(crate) struct Incoming {
    file: File,
    path: PathBuf,
    persisted: bool,
}

impl Incoming {
    fn new(dir: &Path, id: &str) -> io::Result<Incoming> {
        let path = dir.join(format!("{id}-{}.{TEMPORARY}", tribune_env::uuid().simple()));
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Incoming { file, path, persisted: false })
    }

    /// Syncs the file and renames it to `name`.
    fn persist_as(mut self, name: &str) -> io::Result<ArchiveBytes> {
        sync::all(&self.file)?;
        let path = self.path.with_file_name(name);
        fs::rename(&self.path, &path)?;
        self.persisted = true;
        sync::path(path.parent().expect("it is in a directory"))?;
        Ok(ArchiveBytes::File(path))
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if !self.persisted {
            // If this fails, the file is removed at the next start.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Parses a snapshot ID into term, index and time.
fn parse_id(id: &str) -> Option<(u64, u64, u128)> {
    let mut parts = id.split('-');
    let id = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    parts.next().is_none().then_some(id)
}

/// Removes the temporary files that a previous run left in `dir`.
pub(crate) fn remove_unfinished(dir: &Path) -> Result<(), RaftError> {
    list(dir, TEMPORARY)?
        .iter()
        .try_for_each(|path| fs::remove_file(path).map_err(|error| RaftError::access(path, error)))
}

/// Lists the files in `dir` with the given extension.
pub(crate) fn list(dir: &Path, extension: &str) -> Result<Vec<PathBuf>, RaftError> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).map_err(|error| RaftError::access(dir, error))? {
        let path = entry.map_err(|error| RaftError::access(dir, error))?.path();
        if path.extension().is_some_and(|found| found == extension) {
            paths.push(path);
        }
    }
    Ok(paths)
}

/// Reads the metadata at the start of an archive.
fn read_meta(path: &Path) -> Result<Meta, String> {
    let file = File::open(path).map_err(|error| error.to_string())?;
    State::open_trusted(file).map(|state| state.meta().clone()).map_err(|error| error.to_string())
}
