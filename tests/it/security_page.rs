//! Runs `docs/security.md` command by command on three servers and a client agent: the initial
//! setup, key and certificate rotation, and enabling security on a running cluster under client
//! traffic.

use crate::support::cluster::*;
use crate::support::page::{Block, Sandbox, blocks};
use crate::support::tls::{CertFiles, Tls, trusting_client};
use crate::support::traffic::{Downtimes, Endpoint, Traffic};
use crate::support::*;
use nix::sys::signal::Signal;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

const PAGE: &str = include_str!("../../docs/security.md");

/// Headings of the rotation procedures.
const CHANGES: [&str; 3] = ["Rotate the gossip key", "Rotate certificates", "Rotate the CA"];
/// Headings of the steps that secure a running cluster.
const STEPS: [&str; 3] = ["Enable gossip encryption", "Enable TLS", "Enable ACLs"];

const NAMES: [&str; 4] = ["server-1", "server-2", "server-3", "web-1"];

fn blocks_under(headings: &[&str]) -> Vec<Block> {
    blocks(PAGE).into_iter().filter(|block| headings.contains(&block.heading)).collect()
}

/// Returns the name in a machine's certificate.
fn server_name(machine: &str) -> String {
    format!("{}.dc1.consul", if machine == "web-1" { "client" } else { "server" })
}

/// The machines from the page, mapped to loopback addresses.
struct Machines {
    sandbox: Sandbox,
    addresses: BTreeMap<&'static str, String>,
    agents: Vec<TestAgent>,
}

impl Machines {
    fn new() -> Machines {
        let sandbox = Sandbox::new();
        let addresses: BTreeMap<_, _> = NAMES.map(|name| (name, unique_address())).into();
        for (name, address) in NAMES.iter().zip(["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.1.1"]) {
            sandbox.substitute(address, &addresses[name]);
        }
        sandbox.substitute("@127.0.0.1", &format!("@{}", addresses["web-1"]));
        Machines { sandbox, addresses, agents: Vec::new() }
    }

