//! Blocking queries, streams and cached responses must end or be filtered when the caller's
//! permissions are revoked.

use crate::support::cluster::*;
use crate::support::*;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

const RULES: &str = r#"
agent_prefix "" { policy = "read" }
service_prefix "" { policy = "read" }
node_prefix "" { policy = "read" }
event_prefix "" { policy = "read" }
key_prefix "" { policy = "read" }
"#;

/// Returns blocking and streaming requests for an agent that has the service `web`.
fn long_requests(agent: &TestAgent, secret: &str) -> Vec<String> {
    let hash = agent.send_as(secret, "GET", "/v1/agent/service/web", "");
    let hash = hash.header("x-consul-contenthash").expect("a hash").to_owned();
    let events = agent.send_as(secret, "GET", "/v1/event/list", "").index();
    let health = agent.send_as(secret, "GET", "/v1/health/service/web", "").index();
    vec![
        "/v1/agent/monitor?loglevel=error".into(),
        "/v1/agent/metrics/stream".into(),
        format!("/v1/agent/service/web?hash={hash}&wait=10m"),
        format!("/v1/event/list?index={events}&wait=10m"),
        format!("/v1/health/service/web?index={health}&wait=10m"),
        format!("/v1/health/service/web?cached&index={health}&wait=10m"),
    ]
}

/// Sends a request and reads on a thread until the connection closes.
fn start_request(agent: &TestAgent, secret: &str, target: &str) -> std::thread::JoinHandle<String> {
    let mut stream = TcpStream::connect(agent.http_address()).expect("a connection");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    let head = format!("GET {target} HTTP/1.1\r\nHost: x\r\nX-Consul-Token: {secret}\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("sent");
    let target = target.to_owned();
    std::thread::spawn(move || {
        let mut status = String::new();
        let mut reader = BufReader::new(stream);
        reader.read_line(&mut status).unwrap_or_else(|error| panic!("{target}: {error}"));
        std::io::copy(&mut reader, &mut std::io::sink()).unwrap_or_else(|error| panic!("{target}: {error}"));
        format!("{target}: {status}")
    })
}

#[test]
fn blocking_queries_and_streams_end_when_their_token_is_deleted() {
    let cluster = cluster_with(1, AgentBuilder::acl);
    let server = &cluster.servers[0];
    let short = r#"acl { token_ttl = "1s" policy_ttl = "1s" role_ttl = "1s" }"#;
    let client = cluster.client("c1").acl().hcl(short).start();
    let (accessor, secret) = server.token(RULES);
    let mut requests = Vec::new();
    for agent in [server, &client] {
        agent.put_ok("/v1/agent/service/register", r#"{"Name":"web"}"#);
    }
    wait_until("both in the catalog", || {
        server.get("/v1/health/service/web").json().as_array().is_some_and(|rows| rows.len() == 2)
    });
    for agent in [server, &client] {
        for target in long_requests(agent, &secret) {
            requests.push(start_request(agent, &secret, &target));
        }
    }
    std::thread::sleep(std::time::Duration::from_millis(500));
    assert!(requests.iter().all(|request| !request.is_finished()), "they all wait");
    assert_eq!(server.delete(&format!("/v1/acl/token/{accessor}")).status, 200);
    for request in requests {
        let outcome = request.join().expect("ended in time");
        let streams = outcome.contains("/monitor") || outcome.contains("/metrics/stream");
        assert!(outcome.contains(if streams { " 200 " } else { " 403 " }), "{outcome}");
    }
}

#[test]
fn cached_responses_follow_policy_changes() {
    let cluster = cluster_with(1, AgentBuilder::acl);
    let server = &cluster.servers[0];
    let short = r#"acl { token_ttl = "1s" policy_ttl = "1s" role_ttl = "1s" }"#;
    let client = cluster.client("c1").acl().hcl(short).start();
    server.put_ok("/v1/catalog/register", r#"{"Node":"n","Address":"10.0.0.1","Service":{"Service":"web"}}"#);
    let policy = |rules: &str| serde_json::json!({ "Name": "reader", "Rules": rules }).to_string();
    let created = server.put_ok("/v1/acl/policy", policy(RULES)).json();
    let token = server.put_ok("/v1/acl/token", r#"{"Policies":[{"Name":"reader"}]}"#).json();
    let secret = token["SecretID"].as_str().expect("a secret");
    let target = "/v1/health/service/web?cached";
    for agent in [server, &client] {
        wait_until("the row", || agent.send_as(secret, "GET", target, "").text().contains("10.0.0.1"));
    }
    let id = created["ID"].as_str().expect("an id");
    server.put_ok(&format!("/v1/acl/policy/{id}"), policy(""));
    assert_eq!(
        server.send_as(secret, "GET", target, "").json(),
        serde_json::json!([]),
        "the server filters immediately"
    );
    wait_until("nothing on the client agent", || {
        client.send_as(secret, "GET", target, "").json() == serde_json::json!([])
    });
}

#[test]
fn next_read_is_denied_after_its_token_is_deleted_or_loses_its_policies() {
    let agent = dev().acl().start();
    agent.put_ok("/v1/kv/a", "secret");
    let read = |token: &str| agent.send_as(token, "GET", "/v1/kv/a?raw", "");
    for (method, body) in [("DELETE", ""), ("PUT", r#"{"Policies":[]}"#)] {
        let (accessor, secret) = agent.token(RULES);
        assert_eq!(read(&secret).text(), "secret");
        assert_eq!(read("").status, 403);
        assert_eq!(agent.send(method, &format!("/v1/acl/token/{accessor}"), body).status, 200);
        assert_eq!(read(&secret).status, 403, "{method}");
    }
}
