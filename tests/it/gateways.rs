//! Traffic through ingress, terminating, mesh and API gateways.

use crate::support::cluster::*;
use crate::support::mesh::*;
use crate::support::page::blocks;
use crate::support::tls::{CertFiles, TestCa, Tls, Validity};
use crate::support::*;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;
use tribune::tls::{Alpn, Clients};

const RUN_SIDECARS: &str = "connect { enabled = true run_sidecars = true }";

/// Writes a config entry.
#[track_caller]
fn write(agent: &TestAgent, entry: Value) {
    agent.put_ok("/v1/config", entry.to_string());
}

/// Sends a GET with this `Host` header. Returns the status and body, or `None` if there is no
/// response.
fn get_host(address: &str, host: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
    write!(stream, "GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").ok()?;
    let response = read_response(&mut BufReader::new(stream), false).ok()?;
    Some((response.status, response.text()))
}

/// Connects with TLS, verifies `host` against `root`, and returns the first two bytes received.
fn tls_greeting(address: &str, host: &str, root: &str) -> Option<[u8; 2]> {
    let trusted = tribune::tls::pem::certificates(root.as_bytes()).expect("a root");
    let config = Clients::trusting(&trusted).get(false, Alpn::Nothing).expect("a client");
    let mut greeting = [0; 2];
    let read = Tls::connect(&config, address, host, b"").ok()?.receive(&mut greeting).ok()?;
    (read == 2).then_some(greeting)
}

#[test]
fn ingress_gateway_exposes_only_its_configured_services() {
    let agent = dev().hcl(RUN_SIDECARS).start();
    write(&agent, json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }));
    for name in ["web", "api", "secret"] {
        service(&agent, name, web_server(name)).register(&agent);
    }
    let entry = json!({ "Kind": "ingress-gateway", "Name": "entrance", "Listeners": [
        { "Port": 8080, "Protocol": "http", "Services": [{ "Name": "web", "Hosts": ["www.example"] }, { "Name": "api" }] } ] });
    write(&agent, entry);
    let gateway_address = format!("{}:8443", agent.address);
    let mut gateway =
        connect_proxy(&agent, &["-gateway=ingress", "-register", "-service", "entrance", "-address", &gateway_address]);
    let listener_address = format!("{}:8080", agent.address);
    wait_until("web", || get_host(&listener_address, "www.example") == Some((200, "web".into())));
    wait_until("api", || get_host(&listener_address, "api.ingress.consul:8080") == Some((200, "api".into())));
    for host in ["secret", "secret.ingress.consul", "web.ingress.consul", "127.0.0.1"] {
        assert_eq!(get_host(&listener_address, host).expect("a response").0, 404, "{host}");
    }
    wait_until("the gateway in the catalog", || {
        agent.get("/v1/health/ingress/web?passing").json().as_array().is_some_and(|rows| rows.len() == 1)
    });
    set_intention(&agent, "entrance", "web", "deny");
    wait_until("intentions to apply to the gateway", || {
        get_host(&listener_address, "www.example").is_some_and(|(status, _)| status != 200)
    });
    gateway.terminate();
    assert_eq!(gateway.wait_exit(), Some(0));
    assert_eq!(agent.get("/v1/agent/service/entrance").status, 404);
}

#[test]
fn agent_runs_an_ingress_gateway_with_tls_for_its_hosts() {
    let agent = dev().hcl(RUN_SIDECARS).start();
    service(&agent, "db", echo_server("db")).register(&agent);
    write(
        &agent,
        json!({ "Kind": "ingress-gateway", "Name": "entrance", "TLS": { "Enabled": true },
        "Listeners": [{ "Port": 5432, "Services": [{ "Name": "db" }] }] }),
    );
    let gateway = json!({ "Kind": "ingress-gateway", "Name": "entrance", "Address": agent.address, "Port": 8443 });
    agent.put_ok("/v1/agent/service/register", gateway.to_string());
    let roots = agent.get("/v1/agent/connect/ca/roots").json();
    let root = roots["Roots"][0]["RootCert"].as_str().expect("a root").to_owned();
    let address = format!("{}:5432", agent.address);
    let greets = |host: &str| tls_greeting(&address, host, &root) == Some(*b"db");
    wait_until("db with TLS", || greets("db.ingress.consul"));
    assert!(greets("db.ingress.dc1.consul") && !greets("db.example"));
    agent.put_ok("/v1/agent/service/deregister/entrance", "");
    wait_until("no gateway", || TcpStream::connect(&address).is_err());
}

