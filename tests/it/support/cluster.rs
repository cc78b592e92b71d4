//! Test clusters of real agents with fast gossip timings, each on its own loopback address, and
//! helpers that wait for cluster conditions.

use super::*;
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::collections::BTreeSet;

/// Timings under which a failed member is detected in about a second and a request without a leader
/// fails quickly.
const FAST_TIMINGS: &str = r#"
performance {
  raft_multiplier = 1
  leave_drain_time = "100ms"
  rpc_hold_timeout = "2s"
}
gossip_lan {
  gossip_interval = "50ms"
  probe_interval = "300ms"
  probe_timeout = "150ms"
  suspicion_mult = 3
}
gossip_wan {
  gossip_interval = "50ms"
  probe_interval = "500ms"
  probe_timeout = "250ms"
  suspicion_mult = 3
}
autopilot {
  server_stabilization_time = "200ms"
}
limits {
  http_max_conns_per_client = 2000
  rpc_max_conns_per_client = 2000
}
retry_interval = "200ms"
retry_interval_wan = "200ms"
disable_update_check = true
"#;

/// Timeout for one polling request. A paused agent accepts connections but never responds.
const POLL_REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// Returns a builder for a cluster member: a client agent unless [`AgentBuilder::server_of`] is
/// called.
pub fn member(name: &str) -> AgentBuilder {
    member_of(&under_test(), name)
}

/// Like [`member`], for any binary with a Consul-compatible command line.
pub fn member_of(binary: &str, name: &str) -> AgentBuilder {
    // Files load in name order, so files added by the test override this one.
    AgentBuilder::member(binary, name).file("0-fast.hcl", FAST_TIMINGS)
}

/// Formats an HCL list of strings.
pub fn hcl_list(items: &[String]) -> String {
    let items: Vec<String> = items.iter().map(|item| format!("{item:?}")).collect();
    format!("[{}]", items.join(", "))
}

impl AgentBuilder {
    /// Makes the agent a server with `-bootstrap-expect=count`. With 0, it waits to be added to a
    /// cluster.
    pub fn server_of(self, count: usize) -> Self {
        let builder = self.arg("-server");
        if count > 0 { builder.arg(format!("-bootstrap-expect={count}")) } else { builder }
    }

    /// Adds HCL configuration.
    pub fn hcl(mut self, text: &str) -> Self {
        let name = format!("extra-{}.hcl", self.files.len());
        self.files.push((name, text.to_owned()));
        self
    }

    /// Sets `retry_join` to these addresses.
    pub fn retry_join(self, addresses: &[String]) -> Self {
        let content = format!("retry_join = {}", hcl_list(addresses));
        self.file("join.hcl", &content)
    }
}

/// Servers of one datacenter.
pub struct Cluster {
    /// The servers, `s1` and so on, running or not.
    pub servers: Vec<TestAgent>,
}

/// Starts `count` servers and waits until they have a leader, are all voters and see each other
/// alive.
#[track_caller]
pub fn cluster(count: usize) -> Cluster {
    cluster_with(count, |builder| builder)
}

/// Like [`cluster`], with extra configuration for each server.
#[track_caller]
pub fn cluster_with(count: usize, edit: impl Fn(AgentBuilder) -> AgentBuilder) -> Cluster {
    cluster_of(&under_test(), count, edit)
}

/// Like [`cluster_with`], for any binary.
#[track_caller]
pub fn cluster_of(binary: &str, count: usize, edit: impl Fn(AgentBuilder) -> AgentBuilder) -> Cluster {
    let builders = (1..=count).map(|number| member_of(binary, &format!("s{number}"))).collect();
    start_together(builders, |builder| edit(builder.server_of(count)))
}

/// Like [`cluster`], with one server in each namespace of `network`.
#[track_caller]
pub fn cluster_in(network: &network::Network) -> Cluster {
    let count = network.host_count();
    let server = |number: usize| {
        let builder = member(&format!("s{}", number + 1)).server_of(count);
        builder.address(&network.address(number)).namespace(network.holder(number))
    };
    start_together((0..count).map(server).collect(), |builder| builder)
}

/// Starts servers concurrently, each with `retry_join` set to all of them.
#[track_caller]
pub fn start_together(builders: Vec<AgentBuilder>, edit: impl Fn(AgentBuilder) -> AgentBuilder) -> Cluster {
    let addresses: Vec<String> = builders.iter().map(|builder| builder.planned_address().to_owned()).collect();
    let count = builders.len();
    let starting: Vec<AgentBuilder> =
        builders.into_iter().map(|builder| edit(builder.retry_join(&addresses)).no_wait()).collect();
    let mut cluster = Cluster { servers: starting.into_iter().map(AgentBuilder::start).collect() };
    for server in &mut cluster.servers {
        server.wait_ready();
    }
    cluster.wait_voters(count);
    cluster.wait_alive(count);
    cluster
}

impl Cluster {
    /// Addresses of all servers.
    pub fn addresses(&self) -> Vec<String> {
        self.servers.iter().map(|server| server.address.clone()).collect()
    }

