//! Persists services and checks registered through the API, so that they survive a restart
//! (`spec/services-and-checks.md` 2).

use crate::Source;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tribune_types::secret::hidden;
use tribune_types::{CheckStatus, CheckType, HealthCheck, NodeService};

/// The on-disk form of a service.
#[derive(Clone, derive_more::Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PersistedService {
    /// Registration token.
    #[serde(default)]
    #[debug("{}", hidden(token))]
    pub token: String,
    /// The service instance.
    pub service: NodeService,
    /// `local` or `remote`.
    #[serde(default)]
    pub source: String,
    /// True for a sidecar registered through its parent.
    #[serde(default, skip_serializing_if = "tribune_codec::value::is_zero")]
    pub locally_registered_as_sidecar: bool,
}

/// The on-disk form of a check.
#[derive(Clone, derive_more::Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PersistedCheck {
    /// The catalog row.
    pub check: HealthCheck,
    /// The runner definition, or null for maintenance checks.
    #[serde(default)]
    pub chk_type: Option<CheckType>,
    /// Registration token.
    #[serde(default)]
    #[debug("{}", hidden(token))]
    pub token: String,
    /// `local` or `remote`.
    #[serde(default)]
    pub source: String,
}

/// Identifies a check. It is stored apart from the check, so that a corrupt check file can be
/// traced to its service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckOwner {
    /// ID of the check.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// ID of its service; empty for a node check.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
}

/// A file that could not be read or decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptFile {
    /// Its path.
    pub path: PathBuf,
    /// Why the file is unusable.
    pub reason: String,
}

impl CorruptFile {
    /// Returns whether this is the file of the check or service with this ID.
    pub fn belongs_to(&self, id: &str) -> bool {
        name_of(&self.path) == file_name(id)
    }

    /// Returns the ID of the node check that replaces this check file if its owner is unknown.
    pub fn fallback_check_id(&self) -> String {
        format!("{CORRUPT_CHECK}{}", name_of(&self.path))
    }

    /// Moves the file to the `set-aside` directory.
    pub fn set_aside(&self, what: &str) {
        set_aside(&self.path, what, &self.reason);
    }
}

/// The contents of a directory: values by ID, and the files that yielded none.
pub type Loaded<T> = (BTreeMap<String, T>, Vec<CorruptFile>);

/// The on-disk form of a check's last result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PersistedCheckState {
    /// Check id.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// Output.
    pub output: String,
    /// Status.
    pub status: String,
    /// Expiry time in Unix seconds.
    pub expires: i64,
}

impl PersistedCheckState {
    /// Returns the time until expiry. The truncated second counts in full, so a TTL never expires
    /// early.
    pub fn remaining(&self) -> Duration {
        let end = Duration::from_secs(u64::try_from(self.expires).unwrap_or(0) + 1);
        end.saturating_sub(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
    }
}

/// Returns the on-disk name of a source.
pub fn source_name(source: Source) -> &'static str {
    match source {
        Source::Local => "local",
        Source::Remote => "remote",
    }
}

/// Parses the on-disk name of a source, or returns `None` if it is unknown.
pub fn parse_source(text: &str) -> Option<Source> {
    match text {
        "local" => Some(Source::Local),
        "remote" | "" => Some(Source::Remote),
        _ => None,
    }
}

const SERVICES: &str = "services";
const CHECKS: &str = "checks";
const CHECK_STATE: &str = "checks/state";
const CHECK_OWNERS: &str = "checks/owners";
/// Prefix of the ID of a node check that replaces a corrupt file of an unknown check.
const CORRUPT_CHECK: &str = "_corrupt_check:";
/// Subdirectory that unusable files are moved to.
const SET_ASIDE: &str = "set-aside";
/// Length of the file names of old versions (MD5 in hex).
const LEGACY_NAME_LEN: usize = 32;

/// The agent's service and check files. Without a data directory, nothing is stored.
#[derive(Clone, Debug)]
pub struct Persistence {
    root: Option<PathBuf>,
    /// Corrupt check files, by the ID of the critical check that replaces each. They stay in place
    /// until that check is registered or deregistered, so that another restart finds them again.
    placeholders: Arc<Mutex<BTreeMap<String, CorruptFile>>>,
}

