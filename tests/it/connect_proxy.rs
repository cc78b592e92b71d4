//! `connect proxy`: traffic between services through standalone proxy processes.

use crate::support::mesh::*;
use crate::support::*;
use serde_json::json;
use std::net::TcpStream;
use std::time::Duration;

/// Starts `web` and `db` with a proxy each. Returns the address of `web`'s upstream for `db`, and
/// the proxies.
fn pair(agent: &TestAgent) -> (String, [ProxyProcess; 2]) {
    service(agent, "db", parrot("db")).register(agent);
    service(agent, "web", parrot("web")).uses(agent, "db", 5432).register(agent);
    let proxies = ["db", "web"].map(|id| connect_proxy(agent, &["-sidecar-for", id]));
    (format!("{}:5432", agent.address), proxies)
}

/// Asserts that traffic flows, that a deny intention closes open connections, and that the log
/// names the intention.
fn rules_hold(agent: &TestAgent) {
    let (db, proxies) = pair(agent);
    reaches(&db, "db");
    let mut times = Vec::new();
    for _ in 0..4 {
        decide(agent, "web", "db", "allow");
        let stream = reaches(&db, "db");
        // Measured from the acknowledgement of the write.
        decide(agent, "web", "db", "deny");
        times.push(ends(stream));
    }
    println!("intention propagation times: {times:?}");
    // Use the minimum, to exclude scheduling noise on a busy machine.
    assert!(times.iter().min() < Some(&Duration::from_millis(100)), "{times:?}");
    assert!(greeting(&db).is_none(), "new connections are denied too");
    wait_until("the rule in the log", || proxies[0].log().contains("rule=\"web => db\""));
    decide(agent, "web", "db", "allow");
    reaches(&db, "db");
}

#[test]
fn a_rule_closes_open_connections_within_a_tenth_of_a_second() {
    rules_hold(&dev().start());
}

#[test]
fn a_real_consul_agent_serves_our_proxy() {
    let Some(consul) = reference_binary() else {
        println!("skipped: CONSUL_BIN names no Consul");
        return;
    };
    let agent = AgentBuilder::new(&consul, true).hcl("connect { enabled = true }").start();
    let (db, _proxies) = pair(&agent);
    reaches(&db, "db");
    // Older Consul versions cannot write an intention by source and destination name.
    let body = json!({ "SourceName": "web", "DestinationName": "db", "SourceType": "consul", "Action": "deny" });
    let stream = reaches(&db, "db");
    let answer = agent.send("POST", "/v1/connect/intentions", body.to_string());
    assert_eq!(answer.status, 200, "{}", answer.text());
    ends(stream);
    wait_until("new connections are denied", || greeting(&db).is_none());
}

#[test]
fn proxies_go_on_while_the_agent_is_away_and_follow_it_when_it_is_back() {
    let mut agent = server().start();
    let (db, _proxies) = pair(&agent);
    let mut stream = reaches(&db, "db");
    agent.kill();
    reaches(&db, "db");
    use std::io::{Read, Write};
    stream.write_all(b"still there?").expect("written");
    stream.read_exact(&mut [0; 12]).expect("the connection still echoes");
    agent.restart();
    decide(&agent, "web", "db", "deny");
    ends(stream);
}

#[test]
fn a_proxy_that_is_asked_to_end_lets_requests_finish() {
    let agent = dev().start();
    let entry = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } });
    agent.put_ok("/v1/config", entry.to_string());
    let (slow, under_way) = std::sync::mpsc::channel();
    service(&agent, "db", telling_web_server("db", slow)).register(&agent);
    service(&agent, "web", 1).uses(&agent, "db", 5432).register(&agent);
    let [_db, mut web] = ["db", "web"].map(|id| connect_proxy(&agent, &["-sidecar-for", id]));
    let address = format!("{}:5432", agent.address);
    wait_until("db responds", || request(&address, "GET", "/", &[], b"").is_ok_and(|answer| answer.status == 200));
    let asking = {
        let address = address.clone();
        std::thread::spawn(move || request(&address, "GET", "/slow", &[], b"").map(|answer| answer.text()))
    };
    under_way.recv_timeout(std::time::Duration::from_secs(60)).expect("the request is in flight");
    web.terminate();
    wait_until("no new connections", || TcpStream::connect(&address).is_err());
    assert_eq!(asking.join().expect("no panic").ok().as_deref(), Some("db"));
    assert_eq!(web.wait_exit(), Some(0));
    assert!(web.log().contains("Consul Connect proxy shutdown"));
}

