//! The agent's data directory: creation and locking at startup, the node ID, and the server
//! metadata that guards against unsafe rejoins (`spec/agent-config.md` 5, `spec/semantics.md`
//! 12.4).

use crate::services::persist::write_file;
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

/// Entries that belong to the agent. Some contain tokens and keys. Other files are left alone.
const AGENT_FILES: [&str; 11] = [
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

/// An exclusive lock on the data directory, released on drop.
pub struct DataDir {
    path: PathBuf,
    _lock: Flock<File>,
}

/// Builds an I/O error message with the path, the cause and a suggested fix.
fn io_error(action: &str, path: &Path, error: &std::io::Error) -> Error {
    let user = nix::unistd::geteuid();
    let advice = match error.kind() {
        std::io::ErrorKind::PermissionDenied => {
            format!("; the directory must belong to the user that the agent runs as (uid {user})")
        }
        std::io::ErrorKind::ReadOnlyFilesystem => "; mount the file system read-write".to_owned(),
        std::io::ErrorKind::StorageFull => "; free some space".to_owned(),
        _ => String::new(),
    };
    Error::new(format!("failed to {action} {}: {error}{advice}", path.display()))
}

impl DataDir {
    /// Creates the directory if necessary, checks that it is writable, locks it, and restricts the
    /// agent's files to their owner.
    ///
    /// # Errors
    /// Returns an error if the directory is not writable or another agent has locked it.
    pub fn open(path: &Path) -> Result<DataDir> {
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(|error| io_error("create data_dir", path, &error))?;
        let lock_path = path.join(LOCK);
        let file = fs::OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&lock_path);
        let file = file.map_err(|error| io_error("write to data_dir", &lock_path, &error))?;
        let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| {
            let path = path.display();
            Error::new(format!(
                "data_dir {path} is in use by another agent; stop that agent or give this one a data_dir of its own"
            ))
        })?;
        for entry in AGENT_FILES.map(|name| path.join(name)) {
            if let Err(error) = restrict_to_owner(&entry) {
                tracing::warn!(target: "agent", path = %entry.display(), error = %error, "failed to restrict permissions, other users may be able to read this path");
            }
        }
        Ok(DataDir { path: path.to_owned(), _lock: lock })
    }

    /// Returns the server metadata, if it is readable.
    fn server_metadata(&self) -> Option<ServerMetadata> {
        serde_json::from_slice(&fs::read(self.path.join(SERVER_METADATA)).ok()?).ok()
    }

    /// Returns whether a Raft log exists. It is briefly named `log.old` while being rewritten.
    fn has_log(&self) -> bool {
        ["log", "log.old"].iter().any(|name| self.path.join("raft").join(name).exists())
    }

    /// Returns the configured node ID, or else the stored one, or else generates and stores one.
    ///
    /// A Raft log is tied to its server's ID: under another ID the server has no vote and never
    /// gets a leader. If the ID file is lost, the ID is therefore recovered from the server
    /// metadata.
    ///
    /// # Errors
    /// Returns an error if the configured or stored ID is invalid, the Raft log belongs to another
    /// ID, or the file cannot be written.
    pub fn node_id(&self, configured: &str, random: bool) -> Result<String> {
        let path = self.path.join(NODE_ID);
        if !configured.is_empty() {
            let id = valid_id(configured).map_err(|error| error.prefixed("specified NodeID is invalid: "))?;
            let owner = self.server_metadata().map(|metadata| metadata.node_id).filter(|_| self.has_log());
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
            Ok(bytes) if is_blank(&bytes) => self.recover_node_id(&path, random)?,
            Ok(bytes) => {
                return valid_id(String::from_utf8_lossy(&bytes).trim())
                    .map_err(|error| error.prefixed(&format!("NodeID in {} is invalid: ", path.display())));
            }
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(io_error("read", &path, &error)),
            Err(_) if self.has_log() => self.recover_node_id(&path, random)?,
            Err(_) => new_node_id(random),
        };
        self.store_node_id(&path, &id)?;
        Ok(id)
    }

    /// Recovers the node ID when its file is empty or missing, or generates one if nothing depends
    /// on the old ID.
    fn recover_node_id(&self, path: &Path, random: bool) -> Result<String> {
        let display_path = path.display();
        if let Some(id) = self.server_metadata().and_then(|metadata| valid_id(&metadata.node_id).ok()) {
            tracing::warn!(
                target: "agent", path = %display_path, id,
                "the node ID file was lost, restoring the ID that owns the Raft log; if this data_dir was copied from \
                 another server, start with an empty one"
            );
            return Ok(id);
        }
        if self.has_log() {
            return Err(Error::new(format!(
                "{display_path} is empty or missing, but the Raft log belongs to the ID it contained: write that ID to the file \
                 ('operator raft list-peers' on another server shows it), or delete {} to let this server join as a new one",
                self.path.display()
            )));
        }
        tracing::warn!(target: "agent", path = %display_path, "the node ID file is empty, generating a new ID");
        Ok(new_node_id(random))
    }

    fn store_node_id(&self, path: &Path, id: &str) -> Result<()> {
        write_file(path, id.as_bytes(), true).map_err(|error| io_error("write NodeID to disk at", path, &error))
    }

    /// Rejects the data directory of a Consul server. Tribune cannot read its Raft log and would
    /// otherwise start an empty cluster in its place.
    ///
    /// # Errors
    /// Returns an error that names the log file and explains how to migrate.
    pub fn check_foreign_log(&self) -> Result<()> {
        let raft = self.path.join("raft");
        let foreign = ["raft.db", "wal"].map(|name| raft.join(name)).into_iter().find(|path| path.exists());
        match foreign.filter(|_| !raft.join("log").exists()) {
            Some(foreign_log) => Err(Error::new(format!(
                "{} is the log of a Consul server, which cannot be read here; start with an empty data_dir and bring the state \
                 over with 'snapshot save' there and 'snapshot restore' here",
                foreign_log.display()
            ))),
            None => Ok(()),
        }
    }

    /// Rejects a server whose Raft log has disappeared, because it has lost its past votes and the
    /// entries it acknowledged.
    ///
    /// # Errors
    /// Returns an error that names the missing path and explains how to recover.
    pub fn check_lost_log(&self) -> Result<()> {
        match self.server_metadata() {
            Some(metadata) if metadata.has_log && !self.has_log() => Err(Error::new(format!(
                "{} is missing, so this server has lost writes that it acknowledged: restore it, or move {} away and restart to \
                 replicate from the other servers. If there are none, restore the latest snapshot",
                self.path.join("raft/log").display(),
                self.path.display()
            ))),
            _ => Ok(()),
        }
    }

    /// Returns whether this server was offline for longer than `max_age`. If the metadata file is
    /// corrupt, its modification time is used.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub fn was_offline_longer_than(&self, max_age: GoDuration, now: SystemTime) -> Result<bool> {
        let path = self.path.join(SERVER_METADATA);
        let contents = fs::read(&path).and_then(|text| Ok((text, fs::metadata(&path)?.modified()?)));
        let (text, modified_at) = match contents {
            Ok(contents) => contents,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(io_error("read", &path, &error)),
        };
        let last_seen = match serde_json::from_slice::<ServerMetadata>(&text) {
            Ok(metadata) => metadata.last_seen_unix,
            Err(error) => {
                let display_path = path.display();
                tracing::warn!(target: "agent", path = %display_path, error = %error, "server metadata is corrupt, using its modification time");
                unix_secs(modified_at)
            }
        };
        Ok(unix_secs(now).saturating_sub(last_seen) > max_age.0 / 1_000_000_000)
    }

    /// Records when the server was last running. A full disk is only logged, so that the server can
    /// still serve reads.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written for any other reason.
    pub fn record_last_seen(&self, node_id: &str, now: SystemTime) -> Result<()> {
        match write_server_metadata(&self.path, node_id, now) {
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {
                tracing::error!(target: "agent", path = %self.path.display(), error = %error, "failed to update server metadata");
                Ok(())
            }
            written => written.map_err(|error| io_error("write", &self.path.join(SERVER_METADATA), &error)),
        }
    }
}