/// Returns the name of the file for an ID.
pub fn file_name(id: &str) -> String {
    Sha256::digest(id.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn now_secs() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64
}

impl Persistence {
    /// Opens the store under `root` and migrates check state files with legacy names.
    pub fn new(root: Option<PathBuf>) -> Persistence {
        let persistence = Persistence { root, placeholders: Arc::default() };
        if let Err(error) = persistence.rename_states() {
            tracing::error!(target: "agent", error = %error, "failed renaming check states");
        }
        persistence
    }

    /// Returns whether there is a data directory.
    pub fn is_enabled(&self) -> bool {
        self.root.is_some()
    }

    fn path(&self, directory: &str, id: &str) -> Option<PathBuf> {
        Some(self.root.as_ref()?.join(directory).join(file_name(id)))
    }

    fn store<T: Serialize>(&self, directory: &str, id: &str, value: &T, durable: bool) -> io::Result<()> {
        let Some(path) = self.path(directory, id) else { return Ok(()) };
        write_file(&path, &serde_json::to_vec(value)?, durable)
    }

    fn purge(&self, directory: &str, id: &str) -> io::Result<()> {
        match self.path(directory, id).map(fs::remove_file) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Stores a service durably.
    pub fn store_service(&self, service: &PersistedService) -> io::Result<()> {
        self.store(SERVICES, &service.service.id, service, true)
    }

    /// Deletes a service's file.
    pub fn purge_service(&self, id: &str) -> io::Result<()> {
        self.purge(SERVICES, id)
    }

    /// Stores a check durably.
    pub fn store_check(&self, check: &PersistedCheck) -> io::Result<()> {
        self.store_check_owner(&check.check)?;
        self.store(CHECKS, &check.check.check_id, check, true)
    }

    /// Records which service a check belongs to, unless the record is current.
    pub fn store_check_owner(&self, check: &HealthCheck) -> io::Result<()> {
        let owner = CheckOwner { check_id: check.check_id.clone(), service_id: check.service_id.clone() };
        if self.read_owner(&file_name(&owner.check_id)).as_ref() == Some(&owner) {
            return Ok(());
        }
        self.store(CHECK_OWNERS, &owner.check_id, &owner, false)
    }

    fn read_owner(&self, name: &str) -> Option<CheckOwner> {
        serde_json::from_slice(&fs::read(self.root.as_ref()?.join(CHECK_OWNERS).join(name)).ok()?).ok()
    }

    /// Returns the recorded owner of a corrupt check file.
    pub fn check_owner(&self, file: &CorruptFile) -> Option<CheckOwner> {
        self.read_owner(&name_of(&file.path)).filter(|owner| file.belongs_to(&owner.check_id))
    }

    /// Records that the check with this ID replaces a corrupt file.
    pub fn add_placeholder(&self, id: &str, file: CorruptFile) {
        self.placeholders.lock().insert(id.to_owned(), file);
    }

    /// Returns the ID of the check that replaces the corrupt file of the check `id`, if there is
    /// one.
    pub fn placeholder_of(&self, id: &str) -> Option<String> {
        let placeholders = self.placeholders.lock();
        placeholders.iter().find(|(_, file)| file.belongs_to(id)).map(|(id, _)| id.clone())
    }

    /// Removes a check and its last result. A corrupt file that the check replaced is set aside.
    pub fn purge_check(&self, id: &str) -> io::Result<()> {
        if let Some(file) = self.placeholders.lock().remove(id) {
            file.set_aside("check");
        }
        self.purge(CHECKS, id).and(self.purge(CHECK_STATE, id)).and(self.purge(CHECK_OWNERS, id))
    }

    /// Stores the last result of a check, to expire after `validity`.
    pub fn store_check_state(&self, id: &str, status: &str, output: &str, validity: Duration) -> io::Result<()> {
        let state = PersistedCheckState {
            check_id: id.to_owned(),
            output: output.to_owned(),
            status: status.to_owned(),
            expires: now_secs() + validity.as_secs() as i64,
        };
        self.store(CHECK_STATE, id, &state, false)
    }

    /// Deletes the stored results of all checks except `ids`.
    pub fn retain_check_states<'a>(&self, ids: impl Iterator<Item = &'a String>) -> io::Result<()> {
        let Some(root) = &self.root else { return Ok(()) };
        let retained: BTreeSet<String> = ids.map(|id| file_name(id)).collect();
        let entries = match fs::read_dir(root.join(CHECK_STATE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        let paths = entries.map(|entry| entry.map(|entry| entry.path()));
        paths
            .filter(|path| path.as_ref().map_or(true, |path| !retained.contains(&name_of(path))))
            .try_for_each(|path| fs::remove_file(path?))
    }

    /// Returns the last result of a check, unless it has expired. A corrupt file yields a critical
    /// result, because the check's initial status may be passing.
    pub fn load_check_state(&self, id: &str) -> Option<PersistedCheckState> {
        let path = self.path(CHECK_STATE, id)?;
        let state: PersistedCheckState = match read_json(&path) {
            Ok(state) => state,
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return None;
            }
            Err(error) => {
                tracing::error!(target: "agent", file = %path.display(), error = %error, "failed decoding check state");
                return Some(PersistedCheckState {
                    check_id: id.to_owned(),
                    output: format!("The last result of this check cannot be read from {}: {error}", path.display()),
                    status: CheckStatus::Critical.as_str().to_owned(),
                    expires: now_secs(),
                });
            }
        };
        if state.expires > now_secs() {
            return Some(state);
        }
        tracing::debug!(target: "agent", check = id, "check state expired, not restoring");
        let _ = fs::remove_file(path);
        None
    }

    /// Returns all stored services by ID.
    pub fn load_services(&self) -> io::Result<BTreeMap<String, PersistedService>> {
        let (services, corrupt) =
            self.load(SERVICES, "service", |service: &PersistedService| service.service.id.clone())?;
        for file in corrupt {
            match fs::read(&file.path) {
                Ok(_) => file.set_aside("service"),
                // The file may be readable again at the next start.
                Err(error) => tracing::error!(
                    target: "agent", file = %file.path.display(), %error, "failed to read service file, skipping it"
                ),
            }
        }
        Ok(services)
    }

    /// Returns all stored checks by ID, and the corrupt check files.
    pub fn load_checks(&self) -> io::Result<Loaded<PersistedCheck>> {
        self.load(CHECKS, "check", |check: &PersistedCheck| check.check.check_id.clone())
    }

    /// Migrates check state files that old versions named with a shorter hash of the ID.
    fn rename_states(&self) -> io::Result<()> {
        let Some(directory) = self.root.as_ref().map(|root| root.join(CHECK_STATE)) else { return Ok(()) };
        let Ok(entries) = fs::read_dir(&directory) else { return Ok(()) };
        for entry in entries {
            let path = entry?.path();
            if name_of(&path).len() != LEGACY_NAME_LEN {
                continue;
            }
            let Ok(state) = serde_json::from_slice::<PersistedCheckState>(&fs::read(&path)?) else { continue };
            let expected = directory.join(file_name(&state.check_id));
            if !expected.exists() {
                fs::rename(&path, &expected)?;
            }
        }
        Ok(())
    }

    /// Reads a directory and renames files that have a legacy name. An unusable file that no agent
    /// can have written is set aside.
    fn load<T>(&self, directory: &str, what: &str, id_of: impl Fn(&T) -> String) -> io::Result<Loaded<T>>
    where
        T: for<'de> Deserialize<'de>,
    {
        let (mut loaded, mut corrupt) = (BTreeMap::new(), Vec::new());
        let Some(root) = &self.root else { return Ok((loaded, corrupt)) };
        let entries = match fs::read_dir(root.join(directory)) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((loaded, corrupt)),
            Err(error) => return Err(error),
        };
        for entry in entries {
            let path = entry?.path();
            let name = name_of(&path);
            let is_hash = name.len() >= LEGACY_NAME_LEN && name.bytes().all(|byte| byte.is_ascii_hexdigit());
            if path.is_dir() && !is_hash {
                continue;
            }
            if name.ends_with("tmp") {
                tracing::warn!(target: "agent", file = %path.display(), "Ignoring temporary {what} file");
                continue;
            }
            let value = read_json(&path).and_then(|value: T| match id_of(&value).is_empty() {
                true => Err(io::Error::other("it has no ID")),
                false => Ok(value),
            });
            let value = match value {
                Ok(value) => value,
                Err(error) if is_hash => {
                    corrupt.push(CorruptFile { path, reason: error.to_string() });
                    continue;
                }
                Err(error) => {
                    set_aside(&path, what, &error.to_string());
                    continue;
                }
            };
            let id = id_of(&value);
            let expected = root.join(directory).join(file_name(&id));
            if path != expected {
                fs::rename(&path, &expected)?;
            }
            loaded.insert(id, value);
        }
        Ok((loaded, corrupt))
    }

    /// Moves a service's file to the `set-aside` directory and logs the reason.
    pub fn set_aside_service(&self, id: &str, reason: &str) {
        self.path(SERVICES, id).into_iter().for_each(|path| set_aside(&path, "service", reason));
    }

    /// Moves a check's file to the `set-aside` directory and logs the reason.
    pub fn set_aside_check(&self, id: &str, reason: &str) {
        self.path(CHECKS, id).into_iter().for_each(|path| set_aside(&path, "check", reason));
    }
}

fn read_json<T: for<'de> Deserialize<'de>>(path: &Path) -> io::Result<T> {
    let bytes = fs::read(path)?;
    if crate::daemon::data_dir::is_blank(&bytes) {
        return Err(io::Error::other("the file is empty"));
    }
    Ok(serde_json::from_slice(&bytes)?)
}

/// Moves an unusable file to a subdirectory, where nothing overwrites it and the operator can fix
/// it.
fn set_aside(path: &Path, what: &str, reason: &str) {
    let destination = path.with_file_name(SET_ASIDE).join(name_of(path));
    let moved = fs::DirBuilder::new().recursive(true).mode(0o700).create(path.with_file_name(SET_ASIDE));
    match moved.and_then(|()| fs::rename(path, &destination)) {
        Ok(()) => tracing::error!(
            target: "agent", error = reason, file = %destination.display(),
            "stored {what} cannot be used and is set aside; fix the file and move it back, or register the {what} again"
        ),
        Err(error) => tracing::error!(
            target: "agent", error = reason, file = %path.display(), move_error = %error, "stored {what} cannot be used"
        ),
    }
}

/// Writes a file atomically through a temporary file. With `durable`, also fsyncs the file and its
/// directory.
pub fn write_file(path: &Path, bytes: &[u8], durable: bool) -> io::Result<()> {
    let directory = path.parent().expect("the file is in a directory");
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let temporary = match durable {
        true => path.with_file_name(format!("{}-{}.tmp", name_of(path), uuid::Uuid::new_v4())),
        false => path.with_file_name(format!("{}.tmp", name_of(path))),
    };
    let written = (|| {
        let mut file = fs::OpenOptions::new().create(true).write(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(bytes)?;
        if durable {
            file.sync_all()?;
        }
        fs::rename(&temporary, path)?;
        if durable { fs::File::open(directory)?.sync_all() } else { Ok(()) }
    })();
    if written.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    written
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(id: &str) -> PersistedService {
        let service = NodeService { id: id.into(), service: "web".into(), ..NodeService::default() };
        PersistedService { token: "t".into(), service, source: "remote".into(), locally_registered_as_sidecar: false }
    }

    fn persistence() -> (tempfile::TempDir, Persistence) {
        let directory = tempfile::tempdir().expect("a directory");
        let persistence = Persistence::new(Some(directory.path().to_owned()));
        (directory, persistence)
    }

    #[test]
    fn stored_services_load_until_purged() {
        let (_directory, persistence) = persistence();
        persistence.store_service(&service("w1")).expect("stored");
        persistence.store_service(&service("w2")).expect("stored");
        persistence.purge_service("w1").expect("purged");
        persistence.purge_service("w1").expect("purging twice is fine");
        let loaded = persistence.load_services().expect("loaded");
        assert_eq!(loaded.into_iter().collect::<Vec<_>>(), [("w2".to_owned(), service("w2"))]);
    }

    #[test]
    fn file_names_and_contents_match_consul() {
        let (directory, persistence) = persistence();
        persistence.store_service(&service("w1")).expect("stored");
        let path = directory.path().join("services").join(file_name("w1"));
        let text = fs::read_to_string(&path).expect("the file");
        assert!(text.starts_with(r#"{"Token":"t","Service":{"ID":"w1","Service":"web","Tags":null,"#), "{text}");
        assert!(text.ends_with(r#""CreateIndex":0,"ModifyIndex":0},"Source":"remote"}"#), "{text}");
        use std::os::unix::fs::PermissionsExt;
        let mode = |path: &Path| fs::metadata(path).expect("exists").permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(path.parent().expect("a directory"))), (0o600, 0o700));
    }

    #[test]
    fn bad_files_are_set_aside_and_old_names_replaced() {
        let (directory, persistence) = persistence();
        persistence.store_service(&service("good")).expect("stored");
        let services = directory.path().join("services");
        fs::rename(services.join(file_name("good")), services.join("0123456789abcdef0123456789abcdef"))
            .expect("renamed");
        fs::write(services.join("bad"), b"{\"Token\":").expect("written");
        fs::write(services.join("left-over.tmp"), b"{").expect("written");
        fs::create_dir(services.join("configs")).expect("made");
        let loaded = persistence.load_services().expect("loaded");
        assert_eq!(loaded.keys().collect::<Vec<_>>(), ["good"]);
        assert!(services.join(file_name("good")).exists());
        let stored = fs::read(services.join("set-aside/bad")).expect("the corrupt file is preserved");
        assert_eq!((stored.as_slice(), services.join("bad").exists()), (b"{\"Token\":".as_slice(), false));
    }

    #[test]
    fn a_check_of_a_node_that_consul_1_8_stored_is_loaded() {
        let (directory, persistence) = persistence();
        let recorded = concat!(
            r#"{"Check":{"Node":"x","CheckID":"disk","Name":"disk","Status":"critical","Notes":"","Output":"","#,
            r#""ServiceID":"","ServiceName":"","ServiceTags":null,"Type":"ttl","Definition":{},"#,
            r#""CreateIndex":0,"ModifyIndex":0},"#,
            r#""ChkType":{"CheckID":"disk","Name":"disk","Status":"","Notes":"","ScriptArgs":null,"HTTP":"","#,
            r#""Header":null,"Method":"","Body":"","TCP":"","#,
            r#""Interval":0,"AliasNode":"","AliasService":"","DockerContainerID":"","Shell":"","GRPC":"","#,
            r#""GRPCUseTLS":false,"TLSSkipVerify":false,"Timeout":0,"TTL":3600000000000,"#,
            r#""SuccessBeforePassing":0,"FailuresBeforeCritical":0,"ProxyHTTP":"","ProxyGRPC":"","#,
            r#""DeregisterCriticalServiceAfter":0,"OutputMaxSize":0},"Token":"","Source":"remote"}"#
        );
        fs::create_dir(directory.path().join("checks")).expect("made");
        fs::write(directory.path().join("checks/75688b0220ad16c4e02152b6c2b56424"), recorded).expect("written");
        let (loaded, _) = persistence.load_checks().expect("loaded");
        let (check, runner) = (&loaded["disk"].check, loaded["disk"].chk_type.as_ref().expect("it runs"));
        assert_eq!((check.name.as_str(), check.service_tags.len(), runner.ttl.to_std().as_secs()), ("disk", 0, 3600));
    }

    #[test]
    fn states_under_old_names_are_found() {
        let (directory, persistence) = persistence();
        persistence.store_check_state("c", "warning", "fine", Duration::from_secs(60)).expect("stored");
        let states = directory.path().join("checks/state");
        // MD5 of the id
        let old = states.join("4a8a08f09d37b73795649038408b5f33");
        fs::rename(states.join(file_name("c")), &old).expect("renamed");
        fs::write(states.join("0123456789abcdef0123456789abcdef"), b"no state").expect("written");
        let again = || Persistence::new(Some(directory.path().to_owned())).load_check_state("c").expect("found").status;
        assert_eq!(persistence.load_check_state("c"), None);
        assert_eq!(again(), "warning");
        // An existing file under the new name is not overwritten.
        fs::write(&old, br#"{"CheckID":"c","Output":"","Status":"critical","Expires":9999999999}"#).expect("written");
        assert_eq!(again(), "warning");
    }

    #[test]
    fn states_of_removed_checks_are_deleted() {
        let (_directory, persistence) = persistence();
        let store = |id| persistence.store_check_state(id, "passing", "", Duration::from_secs(60)).expect("stored");
        persistence.retain_check_states(std::iter::empty()).expect("nothing there is fine");
        ["kept", "gone"].into_iter().for_each(store);
        persistence.retain_check_states([&"kept".to_owned()].into_iter()).expect("removed");
        assert_eq!(persistence.load_check_state("gone"), None);
        let left = persistence.load_check_state("kept").expect("it stays").remaining().as_secs();
        assert!((58..=61).contains(&left), "{left}");
    }

    #[test]
    fn check_state_expires_after_its_ttl() {
        let (directory, persistence) = persistence();
        let store = |ttl| persistence.store_check_state("c", "warning", "fine", Duration::from_secs(ttl));
        store(60).expect("stored");
        let state = persistence.load_check_state("c").expect("not expired");
        assert_eq!((state.status.as_str(), state.output.as_str()), ("warning", "fine"));
        store(0).expect("stored");
        assert_eq!(persistence.load_check_state("c"), None);
        assert!(!directory.path().join("checks/state").join(file_name("c")).exists());
    }

    #[test]
    fn without_a_data_directory_nothing_is_stored() {
        let persistence = Persistence::new(None);
        persistence.store_service(&service("w1")).expect("ignored");
        assert!(persistence.load_services().expect("empty").is_empty());
    }
}