/// Starts a TLS server that sends `name`, and returns its port on 127.0.0.1.
fn tls_greeter(files: &CertFiles, name: &'static str) -> u16 {
    let (config, listener) = (files.server(), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let port = listener.local_addr().expect("an address").port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let connection = rustls::ServerConnection::new(config.clone()).expect("a server");
            let mut stream = rustls::StreamOwned::new(connection, stream);
            let _ = writeln!(stream, "{name}");
            stream.conn.send_close_notify();
            let _ = stream.flush();
        }
    });
    port
}

/// Lets the agent's proxies read the certificate files of a test.
fn allow_temporary_files() -> String {
    format!("connect {{ allowed_proxy_dirs = [{:?}] }}", std::env::temp_dir())
}

#[test]
fn terminating_gateway_connects_external_services() {
    let agent = dev().hcl(RUN_SIDECARS).hcl(&allow_temporary_files()).start();
    let ca = TestCa::new("outside");
    let safe = tls_greeter(&ca.issue("safe", &["safe.example"], Validity::Valid), "safe");
    for (name, port) in [("bank", echo_server("bank")), ("safe", safe)] {
        let outside = json!({ "Name": name, "Address": "127.0.0.1", "Port": port });
        agent.put_ok("/v1/agent/service/register", outside.to_string());
    }
    let agent_ip = agent.address.clone();
    service(&agent, "web", 1).upstream(&agent, "bank", 5432).upstream(&agent, "safe", 5433).register(&agent);
    write(
        &agent,
        json!({ "Kind": "terminating-gateway", "Name": "exit", "Services": [
        { "Name": "bank" }, { "Name": "safe", "CAFile": ca.file(), "SNI": "safe.example" } ] }),
    );
    let gateway = json!({ "Kind": "terminating-gateway", "Name": "exit", "Address": agent_ip, "Port": 8443 });
    agent.put_ok("/v1/agent/service/register", gateway.to_string());
    wait_reachable(&format!("{agent_ip}:5433"), "safe");
    let bank = format!("{agent_ip}:5432");
    let mut times = Vec::new();
    for _ in 0..4 {
        let stream = wait_reachable(&bank, "bank");
        set_intention(&agent, "web", "bank", "deny");
        times.push(wait_closed(stream));
        assert!(greeting(&bank).is_none(), "new connections are denied too");
        set_intention(&agent, "web", "bank", "allow");
    }
    println!("intention propagation times: {times:?}");
    // Use the minimum, to exclude scheduling noise on a busy machine.
    assert!(times.iter().min() < Some(&Duration::from_millis(100)), "{times:?}");
    wait_reachable(&format!("{agent_ip}:5433"), "safe");
}

#[test]
fn missing_gateway_certificate_files_are_logged() {
    let agent = dev().hcl(RUN_SIDECARS).hcl(&allow_temporary_files()).start();
    let missing = agent.dir.join("missing.pem").display().to_string();
    agent
        .put_ok("/v1/agent/service/register", json!({ "Name": "safe", "Address": "127.0.0.1", "Port": 1 }).to_string());
    write(
        &agent,
        json!({ "Kind": "terminating-gateway", "Name": "exit", "Services": [{ "Name": "safe", "CAFile": missing }] }),
    );
    let gateway = json!({ "Kind": "terminating-gateway", "Name": "exit", "Address": agent.address, "Port": 8443 });
    agent.put_ok("/v1/agent/service/register", gateway.to_string());
    wait_until("a line about the file", || {
        let log = agent.log();
        let line = log.lines().find(|line| line.contains(&missing) && line.contains("proxy=exit"));
        line.is_some_and(|line| line.contains("name=safe") && line.contains("fix the file on this host"))
    });
}

