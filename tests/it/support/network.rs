//! An isolated network for partition tests. Each server runs in its own network namespace on a
//! shared bridge, and is partitioned by moving it to a second bridge, the island. The test runs in
//! a namespace that reaches both bridges and has private mounts.
//!
//! Requires root, `unshare`, `nsenter` and `ip`. Without them, the tests call [`super::skip`].

use std::process::{Child, Command, Stdio};

/// Set in the process that runs inside the namespace; holds the name of the test.
const INSIDE: &str = "TRIBUNE_OWN_NETWORK";
/// Both bridges share this MAC address, so ARP entries stay valid when a server is moved.
const BRIDGE_MAC: &str = "02:00:00:00:00:fe";

/// A set of network namespaces, one per server.
pub struct Network {
    holders: Vec<Child>,
}

/// Bind-mounts `source` over a file, visible only inside the mount namespace.
pub fn replace_file(target: &str, source: &std::path::Path) {
    let output = Command::new("mount").arg("--bind").arg(source).arg(target).output().expect("mount runs");
    assert!(output.status.success(), "{target}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Runs `body` in a new network with `count` hosts, or skips the test. `test` is the full
/// name of the calling test, which is re-executed inside the namespace.
#[track_caller]
pub fn in_own_network(test: &str, count: usize, body: impl FnOnce(&Network)) {
    if std::env::var(INSIDE).is_ok_and(|name| name == test) {
        return body(&Network::build(count));
    }
    if let Some(reason) = unavailable_reason() {
        return super::skip(reason);
    }
    let binary = std::env::current_exe().expect("the test binary has a path");
    let status = Command::new("unshare")
        .args(["--net", "--mount"])
        .arg(binary)
        .args([test, "--exact", "--nocapture", "--include-ignored"])
        .env(INSIDE, test)
        .status()
        .expect("run unshare");
    assert!(status.success(), "{test} failed inside its network");
}

/// Returns the reason why network namespaces are unavailable, if they are.
fn unavailable_reason() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return Some("network namespaces need root".to_owned());
    }
    let script = "ip link add probe0 type bridge && ip link add probe1 type veth peer name probe2 && nsenter --version";
    match Command::new("unshare").args(["--net", "--mount", "sh", "-c", script]).output() {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(format!("no network namespaces here: {}", String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) => Some(format!("no network namespaces here: unshare: {error}")),
    }
}

fn ip(line: &str) {
    let output = Command::new("ip").args(line.split(' ')).output().expect("run ip");
    assert!(output.status.success(), "ip {line}: {}", String::from_utf8_lossy(&output.stderr));
}

impl Network {
    fn build(count: usize) -> Network {
        ip("link set lo up");
        for bridge in ["mainland", "island"] {
            ip(&format!("link add {bridge} address {BRIDGE_MAC} type bridge"));
            ip(&format!("link set {bridge} up"));
        }
        ip("addr add 10.88.0.254/24 dev mainland");
        ip("addr add 10.88.0.254/32 dev island");
        let mut network = Network { holders: Vec::new() };
        for host in 0..count {
            let holder = Command::new("unshare").args(["--net", "sleep", "infinity"]).stdin(Stdio::null()).spawn();
            network.holders.push(holder.expect("run unshare"));
            network.connect(host);
        }
        network
    }

    fn connect(&self, host: usize) {
        let pid = self.holder(host);
        let own_namespace = std::fs::read_link("/proc/self/ns/net").expect("this process has a namespace");
        super::wait_until("a namespace", || {
            std::fs::read_link(format!("/proc/{pid}/ns/net")).is_ok_and(|other| other != own_namespace)
        });
        ip(&format!("link add port{host} type veth peer name eth0 netns {pid}"));
        ip(&format!("link set port{host} master mainland up"));
        let inside = |line: String| {
            let mut command = Command::new("nsenter");
            command.arg(format!("--net=/proc/{pid}/ns/net")).arg("ip").args(line.split(' '));
            assert!(command.status().expect("run nsenter").success(), "ip {line}");
        };
        inside("link set lo up".to_owned());
        inside(format!("addr add {}/24 dev eth0", self.address(host)));
        inside("link set eth0 up".to_owned());
    }

    /// Returns the PID of the process that holds a host's namespace.
    pub fn holder(&self, host: usize) -> u32 {
        self.holders[host].id()
    }

    /// Returns the number of hosts.
    pub fn host_count(&self) -> usize {
        self.holders.len()
    }

    /// Returns the IP address of a host.
    pub fn address(&self, host: usize) -> String {
        format!("10.88.0.{}", host + 1)
    }

    /// Partitions these hosts from the others. They still reach each other, and the test reaches
    /// all hosts.
    pub fn isolate(&self, hosts: &[usize]) {
        for host in hosts {
            ip(&format!("link set port{host} master island"));
            ip(&format!("route replace {}/32 dev island", self.address(*host)));
        }
    }

    /// Ends the partition.
    pub fn heal(&self) {
        for host in 0..self.holders.len() {
            ip(&format!("link set port{host} master mainland"));
            ip(&format!("route replace {}/32 dev mainland", self.address(host)));
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for holder in &mut self.holders {
            let _ = holder.kill();
            let _ = holder.wait();
        }
    }
}