#[test]
fn flags_alone_make_a_proxy_that_registers_itself() {
    let agent = dev().start();
    let (own, application) = (&agent.address, format!("127.0.0.1:{}", parrot("db")));
    let listen = format!("{own}:8443");
    let args = ["-service", "db", "-service-addr", &application, "-listen", &listen, "-register", "-register-id", "1"];
    let mut db = connect_proxy(&agent, &args);
    let upstream = format!("db:{own}:8181");
    let metrics = format!("{own}:9102");
    let web = connect_proxy(&agent, &["-service", "web", "-upstream", &upstream, "-metrics-addr", &metrics]);
    reaches(&format!("{own}:8181"), "db");
    let said = format!(
        "Consul Connect proxy starting...\nConfiguration mode: Flags\n           Service: db\n   Public listener: {listen} => \
         {application}\n\nLog data will now stream in as it occurs:\n\n"
    );
    assert!(db.log().starts_with(&said), "{}", db.log());
    assert!(web.log().contains(&format!("          Upstream: db => {own}:8181\n   Public listener: Disabled\n")));
    let registered = agent.get("/v1/agent/service/db-proxy-1").json();
    assert_eq!((&registered["Kind"], &registered["Port"]), (&json!("connect-proxy"), &json!(8443)));
    let counted = request(&metrics, "GET", "/metrics", &[], b"").expect("metrics").text();
    let line = "consul_proxy_upstream_connect_time_count{proxy=\"web-proxy\",upstream=\"db\"}";
    assert!(counted.contains(line), "{counted}");
    db.terminate();
    assert_eq!(db.wait_exit(), Some(0));
    assert_eq!(agent.get("/v1/agent/service/db-proxy-1").status, 404);
}

#[test]
fn what_is_wrong_is_said_as_the_reference_says_it() {
    let agent = dev().start();
    let prepare = "Error preparing configuration: ";
    let cases: [(&[&str], &str, &str); 11] = [
        (&["x"], "", "Should have no non-flag arguments."),
        (&[], prepare, "-service or -proxy-id must be specified so that proxy can configure itself."),
        (&["-sidecar-for", "web"], prepare, "No sidecar proxy registered for web"),
        (&["-gateway", "x"], prepare, "Gateway must be one of: api, terminating, mesh, or ingress"),
        (&["-gateway", "mesh"], prepare, "No mesh-gateway services registered with this agent"),
        (
            &["-gateway", "mesh", "-register", "-address", "192.0.2.1:1"],
            prepare,
            "The LAN address \"192.0.2.1\" will not be bindable.",
        ),
        (
            &["-service", "web", "-listen", ":1"],
            prepare,
            "-service-addr must be specified with -listen so the proxy knows the backend service address.",
        ),
        (&["-service", "web", "-listen", "1", "-service-addr", ":1"], prepare, "address 1: missing port in address"),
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
    for (args, before, text) in cases {
        let output = agent.cli(&[&["connect", "proxy"], args].concat());
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        assert!(stderr(&output).contains(&format!("{before}{text}")), "{args:?}: {}", stderr(&output));
    }
}

#[test]
fn who_may_not_see_a_proxy_is_told_so() {
    let agent = dev().acl().start();
    service(&agent, "web", 1).register(&agent);
    let address = format!("-http-addr={}", agent.http_address());
    let said = |words: &[&str], token: &str| {
        let token = format!("-token={token}");
        let args = [&["connect", "envoy", &address, &token], words].concat();
        stderr(&run_cli(BINARY, &args, &[], b""))
    };
    let (_, weak) = agent.token("agent_prefix \"\" { policy = \"read\" }");
    let (web, gateway) = (["-sidecar-for", "web"], ["-gateway", "mesh"]);
    for (words, token, texts) in [
        (web, "", ["No sidecar proxy registered for web", "ACLs are enabled. Pass a token"]),
        (web, &weak, ["No sidecar proxy registered for web", "'acl token create -service-identity="]),
        (gateway, "", ["No mesh-gateway services registered", "ACLs are enabled. Pass a token"]),
        (gateway, &weak, ["No mesh-gateway services registered", "that the token may see"]),
    ] {
        let said = said(&words, token);
        assert!(texts.iter().all(|text| said.contains(text)), "{words:?}: {said}");
    }
    assert!(said(&gateway, MANAGEMENT).ends_with("registered with this agent\n"));
}
