//! Sidecar proxies run by the agent itself (`connect.run_sidecars`).

use crate::support::mesh::*;
use crate::support::*;
use serde_json::{Value, json};
use std::net::TcpStream;
use std::time::Instant;

const RUN_SIDECARS: &str = "connect { enabled = true run_sidecars = true }";

/// Returns a service definition. Addresses are explicit because all test agents share one machine.
fn file(agent: &TestAgent, name: &str, port: u16, upstreams: &str) -> String {
    let agent_ip = &agent.address;
    format!(
        r#"service {{
  name = "{name}"
  port = {port}
  address = "{agent_ip}"
  connect {{ sidecar_service {{ proxy {{ upstreams = [{upstreams}] }} }} }}
}}"#
    )
}

fn db_at(agent: &TestAgent, port: u16) -> String {
    format!(r#"{{ destination_name = "db" local_bind_address = "{}" local_bind_port = {port} }}"#, agent.address)
}

/// Registers a service from a file with the CLI.
#[track_caller]
fn register(agent: &TestAgent, name: &str, port: u16, upstreams: &str) {
    let path = agent.dir.join(format!("{name}.hcl"));
    std::fs::write(&path, file(agent, name, port, upstreams)).expect("written");
    let output = agent.cli(&["services", "register", &path.display().to_string()]);
    assert!(output.status.success(), "{}", stderr(&output));
}

#[test]
fn agent_runs_sidecars_for_registered_services() {
    let agent = dev().hcl(RUN_SIDECARS).start();
    register(&agent, "db", echo_server("db"), "");
    register(&agent, "web", echo_server("web"), &db_at(&agent, 5432));
    let db = format!("{}:5432", agent.address);
    let started = Instant::now();
    let stream = wait_reachable(&db, "db");
    println!("reached after {:?}", started.elapsed());
    set_intention(&agent, "web", "db", "deny");
    println!("denied after {:?}", wait_closed(stream));
    set_intention(&agent, "web", "db", "allow");
    let stream = wait_reachable(&db, "db");
    // Deregistering the service stops its proxy. Open connections may drain.
    agent.put_ok("/v1/agent/service/deregister/db", "");
    wait_until("the proxy of db to stop", || TcpStream::connect((agent.address.as_str(), 21000)).is_err());
    drop(stream);
    assert!(greeting(&db).is_none(), "there is no db");
    register(&agent, "db", echo_server("another"), "");
    wait_reachable(&db, "another");
}

#[test]
fn reload_starts_and_stops_sidecars() {
    let agent = dev().start();
    register(&agent, "db", echo_server("db"), "");
    let listens = || TcpStream::connect((agent.address.as_str(), 21000)).is_ok();
    agent.write_config("sidecars.hcl", RUN_SIDECARS);
    assert!(agent.cli(&["reload"]).status.success());
    wait_until("a proxy", listens);
    agent.write_config("sidecars.hcl", "");
    assert!(agent.cli(&["reload"]).status.success());
    wait_until("no proxy", || !listens());
}

#[test]
fn denial_names_its_intention_in_log_metrics_and_audit_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("audit.json");
    let audit = format!(
        "audit {{ enabled = true sink \"main\" {{ type = \"file\" format = \"json\" path = {path:?} delivery_guarantee = \"best-effort\" }} }}"
    );
    let agent = dev().dir(dir.path()).hcl(&audit).hcl(RUN_SIDECARS).start();
    register(&agent, "db", echo_server("db"), "");
    register(&agent, "web", echo_server("web"), &db_at(&agent, 5432));
    let db = format!("{}:5432", agent.address);
    wait_reachable(&db, "db");
    set_intention(&agent, "*", "db", "deny");
    wait_until("a denial", || greeting(&db).is_none() && agent.log().contains("rule=\"* => db\""));
    let metrics = agent.get("/v1/agent/metrics?format=prometheus").text();
    let line = "consul_proxy_denied{listener=\"public_listener\",proxy=\"db-sidecar-proxy\",rule=\"* => db\"}";
    assert!(metrics.contains(line), "{metrics}");
    let written = std::fs::read_to_string(&path).expect("an audit log");
    let events: Vec<Value> = written.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let rejected = events.iter().find(|event| event["payload"]["type"] == "MeshEvent").expect("a denial event");
    let payload = &rejected["payload"];
    assert!(payload["auth"]["spiffe_id"].as_str().is_some_and(|id| id.ends_with("/svc/web")), "{payload}");
    assert!(payload["request"]["endpoint"].as_str().is_some_and(|id| id.ends_with("/svc/db")), "{payload}");
    assert_eq!(payload["response"]["error"], "Denied by intention: * => db");
}

