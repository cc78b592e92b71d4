//! The data directory of an agent: made and locked at start, with the node id and the mark that guards a server's return
//! (`spec/agent-config.md` 5, `spec/semantics.md` 12.4).

use super::persist::write_file;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha512};
use std::fs::{self, File};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use tribune_types::{Error, GoDuration, Result};

const NODE_ID: &str = "node-id";
const LOCK: &str = ".lock";
const SERVER_METADATA: &str = "server_metadata.json";

/// What agents keep in their directory, tokens and keys among it. Other files there are somebody else's.
const KEPT: [&str; 11] = [
    LOCK,
    NODE_ID,
    SERVER_METADATA,
    "acl-tokens.json",
    "auto-config.json",
    "auto-encrypt.json",
    "raft",
    "serf",
    "services",
    "checks",
    "proxies",
];

/// An agent's hold on its data directory; another agent cannot take it while this lives.
pub struct DataDir {
    path: PathBuf,
    _lock: Flock<File>,
}

/// A failure that names the path, the system's reason and what to do.
fn cannot(what: &str, path: &Path, error: &std::io::Error) -> Error {
    let user = nix::unistd::geteuid();
    let advice = match error.kind() {
        std::io::ErrorKind::PermissionDenied => {
            format!("; the directory must belong to the user that the agent runs as (uid {user})")
        }
        std::io::ErrorKind::ReadOnlyFilesystem => "; mount the file system read-write".to_owned(),
        std::io::ErrorKind::StorageFull => "; free some space".to_owned(),
        _ => String::new(),
    };
    Error::new(format!("failed to {what} {}: {error}{advice}", path.display()))
}

