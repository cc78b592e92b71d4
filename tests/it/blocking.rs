//! Blocking queries, consistency modes and read options, on every endpoint that supports them.

use crate::support::*;
use serde_json::json;
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

/// Starts a blocking query and reads its response on a thread. A few other round trips give it time
/// to reach the server.
fn start_blocking_query(agent: &TestAgent, target: &str, index: u64) -> std::thread::JoinHandle<Response> {
    let separator = if target.contains('?') { '&' } else { '?' };
    let mut stream = TcpStream::connect(agent.http_address()).expect("connected");
    let request = format!("GET {target}{separator}index={index}&wait=1m HTTP/1.1\r\nHost: x\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("sent");
    (0..5).for_each(|_| drop(agent.get("/v1/status/leader")));
    std::thread::spawn(move || read_response(&mut BufReader::new(stream), false).expect("a response"))
}

/// Endpoints whose results the test changes.
const WATCHED: [&str; 19] = [
    "/v1/catalog/nodes",
    "/v1/catalog/services",
    "/v1/catalog/service/web",
    "/v1/catalog/node/far",
    "/v1/catalog/node-services/far",
    "/v1/health/service/web",
    "/v1/health/service/web?passing",
    "/v1/health/checks/web",
    "/v1/health/node/far",
    "/v1/health/state/any",
    "/v1/health/state/passing",
    "/v1/kv/k",
    "/v1/kv/?recurse",
    "/v1/kv/?keys",
    "/v1/kv/?keys&contains=k",
    "/v1/session/list",
    "/v1/session/node/node1",
    "/v1/internal/ui/nodes",
    "/v1/internal/ui/overview",
];

#[test]
fn blocking_queries_return_when_their_results_change() {
    let agent = dev().start();
    let register = |port: u16, status: &str| {
        let body = json!({"Node": "far", "Address": format!("127.0.0.{port}"), "Service": {"Service": "web", "Port": port},
            "Check": {"Node": "far", "CheckID": "c", "ServiceID": "web", "Status": "passing", "Name": "c", "Output": status}});
        agent.put_ok("/v1/catalog/register", body.to_string());
    };
    register(1, "first");
    agent.put_ok("/v1/kv/k", "1");
    wait_until("the servers in the overview", || agent.get("/v1/internal/ui/overview").json()["Servers"].is_object());
    let waiting: Vec<_> = WATCHED
        .iter()
        .map(|target| {
            let index = agent.get(target).index();
            assert!(index > 0, "{target}");
            (target, index, start_blocking_query(&agent, target, index))
        })
        .collect();
    assert!(waiting.iter().all(|(_, _, thread)| !thread.is_finished()), "nothing has changed");
    register(2, "second");
    agent.put_ok(
        "/v1/catalog/register",
        json!({"Node": "far", "Address": "127.0.0.2", "Service": {"ID": "w2", "Service": "web2"}}).to_string(),
    );
    agent.put_ok("/v1/kv/k", "2");
    agent.put_ok("/v1/kv/k2", "2");
    agent.put_ok("/v1/session/create", "{}");
    for (target, index, thread) in waiting {
        let response = thread.join().expect("the reader ends");
        assert!(
            response.status == 200 && response.index() > index,
            "{target}: {} {}",
            response.status,
            response.text()
        );
    }
}

#[test]
fn blocking_queries_wait_for_missing_keys_and_services() {
    let agent = dev().start();
    agent.put_ok("/v1/kv/other", "x");
    let key = agent.get("/v1/kv/later");
    assert_eq!(key.status, 404);
    let service = agent.get("/v1/health/service/later");
    let waiting = [
        start_blocking_query(&agent, "/v1/kv/later", key.index()),
        start_blocking_query(&agent, "/v1/health/service/later", service.index()),
    ];
    agent.put_ok("/v1/kv/later", "here");
    agent.put_ok("/v1/agent/service/register", r#"{"Name": "later"}"#);
    for thread in waiting {
        let response = thread.join().expect("the reader ends");
        assert!(response.status == 200 && response.text().contains("later"), "{}", response.text());
    }
}

#[test]
fn blocking_query_for_a_missing_node_ignores_other_nodes() {
    let agent = dev().start();
    let register = |node: &str| {
        let body = json!({"Node": node, "Address": "10.0.0.9", "Check": {"Name": "c", "Status": "passing"}});
        agent.put_ok("/v1/catalog/register", body.to_string());
    };
    register("gone");
    assert_eq!(agent.put("/v1/catalog/deregister", r#"{"Node": "gone"}"#).status, 200);
    let targets = ["catalog/node/later", "catalog/node-services/later", "health/node/later", "internal/ui/node/later"];
    let waiting = targets.map(|target| {
        let target = format!("/v1/{target}");
        let response = agent.get(&target);
        assert!(response.index() > 0 && !response.text().contains("10.0.0.9"), "{target}: {}", response.text());
        (start_blocking_query(&agent, &target, response.index()), target, response.index())
    });
    register("other");
    assert!(waiting.iter().all(|(thread, ..)| !thread.is_finished()));
    register("later");
    for (thread, target, index) in waiting {
        let response = thread.join().expect("the reader ends");
        assert!(response.status == 200 && response.text().contains("later"), "{target}: {}", response.text());
        assert!(response.index() > index, "{target}");
    }
}

/// Configuration clients watch several prefixes in turn, and most of them are empty.
#[test]
fn blocking_queries_on_empty_prefixes_wake_on_sibling_changes() {
    let agent = dev().start();
    agent.put_ok("/v1/kv/config/app/color", "blue");
    let targets = ["/v1/kv/config/app-test/?recurse", "/v1/kv/config/app-test/?keys", "/v1/kv/elsewhere/?recurse"];
    let waiting = targets.map(|target| {
        let response = agent.get(target);
        assert_eq!(response.status, 404, "{target}");
        (target, response.index(), start_blocking_query(&agent, target, response.index()))
    });
    agent.put_ok("/v1/kv/config/app/color", "red");
    for (target, index, thread) in waiting {
        let response = thread.join().expect("the reader ends");
        assert!(
            response.status == 404 && response.index() > index,
            "{target}: {} {}",
            response.status,
            response.index()
        );
    }
}

#[test]
fn key_deletion_wakes_queries_and_the_index_never_decreases() {
    let agent = dev().start();
    agent.put_ok("/v1/kv/tree/a", "1");
    agent.put_ok("/v1/kv/tree/b", "1");
    let (key, tree) = (agent.get("/v1/kv/tree/a").index(), agent.get("/v1/kv/tree/?recurse").index());
    let waiting = [
        start_blocking_query(&agent, "/v1/kv/tree/a", key),
        start_blocking_query(&agent, "/v1/kv/tree/?recurse", tree),
    ];
    agent.delete("/v1/kv/tree/a");
    let [key_response, tree_response] = waiting.map(|thread| thread.join().expect("the reader ends"));
    assert_eq!((key_response.status, tree_response.status), (404, 200));
    assert!(
        key_response.index() > key && tree_response.index() > tree,
        "{} {} {} {}",
        key_response.index(),
        key,
        tree_response.index(),
        tree
    );
    agent.delete("/v1/kv/tree/?recurse");
    assert!(agent.get("/v1/kv/tree/?recurse").index() >= tree_response.index());
}

#[test]
fn read_options_apply_to_the_response() {
    let agent = server().arg("-node-meta=rack:r1").start();
    agent.put_ok("/v1/kv/a", "x");
    for (mode, effective) in [("", "leader"), ("?stale", "stale"), ("?consistent", "consistent")] {
        let response = agent.get(&format!("/v1/catalog/nodes{mode}"));
        assert_eq!(
            (response.status, response.header("x-consul-effective-consistency")),
            (200, Some(effective)),
            "{mode}"
        );
        assert_eq!(response.header("x-consul-knownleader"), Some("true"));
    }
    let count = |target: &str| agent.get(target).json().as_array().map(Vec::len);
    let cases = [
        ("/v1/catalog/nodes?node-meta=rack:r1", 1),
        ("/v1/catalog/nodes?node-meta=rack:r2", 0),
        ("/v1/catalog/nodes?filter=Meta.rack+%3D%3D+r1+and+not+(Node+matches+%22%5Ex%22)", 1),
        ("/v1/catalog/nodes?filter=rack+in+Meta+and+TaggedAddresses+is+not+empty", 1),
        ("/v1/catalog/nodes?filter=Node+!%3D+node1", 0),
        ("/v1/health/service/consul?near=_agent", 1),
        ("/v1/health/service/consul?near=unknown&tag=x", 0),
        ("/v1/health/service/consul?filter=Service.Port+%3D%3D+8300", 1),
        ("/v1/health/state/passing?filter=%22serf%22+not+in+Name", 1),
    ];
    for (target, expected) in cases {
        assert_eq!(count(target), Some(expected), "{target}: {}", agent.get(target).text());
    }
    let (compact, pretty) =
        (agent.get("/v1/catalog/datacenters").text(), agent.get("/v1/catalog/datacenters?pretty").text());
    assert_eq!((compact.as_str(), pretty.as_str()), ("[\"dc1\"]", "[\n    \"dc1\"\n]\n"));
}

/// Connections are parked during a blocking query, which must be invisible to the client.
#[test]
fn connection_is_reusable_after_blocking_queries() {
    let agent = dev().start();
    let format_get =
        |target: &str, extra_headers: &str| format!("GET {target} HTTP/1.1\r\nHost: x\r\n{extra_headers}\r\n");
    let stream = TcpStream::connect(agent.http_address()).expect("connected");
    let mut reader = BufReader::new(stream.try_clone().expect("a second handle"));
    for round in 0..3 {
        agent.put_ok("/v1/kv/k", format!("before {round}"));
        let index = agent.get("/v1/kv/k").index();
        let waiting = format_get(&format!("/v1/kv/k?raw&index={index}"), "");
        // Pipeline the next request before the response: none, part or all of it in the first
        // write.
        let next = format_get("/v1/kv/k?keys", "");
        let early = next.split_at([0, 10, next.len()][round]);
        (&stream).write_all((waiting + early.0).as_bytes()).expect("sent");
        // A few round trips give the query time to block. If it has not, the response is the same.
        (0..5).for_each(|_| drop(agent.get("/v1/kv/k")));
        (&stream).write_all(early.1.as_bytes()).expect("sent");
        agent.put_ok("/v1/kv/k", format!("after {round}"));
        let updated = read_response(&mut reader, false).expect("the response");
        assert_eq!((updated.status, updated.text()), (200, format!("after {round}")));
        assert!(updated.index() > index);
        assert_eq!(read_response(&mut reader, false).expect("the next response").json(), json!(["k"]));
    }
    let index = agent.get("/v1/kv/k").index();
    (&stream)
        .write_all(format_get(&format!("/v1/kv/k?index={index}&wait=10ms"), "Connection: close\r\n").as_bytes())
        .expect("sent");
    let last = read_response(&mut reader, false).expect("the last response");
    assert_eq!((last.status, last.header("connection")), (200, Some("close")));
    assert_eq!(reader.read(&mut [0]).expect("EOF"), 0);
}

#[test]
fn read_after_a_write_is_not_served_from_the_result_cache() {
    let agent = dev().start();
    let write = |status: &str| {
        let body = json!({"Node": "n", "Address": "127.0.0.1", "NodeMeta": {"is": status},
            "Service": {"Service": "web", "Tags": [status]},
            "Check": {"Name": "alive", "Status": status, "ServiceID": "web"}});
        agent.put_ok("/v1/catalog/register", body.to_string());
        agent.put_ok("/v1/kv/a/b", status);
    };
    for target in [
        "/v1/kv/a/b",
        "/v1/kv/a?recurse&stale",
        "/v1/health/service/web?passing",
        "/v1/health/state/critical",
        "/v1/catalog/services",
        "/v1/catalog/nodes?filter=Meta.is==passing",
        "/v1/catalog/node/n",
    ] {
        write("passing");
        agent.get(target);
        let before = agent.get(target);
        write("critical");
        let after = agent.get(target);
        assert!(after.body != before.body && after.index() > before.index(), "{target}: {}", after.text());
    }
}