    /// Returns a builder for a client agent that joins these servers.
    pub fn client(&self, name: &str) -> AgentBuilder {
        self.client_of(&under_test(), name)
    }

    /// Like [`Cluster::client`], for any binary.
    pub fn client_of(&self, binary: &str, name: &str) -> AgentBuilder {
        member_of(binary, name).retry_join(&self.addresses())
    }

    /// Starts a client agent and waits until it is in the catalog with a passing `serfHealth`.
    #[track_caller]
    pub fn start_client(&self, name: &str) -> TestAgent {
        let agent = self.client(name).start();
        wait_until("the client agent in the catalog", || agent.health_of_node(name) == "passing");
        agent
    }

    /// Returns a builder for an additional server that joins this cluster.
    pub fn joining_server(&self, name: &str) -> AgentBuilder {
        member(name).server_of(0).retry_join(&self.addresses())
    }

    /// Waits until a majority agrees on a leader and returns its index.
    #[track_caller]
    pub fn leader(&self) -> usize {
        wait_for("a leader that a majority knows", || self.leader_now())
    }

    /// Returns the index of the leader, if a majority agrees on one.
    pub fn leader_now(&self) -> Option<usize> {
        let reported_leaders: Vec<String> = self.servers.iter().filter_map(TestAgent::known_leader).collect();
        (0..self.servers.len()).find(|number| {
            let raft_address = format!("{}:8300", self.servers[*number].address);
            self.servers[*number].known_leader().as_deref() == Some(raft_address.as_str())
                && reported_leaders.iter().filter(|leader| **leader == raft_address).count() > self.servers.len() / 2
        })
    }

    /// Returns the index of a follower.
    #[track_caller]
    pub fn follower(&self) -> usize {
        (self.leader() + 1) % self.servers.len()
    }

    /// Waits until the leader lists `count` voters and no other server.
    #[track_caller]
    pub fn wait_voters(&self, count: usize) {
        wait_until(&format!("{count} voters"), || {
            self.leader_now().is_some_and(|leader| {
                let peers = self.servers[leader].raft_servers();
                peers.len() == count && peers.iter().all(|peer| peer["Voter"] == true)
            })
        });
    }

    /// Waits until every server sees `count` alive members.
    #[track_caller]
    pub fn wait_alive(&self, count: usize) {
        for server in &self.servers {
            server.wait_alive(count);
        }
    }

    /// Waits until a stale read of `key` returns `value` on every server.
    #[track_caller]
    pub fn wait_replicated(&self, key: &str, value: &str) {
        for server in &self.servers {
            wait_until("the value on every server", || {
                server.try_get(&format!("/v1/kv/{key}?raw&stale")).is_some_and(|response| response.text() == value)
            });
        }
    }
}

impl TestAgent {
    /// Waits until a blocking query is waiting on this server.
    pub fn wait_for_blocked_query(&self) {
        wait_until("a blocked query at the server", || {
            let metrics = self.try_get_json("/v1/agent/metrics");
            let gauges = metrics["Gauges"].as_array().cloned().unwrap_or_default();
            gauges.iter().any(|gauge| {
                gauge["Name"].as_str().is_some_and(|name| name.ends_with("queries_blocking")) && gauge["Value"] != 0
            })
        });
    }

    /// Sends a GET with a short timeout. Returns `None` if there is no response.
    pub fn try_get(&self, target: &str) -> Option<Response> {
        request_within(POLL_REQUEST_TIMEOUT, &self.http_address(), "GET", target, &self.token_header(), b"").ok()
    }

    /// Sends a GET and returns the JSON body, or null unless the status is 200.
    pub fn try_get_json(&self, target: &str) -> Value {
        let response = self.try_get(target).filter(|response| response.status == 200);
        response.and_then(|response| serde_json::from_slice(&response.body).ok()).unwrap_or(Value::Null)
    }

    /// Returns the leader known to this agent, as `address:port`.
    pub fn known_leader(&self) -> Option<String> {
        self.try_get_json("/v1/status/leader").as_str().filter(|leader| !leader.is_empty()).map(str::to_owned)
    }

    /// Returns the servers in the Raft configuration.
    pub fn raft_servers(&self) -> Vec<Value> {
        self.try_get_json("/v1/operator/raft/configuration?stale")["Servers"].as_array().cloned().unwrap_or_default()
    }

