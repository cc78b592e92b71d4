//! Small, full and failing disks, and permissions of the data directory.

use crate::support::cluster::*;
use crate::support::*;
use rand::Rng;
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A file system of a few megabytes, unmounted when dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a tmpfs, or prints a skip message if that is not permitted.
    fn mount(path: &Path, mebibytes: u32) -> Option<SmallDisk> {
        fs::create_dir_all(path).expect("a directory");
        let size = format!("size={mebibytes}m,mode=0700");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(path).output();
        match mounted {
            Ok(output) if output.status.success() => Some(SmallDisk(path.to_owned())),
            Ok(output) => {
                skip(format_args!("failed to mount a tmpfs: {}", stderr(&output).trim()));
                None
            }
            Err(error) => {
                skip(format_args!("failed to run mount: {error}"));
                None
            }
        }
    }

    /// Fills the remaining space and returns the path of the filler file.
    fn fill(&self) -> PathBuf {
        let path = self.0.join("filler");
        let mut file = fs::File::create(&path).expect("a file");
        for size in [1 << 20, 4096, 1] {
            while file.write_all(&vec![1; size]).is_ok() {}
        }
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

fn random_bytes(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    rand::rng().fill_bytes(&mut bytes);
    bytes
}

#[test]
fn writes_of_one_key_never_fill_a_small_disk() {
    let dir = tempfile::tempdir().expect("a directory");
    let Some(_disk) = SmallDisk::mount(&dir.path().join("data"), 60) else { return };
    let mut agent = server().dir(dir.path()).start();
    let mut last = Vec::new();
    for _ in 0..250 {
        last = random_bytes(400_000);
        // Writes are briefly rejected if the disk fills faster than a snapshot can compact the log.
        wait_until("a write", || agent.put("/v1/kv/a", &last).status == 200);
    }
    let archive = dir.path().join("backup.snap");
    let saved = agent.cli(&["snapshot", "save", &archive.to_string_lossy()]);
    assert!(saved.status.success(), "{}", stderr(&saved));
    agent.restart();
    assert!(agent.get("/v1/kv/a?raw").body == last, "the last value is there");
}

#[test]
fn server_with_a_full_disk_serves_reads_even_after_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let Some(disk) = SmallDisk::mount(&dir.path().join("data"), 100) else { return };
    let mut agent = server().dir(dir.path()).start();
    agent.put_ok("/v1/kv/a", "1");
    let filler = disk.fill();
    let rejected = agent.put("/v1/kv/b", "1");
    assert!(rejected.text().contains("this server is read-only until there is space again"), "{}", rejected.text());
    assert_eq!(agent.get("/v1/kv/a?raw").text(), "1");
    agent.restart_no_wait();
    let address = agent.http_address();
    wait_until("a stale read", || {
        request(&address, "GET", "/v1/kv/a?raw&stale", &[], b"").is_ok_and(|response| response.text() == "1")
    });
    assert_eq!(agent.child.try_wait().expect("poll the process"), None, "the agent keeps running");
    fs::remove_file(filler).expect("removed");
    wait_until("a write when there is space again", || agent.put("/v1/kv/c", "1").status == 200);
    agent.restart();
    assert_eq!(agent.get("/v1/kv/c?raw").text(), "1");
}

/// An `LD_PRELOAD` library that makes `fsync` and `fdatasync` fail once the file named by
/// `BROKEN_DISK` exists.
const BROKEN_SYNC: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static int sync_with(long call, int fd) {
    const char *path = getenv("BROKEN_DISK");
    if (path && access(path, F_OK) == 0) { errno = EIO; return -1; }
    return syscall(call, fd);
}
int fsync(int fd) { return sync_with(SYS_fsync, fd); }
int fdatasync(int fd) { return sync_with(SYS_fdatasync, fd); }
"#;