impl DataDir {
    /// Makes the directory when it is missing, proves that it can be written to, locks it, and takes what an agent keeps there
    /// away from other users.
    ///
    /// # Errors
    /// What is in the way: no permission, a read-only file system, another agent.
    pub fn open(path: &Path) -> Result<DataDir> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
        made.map_err(|error| cannot("create data_dir", path, &error))?;
        let lock_path = path.join(LOCK);
        let file = fs::OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&lock_path);
        let file = file.map_err(|error| cannot("write to data_dir", &lock_path, &error))?;
        let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| {
            let path = path.display();
            Error::new(format!(
                "data_dir {path} is in use by another agent; stop that agent or give this one a data_dir of its own"
            ))
        })?;
        for kept in KEPT.map(|name| path.join(name)) {
            if let Err(error) = keep_to_owner(&kept) {
                tracing::warn!(target: "agent", path = %kept.display(), error = %error, "others may be able to read it");
            }
        }
        Ok(DataDir { path: path.to_owned(), _lock: lock })
    }

    /// The mark of a server's presence, if it can be read.
    fn presence(&self) -> Option<ServerMetadata> {
        serde_json::from_slice(&fs::read(self.path.join(SERVER_METADATA)).ok()?).ok()
    }

    /// There is the raft log of a server. While it is written anew it has the other name for an instant.
    fn has_log(&self) -> bool {
        ["log", "log.old"].iter().any(|name| self.path.join("raft").join(name).exists())
    }

    /// The node id: the configured one, else the stored one, else a new one that is stored. The log of a server belongs to its id: under
    /// another one it has no vote and never a leader. So where the file is lost the mark of its presence tells the id.
    ///
    /// # Errors
    /// `specified NodeID is invalid: ...`, `NodeID in <file> is invalid: ...`, that the log belongs to another id, or that the file cannot be
    /// written.
    pub fn node_id(&self, configured: &str, random: bool) -> Result<String> {
        let path = self.path.join(NODE_ID);
        if !configured.is_empty() {
            let id = valid_id(configured).map_err(|error| error.prefixed("specified NodeID is invalid: "))?;
            let owner = self.presence().map(|presence| presence.node_id).filter(|_| self.has_log());
            if let Some(owner) = owner.filter(|owner| !owner.is_empty() && *owner != id) {
                return Err(Error::new(format!(
                    "node_id is {id}, but the raft log in {} belongs to {owner}, and without it this server would have no vote and no leader: \
                     configure {owner}, or empty the directory to let this server join as a new one",
                    self.path.display()
                )));
            }
            if fs::read(&path).ok().as_deref() != Some(id.as_bytes()) {
                self.store_node_id(&path, &id)?;
            }
            return Ok(id);
        }
        let id = match fs::read(&path) {
            Ok(bytes) if is_blank(&bytes) => self.lost_node_id(&path, random)?,
            Ok(bytes) => {
                return valid_id(String::from_utf8_lossy(&bytes).trim())
                    .map_err(|error| error.prefixed(&format!("NodeID in {} is invalid: ", path.display())));
            }
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(cannot("read", &path, &error)),
            Err(_) if self.has_log() => self.lost_node_id(&path, random)?,
            Err(_) => new_node_id(random),
        };
        self.store_node_id(&path, &id)?;
        Ok(id)
    }

    /// The id that stood in a file that is empty or gone, or a new one where nothing depends on the old one.
    fn lost_node_id(&self, path: &Path, random: bool) -> Result<String> {
        let shown = path.display();
        if let Some(id) = self.presence().and_then(|presence| valid_id(&presence.node_id).ok()) {
            tracing::warn!(
                target: "agent", path = %shown, id,
                "the node id is lost, and written again as the one to which the raft log belongs; the copy of another server \
                 wants an empty data_dir"
            );
            return Ok(id);
        }
        if self.has_log() {
            return Err(Error::new(format!(
                "{shown} is empty or gone, and the raft log beside it belongs to the id that stood in it: write that id into the file \
                 ('operator raft list-peers' on another server names it), or delete {} to let this server join as a new one",
                self.path.display()
            )));
        }
        tracing::warn!(target: "agent", path = %shown, "the file of the node id is empty, the node gets a new id");
        Ok(new_node_id(random))
    }

    fn store_node_id(&self, path: &Path, id: &str) -> Result<()> {
        write_file(path, id.as_bytes(), true).map_err(|error| cannot("write NodeID to disk at", path, &error))
    }

    /// Refuses the directory of a server of another make: its log cannot be read here, and starting beside it would begin an
    /// empty cluster that takes its place.
    ///
    /// # Errors
    /// The file that was found, and the way to bring its state over.
    pub fn check_foreign_log(&self) -> Result<()> {
        let raft = self.path.join("raft");
        let foreign = ["raft.db", "wal"].map(|name| raft.join(name)).into_iter().find(|path| path.exists());
        match foreign.filter(|_| !raft.join("log").exists()) {
            Some(found) => Err(Error::new(format!(
                "{} is the log of a Consul server, which cannot be read here; start with an empty data_dir and bring the state \
                 over with 'snapshot save' there and 'snapshot restore' here",
                found.display()
            ))),
            None => Ok(()),
        }
    }

    /// Refuses a server that had a log and has none any more: it would vote without knowing how it voted before, and miss what it had
    /// acknowledged.
    ///
    /// # Errors
    /// What is missing, and how the server comes back.
    pub fn check_lost_log(&self) -> Result<()> {
        match self.presence() {
            Some(presence) if presence.has_log && !self.has_log() => Err(Error::new(format!(
                "{} is gone, and with it what this server had acknowledged: bring it back, or move {} away and start again; other \
                 servers send it everything, and without others the newest snapshot archive is to be restored",
                self.path.join("raft/log").display(),
                self.path.display()
            ))),
            _ => Ok(()),
        }
    }

    /// Returns whether this server was offline for longer than `max_age`. If the mark is corrupt, its modification time counts.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn was_offline_longer_than(&self, max_age: GoDuration, now: SystemTime) -> Result<bool> {
        let path = self.path.join(SERVER_METADATA);
        let found = fs::read(&path).and_then(|text| Ok((text, fs::metadata(&path)?.modified()?)));
        let (text, written) = match found {
            Ok(found) => found,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(cannot("read", &path, &error)),
        };
        let last_seen = match serde_json::from_slice::<ServerMetadata>(&text) {
            Ok(metadata) => metadata.last_seen_unix,
            Err(error) => {
                let shown = path.display();
                tracing::warn!(target: "agent", path = %shown, error = %error, "unreadable, the time of the file counts instead");
                unix_secs(written)
            }
        };
        Ok(unix_secs(now).saturating_sub(last_seen) > max_age.0 / 1_000_000_000)
    }

    /// Marks that the server is here; done at start and every hour. A full disk keeps no server from answering what it knows.
    ///
    /// # Errors
    /// That the file cannot be written for another reason.
    pub fn mark_presence(&self, node_id: &str, now: SystemTime) -> Result<()> {
        match write_presence(&self.path, node_id, now) {
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {
                tracing::error!(target: "agent", path = %self.path.display(), error = %error, "failed to update server metadata");
                Ok(())
            }
            written => written.map_err(|error| cannot("write", &self.path.join(SERVER_METADATA), &error)),
        }
    }
}

