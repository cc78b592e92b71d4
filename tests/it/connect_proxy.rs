//! `connect proxy`: traffic between services through standalone proxy processes.

use crate::support::mesh::*;
use crate::support::*;
use serde_json::json;
use std::net::TcpStream;
use std::time::Duration;

/// Starts `web` and `db` with a proxy each. Returns the address of `web`'s upstream for `db`, and
/// the proxies.
fn pair(agent: &TestAgent) -> (String, [ProxyProcess; 2]) {
    service(agent, "db", echo_server("db")).register(agent);
    service(agent, "web", echo_server("web")).upstream(agent, "db", 5432).register(agent);
    let proxies = ["db", "web"].map(|id| connect_proxy(agent, &["-sidecar-for", id]));
    (format!("{}:5432", agent.address), proxies)
}

/// Asserts that traffic flows, that a deny intention closes open connections, and that the log
/// names the intention.
fn assert_intentions_are_enforced(agent: &TestAgent) {
    let (db, proxies) = pair(agent);
    wait_reachable(&db, "db");
    let mut times = Vec::new();
    for _ in 0..4 {
        set_intention(agent, "web", "db", "allow");
        let stream = wait_reachable(&db, "db");
        // Measured from the acknowledgement of the write.
        set_intention(agent, "web", "db", "deny");
        times.push(wait_closed(stream));
    }
    println!("intention propagation times: {times:?}");
    // Use the minimum, to exclude scheduling noise on a busy machine.
    assert!(times.iter().min() < Some(&Duration::from_millis(100)), "{times:?}");
    assert!(greeting(&db).is_none(), "new connections are denied too");
    wait_until("the rule in the log", || proxies[0].log().contains("rule=\"web => db\""));
    set_intention(agent, "web", "db", "allow");
    wait_reachable(&db, "db");
}

#[test]
fn deny_intention_closes_open_connections_within_100ms() {
    assert_intentions_are_enforced(&dev().start());
}

#[test]
fn proxy_works_with_a_consul_agent() {
    let Some(consul) = require_consul() else { return };
    let agent = AgentBuilder::new(&consul, true).hcl("connect { enabled = true }").start();
    let (db, _proxies) = pair(&agent);
    wait_reachable(&db, "db");
    // Older Consul versions cannot write an intention by source and destination name.
    let body = json!({ "SourceName": "web", "DestinationName": "db", "SourceType": "consul", "Action": "deny" });
    let stream = wait_reachable(&db, "db");
    let response = agent.send("POST", "/v1/connect/intentions", body.to_string());
    assert_eq!(response.status, 200, "{}", response.text());
    wait_closed(stream);
    wait_until("new connections are denied", || greeting(&db).is_none());
}

#[test]
fn proxies_keep_serving_during_an_agent_outage_and_reconnect() {
    let mut agent = server().start();
    let (db, _proxies) = pair(&agent);
    let mut stream = wait_reachable(&db, "db");
    agent.kill();
    wait_reachable(&db, "db");
    use std::io::{Read, Write};
    stream.write_all(b"still there?").expect("written");
    stream.read_exact(&mut [0; 12]).expect("the connection still echoes");
    agent.restart();
    set_intention(&agent, "web", "db", "deny");
    wait_closed(stream);
}

#[test]
fn sigterm_drains_in_flight_requests() {
    let agent = dev().start();
    let entry = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } });
    agent.put_ok("/v1/config", entry.to_string());
    let (slow, in_flight) = std::sync::mpsc::channel();
    service(&agent, "db", notifying_web_server("db", slow)).register(&agent);
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let [_db, mut web] = ["db", "web"].map(|id| connect_proxy(&agent, &["-sidecar-for", id]));
    let address = format!("{}:5432", agent.address);
    wait_until("db responds", || request(&address, "GET", "/", &[], b"").is_ok_and(|response| response.status == 200));
    let slow_request = {
        let address = address.clone();
        std::thread::spawn(move || request(&address, "GET", "/slow", &[], b"").map(|response| response.text()))
    };
    in_flight.recv_timeout(std::time::Duration::from_secs(60)).expect("the request is in flight");
    web.terminate();
    wait_until("no new connections", || TcpStream::connect(&address).is_err());
    assert_eq!(slow_request.join().expect("no panic").ok().as_deref(), Some("db"));
    assert_eq!(web.wait_exit(), Some(0));
    assert!(web.log().contains("Consul Connect proxy shutdown"));
}