#[test]
fn fsync_failure_stops_the_server_and_a_restart_recovers() {
    if !require_program("cc") {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let (source, library) = (dir.path().join("sync.c"), dir.path().join("sync.so"));
    fs::write(&source, BROKEN_SYNC).expect("written");
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(compiled.expect("cc runs").success(), "failed to compile the library");
    let broken = dir.path().join("broken");
    let mut agent = server()
        .env("LD_PRELOAD", &library.to_string_lossy())
        .env("BROKEN_DISK", &broken.to_string_lossy())
        .dir(dir.path())
        .start();
    agent.put_ok("/v1/kv/a", "1");
    fs::write(&broken, "").expect("written");
    let _ = request(&agent.http_address(), "PUT", "/v1/kv/b", &[], b"1");
    assert_eq!(agent.wait_exit(), Some(1));
    assert!(agent.log().contains("fatal server error, exiting so that the server can be restarted"));
    fs::remove_file(&broken).expect("removed");
    agent.restart();
    assert_eq!(agent.get("/v1/kv/a?raw").text(), "1");
    agent.put_ok("/v1/kv/c", "1");
}

/// Collects the paths under `path` that grant any permission to group or others.
fn collect_non_private_paths(path: &Path, exposed_paths: &mut Vec<String>) {
    let metadata = fs::symlink_metadata(path).expect("the path exists");
    let mode = metadata.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        exposed_paths.push(format!("{} {mode:o}", path.display()));
    }
    if metadata.is_dir() {
        fs::read_dir(path)
            .expect("readable")
            .for_each(|entry| collect_non_private_paths(&entry.expect("an entry").path(), exposed_paths));
    }
}

#[test]
fn data_directory_is_private_regardless_of_umask() {
    let dir = tempfile::tempdir().expect("a directory");
    let script = dir.path().join("open");
    fs::write(&script, format!("#!/bin/sh\numask 0\nexec {BINARY} \"$@\"\n")).expect("written");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("set");
    let key = "encrypt = \"cg8StVXbQJ0gPvMd9o7yrg==\"";
    let mut agent = AgentBuilder::new(&script.to_string_lossy(), false).file("key.hcl", key).dir(dir.path()).start();
    agent.put_ok("/v1/agent/service/register", r#"{"Name":"web","Check":{"TTL":"1h"}}"#);
    let archive = agent.get("/v1/snapshot").body;
    agent.put_ok("/v1/snapshot", &archive);
    let data = dir.path().join("data");
    let check = || {
        let mut exposed_paths = Vec::new();
        collect_non_private_paths(&data, &mut exposed_paths);
        assert!(exposed_paths.is_empty(), "{exposed_paths:#?}");
    };
    for name in ["raft/log/db", "raft/snapshots", "serf/local.keyring", "services", "checks"] {
        assert!(data.join(name).exists(), "{name}");
    }
    check();
    agent.kill();
    for name in ["raft", "raft/log/db", "serf/local.snapshot", "node-id"] {
        let open = if data.join(name).is_dir() { 0o755 } else { 0o644 };
        fs::set_permissions(data.join(name), fs::Permissions::from_mode(open)).expect("set");
    }
    agent.restart();
    check();
}

#[test]
fn three_servers_restore_a_snapshot_larger_than_any_raft_message() {
    let cluster = cluster(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let value = random_bytes(500_000);
    for n in 0..24 {
        cluster.servers[leader].put_ok(&format!("/v1/kv/large/{n}"), &value);
    }
    let archive = cluster.servers[leader].get("/v1/snapshot").body;
    assert!(archive.len() > 8 << 20, "{}", archive.len());
    cluster.servers[leader].delete("/v1/kv/?recurse");
    let restored = cluster.servers[follower].put("/v1/snapshot", &archive);
    assert_eq!(restored.status, 200, "{}", restored.text());
    for server in &cluster.servers {
        wait_until("the restored state", || server.get("/v1/kv/large/23?raw&stale").body == value);
        let archives = fs::read_dir(server.dir.join("data/raft/restores")).expect("readable");
        let largest = archives.map(|file| file.expect("a file").metadata().expect("its size").len()).max();
        assert_eq!(largest, Some(archive.len() as u64), "the archive is stored outside the log on {}", server.name);
    }
    assert_eq!(cluster.leader(), leader, "the transfer did not starve heartbeats");
    cluster.servers[follower].write("after", "1");
    cluster.wait_replicated("after", "1");
}
