//! Service lifecycle: registration from a file, health checks, discovery over HTTP and DNS,
//! persistence across a crash, and deregistration.

use crate::support::*;
use serde_json::Value;
use std::fs;
use std::net::TcpListener;
use std::path::Path;

/// Writes a service definition file and registers it with the CLI.
fn register(agent: &TestAgent, dir: &Path, name: &str, text: &str) -> String {
    let path = dir.join(name);
    fs::write(&path, text).expect("written");
    let output = agent.cli(&["services", "register", &path.display().to_string()]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    stdout(&output)
}

fn names(agent: &TestAgent) -> Vec<String> {
    let services = agent.get("/v1/agent/services").json();
    let mut names: Vec<String> = services.as_object().expect("a map").keys().cloned().collect();
    names.sort();
    names
}

/// Encodes an A query without EDNS.
fn dns_query(name: &str) -> Vec<u8> {
    let mut packet = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        packet.push(label.len() as u8);
        packet.extend_from_slice(label.as_bytes());
    }
    packet.extend_from_slice(&[0, 0, 1, 0, 1]);
    packet
}

#[test]
fn service_is_registered_discovered_persisted_and_deregistered() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut agent = server().arg("-datacenter=beijing-c").start();
    // Use the agent's own loopback address so that no other test can take the port.
    let listener = TcpListener::bind((agent.address.as_str(), 0)).expect("a port");
    let target = listener.local_addr().expect("an address").to_string();
    drop(listener);
    let text = format!(
        "service {{\n  name = \"redis01\"\n  address = \"127.0.0.1\"\n  port = 6379\n  tags = [\"primary\"]\n  checks = [{{ \
         id = \"redis\", name = \"Redis TCP\", tcp = \"{target}\", interval = \"1s\", timeout = \"1s\" }}]\n}}\n"
    );
    assert_eq!(register(&agent, dir.path(), "redis01_service.hcl", &text), "Registered service: redis01\n");
    let check = |agent: &TestAgent| agent.get("/v1/agent/checks").json()["redis"].clone();
    let dial_error = format!("dial tcp {target}: connect: connection refused");
    wait_until("the connection error", || check(&agent)["Output"] == dial_error.as_str());
    assert_eq!(check(&agent)["Status"], "critical");
    let passing = |agent: &TestAgent| agent.get("/v1/health/service/redis01?passing").json();
    assert_eq!(passing(&agent), serde_json::json!([]));
    let name = "redis01.service.beijing-c.consul";
    let response = agent.dns_udp(&dns_query(name)).expect("a response");
    assert_eq!((response[3] & 15, response[7]), (3, 0), "NXDOMAIN without healthy instances");

    let listener = TcpListener::bind(&target).expect("the port opens");
    wait_until("the service to pass", || passing(&agent) != serde_json::json!([]));
    let row = &passing(&agent)[0];
    assert_eq!((&row["Service"]["Tags"][0], &row["Service"]["Port"]), (&Value::from("primary"), &Value::from(6379)));
    let response = agent.dns_udp(&dns_query(name)).expect("a response");
    assert_eq!((response[3] & 15, response[7]), (0, 1));
    assert!(response.ends_with(&[127, 0, 0, 1]), "{response:?}");
    assert_eq!(agent.dns_udp(&dns_query(&format!("primary.{name}"))).expect("a response")[7], 1);
    assert_eq!(agent.dns_udp(&dns_query(&format!("replica.{name}"))).expect("a response")[7], 0);

    agent.kill();
    agent.restart();
    assert_eq!(names(&agent), ["redis01"]);
    wait_until("the check to pass again", || check(&agent)["Status"] == "passing");
    assert_eq!(check(&agent)["Output"], format!("TCP connect {target}: Success").as_str());
    drop(listener);
    wait_until("the check to fail", || check(&agent)["Status"] == "critical");

    let file = dir.path().join("redis01_service.hcl").display().to_string();
    let output = agent.cli(&["services", "deregister", &file]);
    assert_eq!(stdout(&output), "Deregistered service: redis01\n", "{}", stderr(&output));
    wait_until("removal from the catalog", || agent.get("/v1/catalog/service/redis01").text().trim() == "[]");
    assert_eq!(agent.get("/v1/agent/checks").json(), serde_json::json!({}));
    agent.restart();
    assert_eq!(names(&agent), Vec::<String>::new(), "deregistration is persisted");
}

