//! Inputs that once amplified, or reached the log without a permission.

use super::*;
use crate::limits::exceeded;

#[test]
fn a_transaction_of_empty_operations_is_rejected_before_the_log() {
    let victim = Victim::start();
    for (ops, expected) in
        [(1_000_000, "too many values"), (1000, "too many operations (1000 > 128)"), (128, "no operation specified")]
    {
        let mut body = b"\x82\xaaDatacenter\xa3dc1\xa3Ops\xdd".to_vec();
        body.extend(u32::to_be_bytes(ops));
        body.extend(vec![0x80; ops as usize]);
        victim.assert_harmless("empty operations", || {
            let reply = call(&victim.agent, "Txn.Apply", &body);
            let message = reply.map_or_else(|error| error.0, |reply| String::from_utf8_lossy(&reply).into_owned());
            assert!(message.contains(expected), "{ops} operations: {message}");
            true
        });
    }
    assert!(exceeded(&victim.agent, "rpc.request_values") >= 1);
}

#[test]
fn writes_that_need_no_permission_add_no_log_entry() {
    let victim = Victim::start();
    let session = "00000000-0000-4000-8000-00000000abcd";
    let query = json!({ "Session": session, "Service": { "Service": "web" } });
    for (method, mut args, error) in [
        ("Txn.Apply", json!({ "Ops": [] }), None),
        ("Txn.Apply", json!({ "Ops": [{ "KV": { "Verb": "get-tree", "DirEnt": { "Key": "a" } } }] }), None),
        ("Txn.Apply", json!({ "Ops": [{ "Session": { "Verb": "delete", "Session": { "ID": session } } }] }), None),
        ("Catalog.Register", json!({ "Node": "db", "SkipNodeUpdate": true }), None),
        ("Catalog.Register", json!({ "Node": "db", "Address": "127.0.0.1" }), None),
        ("PreparedQuery.Apply", json!({ "Op": "create", "Query": query }), Some("invalid session")),
    ] {
        args["Datacenter"] = json!("dc1");
        victim.assert_harmless(&format!("{method} {args}"), || {
            match (victim.call(method, &args), error) {
                (Ok(reply), None) => assert!(reply["Errors"].is_null(), "{method}: {reply}"),
                (Err(actual), Some(error)) => assert!(actual.0.contains(error), "{method}: {actual:?}"),
                (reply, _) => panic!("{method} {args}: {reply:?}"),
            }
            true
        });
    }
}

#[test]
fn checks_cannot_multiply_the_tags_of_their_service_or_the_name_of_their_node() {
    let victim = Victim::start();
    let register = |body: Value| {
        victim.assert_bounded("register", || {
            victim.agent.send_as(&victim.service_token, "PUT", "/v1/catalog/register", body.to_string())
        })
    };
    let service = json!({ "Service": "web", "Tags": vec![""; 60_000] });
    assert_eq!(register(json!({ "Node": "db", "SkipNodeUpdate": true, "Service": service })).status, 200);

    let check = |number: usize| json!({ "Node": "db", "CheckID": format!("c{number}"), "ServiceID": "web" });
    let checks: Vec<Value> = (0..ACCEPTED_ELEMENTS).map(check).collect();
    let response = register(json!({ "Node": "db", "SkipNodeUpdate": true, "Checks": checks }));
    assert!(response.text().contains("too long for this many checks"), "{}", response.text());

    let ops: Value = checks[..128].iter().map(|check| json!({ "Check": { "Verb": "set", "Check": check } })).collect();
    let send = || victim.agent.send_as(&victim.service_token, "PUT", "/v1/txn", ops.to_string());
    assert!(victim.assert_bounded("txn", send).text().contains("too long for this many checks"));
    assert_eq!(victim.agent.get("/v1/health/node/db").json(), json!([]));

    let checks = vec![json!({}); ACCEPTED_ELEMENTS];
    let response = register(json!({ "Node": "n".repeat(60_000), "SkipNodeUpdate": true, "Checks": checks }));
    assert_eq!((response.status, response.text().as_str()), (400, "Name of the node is too long for 4000 checks"));
}

#[test]
fn a_transaction_cannot_multiply_stored_data() {
    let victim = Victim::start();
    victim.agent.put_ok("/v1/kv/large", vec![b'x'; 500_000]);
    let send = |ops: Vec<Value>| victim.assert_bounded("txn", || victim.agent.put("/v1/txn", json!(ops).to_string()));
    let op = |verb: &str, key: &str| json!({ "KV": { "Verb": verb, "Key": key } });
    assert_eq!(send(vec![op("get", "large"); 8]).status, 200);
    assert_eq!(send(vec![op("get", "large"); 128]).status, 413);
    assert_eq!(send([vec![op("set", "other")], vec![op("get", "large"); 127]].concat()).status, 413);
    assert_eq!(victim.agent.get("/v1/kv/other").status, 404);
    assert_eq!(send(["l", "la", "lar", "larg"].map(|prefix| op("get-tree", prefix)).into()).status, 200);
    assert_eq!(send(["l", "la", "lar", "larg", "large"].map(|prefix| op("get-tree", prefix)).into()).status, 413);
}

#[test]
fn a_repeated_id_returns_its_policy_once() {
    let victim = Victim::start();
    let (accessor, secret) = victim.agent.token(&format!("# {}\n", "x".repeat(100_000)));
    let policy = victim.agent.get(&format!("/v1/acl/token/{accessor}")).json()["Policies"][0]["ID"].clone();
    let args = json!({ "Datacenter": "dc1", "Token": secret, "PolicyIDs": vec![policy; 25_000] });
    let reply = victim.assert_bounded("resolve", || victim.call("ACL.PolicyResolve", &args)).expect("policies");
    assert_eq!(reply["Policies"].as_array().map(Vec::len), Some(1));
}

