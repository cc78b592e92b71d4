//! The agent cache: `?cached`, `Age`, `X-Cache`, `Cache-Control`, and serving during a server
//! outage.

use crate::support::cluster::*;
use crate::support::*;

const WEB: &str = r#"{"Name":"web","Port":80}"#;

/// Returns `X-Cache` and whether `Age` is present.
fn cache_headers(response: &Response) -> (Option<&str>, bool) {
    (response.header("x-cache"), response.header("age").is_some())
}

const NONE: (Option<&str>, bool) = (None, false);
const MISS: (Option<&str>, bool) = (Some("MISS"), false);
const HIT: (Option<&str>, bool) = (Some("HIT"), true);

/// Endpoints, and whether each supports `?cached`.
const ENDPOINTS: [(&str, bool); 9] = [
    ("/v1/catalog/datacenters", true),
    ("/v1/catalog/services", true),
    ("/v1/catalog/service/web", true),
    ("/v1/catalog/connect/web", true),
    ("/v1/health/service/web", true),
    ("/v1/health/connect/web", true),
    ("/v1/catalog/nodes", false),
    ("/v1/health/node/none", false),
    ("/v1/kv/none", false),
];

fn assert_cache_headers(agent: &TestAgent) {
    agent.put_ok("/v1/agent/service/register", WEB);
    wait_until("web in the catalog", || agent.get("/v1/catalog/service/web").json()[0]["ServiceName"] == "web");
    for (target, cached) in ENDPOINTS {
        let plain = agent.get(target);
        assert_eq!(cache_headers(&plain), NONE, "{target}");
        let responses = [(); 2].map(|()| agent.get(&format!("{target}?cached")));
        let expected = if cached { [MISS, HIT] } else { [NONE, NONE] };
        assert_eq!(responses.each_ref().map(cache_headers), expected, "{target}");
        assert_eq!(responses[1].body, plain.body, "{target}");
    }
    let conflict = agent.get("/v1/catalog/services?cached&consistent");
    assert_eq!(conflict.text(), "Cannot specify ?cached with ?consistent, conflicting semantics.");
    let bad = agent.send_with("GET", "/v1/catalog/services", &[("Cache-Control", "max-age=1h")], "");
    assert_eq!((bad.status, bad.text().as_str()), (400, "Invalid Cache-Control header."));
}

#[test]
fn cached_endpoints_report_hits_and_misses() {
    assert_cache_headers(&dev().start());
    if let Some(binary) = require_consul() {
        assert_cache_headers(&AgentBuilder::new(&binary, true).start());
    }
}