#[test]
fn checks_go_through_the_proxy_that_exposes_them() {
    let agent = dev().hcl(RUN_SIDECARS).start();
    let port = web_server("db");
    let check = json!({ "CheckID": "health", "HTTP": format!("http://127.0.0.1:{port}/health"), "Interval": "1s" });
    let service = |expose: Value| {
        let paths = json!([{ "Path": "/metrics", "LocalPathPort": port, "ListenerPort": 21600, "Protocol": "http" }]);
        let proxy = json!({ "Expose": { "Checks": expose, "Paths": paths } });
        let sidecar = json!({ "SidecarService": { "Proxy": proxy } });
        json!({ "Name": "db", "Port": port, "Address": agent.address, "Check": check, "Connect": sidecar }).to_string()
    };
    agent.put_ok("/v1/agent/service/register", service(json!(true)));
    let row = || agent.get("/v1/agent/checks").json()["health"].clone();
    wait_until("a check that passes", || row()["Status"] == "passing");
    assert_eq!(row()["ExposedPort"], 21500);
    let exposed = |port: u16, path: &str| {
        request(&format!("{}:{port}", agent.address), "GET", path, &[], b"").map(|response| response.status).ok()
    };
    assert_eq!((exposed(21500, "/health"), exposed(21500, "/other")), (Some(200), Some(404)));
    assert_eq!((exposed(21600, "/metrics"), exposed(21600, "/health")), (Some(200), Some(404)));
    // Without `Expose.Checks`, the check goes directly to the service.
    agent.put_ok("/v1/agent/service/register", service(json!(false)));
    wait_until("the port is closed", || exposed(21500, "/health").is_none());
    assert_eq!(row()["ExposedPort"], 0);
    // A `service-defaults` entry enables it for all instances.
    let defaults = json!({ "Kind": "service-defaults", "Name": "db", "Expose": { "Checks": true } });
    agent.put_ok("/v1/config", defaults.to_string());
    wait_until("the check goes through the proxy again", || exposed(21500, "/health") == Some(200));
    assert_eq!((row()["ExposedPort"].clone(), exposed(21600, "/metrics")), (json!(21500), Some(200)));
    assert_eq!(agent.send("DELETE", "/v1/config/service-defaults/db", "").status, 200);
    wait_until("the check goes straight to its service", || row()["ExposedPort"] == 0);
}

#[test]
fn sidecars_use_the_token_of_their_service() {
    let agent = dev().acl().hcl(RUN_SIDECARS).start();
    let (_, db_token) =
        agent.token(r#"service "db" { policy = "write" } service "db-sidecar-proxy" { policy = "write" }"#);
    let upstreams = db_at(&agent, 5432);
    let mut body = json!({ "Name": "db", "Port": echo_server("db"), "Address": agent.address, "Token": db_token });
    body["Connect"] = json!({ "SidecarService": {} });
    agent.put_ok("/v1/agent/service/register", body.to_string());
    register(&agent, "web", echo_server("web"), &upstreams);
    let db = format!("{}:5432", agent.address);
    wait_until("both proxies listen", || {
        [21000, 21001].iter().all(|port| TcpStream::connect((agent.address.as_str(), *port)).is_ok())
    });
    assert!(greeting(&db).is_none(), "connections are denied by default");
    set_intention(&agent, "web", "db", "allow");
    wait_reachable(&db, "db");
}