/// Writes the server metadata file. This happens at startup and every hour.
///
/// # Errors
/// Returns an error if the file cannot be written.
pub fn write_server_metadata(data_dir: &Path, node_id: &str, now: SystemTime) -> std::io::Result<()> {
    let has_log = data_dir.join("raft/log").exists();
    let metadata = ServerMetadata { last_seen_unix: unix_secs(now), node_id: node_id.to_owned(), has_log };
    let text = serde_json::to_vec(&metadata).expect("metadata is serializable");
    write_file(&data_dir.join(SERVER_METADATA), &text, true)
}

/// The contents of `server_metadata.json`.
#[derive(Serialize, Deserialize)]
struct ServerMetadata {
    last_seen_unix: i64,
    /// A backup of the node ID. Consul does not write this field and ignores it.
    #[serde(default)]
    node_id: String,
    /// Whether a Raft log existed.
    #[serde(default)]
    has_log: bool,
}

/// Returns whether a file holds only zeros or whitespace, as a crash can leave it.
pub(crate) fn is_blank(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0 || byte.is_ascii_whitespace())
}

/// Recursively removes group and other permissions. Does not follow symlinks.
fn restrict_to_owner(path: &Path) -> std::io::Result<()> {
    let metadata = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        result => result?,
    };
    if !metadata.is_dir() && !metadata.is_file() {
        return Ok(());
    }
    let mode = metadata.permissions().mode();
    if mode & 0o077 != 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o700))?;
    }
    if metadata.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| restrict_to_owner(&entry?.path()))?;
    }
    Ok(())
}

