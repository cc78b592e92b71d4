//! `auto_reload_config`: reloads the agent when a configuration file changes
//! (`spec/agent-config.md` 8).

use crate::Agent;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Polling interval. A change triggers a reload once the files have been stable for this long.
const INTERVAL: Duration = Duration::from_secs(1);

/// Inode, size and mtime of a file, or `None` if it does not exist.
type Fingerprint = Option<(u64, u64, i64, i64)>;

fn fingerprint(path: &Path) -> Fingerprint {
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.ino(), metadata.size(), metadata.mtime(), metadata.mtime_nsec()))
}

fn fingerprints(paths: &[PathBuf]) -> Vec<Fingerprint> {
    paths.iter().map(|path| fingerprint(path)).collect()
}

/// Polls files for changes, with debouncing.
struct Watcher {
    paths: Vec<PathBuf>,
    /// Fingerprints at the last load.
    loaded: Vec<Fingerprint>,
    /// Fingerprints at the last poll.
    last: Vec<Fingerprint>,
}

impl Watcher {
    fn new(paths: Vec<PathBuf>) -> Watcher {
        let loaded = fingerprints(&paths);
        Watcher { paths, last: loaded.clone(), loaded }
    }

    /// Replaces the watched paths. Retains known fingerprints so that no change is missed.
    fn with_paths(self, paths: Vec<PathBuf>) -> Watcher {
        let before = |path: &PathBuf| self.paths.iter().position(|known| known == path).map(|at| self.loaded[at]);
        let loaded: Vec<Fingerprint> =
            paths.iter().map(|path| before(path).unwrap_or_else(|| fingerprint(path))).collect();
        Watcher { paths, last: loaded.clone(), loaded }
    }

    /// Polls the files and returns whether they have changed and are now stable.
    fn poll_changed(&mut self) -> bool {
        let now = fingerprints(&self.paths);
        let stable = now == self.last;
        self.last = now;
        stable && self.last != self.loaded
    }
}

impl Agent {
    /// Returns the configuration files and directories, and the certificate and key files they
    /// name.
    fn watched_paths(&self) -> Vec<PathBuf> {
        let config = self.config();
        let tls = [&config.tls.internal_rpc, &config.tls.https, &config.tls.grpc];
        let certificates = tls.into_iter().flat_map(|tls| [&tls.cert_file, &tls.key_file]);
        let certificates = certificates.filter(|path| !path.is_empty()).map(PathBuf::from);
        let mut paths: Vec<PathBuf> =
            self.inner.load.files.iter().chain(&config.config_files).cloned().chain(certificates).collect();
        paths.sort();
        paths.dedup();
        paths
    }

    /// Reloads the agent whenever the files change. Never returns.
    pub(crate) async fn reload_on_change(self) {
        let mut watcher = Watcher::new(self.watched_paths());
        loop {
            tokio::time::sleep(INTERVAL).await;
            if !watcher.poll_changed() {
                continue;
            }
            tracing::debug!(target: "agent", "auto-reload config triggered");
            watcher.loaded = watcher.last.clone();
            match self.reload().await {
                Ok(()) => watcher = watcher.with_paths(self.watched_paths()),
                Err(error) => tracing::error!(target: "agent", error = %error, "error reloading config"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_is_reported_once_files_are_stable() {
        let directory = tempfile::tempdir().expect("a directory");
        let (present, absent) = (directory.path().join("a.hcl"), directory.path().join("b.hcl"));
        std::fs::write(&present, "one").expect("a file");
        let mut watcher = Watcher::new(vec![present.clone(), absent.clone()]);
        assert!(!watcher.poll_changed(), "nothing happened");
        std::fs::write(&present, "other").expect("a file");
        assert!(!watcher.poll_changed(), "not stable yet");
        assert!(watcher.poll_changed());
        watcher.loaded = watcher.last.clone();
        assert!(!watcher.poll_changed(), "loaded");
        std::fs::write(&absent, "").expect("a file");
        assert!(!watcher.poll_changed() && watcher.poll_changed());
    }
}