#[test]
fn cached_reads_are_refreshed_in_the_background() {
    let agent = dev().start();
    let target = "/v1/health/service/web?cached";
    let empty = agent.get(target);
    assert_eq!((cache_headers(&empty), empty.text().as_str()), (MISS, "[]"));
    agent.put_ok("/v1/agent/service/register", WEB);
    wait_until("web in the cache", || {
        let result = agent.get(target);
        assert_eq!(cache_headers(&result), HIT);
        result.json()[0]["Service"]["ID"] == "web"
    });
    let index = agent.get(target).index();
    let waiter = {
        let (address, target) = (agent.http_address(), format!("{target}&index={index}&wait=30s"));
        std::thread::spawn(move || request(&address, "GET", &target, &[], b"").expect("a response"))
    };
    agent.put_ok("/v1/agent/service/register", r#"{"Name":"web","Port":81}"#);
    let woken = waiter.join().expect("the waiter ends");
    assert!(woken.index() > index);
    assert_eq!(woken.json()[0]["Service"]["Port"], 81);
    assert_eq!(woken.header("x-consul-query-backend"), Some("streaming"));
    assert_eq!(agent.get("/v1/health/service/web").header("x-consul-query-backend"), Some("blocking-query"));
}

#[test]
fn cache_control_limits_the_age_of_unrefreshed_entries() {
    let agent = dev().start();
    let target = "/v1/catalog/datacenters?cached";
    assert_eq!(cache_headers(&agent.get(target)), MISS);
    let get_with_cache_control = |control| agent.send_with("GET", target, &[("Cache-Control", control)], "");
    assert_eq!(cache_headers(&get_with_cache_control("max-age=1000")), HIT);
    assert_eq!(cache_headers(&get_with_cache_control("must-revalidate")), MISS);
    assert_eq!(cache_headers(&get_with_cache_control("max-age=0, stale-if-error=10")), MISS);
    let off = dev().file("off.hcl", "http_config { use_cache = false }").start();
    for _ in 0..2 {
        assert_eq!(cache_headers(&off.get(target)), NONE);
    }
}

#[test]
fn prepared_queries_are_cached() {
    let agent = dev().start();
    agent.put_ok("/v1/agent/service/register", WEB);
    let query = r#"{"Name":"q","Service":{"Service":"web"}}"#;
    assert_eq!(agent.send("POST", "/v1/query", query).status, 200);
    wait_until("web by query", || agent.get("/v1/query/q/execute").json()["Nodes"][0]["Service"]["ID"] == "web");
    let responses = [(); 2].map(|()| agent.get("/v1/query/q/execute?cached"));
    assert_eq!(responses.each_ref().map(cache_headers), [MISS, HIT]);
    assert_eq!(responses[0].json()["Nodes"], responses[1].json()["Nodes"]);
    let none = agent.get("/v1/query/none/execute?cached");
    assert_eq!((none.status, cache_headers(&none)), (404, NONE));
}

#[test]
fn client_agent_serves_from_its_cache_during_a_server_outage() {
    let mut cluster = cluster(1);
    let client =
        cluster.client("c1").hcl("dns_config { use_cache = true }\nperformance { rpc_hold_timeout = \"1s\" }").start();
    client.wait_alive(2);
    client.put_ok("/v1/agent/service/register", WEB);
    wait_until("web in DNS", || client.resolve("web.service.consul.").is_some_and(|result| result.len() == 1));
    let target = "/v1/health/service/web?cached";
    wait_until("web in the cache", || client.get(target).json()[0]["Service"]["ID"] == "web");
    cluster.servers[0].kill();
    wait_until("an age", || {
        let result = client.get(target);
        assert_eq!((result.status, cache_headers(&result)), (200, HIT));
        assert_eq!(result.json()[0]["Service"]["ID"], "web");
        result.header("age") != Some("0")
    });
    assert_eq!(client.get("/v1/health/service/web").status, 500);
    assert_eq!(client.resolve("web.service.consul.").map(|result| result.len()), Some(1));
    cluster.servers[0].restart();
    wait_until("the cache to reconnect", || client.get(target).header("age") == Some("0"));
}

#[test]
fn cached_responses_are_not_served_to_a_deleted_token() {
    let cluster = cluster_with(1, AgentBuilder::acl);
    let server = &cluster.servers[0];
    let short = r#"acl { token_ttl = "1s" policy_ttl = "1s" role_ttl = "1s" }"#;
    let client = cluster.client("c1").acl().hcl(short).start();
    server.put_ok("/v1/catalog/register", r#"{"Node":"n","Address":"10.0.0.1","Service":{"Service":"web"}}"#);
    let (accessor, secret) = server.token(r#"service "web" { policy = "read" } node "n" { policy = "read" }"#);
    for agent in [server, &client] {
        let send_request = || agent.send_as(&secret, "GET", "/v1/health/service/web?cached", "");
        assert_eq!([send_request(), send_request()].each_ref().map(cache_headers), [MISS, HIT], "{}", agent.name);
        assert!(send_request().text().contains("10.0.0.1"));
    }
    assert_eq!(server.delete(&format!("/v1/acl/token/{accessor}")).status, 200);
    let is_denied = |response: &Response| response.status == 403 && response.text().ends_with("ACL not found");
    let response = server.send_as(&secret, "GET", "/v1/health/service/web?cached", "");
    assert!(is_denied(&response), "the server denies immediately: {}", response.text());
    wait_until("the denial on the client agent", || {
        is_denied(&client.send_as(&secret, "GET", "/v1/health/service/web?cached", ""))
    });
}
