//! Agent process lifecycle: startup banner, signals, exit codes and files left on disk.

use crate::support::*;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGTERM};
use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

#[test]
fn unknown_command_is_reported_on_stderr_with_exit_code_127() {
    let output = run_cli(BINARY, &["nosuch"], &[], b"");
    assert_eq!(output.status.code(), Some(127));
    assert!(stdout(&output).is_empty());
    assert_eq!(stderr(&output), "Unknown command: nosuch\nSee 'tribune -help'.\n");
}

#[test]
fn startup_banner_shows_node_datacenter_and_addresses() {
    let agent = server().arg("-datacenter=beijing-c").start();
    let log = agent.log();
    assert_eq!(log.lines().next(), Some("==> Starting Tribune agent..."), "{log}");
    let address = &agent.address;
    let expected = [
        "             Node name: 'node1'\n".to_string(),
        "            Datacenter: 'beijing-c' (Segment: '<all>')\n".to_string(),
        "                Server: true (Bootstrap: true)\n".to_string(),
        format!("           Client Addr: [{address}] (HTTP: 8500, HTTPS: -1, "),
        format!("          Cluster Addr: {address} (LAN: 8301, WAN: 8302)\n"),
        "\n==> Log data will now stream in as it occurs:\n\n".to_string(),
        " [INFO]  agent: Consul agent running!\n".to_string(),
    ];
    let mut from = 0;
    for text in expected {
        from += log[from..].find(&text).unwrap_or_else(|| panic!("{text:?} after byte {from} of:\n{log}"));
    }
}

/// Regression test: unused histogram tables in two dependencies once took 48 MiB.
#[test]
fn idle_server_uses_little_anonymous_memory() {
    let agent = server().start();
    agent.put_ok("/v1/kv/a", "b");
    let anonymous_mib = agent.memory("RssAnon");
    // The bound allows for the huge pages that some kernels map before `main`.
    assert!(anonymous_mib < 24, "{anonymous_mib} MiB");
}

#[test]
fn memory_is_released_after_many_watchers_disconnect() {
    const WATCHERS: u64 = 5000;
    // The agent inherits the limit.
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("a file limit");
    setrlimit(Resource::RLIMIT_NOFILE, soft.max(2 * WATCHERS).min(hard), hard).expect("within the hard limit");
    // A dev agent is never idle, so its workers would release the memory unprompted.
    let agent = server().hcl("limits { http_max_conns_per_client = 0 }").start();
    agent.put_ok("/v1/kv/watched", "value");
    let index = agent.get("/v1/kv/watched").index();
    let request = format!("GET /v1/kv/watched?index={index} HTTP/1.1\r\nHost: x\r\n\r\n");
    let before_mib = agent.memory("RssAnon");

    let mut watchers = Vec::new();
    for number in 1..=WATCHERS {
        let mut stream = TcpStream::connect(agent.http_address()).expect("connected");
        stream.write_all(request.as_bytes()).expect("sent");
        watchers.push(stream);
        // A round trip keeps the accept queue from overflowing.
        if number % 100 == 0 {
            agent.get("/v1/status/leader");
        }
    }
    wait_until("the watchers to use memory", || agent.memory("RssAnon") >= before_mib + 20);

    drop(watchers);
    let is_released = || (agent.memory("RssAnon") <= before_mib + 6).then_some(());
    wait_with_timeout(Duration::from_secs(60), "the memory to be released", is_released);
}

/// Shortens the five seconds that a server waits after it has left.
const SHORT_DRAIN: &str = r#"performance { leave_drain_time = "100ms" }"#;

#[test]
fn signals_stop_the_agent_with_consuls_exit_codes() {
    let cases: [(&str, Signal, i32, &str); 4] = [
        ("", SIGINT, 1, "Graceful shutdown disabled. Exiting"),
        ("", SIGTERM, 1, "Graceful shutdown disabled. Exiting"),
        ("leave_on_terminate = true", SIGTERM, 0, "Graceful exit completed"),
        ("skip_leave_on_interrupt = false", SIGINT, 0, "Graceful exit completed"),
    ];
    for (hcl, signal, code, text) in cases {
        let mut agent = server().file("drain.hcl", SHORT_DRAIN).arg(format!("-hcl={hcl}")).start();
        agent.put_ok("/v1/kv/kept", "value");
        agent.signal(signal);
        assert_eq!(agent.wait_exit(), Some(code), "{hcl} {signal}: {}", agent.log());
        let log = agent.log();
        let name = if signal == SIGINT { "interrupt" } else { "terminated" };
        for text in [format!("agent: Caught: signal={name}"), text.to_string(), "agent: shutdown complete".to_string()]
        {
            assert!(log.contains(&text), "{hcl} {signal}: no {text:?} in {log}");
        }
        assert!(log.ends_with(&format!("[INFO]  agent: Exit code: code={code}\n")), "{hcl} {signal}: {log}");
        agent.restart();
        assert_eq!(agent.get("/v1/kv/kept?raw").text(), "value", "{hcl} {signal}");
    }
}

#[test]
fn sighup_reloads_config_and_ignores_an_invalid_one() {
    let agent = server().file("web.hcl", "service { name = \"one\" }").start();
    let path = agent.dir.join("config/web.hcl");
    let services = || agent.get("/v1/agent/services").json();
    fs::write(&path, "service { name = \"two\"").expect("written");
    agent.signal(SIGHUP);
    wait_until("the reload to fail", || agent.log().contains("Reload config failed"));
    assert!(services().get("one").is_some());
    fs::write(&path, "service { name = \"two\" }").expect("written");
    agent.signal(SIGHUP);
    // New services are registered before obsolete ones are removed.
    wait_until("only the new service", || services().get("two").is_some() && services().get("one").is_none());
}

#[test]
fn sighup_reopens_rotated_log_files() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (log, audit) = (dir.path().join("agent.log"), dir.path().join("audit.json"));
    let config = format!(
        "log_file = {log:?}
         audit {{ enabled = true sink \"s\" {{ type = \"file\" format = \"json\" path = {audit:?} rotate_duration = \"0s\" }} }}"
    );
    let agent = server().file("log.hcl", &config).start();
    agent.put_ok("/v1/kv/a", "1");
    let moved = |path: &Path| path.with_extension("1");
    for path in [&log, &audit] {
        fs::rename(path, moved(path)).expect("moved");
    }
    // Logs are reopened even if the new configuration is invalid.
    agent.write_config("bad.hcl", "bogus = 1");
    agent.signal(SIGHUP);
    let text = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    wait_until("a new log", || text(&log).contains("Reload config failed"));
    agent.put_ok("/v1/kv/b", "2");
    assert!(text(&audit).contains("/v1/kv/b") && !text(&moved(&audit)).contains("/v1/kv/b"));
    assert!(text(&moved(&audit)).contains("/v1/kv/a") && text(&moved(&log)).contains("Consul agent running!"));
}

#[test]
fn pid_file_is_written_at_startup_and_removed_on_exit() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("pid");
    let mut agent = dev().file("drain.hcl", SHORT_DRAIN).arg(format!("-pid-file={}", path.display())).start();
    assert_eq!(fs::read_to_string(&path).expect("a pid file"), agent.child.id().to_string());
    let output = agent.cli(&["leave"]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    assert_eq!(agent.wait_exit(), Some(0), "{}", agent.log());
    assert!(!path.exists());
}