/// Writes the mark of [`DataDir::mark_presence`].
///
/// # Errors
/// That the file cannot be written.
pub fn write_presence(data_dir: &Path, node_id: &str, now: SystemTime) -> std::io::Result<()> {
    let has_log = data_dir.join("raft/log").exists();
    let metadata = ServerMetadata { last_seen_unix: unix_secs(now), node_id: node_id.to_owned(), has_log };
    let text = serde_json::to_vec(&metadata).expect("a number and a text are JSON");
    write_file(&data_dir.join(SERVER_METADATA), &text, true)
}

/// The mark of a server's presence.
#[derive(Serialize, Deserialize)]
struct ServerMetadata {
    last_seen_unix: i64,
    /// A second copy of the node id; the reference has none and passes over it.
    #[serde(default)]
    node_id: String,
    /// There was a raft log.
    #[serde(default)]
    has_log: bool,
}

/// Whether a crash has left nothing of a file's content: no bytes, or zeros.
pub(crate) fn is_blank(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0 || byte.is_ascii_whitespace())
}

/// Takes the rights of everybody but the owner from a file, or a directory and all in it. Links are not followed.
fn keep_to_owner(path: &Path) -> std::io::Result<()> {
    let found = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    if !found.is_dir() && !found.is_file() {
        return Ok(());
    }
    let mode = found.permissions().mode();
    if mode & 0o077 != 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o700))?;
    }
    if found.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| keep_to_owner(&entry?.path()))?;
    }
    Ok(())
}

fn unix_secs(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64
}

/// A new node id: random, or derived from the host so that it survives a lost data directory.
pub fn new_node_id(random: bool) -> String {
    match host_id().filter(|_| !random) {
        Some(host) => {
            let digest = Sha512::digest(host.to_lowercase().as_bytes());
            let bytes: [u8; 16] = digest[..16].try_into().expect("a digest has 64 bytes");
            uuid::Uuid::from_bytes(bytes).to_string()
        }
        None => uuid::Uuid::new_v4().to_string(),
    }
}

/// The machine's id as a UUID: that of the board, else of the installation.
pub fn host_id() -> Option<String> {
    let files = ["/sys/class/dmi/id/product_uuid", "/etc/machine-id", "/proc/sys/kernel/random/boot_id"];
    let ids = files.into_iter().filter_map(|file| fs::read_to_string(file).ok());
    ids.filter_map(|text| uuid::Uuid::parse_str(text.trim()).ok()).map(|id| id.to_string()).next()
}