#[test]
fn datacenters_reach_each_other_through_mesh_gateways() {
    let start = |name: &str, extra_config: String| {
        let setting = format!("{RUN_SIDECARS}\ndatacenter = {name:?}\nprimary_datacenter = \"dc1\"\n{extra_config}");
        member(name).server_of(1).hcl(&setting).start()
    };
    let primary = start("dc1", String::new());
    let secondary = start("dc2", format!("retry_join_wan = [{:?}]", primary.address));
    service(&secondary, "db", echo_server("db")).register(&secondary);
    let upstream = json!({ "DestinationName": "db", "Datacenter": "dc2", "LocalBindAddress": primary.address, "LocalBindPort": 5432 });
    let sidecar = json!({ "SidecarService": { "Proxy": { "Upstreams": [upstream] } } });
    service(&primary, "web", 1).with("Connect", sidecar).register(&primary);
    let mode = |mode: &str| {
        write(&primary, json!({ "Kind": "proxy-defaults", "Name": "global", "MeshGateway": { "Mode": mode } }));
    };
    let gateway = |agent: &TestAgent| {
        let wan = json!({ "wan": { "Address": agent.address, "Port": 8443 } });
        let gateway = json!({ "Kind": "mesh-gateway", "Name": "mesh-gateway", "Address": agent.address, "Port": 8443,
            "TaggedAddresses": wan });
        agent.put_ok("/v1/agent/service/register", gateway.to_string());
    };
    let db = format!("{}:5432", primary.address);
    mode("none");
    wait_reachable(&db, "db");
    mode("remote");
    wait_until("there is no gateway in dc2", || greeting(&db).is_none());
    gateway(&secondary);
    wait_reachable(&db, "db");
    mode("local");
    wait_until("there is no gateway in dc1", || greeting(&db).is_none());
    gateway(&primary);
    let stream = wait_reachable(&db, "db");
    // mTLS is end to end, so intentions for `db` still apply to `web`.
    set_intention(&primary, "web", "db", "deny");
    wait_closed(stream);
}

#[test]
fn an_api_gateway_follows_its_routes() {
    let agent = dev().hcl(RUN_SIDECARS).start();
    let agent_ip = agent.address.clone();
    for name in ["old", "new"] {
        service(&agent, name, web_server(name)).register(&agent);
        write(&agent, json!({ "Kind": "service-defaults", "Name": name, "Protocol": "http" }));
    }
    service(&agent, "db", echo_server("db")).register(&agent);
    let ca = TestCa::new("public");
    let files = ca.issue("db", &["db.example"], Validity::Valid);
    let text = |path: &str| std::fs::read_to_string(path).expect("a file");
    write(
        &agent,
        json!({ "Kind": "inline-certificate", "Name": "own", "Certificate": text(&files.cert), "PrivateKey": text(&files.key) }),
    );
    write(
        &agent,
        json!({ "Kind": "api-gateway", "Name": "api", "Listeners": [
        { "Name": "web", "Port": 8080, "Protocol": "http" },
        { "Name": "db", "Port": 5432, "Protocol": "tcp", "TLS": { "Certificates": [{ "Name": "own" }] } } ] }),
    );
    let parents = json!([{ "Name": "api", "SectionName": "web" }]);
    write(
        &agent,
        json!({ "Kind": "http-route", "Name": "shop", "Parents": parents, "Hostnames": ["shop.example"], "Rules": [
        { "Services": [{ "Name": "old", "Weight": 1 }, { "Name": "new", "Weight": 1 }] } ] }),
    );
    write(
        &agent,
        json!({ "Kind": "tcp-route", "Name": "db", "Parents": [{ "Name": "api", "SectionName": "db" }],
        "Services": [{ "Name": "db" }] }),
    );
    let gateway_address = format!("{agent_ip}:8443");
    let _gateway =
        connect_proxy(&agent, &["-gateway=api", "-register", "-service", "api", "-address", &gateway_address]);
    let shop = format!("{agent_ip}:8080");
    let mut services_reached = BTreeSet::new();
    wait_until("both services", || {
        services_reached
            .extend(get_host(&shop, "shop.example").filter(|(status, _)| *status == 200).map(|(_, name)| name));
        services_reached.len() == 2
    });
    assert_eq!(get_host(&shop, "other.example").expect("a response").0, 404);
    let root = text(&ca.file());
    wait_until("db with TLS", || tls_greeting(&format!("{agent_ip}:5432"), "db.example", &root) == Some(*b"db"));
}