    /// Returns the status of each LAN member by name.
    pub fn members(&self) -> BTreeMap<String, &'static str> {
        self.members_of("/v1/agent/members")
    }

    /// Returns the status of each WAN member by name.
    pub fn wan_members(&self) -> BTreeMap<String, &'static str> {
        self.members_of("/v1/agent/members?wan=1")
    }

    fn members_of(&self, target: &str) -> BTreeMap<String, &'static str> {
        let list = self.try_get_json(target);
        let statuses = ["none", "alive", "leaving", "left", "failed"];
        let status = |row: &Value| row["Status"].as_u64().and_then(|status| statuses.get(status as usize).copied());
        let rows = list.as_array().into_iter().flatten();
        rows.map(|row| (row["Name"].as_str().unwrap_or("").to_owned(), status(row).unwrap_or("unknown"))).collect()
    }

    /// Waits until this agent sees `count` alive members.
    #[track_caller]
    pub fn wait_alive(&self, count: usize) {
        wait_until(&format!("{count} alive members on {}", self.name), || {
            self.members().values().filter(|status| **status == "alive").count() == count
        });
    }

    /// Waits until this agent sees a member with this status. Use `""` for a reaped member.
    #[track_caller]
    pub fn wait_member(&self, name: &str, status: &str) {
        wait_until(&format!("{name} {status:?} on {}", self.name), || {
            self.known_member(name) == status && self.try_get("/v1/agent/members").is_some()
        });
    }

    /// Returns the status of a member, or `""` if it is unknown.
    pub fn known_member(&self, name: &str) -> &'static str {
        self.members().get(name).copied().unwrap_or("")
    }

    /// Returns the `serfHealth` status of a catalog node, or `""` if the node is missing.
    pub fn health_of_node(&self, node: &str) -> String {
        let checks = self.try_get_json(&format!("/v1/health/node/{node}"));
        let health = checks.as_array().into_iter().flatten().find(|check| check["CheckID"] == "serfHealth");
        health.and_then(|check| check["Status"].as_str()).unwrap_or("").to_owned()
    }

    /// Returns whether the catalog lists a node.
    pub fn lists_node(&self, node: &str) -> bool {
        let nodes = self.try_get_json("/v1/catalog/nodes");
        nodes.as_array().into_iter().flatten().any(|row| row["Node"] == node)
    }

    /// Returns the nodes with passing instances of a service.
    pub fn passing(&self, service: &str) -> BTreeSet<String> {
        let rows = self.try_get_json(&format!("/v1/health/service/{service}?passing"));
        let rows = rows.as_array().cloned().unwrap_or_default();
        rows.iter().filter_map(|row| row["Node"]["Node"].as_str().map(str::to_owned)).collect()
    }

    /// Resolves a name to its A records. Returns `None` if there is no DNS response.
    pub fn resolve(&self, name: &str) -> Option<BTreeSet<String>> {
        let mut query = Message::new(rand::random(), MessageType::Query, OpCode::Query);
        query.add_query(Query::query(Name::from_ascii(name).expect("a name"), RecordType::A));
        let response = self.dns_udp(&query.to_vec().expect("a packet"))?;
        let message = Message::from_vec(&response).ok()?;
        Some(message.answers.iter().map(|record| record.data.to_string()).collect())
    }

    /// Writes a key, retrying until the write is acknowledged.
    #[track_caller]
    pub fn write(&self, key: &str, value: &str) {
        let (address, target) = (self.http_address(), format!("/v1/kv/{key}"));
        wait_until(&format!("an acknowledged write through {}", self.name), || {
            let response = request_within(POLL_REQUEST_TIMEOUT, &address, "PUT", &target, &[], value.as_bytes());
            response.is_ok_and(|response| response.status == 200 && response.body == b"true")
        });
    }

    /// Sends a PUT with a 15-second timeout.
    pub fn try_put(&self, target: &str, body: &str) -> std::io::Result<Response> {
        request_within(Duration::from_secs(15), &self.http_address(), "PUT", target, &[], body.as_bytes())
    }

    /// Reads a key with `?consistent`, retrying until the read succeeds.
    #[track_caller]
    pub fn read(&self, key: &str) -> Option<String> {
        let response = wait_for(&format!("a consistent read through {}", self.name), || {
            self.try_get(&format!("/v1/kv/{key}?raw&consistent"))
                .filter(|response| matches!(response.status, 200 | 404))
        });
        (response.status == 200).then(|| response.text())
    }

    /// Runs a CLI command, asserts success and returns its stdout.
    #[track_caller]
    pub fn cli_ok(&self, args: &[&str]) -> String {
        let output = self.cli(args);
        assert!(output.status.success(), "{args:?}: {}{}", stdout(&output), stderr(&output));
        stdout(&output)
    }

    /// Freezes the process with SIGSTOP.
    pub fn pause(&self) {
        self.signal(Signal::SIGSTOP);
        let tasks = format!("/proc/{}/task", self.child.id());
        // Signal delivery is asynchronous, so wait for every thread.
        wait_until("all threads to stop", || {
            let tasks = std::fs::read_dir(&tasks).expect("the threads of the agent");
            let states = tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("stat")).ok());
            states.into_iter().all(|stat| stat.rsplit(") ").next().is_some_and(|rest| rest.starts_with('T')))
        });
    }

    /// Resumes a paused process.
    pub fn resume(&self) {
        self.signal(Signal::SIGCONT);
    }

    /// Restarts the agent and waits only for its HTTP listener.
    #[track_caller]
    pub fn restart_member(&mut self) {
        self.restart_no_wait();
        self.wait_ready();
    }
}