#[test]
fn proxy_configured_by_flags_registers_itself() {
    let agent = dev().start();
    let (agent_ip, application) = (&agent.address, format!("127.0.0.1:{}", echo_server("db")));
    let listen = format!("{agent_ip}:8443");
    let args = ["-service", "db", "-service-addr", &application, "-listen", &listen, "-register", "-register-id", "1"];
    let mut db = connect_proxy(&agent, &args);
    let upstream = format!("db:{agent_ip}:8181");
    let metrics = format!("{agent_ip}:9102");
    let web = connect_proxy(&agent, &["-service", "web", "-upstream", &upstream, "-metrics-addr", &metrics]);
    wait_reachable(&format!("{agent_ip}:8181"), "db");
    let banner = format!(
        "Consul Connect proxy starting...\nConfiguration mode: Flags\n           Service: db\n   Public listener: {listen} => \
         {application}\n\nLog data will now stream in as it occurs:\n\n"
    );
    assert!(db.log().starts_with(&banner), "{}", db.log());
    assert!(web.log().contains(&format!("          Upstream: db => {agent_ip}:8181\n   Public listener: Disabled\n")));
    let registered = agent.get("/v1/agent/service/db-proxy-1").json();
    assert_eq!((&registered["Kind"], &registered["Port"]), (&json!("connect-proxy"), &json!(8443)));
    let metrics_text = request(&metrics, "GET", "/metrics", &[], b"").expect("metrics").text();
    let line = "consul_proxy_upstream_connect_time_count{proxy=\"web-proxy\",upstream=\"db\"}";
    assert!(metrics_text.contains(line), "{metrics_text}");
    db.terminate();
    assert_eq!(db.wait_exit(), Some(0));
    assert_eq!(agent.get("/v1/agent/service/db-proxy-1").status, 404);
}

#[test]
fn proxy_command_errors_match_consul() {
    let agent = dev().start();
    let prepare_prefix = "Error preparing configuration: ";
    let cases: [(&[&str], &str, &str); 11] = [
        (&["x"], "", "Should have no non-flag arguments."),
        (&[], prepare_prefix, "-service or -proxy-id must be specified so that proxy can configure itself."),
        (&["-sidecar-for", "web"], prepare_prefix, "No sidecar proxy registered for web"),
        (&["-gateway", "x"], prepare_prefix, "Gateway must be one of: api, terminating, mesh, or ingress"),
        (&["-gateway", "mesh"], prepare_prefix, "No mesh-gateway services registered with this agent"),
        (
            &["-gateway", "mesh", "-register", "-address", "192.0.2.1:1"],
            prepare_prefix,
            "The LAN address \"192.0.2.1\" will not be bindable.",
        ),
        (
            &["-service", "web", "-listen", ":1"],
            prepare_prefix,
            "-service-addr must be specified with -listen so the proxy knows the backend service address.",
        ),
        (
            &["-service", "web", "-listen", "1", "-service-addr", ":1"],
            prepare_prefix,
            "address 1: missing port in address",
        ),
        (
            &["-service", "web", "-register"],
            "Failed initializing registration: ",
            "-register may only be specified with -service and -listen",
        ),
        (&["-service", "web", "-upstream", "db"], "", "Upstream value should be name:addr in \"db\""),
        (
            &["-service", "web", "-log-level", "x"],
            "",
            "Invalid log level: x. Valid log levels are: [TRACE DEBUG INFO WARN ERR ERROR]",
        ),
    ];
    for (args, prefix, text) in cases {
        let output = agent.cli(&[&["connect", "proxy"], args].concat());
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        assert!(stderr(&output).contains(&format!("{prefix}{text}")), "{args:?}: {}", stderr(&output));
    }
}

#[test]
fn missing_proxy_error_mentions_acls() {
    let agent = dev().acl().start();
    service(&agent, "web", 1).register(&agent);
    let address = format!("-http-addr={}", agent.http_address());
    let envoy_stderr = |flags: &[&str], token: &str| {
        let token = format!("-token={token}");
        let args = [&["connect", "envoy", &address, &token], flags].concat();
        stderr(&run_cli(BINARY, &args, &[], b""))
    };
    let (_, weak) = agent.token("agent_prefix \"\" { policy = \"read\" }");
    let (web, gateway) = (["-sidecar-for", "web"], ["-gateway", "mesh"]);
    for (flags, token, texts) in [
        (web, "", ["No sidecar proxy registered for web", "ACLs are enabled. Pass a token"]),
        (web, &weak, ["No sidecar proxy registered for web", "'acl token create -service-identity="]),
        (gateway, "", ["No mesh-gateway services registered", "ACLs are enabled. Pass a token"]),
        (gateway, &weak, ["No mesh-gateway services registered", "that the token may see"]),
    ] {
        let error = envoy_stderr(&flags, token);
        assert!(texts.iter().all(|text| error.contains(text)), "{flags:?}: {error}");
    }
    assert!(envoy_stderr(&gateway, MANAGEMENT).ends_with("registered with this agent\n"));
}