/// A configured or stored id, in lower case.
///
/// # Errors
/// The reference's words for what is not a UUID.
pub fn valid_id(text: &str) -> Result<String> {
    let text = text.to_lowercase();
    if text.len() != 36 {
        return Err(Error::new("uuid string is wrong length"));
    }
    match uuid::Uuid::parse_str(&text) {
        Ok(_) => Ok(text),
        Err(_) => Err(Error::new("uuid is improperly formatted")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn open(directory: &tempfile::TempDir) -> DataDir {
        DataDir::open(&directory.path().join("data")).expect("a fresh directory")
    }

    #[test]
    fn two_agents_cannot_share_a_directory() {
        let directory = tempfile::tempdir().expect("a directory");
        let first = open(&directory);
        let error = DataDir::open(&first.path).err().expect("it is taken");
        assert!(error.text.contains("is in use by another agent"), "{error}");
        drop(first);
        open(&directory);
    }

    #[test]
    fn a_node_id_stays_until_another_is_configured() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = open(&directory);
        let id = data.node_id("", true).expect("a new id");
        assert_eq!(data.node_id("", true), Ok(id.clone()));
        assert_eq!(fs::read_to_string(data.path.join(NODE_ID)).expect("stored"), id);
        let configured = "ADF4238A-882B-9DDC-4A9D-5B6758E4159E";
        assert_eq!(data.node_id(configured, true), Ok(configured.to_lowercase()));
        assert_eq!(data.node_id("", true), Ok(configured.to_lowercase()));
    }

    #[test]
    fn files_that_a_crash_emptied_keep_no_agent_from_starting() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = open(&directory);
        let empty = |name: &str, zeros: usize| fs::write(data.path.join(name), vec![0; zeros]).expect("written");
        let id = data.node_id("", true).expect("a new id");
        empty(NODE_ID, 0);
        let other = data.node_id("", true).expect("another id, which nothing minds");
        assert_ne!(other, id);
        // a server's log belongs to its id
        fs::create_dir_all(data.path.join("raft/log")).expect("made");
        data.mark_presence(&other, SystemTime::now()).expect("written");
        for zeros in [0, 36] {
            empty(NODE_ID, zeros);
            assert_eq!(data.node_id("", true), Ok(other.clone()));
            assert_eq!(fs::read_to_string(data.path.join(NODE_ID)).expect("written again"), other);
        }
        let week = GoDuration::secs(7 * 24 * 3600);
        empty(SERVER_METADATA, 0);
        assert_eq!(data.was_offline_longer_than(week, SystemTime::now()), Ok(false));
        let late = SystemTime::now() + week.to_std() + Duration::from_secs(60);
        assert_eq!(data.was_offline_longer_than(week, late), Ok(true), "the modification time counts");
        empty(NODE_ID, 0);
        let error = data.node_id("", true).expect_err("nobody knows the id").text;
        assert!(error.contains("node-id is empty") && error.contains("or delete "), "{error}");
    }

    #[test]
    fn the_log_of_a_server_belongs_to_its_id() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = open(&directory);
        let id = data.node_id("", true).expect("a new id");
        data.mark_presence(&id, SystemTime::now()).expect("written");
        assert_eq!(data.check_lost_log(), Ok(()), "it never had one");
        fs::create_dir_all(data.path.join("raft/log")).expect("made");
        data.mark_presence(&id, SystemTime::now()).expect("written");
        fs::remove_file(data.path.join(NODE_ID)).expect("removed");
        assert_eq!(data.node_id("", true), Ok(id.clone()));
        let other = "adf4238a-882b-9ddc-4a9d-5b6758e4159e";
        let error = data.node_id(other, true).expect_err("another id").text;
        assert!(error.contains(&format!("belongs to {id}")), "{error}");
        assert_eq!(data.node_id("", true), Ok(id), "it is kept");
        fs::rename(data.path.join("raft/log"), data.path.join("raft/log.old")).expect("renamed");
        assert_eq!(data.check_lost_log(), Ok(()), "it is being written anew");
        fs::remove_dir_all(data.path.join("raft")).expect("removed");
        let error = data.check_lost_log().expect_err("it had one").text;
        assert!(error.contains("raft/log is gone"), "{error}");
    }

    #[test]
    fn what_an_agent_keeps_is_for_its_user_alone() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("data");
        fs::create_dir_all(path.join("raft/log")).expect("made");
        for name in ["raft/log/db", "node-id", "notes"] {
            fs::write(path.join(name), "").expect("written");
        }
        let set =
            |name: &str, mode| fs::set_permissions(path.join(name), fs::Permissions::from_mode(mode)).expect("set");
        let mode = |name: &str| fs::metadata(path.join(name)).expect("there").permissions().mode() & 0o777;
        for (name, open) in
            [("raft", 0o755), ("raft/log", 0o775), ("raft/log/db", 0o644), ("node-id", 0o664), ("notes", 0o644)]
        {
            set(name, open);
        }
        DataDir::open(&path).expect("opened");
        assert_eq!(["raft", "raft/log", "raft/log/db", "node-id", LOCK].map(mode), [0o700, 0o700, 0o600, 0o600, 0o600]);
        assert_eq!(mode("notes"), 0o644, "a file of somebody else stays as it is");
    }

    #[test]
    fn a_bad_node_id_is_named() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = open(&directory);
        let error = data.node_id("nope", true).expect_err("not a UUID");
        assert_eq!(error.text, "specified NodeID is invalid: uuid string is wrong length");
        fs::write(data.path.join(NODE_ID), "nope\n").expect("written");
        let error = data.node_id("", true).expect_err("not a UUID");
        assert!(error.text.starts_with("NodeID in ") && error.text.ends_with("uuid string is wrong length"), "{error}");
    }

    #[test]
    fn the_directory_of_a_consul_server_is_refused_and_left_as_it_is() {
        for name in ["raft.db", "wal"] {
            let directory = tempfile::tempdir().expect("a directory");
            let data = open(&directory);
            assert_eq!(data.check_foreign_log(), Ok(()));
            let raft = data.path.join("raft");
            fs::create_dir(&raft).expect("made");
            fs::write(raft.join(name), "theirs").expect("written");
            let error = data.check_foreign_log().expect_err("not ours");
            assert!(error.text.contains(&format!("raft/{name} is the log of a Consul server")), "{error}");
            fs::create_dir(raft.join("log")).expect("made");
            assert_eq!(data.check_foreign_log(), Ok(()), "one that already is ours may keep the old file");
        }
    }

    #[test]
    fn absence_is_measured_from_the_last_mark() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = open(&directory);
        let now = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        let week = GoDuration::secs(7 * 24 * 3600);
        assert_eq!(data.was_offline_longer_than(week, now), Ok(false), "a new server has no mark");
        data.mark_presence("", now).expect("written");
        assert_eq!(data.was_offline_longer_than(week, now + week.to_std()), Ok(false));
        assert_eq!(data.was_offline_longer_than(week, now + week.to_std() + Duration::from_secs(1)), Ok(true));
    }
}