#[test]
fn files_hold_one_or_many_services_in_either_format() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut agent = server()
        .file("a.hcl", "services { name = \"conf1\" }\nservices {\n  id = \"c2\"\n  name = \"conf2\"\n  port = 2\n}\n")
        .file("b.json", r#"{"service": {"name": "conf3", "check": {"ttl": "10s"}}}"#)
        .start();
    assert_eq!(names(&agent), ["c2", "conf1", "conf3"]);
    let many = "services {\n  name = \"m1\"\n}\nservices {\n  id = \"m2\"\n  name = \"many\"\n}\n";
    let json = r#"{"services": [{"name": "j1", "meta": {"a": "b"}}, {"Name": "j2", "Tags": ["t"]}]}"#;
    assert_eq!(register(&agent, dir.path(), "many.hcl", many), "Registered service: m1\nRegistered service: many\n");
    assert_eq!(register(&agent, dir.path(), "many.json", json), "Registered service: j1\nRegistered service: j2\n");
    assert_eq!(names(&agent), ["c2", "conf1", "conf3", "j1", "j2", "m1", "m2"]);
    let output = agent.cli(&[
        "services",
        "register",
        "-name=flags",
        "-id=f1",
        "-port=80",
        "-tag=x",
        "-meta=k=v",
        "-address=127.0.0.1",
    ]);
    assert_eq!(stdout(&output), "Registered service: flags\n", "{}", stderr(&output));
    let flags = agent.get("/v1/agent/service/f1").json();
    assert_eq!((&flags["Meta"]["k"], &flags["Tags"][0], &flags["Port"]), (&"v".into(), &"x".into(), &80.into()));
    assert_eq!(stdout(&agent.cli(&["services", "deregister", "-id=f1"])), "Deregistered service: f1\n");
    fs::remove_file(agent.dir.join("config/b.json")).expect("removed");
    agent.restart();
    assert_eq!(names(&agent), ["c2", "conf1", "j1", "j2", "m1", "m2"], "services from deleted config files are gone");
    let bad = dir.path().join("bad.json");
    fs::write(&bad, r#"{"services": [{"name": "x", "nosuch": 1}]}"#).expect("written");
    let output = agent.cli(&["services", "register", &bad.display().to_string()]);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("invalid config key services[0].nosuch"), "{}", stderr(&output));
}

#[test]
fn maintenance_takes_a_node_or_a_service_out_of_discovery() {
    let agent = dev().start();
    agent.put_ok("/v1/agent/service/register", r#"{"Name":"web","Port":80}"#);
    let healthy = |agent: &TestAgent| agent.get("/v1/health/service/web?passing").json().as_array().map_or(0, Vec::len);
    wait_until("the service", || healthy(&agent) == 1);
    for (on, off) in [
        ("/v1/agent/maintenance?enable=true&reason=work", "/v1/agent/maintenance?enable=false"),
        ("/v1/agent/service/maintenance/web?enable=true", "/v1/agent/service/maintenance/web?enable=false"),
    ] {
        agent.put_ok(on, "");
        wait_until("the service to leave discovery", || healthy(&agent) == 0);
        let response = agent.dns_udp(&dns_query("web.service.consul")).expect("a response");
        assert_eq!(response[7], 0, "{on}");
        agent.put_ok(off, "");
        wait_until("the service to return", || healthy(&agent) == 1);
    }
}

#[test]
fn ids_that_differ_only_in_case_are_rejected() {
    let agent = dev().start();
    let register = |kind: &str, id: &str| {
        let body = serde_json::json!({"ID": id, "Name": "web", "TTL": "1h"});
        let body = if kind == "check" { body } else { serde_json::json!({"ID": id, "Name": "web"}) };
        agent.put(&format!("/v1/agent/{kind}/register"), body.to_string())
    };
    for (kind, what) in [("service", "Service"), ("check", "Check")] {
        assert_eq!(register(kind, "Web-1").status, 200);
        let rejected = register(kind, "web-1");
        let text = format!("{what} ID \"web-1\" differs from \"Web-1\" only in case");
        assert!(rejected.status == 400 && rejected.text().starts_with(&text), "{}", rejected.text());
        assert_eq!(register(kind, "Web-1").status, 200, "the same ID can be re-registered");
        agent.put_ok(&format!("/v1/agent/{kind}/deregister/Web-1"), "");
        assert_eq!(register(kind, "web-1").status, 200, "the conflicting ID was deregistered");
    }
}

/// Config files may contain IDs that differ only in case, and there is no client to return an error
/// to.
#[test]
fn later_config_file_wins_for_ids_that_differ_only_in_case() {
    let service = |id: &str| {
        format!("service {{ id = \"{id}\" name = \"web\" port = 1 check {{ id = \"{id}-alive\" ttl = \"1h\" }} }}")
    };
    let agent = server().file("a.hcl", &service("web")).file("b.hcl", &service("WEB")).start();
    let ids =
        |path: &str| -> Vec<String> { agent.get(path).json().as_object().expect("a map").keys().cloned().collect() };
    assert_eq!(ids("/v1/agent/services"), ["WEB"]);
    assert_eq!(ids("/v1/agent/checks"), ["WEB-alive"]);
    let in_catalog = || agent.get("/v1/health/service/web").json()[0]["Service"]["ID"].clone();
    wait_until("the later one in the catalog", || in_catalog() == "WEB");
}

#[test]
fn check_service_tags_follow_the_service() {
    let agent = server().start();
    agent.put_ok("/v1/agent/service/register", r#"{"Name":"web","Tags":["old"],"Port":1}"#);
    agent.put_ok("/v1/agent/check/register", r#"{"Name":"alive","ServiceID":"web","TTL":"1h"}"#);
    agent.put_ok("/v1/agent/service/register", r#"{"Name":"web","Tags":["new"],"Port":1}"#);
    assert_eq!(agent.get("/v1/agent/checks").json()["alive"]["ServiceTags"], serde_json::json!(["new"]));
    let tags = || agent.get("/v1/health/checks/web").json()[0]["ServiceTags"].clone();
    wait_until("the tags in the catalog", || tags() == serde_json::json!(["new"]));
}
