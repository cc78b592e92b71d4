//! Regression tests for agent registrations whose checks amplified a token, their service, or the
//! checks of another node.

use super::*;

const REGISTER: &str = "/v1/agent/service/register";

fn ttl_checks(count: usize) -> Value {
    json!(vec![json!({ "TTL": "1h" }); count])
}

/// Registers a service with the token for `web`.
#[track_caller]
fn register(victim: &Victim, mut service: Value) -> Response {
    service["Name"] = json!("web");
    service["Port"] = json!(1);
    victim.assert_bounded("register", || {
        victim.agent.send_as(&victim.service_token, "PUT", REGISTER, service.to_string())
    })
}

#[track_caller]
fn assert_rejected(response: &Response, message: &str) {
    assert_eq!((response.status, response.text().as_str()), (400, message));
}

/// Waits until the agent has `count` checks whose output starts with `prefix`, and returns these
/// outputs.
#[track_caller]
fn wait_for_outputs(agent: &TestAgent, count: usize, prefix: &str) -> Vec<String> {
    wait_for(&format!("{count} checks with the output {prefix:?}"), || {
        let checks = agent.get("/v1/agent/checks").json();
        let outputs = checks.as_object()?.values().filter_map(|check| check["Output"].as_str());
        let outputs: Vec<String> = outputs.filter(|output| output.starts_with(prefix)).map(str::to_owned).collect();
        (outputs.len() == count).then_some(outputs)
    })
}

#[test]
fn alias_checks_share_the_query_of_a_node() {
    const ALIASES: usize = 128;
    let cluster = cluster::cluster(1);
    let (server, mut client) = (&cluster.servers[0], cluster.start_client("client"));
    let update_node = |mut body: Value| {
        fill(&mut body, &json!({ "Node": "external", "Address": "127.0.0.1" }));
        server.put_ok("/v1/catalog/register", body.to_string());
    };
    let check = |number: usize, status: &str| {
        let (id, notes) = (format!("c{number}"), "x".repeat(9000));
        json!({ "CheckID": id, "Name": "c", "ServiceID": "w", "Status": status, "Notes": notes })
    };
    let checks: Value = (0..100).map(|number| check(number, "passing")).collect();
    update_node(json!({ "Service": { "ID": "w", "Service": "web" }, "Checks": checks }));

    let spelling = |number: usize| -> String {
        let letters = "external".chars().enumerate();
        letters.map(|(at, letter)| if (number >> at) & 1 == 1 { letter.to_ascii_uppercase() } else { letter }).collect()
    };
    let aliases: Value =
        (0..ALIASES).map(|number| json!({ "AliasNode": spelling(number), "AliasService": "w" })).collect();
    let memory_before = client.memory("VmRSS");
    bounded(server, "the server", || {
        bounded(&client, "the client agent", || {
            client.put_ok(REGISTER, json!({ "Name": "web", "Checks": aliases }).to_string());
            wait_for_outputs(&client, ALIASES, "All checks passing.");
            update_node(json!({ "Check": check(0, "warning") }));
            wait_for_outputs(&client, ALIASES, "Aliased check");
        });
        client.restart_member();
        update_node(json!({ "Check": check(0, "passing") }));
        wait_for_outputs(&client, ALIASES, "All checks passing.");
    });
    assert!(client.memory("VmHWM") <= memory_before + MAX_GROWTH_MIB);

    // A new alias does not get an outdated result, although a service without checks does not wake
    // the shared query.
    update_node(json!({ "Service": { "ID": "new", "Service": "web" } }));
    let alias = json!({ "Name": "late", "AliasNode": "external", "AliasService": "new" });
    client.put_ok("/v1/agent/check/register", alias.to_string());
    wait_for_outputs(&client, 1, "No checks found.");
}

#[test]
fn alias_checks_with_different_tokens_do_not_share_results() {
    let victim = Victim::start();
    let alias = json!({ "AliasNode": "db", "AliasService": "web" });
    assert_eq!(register(&victim, json!({ "Check": alias })).status, 200);
    wait_for_outputs(&victim.agent, 1, "No checks found.");
    assert_eq!(register(&victim, json!({ "ID": "other", "Token": "unknown-token", "Check": alias })).status, 200);
    wait_for_outputs(&victim.agent, 1, "Failure checking aliased node or service");
}

