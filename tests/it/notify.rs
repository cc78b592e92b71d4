//! systemd notifications (`sd_notify`), received on a socket that the test owns.

use crate::support::*;
use nix::sys::signal::Signal::{SIGHUP, SIGTERM};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The other end of `$NOTIFY_SOCKET`.
struct Listener {
    socket: UnixDatagram,
    path: PathBuf,
    _dir: tempfile::TempDir,
}

impl Listener {
    fn new() -> Listener {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("notify");
        let socket = UnixDatagram::bind(&path).expect("a socket");
        socket.set_read_timeout(Some(Duration::from_millis(100))).expect("a timeout can be set");
        Listener { socket, path, _dir: dir }
    }

    fn path(&self) -> &str {
        self.path.to_str().expect("a plain path")
    }

    /// Returns the next message, or `None` after a short timeout.
    fn next(&self) -> Option<String> {
        let mut buffer = [0; 4096];
        let length = self.socket.recv(&mut buffer).ok()?;
        Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
    }

    /// Returns all messages up to and including the first that matches `predicate`.
    #[track_caller]
    fn until(&self, what: &str, predicate: impl Fn(&str) -> bool) -> Vec<String> {
        let start = Instant::now();
        let mut messages = Vec::new();
        loop {
            let message = self.next();
            let found = message.as_deref().is_some_and(&predicate);
            messages.extend(message);
            if found {
                return messages;
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "no {what} in {messages:?}");
        }
    }

    /// Returns the messages received so far.
    fn drain(&self) -> Vec<String> {
        std::iter::from_fn(|| self.next()).collect()
    }
}

fn is_ready(message: &str) -> bool {
    message == "READY=1"
}

fn is_reloading(message: &str) -> bool {
    message.lines().any(|line| line == "RELOADING=1")
}

#[test]
fn server_notifies_ready_reloading_and_stopping() {
    let listener = Listener::new();
    let mut agent = server().env("NOTIFY_SOCKET", listener.path()).no_wait().start();
    let is_leader = |message: &str| message.starts_with("STATUS=Leader of dc1; 1 of 1 members alive");
    let before = listener.until("READY", is_ready);
    // Ready means listening, so the first request must succeed.
    assert_eq!(agent.get("/v1/agent/self").status, 200);
    // Each status is sent once, and on a busy machine it may arrive before READY.
    if !before.iter().any(|message| is_leader(message)) {
        listener.until("the leader's status", is_leader);
    }

    agent.signal(SIGHUP);
    let reloading = listener.until("RELOADING", is_reloading).pop().expect("found");
    let micros = reloading.lines().find_map(|line| line.strip_prefix("MONOTONIC_USEC=")?.parse::<u64>().ok());
    assert!(micros.is_some_and(|micros| micros > 0), "{reloading}");
    listener.until("READY after the reload", is_ready);

    agent.write_config("broken.hcl", "service {");
    agent.signal(SIGHUP);
    listener.until("RELOADING of an invalid configuration", is_reloading);
    listener.until("READY after the failed reload", is_ready);
    wait_until("the failed reload in the log", || agent.log().contains("Reload config failed"));

    agent.signal(SIGTERM);
    listener.until("STOPPING", |message| message == "STOPPING=1\nSTATUS=Stopping");
    agent.wait_exit();
    assert_eq!(listener.drain(), [""; 0], "STOPPING is the last message");
}

#[test]
fn agent_with_retry_join_is_ready_only_after_joining() {
    let listener = Listener::new();
    let other = server();
    let address = other.planned_address().to_owned();
    let client = AgentBuilder::member(BINARY, "client1")
        .arg(format!("-retry-join={address}"))
        .arg("-retry-interval=1s")
        .env("NOTIFY_SOCKET", listener.path())
        .start();
    let is_second_failure = |message: &str| message.contains("STATUS=Joining the LAN pool, try 2 failed: ");
    let before = listener.until("a second failed join", is_second_failure);
    let tries: Vec<&String> = before.iter().filter(|message| message.contains("STATUS=Joining")).collect();
    assert!(tries.iter().all(|message| message.starts_with("EXTEND_TIMEOUT_USEC=91000000\n")), "{tries:?}");
    assert!(tries.iter().all(|message| message.lines().count() == 2), "{tries:?}");
    // The agent is listening but not ready, and a reload does not change that.
    client.signal(SIGHUP);
    wait_until("the reload", || client.log().contains("Caught: signal=hangup"));
    let since = listener.until("another failed join", |message| message.contains("STATUS=Joining"));
    assert!(!before.iter().chain(&since).any(|message| is_ready(message) || is_reloading(message)), "{since:?}");

    let _server = other.start();
    listener.until("READY", is_ready);
    listener
        .until("the status of a client", |message| message.starts_with("STATUS=Client of dc1; 2 of 2 members alive"));
}

#[test]
fn watchdog_pings_stop_while_the_agent_hangs() {
    let listener = Listener::new();
    let agent = dev().env("NOTIFY_SOCKET", listener.path()).env("WATCHDOG_USEC", "600000").start();
    let alive = |message: &str| message == "WATCHDOG=1";
    for _ in 0..3 {
        listener.until("a watchdog ping", alive);
    }
    agent.signal(nix::sys::signal::Signal::SIGSTOP);
    let stat = format!("/proc/{}/stat", agent.child.id());
    wait_until("the agent to stop", || {
        std::fs::read_to_string(&stat).is_ok_and(|stat| stat.rsplit(')').next().unwrap_or("").trim().starts_with('T'))
    });
    listener.drain();
    assert_eq!(listener.next(), None);
    agent.signal(nix::sys::signal::Signal::SIGCONT);
    listener.until("a watchdog ping after SIGCONT", alive);
}

#[test]
fn no_watchdog_pings_when_watchdog_pid_is_another_process() {
    let listener = Listener::new();
    let agent =
        dev().env("NOTIFY_SOCKET", listener.path()).env("WATCHDOG_USEC", "30000").env("WATCHDOG_PID", "1").start();
    let messages = listener.until("a status", |message| message.starts_with("STATUS=Leader"));
    agent.put_ok("/v1/kv/a", "b");
    let all = [messages, listener.drain()].concat();
    assert!(!all.iter().any(|message| message.contains("WATCHDOG")), "{all:?}");
}

#[test]
fn scripts_do_not_inherit_systemd_variables() {
    let listener = Listener::new();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let script = dir.path().join("check");
    write_script(&script, "#!/bin/sh\nenv\n");
    let hcl = format!(
        "enable_local_script_checks = true check {{ id = \"env\" name = \"env\" args = [\"{}\"] interval = \"1s\" }}",
        script.display()
    );
    let agent = dev()
        .env("NOTIFY_SOCKET", listener.path())
        .env("WATCHDOG_USEC", "30000000")
        .env("KEPT", "yes")
        .file("check.hcl", &hcl)
        .start();
    let output = wait_for("the check's output", || {
        let checks = agent.get("/v1/agent/checks").json();
        let output = checks["env"]["Output"].as_str()?.to_owned();
        output.contains("KEPT=yes").then_some(output)
    });
    assert!(!output.contains("NOTIFY_SOCKET") && !output.contains("WATCHDOG"), "{output}");
}

fn write_script(path: &Path, text: &str) {
    use std::os::unix::fs::PermissionsExt;
    std::fs::write(path, text).expect("a script");
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("its mode");
}