#[test]
fn prepared_queries_and_logins_have_size_limits() {
    let victim = Victim::start();
    let create = |service: Value| {
        let query = json!({ "Name": "q", "Template": { "Type": "name_prefix_match" }, "Service": service });
        victim.assert_bounded("query", || victim.agent.send("POST", "/v1/query", query.to_string()))
    };
    assert!(
        create(json!({ "Service": format!("${{1{}}}", "+1".repeat(400_000)) })).text().contains("expressions exceed")
    );
    assert!(
        create(json!({ "Service": "web", "Tags": vec!["a"; 257] })).text().contains("Tags has more than 256 elements")
    );
    assert_eq!(create(json!({ "Service": "web", "Tags": vec!["a"; 256] })).status, 200);

    let login = json!({ "AuthMethod": "any", "BearerToken": "x".repeat(200_000) }).to_string();
    let response = victim.agent.send_as("", "POST", "/v1/acl/login", login);
    assert_eq!((response.status, response.text().as_str()), (400, "BearerToken is longer than 131072 bytes"));
}

#[test]
fn the_read_caches_do_not_hold_large_requests() {
    let victim = Victim::start();
    victim.assert_bounded("reads", || {
        for number in 0..400 {
            let name = format!("{number}{}", "x".repeat(500_000));
            victim.call("Health.NodeChecks", &json!({ "Datacenter": "dc1", "Node": name })).expect("no checks");
        }
    });
    let cached =
        |tag: &str| victim.agent.get(&format!("/v1/health/service/web?cached&tag={tag}")).header("x-cache").is_some();
    assert!(cached("short") && !cached(&"x".repeat(5000)));
}

#[test]
fn merged_reads_cannot_multiply_central_configuration() {
    let victim = Victim::start();
    let send = |method: &str, path: &str, body: Value| {
        victim.agent.send_as(&victim.service_token, method, path, body.to_string())
    };
    let extension =
        json!({ "Name": "builtin/lua", "Arguments": { "Listener": "inbound", "Script": "-".repeat(500_000) } });
    let defaults = json!({ "Kind": "service-defaults", "Name": "web", "EnvoyExtensions": [extension] });
    assert_eq!(send("PUT", "/v1/config", defaults).status, 200);
    let register = |numbers: std::ops::Range<usize>| {
        let op = |number| {
            let proxy = json!({ "ID": format!("p{number}"), "Service": "web-sidecar-proxy", "Kind": "connect-proxy", "Port": 1,
                "Proxy": { "DestinationServiceName": "web" } });
            json!({ "Service": { "Verb": "set", "Node": "db", "Service": proxy } })
        };
        assert_eq!(send("PUT", "/v1/txn", numbers.map(op).collect()).status, 200);
    };
    let read =
        || victim.assert_bounded("read", || send("GET", "/v1/health/connect/web?merge-central-config", Value::Null));
    register(0..2);
    assert!(read().body.len() > 1_000_000, "both proxies have the extension");
    register(2..128);
    assert!(read().text().contains("the central configuration for each proxy"));
}

#[test]
fn wide_character_classes_are_counted_before_they_are_expanded() {
    let victim = Victim::start();
    let filter = |pattern: String| {
        victim.call("Catalog.ListNodes", &json!({ "Datacenter": "dc1", "Filter": format!("Node matches `{pattern}`") }))
    };
    for class in [r"\p{Any}", r"[\x00-\x{10FFFF}]", r"[\Da]", "[[:^alpha:]a]"] {
        filter(format!("(?i){}", class.repeat(4))).expect("a few classes are accepted");
        let error = filter(format!("(?i){}", class.repeat(5))).expect_err("too many classes");
        assert!(error.0.contains("expression too large"), "{class}: {error:?}");
    }
    filter(r"\p{Any}".repeat(64)).expect("classes that are not folded are cheap");
    filter(r"\p{Any}".repeat(65)).expect_err("too many classes");
}

#[test]
fn responses_cannot_multiply_a_stored_opaque_value() {
    let victim = Victim::start();
    let register = |value: Value| {
        let proxy = json!({ "DestinationServiceName": "web", "Config": { "x": value } });
        let service =
            json!({ "ID": "p", "Service": "web-sidecar-proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": proxy });
        let args = json!({ "Token": victim.service_token, "Node": "db", "SkipNodeUpdate": true, "Service": service });
        victim.assert_bounded("register", || victim.call("Catalog.Register", &args))
    };
    assert!(register(json!(vec![0; 170_000])).is_err_and(|error| error.0.contains("too many values")));
    let nested = (0..100).fold(json!(vec![0; 100_000]), |inner, _| json!([inner]));
    register(nested.clone()).expect("within the budget");

    let pretty = victim.assert_bounded("pretty", || victim.agent.get("/v1/catalog/service/web-sidecar-proxy?pretty"));
    assert!(pretty.body.len() < 8 << 20, "{} bytes", pretty.body.len());
    assert!(pretty.json()[0]["ServiceProxy"]["Config"]["x"] == nested, "the response is still valid JSON");

    let gets = json!(vec![json!({ "Service": { "Verb": "get", "Node": "db", "Service": { "ID": "p" } } }); 30]);
    assert_eq!(victim.assert_bounded("txn", || victim.agent.put("/v1/txn", gets.to_string())).status, 413);
}