#[test]
fn terminating_gateway_serves_only_services_its_token_can_write() {
    let agent = dev().acl().hcl(RUN_SIDECARS).start();
    let rules = r#"service "exit" { policy = "write" } service "bank" { policy = "write" } service "safe" { policy = "read" }
        node_prefix "" { policy = "read" }"#;
    let (_, gateway_token) = agent.token(rules);
    for name in ["bank", "safe"] {
        let outside = json!({ "Name": name, "Address": "127.0.0.1", "Port": echo_server(name) });
        agent.put_ok("/v1/agent/service/register", outside.to_string());
    }
    write(
        &agent,
        json!({ "Kind": "terminating-gateway", "Name": "exit", "Services": [{ "Name": "bank" }, { "Name": "safe" }] }),
    );
    let gateway = json!({ "Kind": "terminating-gateway", "Name": "exit", "Address": agent.address, "Port": 8443, "Token": gateway_token });
    agent.put_ok("/v1/agent/service/register", gateway.to_string());
    service(&agent, "web", 1).upstream(&agent, "bank", 5432).upstream(&agent, "safe", 5433).register(&agent);
    let [bank, safe] = [5432, 5433].map(|port| format!("{}:{port}", agent.address));
    wait_until("the proxy of web", || TcpStream::connect(&bank).is_ok());
    assert!(greeting(&bank).is_none(), "connections are denied by default");
    set_intention(&agent, "web", "bank", "allow");
    set_intention(&agent, "web", "safe", "allow");
    wait_reachable(&bank, "bank");
    assert!(greeting(&safe).is_none(), "the gateway has no certificate for this service");
}

#[test]
fn gateways_work_with_a_consul_agent() {
    let Some(consul) = require_consul() else { return };
    let agent = AgentBuilder::new(&consul, true).hcl("connect { enabled = true }").start();
    let agent_ip = agent.address.clone();
    service(&agent, "db", echo_server("db")).register(&agent);
    let bank = json!({ "Name": "bank", "Address": "127.0.0.1", "Port": echo_server("bank") });
    agent.put_ok("/v1/agent/service/register", bank.to_string());
    write(
        &agent,
        json!({ "Kind": "ingress-gateway", "Name": "entrance", "Listeners": [
        { "Port": 5432, "Protocol": "tcp", "Services": [{ "Name": "db" }] }, { "Port": 5433, "Protocol": "tcp", "Services": [{ "Name": "bank" }] } ] }),
    );
    write(&agent, json!({ "Kind": "terminating-gateway", "Name": "exit", "Services": [{ "Name": "bank" }] }));
    let start = |kind: &str, name: &str, port: u16| {
        let address = format!("{agent_ip}:{port}");
        connect_proxy(&agent, &["-gateway", kind, "-register", "-service", name, "-address", &address])
    };
    let _proxies = [
        connect_proxy(&agent, &["-sidecar-for", "db"]),
        start("ingress", "entrance", 8443),
        start("terminating", "exit", 8444),
    ];
    wait_reachable(&format!("{agent_ip}:5432"), "db");
    wait_reachable(&format!("{agent_ip}:5433"), "bank");
}

#[test]
fn gateway_examples_in_the_docs_are_valid() {
    let agent = dev().start();
    for name in ["web", "shop", "shop-next"] {
        write(&agent, json!({ "Kind": "service-defaults", "Name": name, "Protocol": "http" }));
    }
    let files: Vec<_> = blocks(include_str!("../../docs/mesh-gateways.md"))
        .into_iter()
        .filter(|block| block.language == "hcl")
        .collect();
    assert_eq!(files.len(), 8);
    let path = agent.dir.join("file.hcl");
    for block in files {
        std::fs::write(&path, block.text).expect("written");
        let command = if block.text.contains("service {") { ["services", "register"] } else { ["config", "write"] };
        let output = agent.cli(&[&command[..], &[&path.display().to_string()]].concat());
        assert!(output.status.success(), "{}: {}", block.text, stderr(&output));
    }
}