fn unix_secs(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64
}

/// Generates a node ID, either randomly or from the host ID so that it survives loss of the data
/// directory.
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

/// Returns the host's UUID: the DMI product UUID, or else the machine ID, or else the boot ID.
pub fn host_id() -> Option<String> {
    let files = ["/sys/class/dmi/id/product_uuid", "/etc/machine-id", "/proc/sys/kernel/random/boot_id"];
    let ids = files.into_iter().filter_map(|file| fs::read_to_string(file).ok());
    ids.filter_map(|text| uuid::Uuid::parse_str(text.trim()).ok()).map(|id| id.to_string()).next()
}

/// Validates a node ID and converts it to lowercase.
///
/// # Errors
/// Returns Consul's error message if the ID is not a UUID.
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
        assert!(error.message.contains("is in use by another agent"), "{error}");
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
    fn agent_starts_with_files_truncated_by_a_crash() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = open(&directory);
        let empty = |name: &str, zeros: usize| fs::write(data.path.join(name), vec![0; zeros]).expect("written");
        let id = data.node_id("", true).expect("a new id");
        empty(NODE_ID, 0);
        let other = data.node_id("", true).expect("a new ID, since there is no Raft log");
        assert_ne!(other, id);
        // A Raft log is tied to its server's ID.
        fs::create_dir_all(data.path.join("raft/log")).expect("made");
        data.record_last_seen(&other, SystemTime::now()).expect("written");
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
        let error = data.node_id("", true).expect_err("the ID is unrecoverable").message;
        assert!(error.contains("node-id is empty") && error.contains("or delete "), "{error}");
    }

    #[test]
    fn raft_log_is_tied_to_the_node_id() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = open(&directory);
        let id = data.node_id("", true).expect("a new id");
        data.record_last_seen(&id, SystemTime::now()).expect("written");
        assert_eq!(data.check_lost_log(), Ok(()), "it never had one");
        fs::create_dir_all(data.path.join("raft/log")).expect("made");
        data.record_last_seen(&id, SystemTime::now()).expect("written");
        fs::remove_file(data.path.join(NODE_ID)).expect("removed");
        assert_eq!(data.node_id("", true), Ok(id.clone()));
        let other = "adf4238a-882b-9ddc-4a9d-5b6758e4159e";
        let error = data.node_id(other, true).expect_err("another id").message;
        assert!(error.contains(&format!("belongs to {id}")), "{error}");
        assert_eq!(data.node_id("", true), Ok(id), "the ID is unchanged");
        fs::rename(data.path.join("raft/log"), data.path.join("raft/log.old")).expect("renamed");
        assert_eq!(data.check_lost_log(), Ok(()), "the log is being rewritten");
        fs::remove_dir_all(data.path.join("raft")).expect("removed");
        let error = data.check_lost_log().expect_err("it had one").message;
        assert!(error.contains("raft/log is missing"), "{error}");
    }

    #[test]
    fn agent_files_are_restricted_to_their_owner() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("data");
        fs::create_dir_all(path.join("raft/log")).expect("made");
        for name in ["raft/log/db", "node-id", "notes"] {
            fs::write(path.join(name), "").expect("written");
        }
        let set =
            |name: &str, mode| fs::set_permissions(path.join(name), fs::Permissions::from_mode(mode)).expect("set");
        let mode = |name: &str| fs::metadata(path.join(name)).expect("file exists").permissions().mode() & 0o777;
        for (name, open) in
            [("raft", 0o755), ("raft/log", 0o775), ("raft/log/db", 0o644), ("node-id", 0o664), ("notes", 0o644)]
        {
            set(name, open);
        }
        DataDir::open(&path).expect("opened");
        assert_eq!(["raft", "raft/log", "raft/log/db", "node-id", LOCK].map(mode), [0o700, 0o700, 0o600, 0o600, 0o600]);
        assert_eq!(mode("notes"), 0o644, "unrelated files are unchanged");
    }

    #[test]
    fn invalid_node_id_is_reported() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = open(&directory);
        let error = data.node_id("nope", true).expect_err("not a UUID");
        assert_eq!(error.message, "specified NodeID is invalid: uuid string is wrong length");
        fs::write(data.path.join(NODE_ID), "nope\n").expect("written");
        let error = data.node_id("", true).expect_err("not a UUID");
        assert!(
            error.message.starts_with("NodeID in ") && error.message.ends_with("uuid string is wrong length"),
            "{error}"
        );
    }

    #[test]
    fn consul_server_data_dir_is_rejected() {
        for name in ["raft.db", "wal"] {
            let directory = tempfile::tempdir().expect("a directory");
            let data = open(&directory);
            assert_eq!(data.check_foreign_log(), Ok(()));
            let raft = data.path.join("raft");
            fs::create_dir(&raft).expect("made");
            fs::write(raft.join(name), "theirs").expect("written");
            let error = data.check_foreign_log().expect_err("not ours");
            assert!(error.message.contains(&format!("raft/{name} is the log of a Consul server")), "{error}");
            fs::create_dir(raft.join("log")).expect("made");
            assert_eq!(data.check_foreign_log(), Ok(()), "Consul's log is ignored next to Tribune's");
        }
    }

    #[test]
    fn offline_time_is_measured_from_last_seen() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = open(&directory);
        let now = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        let week = GoDuration::secs(7 * 24 * 3600);
        assert_eq!(data.was_offline_longer_than(week, now), Ok(false), "a new server has no metadata");
        data.record_last_seen("", now).expect("written");
        assert_eq!(data.was_offline_longer_than(week, now + week.to_std()), Ok(false));
        assert_eq!(data.was_offline_longer_than(week, now + week.to_std() + Duration::from_secs(1)), Ok(true));
    }
}
