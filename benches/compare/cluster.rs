//! Cluster benchmarks with three servers and a client agent: throughput, failover time and idle
//! cost.

use crate::load;
use crate::process::Server;
use crate::scenarios::{Measurement, Measurements, VALUE, get_requests, put_request};
use std::time::{Duration, Instant};

/// A cluster whose agents all run the same binary. They are killed on drop.
pub struct Cluster {
    servers: Vec<Server>,
    client: Server,
}

impl Cluster {
    /// Starts three servers and a client agent, and waits until all of them accept writes.
    pub fn start(name: &str, binary: &str, number: usize) -> Result<Cluster, String> {
        let address = |host: usize| format!("127.{}.{}.{host}", 221 + number, std::process::id() % 250);
        let joins: Vec<String> = (1..=3).map(|host| format!("-retry-join={}", address(host))).collect();
        let joins: Vec<&str> = joins.iter().map(String::as_str).collect();
        let server_args = [&["-server", "-bootstrap-expect=3"], &joins[..]].concat();
        let mut servers = Vec::new();
        for host in 1..=3 {
            servers.push(Server::spawn(name, binary, &address(host), &server_args)?);
        }
        for server in &mut servers {
            server.wait_write()?;
        }
        // Use the default interval, because it also sets how often an idle agent checks whether to
        // rejoin.
        let mut client = Server::spawn(name, binary, &address(9), &[&joins[..], &["-retry-interval=30s"]].concat())?;
        client.wait_write()?;
        let cluster = Cluster { servers, client };
        for key in 0..1000 {
            cluster.servers[0].must("PUT", &format!("/v1/kv/read/{key}"), VALUE)?;
        }
        Ok(cluster)
    }

    fn leader(&self) -> Result<usize, String> {
        let started = Instant::now();
        loop {
            for server in &self.servers {
                let Some((200, body)) = server.call("GET", "/v1/status/leader", b"") else { continue };
                let address = String::from_utf8_lossy(&body).trim().trim_matches('"').to_owned();
                let led = |server: &Server| address == format!("{}:8300", server.address);
                if let Some(number) = self.servers.iter().position(led) {
                    return Ok(number);
                }
            }
            if started.elapsed() > Duration::from_secs(60) {
                return Err(format!("{}: no leader within 60 s", self.client.name));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Measures the idle memory and CPU use of the client agent and the servers.
    pub async fn idle(&self, time: Duration) -> Vec<Measurement> {
        let cpu = |servers: &[Server]| servers.iter().map(Server::cpu_seconds).sum::<f64>();
        let (servers, client) = (cpu(&self.servers), self.client.cpu_seconds());
        tokio::time::sleep(time).await;
        let share = |before: f64, after: f64| (after - before) / time.as_secs_f64() * 100.0;
        let rss = self.servers.iter().map(Server::rss_mib).fold(0.0, f64::max);
        vec![
            Measurement::cost("client agent, RSS idle", self.client.rss_mib(), "MiB"),
            Measurement::cost("client agent, CPU idle", share(client, self.client.cpu_seconds()), "%"),
            Measurement::cost("3 servers, largest RSS idle", rss, "MiB"),
            Measurement::cost("3 servers, CPU idle, all together", share(servers, cpu(&self.servers)), "%"),
        ]
    }

    /// Measures writes and reads through the leader, a follower and the client agent.
    pub async fn load(&self, time: Duration) -> Measurements {
        let leader = self.leader()?;
        let follower = (leader + 1) % self.servers.len();
        let mut results = Vec::new();
        let targets =
            [("leader", &self.servers[leader]), ("follower", &self.servers[follower]), ("client", &self.client)];
        for (role, server) in targets {
            let outcome = load::http(&server.http, 64, time, put_request);
            results.push(Measurement::rate(&format!("3 servers, KV put through {role}"), &outcome.await));
            for (mode, query) in [("default", ""), ("stale", "?stale"), ("consistent", "?consistent")] {
                let outcome = load::http(&server.http, 64, time, get_requests(query));
                results.push(Measurement::rate(&format!("3 servers, KV get {mode} through {role}"), &outcome.await));
            }
        }
        Ok(results)
    }

    /// Kills the leader, measures the time until a follower acknowledges a write, and restarts it.
    pub fn lose_leader(&mut self) -> Measurements {
        let leader = self.leader()?;
        let survivor = (leader + 1) % self.servers.len();
        self.servers[leader].kill();
        let waited = self.servers[survivor].wait_write()?;
        self.servers[leader].restart()?;
        self.servers[leader].wait_write()?;
        Ok(vec![Measurement::cost("3 servers, leader killed to next write", waited.as_secs_f64() * 1e3, "ms")])
    }
}