#[test]
fn alias_checks_of_a_registration_are_limited() {
    let victim = Victim::start();
    let aliases = vec![json!({ "AliasNode": "db", "AliasService": "web" }); 1000];
    assert_rejected(&register(&victim, json!({ "Checks": aliases })), "Too many alias checks (1000 > 128)");

    let nodes: Value = (0..9).map(|number| json!({ "AliasNode": format!("n{number}") })).collect();
    let service =
        |token: &str| json!({ "Checks": nodes, "Connect": { "SidecarService": { "Token": token, "Checks": nodes } } });
    assert_rejected(&register(&victim, service("another-token")), "Alias checks refer to too many nodes (18 > 16)");
    assert_eq!(victim.agent.get("/v1/agent/services").json(), json!({}));
    assert_eq!(register(&victim, service("")).status, 200);
}

#[test]
fn alias_checks_truncate_the_name_and_output_that_they_copy() {
    let victim = Victim::start();
    let large = "x".repeat(400_000);
    let check = json!({ "CheckID": "c", "ServiceID": "web", "Name": large, "Output": large, "Status": "critical" });
    victim
        .agent
        .put_ok("/v1/catalog/register", json!({ "Node": "db", "SkipNodeUpdate": true, "Check": check }).to_string());
    let outputs = victim.assert_bounded("aliases", || {
        let aliases = vec![json!({ "AliasNode": "db", "AliasService": "web" }); 128];
        assert_eq!(register(&victim, json!({ "Checks": aliases })).status, 200);
        wait_for_outputs(&victim.agent, 128, "Aliased check")
    });
    assert!(outputs.iter().all(|output| output.len() < 5000));
}

#[test]
fn tokens_that_a_registration_stores_are_limited() {
    const TOO_LONG: &str = "Token is longer than 4096 bytes";
    let victim = Victim::start();
    let token = "a".repeat(500_000);
    let definition = json!({ "Token": token, "Checks": ttl_checks(400) });
    assert_rejected(&register(&victim, json!({ "Connect": { "SidecarService": definition } })), TOO_LONG);
    assert_rejected(&register(&victim, definition), TOO_LONG);
    let check = json!({ "Name": "c", "TTL": "1h", "Token": token });
    assert_rejected(&victim.agent.put("/v1/agent/check/register", check.to_string()), TOO_LONG);
    assert_eq!(victim.agent.get("/v1/agent/services").json(), json!({}));

    // A token in a header is stored only if it exists, and never without ACLs.
    assert_eq!(victim.agent.send_as(&token[..4097], "PUT", REGISTER, r#"{"Name": "web"}"#).status, 403);
}

#[test]
fn a_data_directory_with_a_long_token_is_restored() {
    let mut agent = server().start();
    let service = json!({ "Name": "web", "Token": "placeholder", "Check": { "TTL": "1h" } });
    agent.put_ok(REGISTER, service.to_string());
    agent.kill();
    for directory in ["data/services", "data/checks"] {
        let entries = std::fs::read_dir(agent.dir.join(directory)).expect("a directory");
        for path in entries.map(|entry| entry.expect("an entry").path()).filter(|path| path.is_file()) {
            let stored = std::fs::read_to_string(&path).expect("readable");
            std::fs::write(path, stored.replace("placeholder", &"a".repeat(5000))).expect("writable");
        }
    }
    agent.restart();
    agent.put_ok("/v1/agent/check/pass/service:web", "");
}

#[test]
fn checks_at_an_agent_cannot_multiply_their_service() {
    let victim = Victim::start();
    let sidecar = |checks: usize| json!({ "SidecarService": { "Checks": ttl_checks(checks) } });
    let (id, tags) = ("i".repeat(60_000), vec![""; 50_000]);
    let large_proxy = json!({ "Proxy": { "Config": { "a": "x".repeat(500_000) } }, "Checks": ttl_checks(400) });
    for (service, what, checks) in [
        (json!({ "ID": id, "Connect": sidecar(4000) }), "Name and tags of the service are", 4000),
        (
            json!({ "Tags": tags, "Checks": ttl_checks(3), "Connect": sidecar(4) }),
            "Name and tags of the service are",
            4,
        ),
        (json!({ "ID": id, "Checks": ttl_checks(60) }), "ID, name and token of the service are", 60),
        (json!({ "Token": id[..4096], "Connect": sidecar(4000) }), "ID, name and token of the service are", 4000),
        (json!({ "Connect": { "SidecarService": large_proxy } }), "Definition of the service is", 400),
    ] {
        assert_rejected(&register(&victim, service), &format!("{what} too long for {checks} checks"));
    }
    assert_eq!(victim.agent.get("/v1/agent/services").json(), json!({}));

    // New tags are also copied into the checks that are already registered.
    assert_eq!(register(&victim, json!({ "Checks": ttl_checks(100) })).status, 200);
    let response = register(&victim, json!({ "Tags": tags }));
    assert_rejected(&response, "Name and tags of the service are too long for 100 checks");
    assert_eq!(register(&victim, json!({ "Tags": ["v2"] })).status, 200);
}
