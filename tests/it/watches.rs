//! Watches in the agent configuration: behavior across reloads, and the lifetime of handlers.

use crate::support::*;
use std::fs;
use std::path::PathBuf;

/// An agent whose watch handlers write to files in a temporary directory.
struct WatchFixture {
    agent: TestAgent,
    dir: tempfile::TempDir,
}

impl WatchFixture {
    /// Starts the agent. In `config`, `@` stands for the directory and `ADDRESS` for the agent's
    /// address.
    fn start(config: &str) -> WatchFixture {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let address = unique_address();
        let config = expand_placeholders(config, &dir, &address);
        let agent = dev().address(&address).file("watches.hcl", &config).start();
        WatchFixture { agent, dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn lines(&self, name: &str) -> Vec<String> {
        fs::read_to_string(self.path(name)).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    fn reload(&self, config: &str) {
        self.agent.write_config("watches.hcl", &expand_placeholders(config, &self.dir, &self.agent.address));
        self.agent.put_ok("/v1/agent/reload", "");
    }

    fn fire(&self, payload: &str) {
        self.agent.put_ok("/v1/event/fire/deploy", payload);
    }
}

fn expand_placeholders(config: &str, dir: &tempfile::TempDir, address: &str) -> String {
    config.replace('@', &dir.path().display().to_string()).replace("ADDRESS", address)
}

/// Returns a configuration with these watches.
fn watches_config(watches: &[&str]) -> String {
    format!("watches = [{}]\n", watches.join(", "))
}

/// Returns a key watch whose handler runs the shell `commands` and then appends a line to `file`.
fn watch(key: &str, file: &str, commands: &str) -> String {
    format!(r#"{{ type = "key" key = "{key}" args = ["sh", "-c", "{commands} echo run >>@/{file}"] }}"#)
}

#[test]
fn unchanged_watches_keep_running_across_a_reload() {
    let key = watch("k", "key", "");
    let event =
        r#"{ type = "event" name = "deploy" args = ["sh", "-c", "grep -o 'Payload...[A-Za-z0-9=]*' >>@/events"] }"#;
    let watching = WatchFixture::start(&watches_config(&[&key, event]));
    wait_until("the first run", || watching.lines("key").len() == 1);
    watching.fire("1");
    wait_until("the first event", || watching.lines("events") == ["Payload\":\"MQ=="]);
    // Add watches and leave the existing ones unchanged.
    let other = watch("other", "other", "");
    let late = event.replace("/events", "/late");
    watching.reload(&watches_config(&[&other, &key, event, &late]));
    wait_until("the new watch", || watching.lines("other").len() == 1);
    watching.agent.put_ok("/v1/kv/k", "x");
    wait_until("the change", || watching.lines("key").len() == 2);
    watching.fire("2");
    wait_until("the second event", || watching.lines("events") == ["Payload\":\"MQ==", "Payload\":\"Mg=="]);
    wait_until("the event of the late watch", || !watching.lines("late").is_empty());
    assert_eq!(watching.lines("late"), ["Payload\":\"Mg=="], "a new watch gets no earlier events");
    // Removed watches stop firing.
    watching.reload(&watches_config(&[&other]));
    watching.agent.put_ok("/v1/kv/k", "y");
    watching.agent.put_ok("/v1/kv/other", "y");
    wait_until("the watch that is left", || watching.lines("other").len() == 2);
    assert_eq!(watching.lines("key").len(), 2);
}

#[test]
fn running_handler_survives_a_reload_even_its_own() {
    let reloading = format!("{BINARY} reload -http-addr=ADDRESS:8500 >>@/out 2>&1;");
    let watching = WatchFixture::start(&watches_config(&[&watch("k", "done", &reloading)]));
    wait_until("the end of the handler", || watching.lines("done").len() == 1);
    assert_eq!(watching.lines("out"), ["Configuration reload triggered"]);
    // A handler that is still running when its watch is removed.
    let slow = "echo begun >>@/begun; until test -e @/go; do sleep 0.1; done; echo much;";
    watching.reload(&watches_config(&[&watch("k", "slow", slow)]));
    wait_until("the slow handler", || watching.lines("begun").len() == 1);
    watching.reload("");
    fs::write(watching.path("go"), "").expect("written");
    wait_until("the end of the slow handler", || watching.lines("slow").len() == 1);
}

#[test]
fn handler_may_leave_a_background_process() {
    let left = "sleep 600 & echo $! >>@/left;";
    let watching = WatchFixture::start(&watches_config(&[&watch("k", "runs", left)]));
    wait_until("the first run", || watching.lines("runs").len() == 1);
    watching.agent.put_ok("/v1/kv/k", "x");
    wait_until("the second run", || watching.lines("runs").len() == 2);
    for pid in watching.lines("left") {
        std::process::Command::new("kill").arg(pid).status().expect("kill");
    }
}