    /// Adapts a configuration from the page to a machine's name, address and directories.
    fn configuration(&self, machine: &'static str, text: &str) -> String {
        let work = self.sandbox.path();
        let key = fs::read_to_string(work.join("gossip.key")).expect("the page made a key");
        let address = &self.addresses[machine];
        let text = text
            .replace(r#"bind_addr        = "10.0.0.1""#, &format!("bind_addr = {address:?}"))
            .replace(r#"https = "10.0.0.1""#, &format!("https = {address:?}"))
            .replace(r#"dns = "127.0.0.1""#, &format!("dns = {address:?}"))
            .replace(r#"node_name        = "server-1""#, &format!("node_name = {machine:?}"))
            .replace("contents of gossip.key", key.trim())
            .replace("/etc/tribune.d/tls", &work.join(machine).display().to_string())
            .replace("/var/log/tribune", &work.join(machine).display().to_string())
            .replace("/var/lib/tribune", &work.join(machine).join("data").display().to_string());
        self.sandbox.expand(&text)
    }

    fn start(&mut self, server: &str, client: &str) {
        for machine in NAMES {
            let text = self.configuration(machine, if machine == "web-1" { client } else { server });
            let agent = member(machine).address(&self.addresses[machine]).hcl(&text).no_wait();
            self.agents.push(agent.start());
        }
    }

    #[track_caller]
    fn run(&self, text: &str) -> String {
        self.sandbox.run(text).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Runs a block of two commands: a positive control that must succeed, then a `! command` that
    /// must fail. They run separately because `sh -e` ignores the status of a negated command.
    #[track_caller]
    fn run_check(&self, text: &str) {
        let text = text.replace("\\\n", "");
        let lines: Vec<&str> = text.lines().collect();
        let [control, negated] = lines[..] else { panic!("expected a control and a negated command: {text}") };
        assert!(!control.starts_with("! "), "the check has no positive control: {text}");
        let command = negated.strip_prefix("! ").expect("a command that must fail");
        self.run(control);
        match self.sandbox.run(command) {
            Ok(_) => panic!("this succeeded: {command}"),
            Err(error) => assert!(!error.contains("not found"), "{error}"),
        }
    }

    /// Extracts a token's secret from a file written by the page.
    fn secret(&self, file: &str) -> String {
        self.run(&format!("awk '/^SecretID/ {{ print $2 }}' {file}")).trim().to_owned()
    }

    /// Returns the client TLS configuration from the variables that the page exported.
    fn exported_tls_config(&self) -> Arc<rustls::ClientConfig> {
        let printed = self.run("echo $CONSUL_CACERT $CONSUL_CLIENT_CERT $CONSUL_CLIENT_KEY");
        let paths: Vec<PathBuf> = printed.split_whitespace().map(|path| self.sandbox.path().join(path)).collect();
        let file = |number: usize| paths[number].display().to_string();
        trusting_client(&paths[0], &CertFiles { cert: file(1), key: file(2) })
    }

    /// Starts a client agent that has only the gossip key, and waits until it has joined.
    fn start_gossip_only_agent(&self, name: &str) -> TestAgent {
        let key = self.run("cat gossip.key");
        let join = [self.addresses["server-1"].clone()];
        let agent = member(name).file("key.hcl", &format!("encrypt = {:?}", key.trim())).retry_join(&join).start();
        self.sandbox.run_with_retries(&format!("tribune members | grep '^{name} .* alive '"));
        agent
    }

    /// Asserts that an agent that was down during a gossip key rotation cannot rejoin until its
    /// keyring is removed.
    fn assert_rejoins_without_keyring(&self, offline_agent: &mut TestAgent) {
        let keyring = offline_agent.dir.join("data/serf/local.keyring");
        assert!(keyring.exists());
        let key = self.run("cat new-gossip.key");
        offline_agent.write_config("key.hcl", &format!("encrypt = {:?}", key.trim()));
        let before = offline_agent.log().len();
        offline_agent.restart_member();
        wait_until("a join that fails", || offline_agent.log()[before..].contains("will retry"));
        let listed = self.sandbox.run("tribune members | grep '^away .* alive '");
        assert!(listed.is_err(), "{listed:?}");
        offline_agent.stop();
        fs::remove_file(keyring).expect("a keyring");
        offline_agent.restart_member();
        self.sandbox.run_with_retries("tribune members | grep '^away .* alive '");
    }

    /// Returns the HTTPS endpoints of the secured cluster.
    fn endpoints(&self, config: &Arc<RwLock<Arc<rustls::ClientConfig>>>) -> Vec<Endpoint> {
        let endpoint = |machine: &&'static str| Endpoint {
            name: (*machine).to_owned(),
            address: format!("{}:8501", self.addresses[machine]),
            tls: Some((config.clone(), server_name(machine))),
        };
        NAMES.iter().map(endpoint).collect()
    }
}

/// Returns whether a block needs retries because it depends on an election or on anti-entropy.
fn needs_retries(text: &str) -> bool {
    ["export ", "tribune members", "tribune catalog"].iter().any(|start| text.starts_with(start))
}

/// Returns whether a block contains a command that must fail.
fn is_check(text: &str) -> bool {
    text.lines().any(|line| line.starts_with("! "))
}

/// Runs the first part of the page, which builds a secured cluster.
fn build_secured_cluster() -> Machines {
    let mut machines = Machines::new();
    let all = blocks(PAGE);
    let first: Vec<&Block> =
        all.iter().take_while(|block| !CHANGES.contains(&block.heading) && !STEPS.contains(&block.heading)).collect();
    let configuration = |kind: &str| {
        let block = first.iter().find(|block| block.language == "hcl" && block.title() == kind);
        block.expect("the block is on the page").text
    };
    let (server, client) = (configuration("server"), configuration("client"));
    let mut ran = 0;
    for block in &first {
        let text = block.text;
        match block.language {
            "sh" if is_check(text) => machines.run_check(text),
            "sh" if text.starts_with("systemctl") => machines.start(server, client),
            "sh" if text.starts_with("dig") && !require_program("dig") => {
                let client = &machines.agents[3];
                let resolves = || client.resolve("web.service.consul.").is_some_and(|resolves| !resolves.is_empty());
                wait_until("the service in DNS", resolves);
            }
            "sh" if text.contains("dig ") => drop(machines.sandbox.run_with_retries(&format!("test -n \"$({text})\""))),
            "sh" if needs_retries(text) => drop(machines.sandbox.run_with_retries(text)),
            "sh" => drop(machines.run(text)),
            _ => continue,
        }
        ran += 1;
    }
    assert!(ran >= 12, "{ran} blocks");
    let checks = first.iter().filter(|block| is_check(block.text)).count();
    assert!(checks >= 6, "{checks} checks");
    machines
}

#[test]
fn the_steps_of_the_security_page_lead_to_a_secured_cluster() {
    let machines = build_secured_cluster();
    // An agent without the gossip key cannot join.
    let outsider =
        member("outsider").retry_join(std::slice::from_ref(&machines.addresses["server-1"])).no_wait().start();
    wait_until("the join to fail", || {
        outsider.log().contains("Failed to join") || outsider.log().contains("failed to join")
    });
    assert!(!machines.agents[0].log().contains("EventMemberJoin: outsider"));
}

/// Sends SIGHUP to every agent and waits until it serves the certificate that is now on disk.
fn reload(machines: &Machines, endpoints: &[Endpoint], token: &str) {
    for (agent, endpoint) in machines.agents.iter().zip(endpoints) {
        agent.signal(Signal::SIGHUP);
        let file = machines.sandbox.path().join(&endpoint.name).join("agent.pem").display().to_string();
        let (config, name) = endpoint.tls.as_ref().expect("over TLS");
        let expected = CertFiles { cert: file, key: String::new() }.der();
        wait_until("the new certificate", || {
            let connection = Tls::connect(&config.read().clone(), &endpoint.address, name, &[]);
            connection.is_ok_and(|tls| tls.server_certificate() == expected)
        });
        // A change of only the CA is not observable, so wait for a second, synchronous reload.
        let again = endpoint.send(token, "PUT", "/v1/agent/reload", b"").expect("a response");
        assert_eq!(again.status, 200, "{}", again.text());
    }
}

#[test]
fn gossip_key_certificates_and_ca_rotate_under_traffic() {
    let mut machines = build_secured_cluster();
    let config = Arc::new(RwLock::new(machines.exported_tls_config()));
    let token = machines.secret("bootstrap.txt");
    let endpoints = machines.endpoints(&config);
    let mut offline_agent = machines.start_gossip_only_agent("away");
    offline_agent.stop();
    let traffic = Traffic::start_with(endpoints.clone(), &token);
    let mut connections: Vec<Tls> = endpoints
        .iter()
        .map(|endpoint| {
            Tls::connect(&config.read().clone(), &endpoint.address, &server_name(&endpoint.name), &[])
                .expect("connected")
        })
        .collect();
    for block in blocks_under(&CHANGES) {
        match block.text {
            text if text.starts_with("systemctl reload") => reload(&machines, &endpoints, &token),
            text if is_check(text) => machines.run_check(text),
            text => drop(machines.run(text)),
        }
        *config.write() = machines.exported_tls_config();
        traffic.wait_more(5);
        for (tls, endpoint) in connections.iter_mut().zip(&endpoints) {
            let response = tls.get("/v1/status/leader").unwrap_or_else(|error| {
                panic!("the connection to {} that was open before {:?}: {error}", endpoint.name, block.text)
            });
            assert_eq!(response.status, 200);
        }
    }
    Downtimes::default().assert_explains(&traffic.finish(&endpoints[0]));
    let listed = machines.run("tribune keyring -list");
    let old = machines.run("cat gossip.key");
    assert!(!listed.contains(old.trim()) && listed.contains(machines.run("cat new-gossip.key").trim()));
    machines.assert_rejoins_without_keyring(&mut offline_agent);
    // An agent that restarts now needs only the new key and certificates.
    for number in [1, 3] {
        machines.agents[number].stop();
        machines.agents[number].restart_no_wait();
        let name = NAMES[number];
        machines.sandbox.run_with_retries(&format!("tribune members | grep '^{name} .* alive '"));
        machines.sandbox.run_with_retries("tribune operator autopilot state | grep -E '^Healthy: +true'");
        let endpoint = &endpoints[number];
        wait_until("a write through the restarted agent", || {
            endpoint.send(&token, "PUT", "/v1/kv/again", b"1").is_ok_and(|response| response.status == 200)
        });
    }
    machines.sandbox.run_with_retries("tribune catalog services | grep web");
}

/// Performs a rolling restart: followers first, then the leader after a leadership transfer, then
/// the client agent.
fn rolling_restart(cluster: &mut Cluster, client: &mut TestAgent, downtimes: &mut Downtimes) {
    let leader = cluster.leader();
    for number in (0..3).filter(|number| *number != leader).chain([leader]) {
        if number == leader {
            downtimes.during("the leader", || {
                cluster.servers[leader].cli_ok(&["operator", "raft", "transfer-leader"]);
                wait_until("another leader", || cluster.leader_now().is_some_and(|now| now != leader));
            });
        }
        let server = &mut cluster.servers[number];
        let name = server.name.clone();
        downtimes.during(&name, || {
            server.stop();
            server.start_again();
        });
        wait_until("a healthy cluster", || {
            let health = cluster.servers[number].try_get_json("/v1/operator/autopilot/health");
            health["Healthy"] == true && health["FailureTolerance"] == 1
        });
        cluster.wait_alive(4);
    }
    downtimes.during("web-1", || {
        client.stop();
        client.start_again();
    });
    cluster.wait_alive(4);
}

#[test]
fn security_can_be_enabled_on_a_running_cluster_under_traffic() {
    let machines = Machines::new();
    let created: Vec<Block> =
        blocks_under(&["1. Generate the gossip key and certificates", "2. Distribute the certificates"]);
    created.iter().for_each(|block| drop(machines.run(block.text)));
    let builders = NAMES[..3].iter().map(|name| member(name).address(&machines.addresses[name])).collect();
    let mut cluster = start_together(builders, |builder| builder.server_of(3));
    let mut client = cluster.client("web-1").address(&machines.addresses["web-1"]).start();
    cluster.wait_alive(4);
    client.put_ok("/v1/agent/service/register", r#"{"Name":"web","Port":80}"#);
    let endpoints: Vec<Endpoint> = cluster.servers.iter().chain([&client]).map(Endpoint::plain).collect();
    let traffic = Traffic::start(endpoints.clone());
    let mut downtimes = Downtimes::default();
    let mut bootstrap_secret = String::new();
    for block in blocks_under(&STEPS) {
        if block.language == "sh" {
            if block.text.starts_with("grep") {
                assert_anonymous_requests_are_audited(&machines, block.text, &traffic);
            } else {
                machines.run(block.text);
                let secret = machines.secret("bootstrap.txt");
                cluster.servers.iter_mut().chain([&mut client]).for_each(|agent| agent.use_token(&secret));
                bootstrap_secret = secret;
            }
            continue;
        }
        let (part, apply_by) = block.title().split_once(": ").expect("a title of the form `part: restart|reload`");
        for agent in cluster.servers.iter().chain([&client]) {
            let name = NAMES.iter().find(|name| **name == agent.name).expect("a machine of the page");
            agent.write_config(&format!("{part}.hcl"), &machines.configuration(name, block.text));
        }
        if block.text.contains("\"deny\"") {
            traffic.use_token(&bootstrap_secret);
            traffic.wait_more(3);
        }
        match apply_by {
            "restart" => rolling_restart(&mut cluster, &mut client, &mut downtimes),
            "reload" => {
                for agent in cluster.servers.iter().chain([&client]) {
                    agent.signal(Signal::SIGHUP);
                    agent.cli_ok(&["reload"]);
                    traffic.wait_more(3);
                }
            }
            other => panic!("unsupported step: {other}"),
        }
        traffic.wait_more(5);
        let server = &cluster.servers[0];
        wait_until("the service", || server.passing("web").contains("web-1"));
    }
    let stats = traffic.finish(&endpoints[0]);
    downtimes.assert_explains(&stats);
    assert_is_secured(&machines, &cluster, &client);
}

/// Asserts that the page's command finds requests without a token in the audit log.
fn assert_anonymous_requests_are_audited(machines: &Machines, command: &str, traffic: &Traffic) {
    traffic.wait_more(5);
    for name in NAMES {
        let log = machines.sandbox.path().join(name).display().to_string();
        let matches = machines.run(&command.replace("/var/log/tribune", &log));
        assert!(matches.contains("/v1/kv/traffic/") && matches.contains("remote_addr"), "{name}: {matches}");
    }
}

fn assert_is_secured(machines: &Machines, cluster: &Cluster, client: &TestAgent) {
    for agent in cluster.servers.iter().chain([client]) {
        assert_eq!(agent.send_as("", "PUT", "/v1/kv/anonymous", "1").status, 403, "{}", agent.name);
        assert!(agent.cli_ok(&["info"]).contains("encrypted = true"), "{}", agent.name);
    }
    // First an agent with the gossip key but no certificate, then one without the key.
    let join = [cluster.servers[0].address.clone()];
    let key = fs::read_to_string(machines.sandbox.path().join("gossip.key")).expect("the key");
    let plain = member("plain").hcl(&format!("encrypt = {:?}", key.trim())).retry_join(&join).start();
    cluster.servers[0].wait_member("plain", "alive");
    assert_eq!(plain.get("/v1/kv/a").status, 500, "RPCs fail without a certificate");
    let open = member("open").start();
    assert!(!open.cli(&["join", &join[0]]).status.success());
}
