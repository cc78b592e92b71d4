//! Service topology: gateway services, upstreams and downstreams, and how ACLs filter them.

use crate::support::*;
use serde_json::{Value, json};

/// Registers a service instance on an external node.
fn register(agent: &TestAgent, service: Value) {
    agent.put_ok("/v1/catalog/register", json!({"Node": "ext", "Address": "10.0.0.9", "Service": service}).to_string());
}

fn write(agent: &TestAgent, entry: Value) {
    assert_eq!(agent.put_ok("/v1/config", entry.to_string()).text(), "true");
}

/// Builds a topology: `web` calls `db`, which redirects to `old`. The ingress gateway `in` exposes
/// `web`, and the terminating gateway `out` links `bank`.
fn build_topology(agent: &TestAgent) {
    for name in ["web", "old", "bank", "api"] {
        register(agent, json!({"ID": name, "Service": name, "Port": 80}));
    }
    let proxy =
        |name: &str, proxy: Value| json!({"Kind": "connect-proxy", "Service": name, "Port": 81, "Proxy": proxy});
    let upstreams = json!([{"DestinationName": "db", "LocalBindPort": 1}]);
    register(agent, proxy("web-proxy", json!({"DestinationServiceName": "web", "Upstreams": upstreams})));
    register(agent, proxy("old-proxy", json!({"DestinationServiceName": "old"})));
    register(agent, proxy("api-proxy", json!({"DestinationServiceName": "api", "Mode": "transparent"})));
    register(agent, json!({"Kind": "ingress-gateway", "Service": "in", "Port": 82}));
    register(agent, json!({"Kind": "terminating-gateway", "Service": "out", "Port": 83}));
    write(agent, json!({"Kind": "service-resolver", "Name": "db", "Redirect": {"Service": "old"}}));
    write(
        agent,
        json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [{"Port": 1, "Services": [{"Name": "web"}]}]}),
    );
    write(agent, json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "bank"}]}));
    write(
        agent,
        json!({"Kind": "service-intentions", "Name": "old", "Sources": [{"Name": "api", "Action": "allow"}, {"Name": "*", "Action": "deny"}]}),
    );
}

/// Formats each upstream or downstream as its name, its source and whether calls are allowed.
fn summarize(services: &Value) -> Vec<String> {
    let one = |one: &Value| {
        let text = |name: &str| one[name].as_str().unwrap_or_default().to_owned();
        let allowed = one["Intention"]["Allowed"].as_bool().expect("a decision");
        format!("{} {} {allowed}", text("Name"), text("Source"))
    };
    services.as_array().expect("a list").iter().map(one).collect()
}

#[test]
fn topology_comes_from_registrations_chains_gateways_and_intentions() {
    let agent = dev().start();
    build_topology(&agent);
    let topology = |name: &str| agent.get(&format!("/v1/internal/ui/service-topology/{name}")).json();
    let web = topology("web?kind=");
    assert_eq!(summarize(&web["Upstreams"]), ["db routing-config true", "old proxy-registration false"]);
    assert_eq!(summarize(&web["Downstreams"]), ["api default-allow true", "in proxy-registration true"]);
    assert_eq!(
        (&web["Protocol"], &web["TransparentProxy"], &web["FilteredByACLs"]),
        (&json!("tcp"), &json!(false), &json!(false))
    );
    let old = topology("old?kind=");
    assert_eq!(summarize(&old["Downstreams"]), ["api specific-intention true", "web proxy-registration false"]);
    assert_eq!(old["Downstreams"][1]["InstanceCount"], 1);
    assert_eq!(summarize(&topology("in?kind=ingress-gateway")["Upstreams"]), ["web proxy-registration true"]);
    for (name, text) in [
        ("", "Missing service name"),
        ("web", "Missing service kind"),
        ("web?kind=connect-proxy", "Unsupported service kind \"connect-proxy\""),
    ] {
        let response = agent.get(&format!("/v1/internal/ui/service-topology/{name}"));
        assert_eq!((response.status, response.text().as_str()), (400, text));
    }
    let intentions = agent.get("/v1/internal/ui/gateway-intentions/out").json();
    assert_eq!(intentions, json!([]));
    write(
        &agent,
        json!({"Kind": "service-intentions", "Name": "bank", "Sources": [{"Name": "web", "Action": "allow"}]}),
    );
    let intentions = agent.get("/v1/internal/ui/gateway-intentions/out").json();
    assert_eq!((&intentions[0]["SourceName"], &intentions[0]["DestinationName"]), (&json!("web"), &json!("bank")));
    let listed = agent.get("/v1/internal/ui/services").json();
    let service_named =
        |name: &str| listed.as_array().unwrap().iter().find(|row| row["Name"] == name).expect(name).clone();
    assert_eq!(
        (&service_named("bank")["ConnectedWithGateway"], &service_named("old")["ConnectedWithGateway"]),
        (&json!(true), &json!(false))
    );
    assert_eq!(service_named("in")["GatewayConfig"], json!({"AssociatedServiceCount": 1}));
}

#[test]
fn exported_services_are_listed_with_their_consumers() {
    let agent = dev().start();
    assert_eq!(agent.get("/v1/exported-services").json(), json!([]));
    register(&agent, json!({"Service": "web"}));
    register(&agent, json!({"Service": "db"}));
    let services =
        json!([{"Name": "*", "Consumers": [{"Peer": "west"}]}, {"Name": "web", "Consumers": [{"Peer": "east"}]}]);
    write(&agent, json!({"Kind": "exported-services", "Name": "default", "Services": services}));
    let expected = json!([{"Service": "db", "Consumers": {"Peers": ["west"]}}, {"Service": "web", "Consumers": {"Peers": ["east", "west"]}}]);
    assert_eq!(agent.get("/v1/exported-services").json(), expected);
}

#[test]
fn gateway_and_topology_changes_wake_blocking_queries() {
    let agent = dev().start();
    build_topology(&agent);
    let changes: [(&str, Value); 4] = [
        (
            "/v1/catalog/gateway-services/out",
            json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "bank"}, {"Name": "old"}]}),
        ),
        (
            "/v1/health/connect/api",
            json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "bank"}, {"Name": "api"}]}),
        ),
        (
            "/v1/health/ingress/api",
            json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [{"Port": 1, "Services": [{"Name": "api"}]}]}),
        ),
        (
            "/v1/internal/ui/service-topology/api?kind=",
            json!({"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "api", "Action": "deny"}]}),
        ),
    ];
    for (target, entry) in changes {
        let before = agent.get(target);
        let (separator, index) = (if target.contains('?') { '&' } else { '?' }, before.index());
        let waiter = {
            let (address, target) = (agent.http_address(), format!("{target}{separator}index={index}&wait=60s"));
            std::thread::spawn(move || {
                request_within(WAIT_TIMEOUT, &address, "GET", &target, &[], b"").expect("a response")
            })
        };
        write(&agent, entry);
        let after = waiter.join().expect("completion");
        assert!(after.index() > index && after.text() != before.text(), "{target}: {}", after.text());
    }
}

#[test]
fn topology_does_not_leak_names_hidden_by_acls() {
    let agent = dev().acl().start();
    build_topology(&agent);
    let rules = r#"service "web" { policy = "read" } service "in" { policy = "read" } service "out" { policy = "read" }
        node "ext" { policy = "read" }"#;
    let (_, secret) = agent.token(rules);
    for (target, visible) in [
        ("/v1/internal/ui/service-topology/web?kind=", "\"in\""),
        ("/v1/catalog/gateway-services/in", "\"web\""),
        ("/v1/catalog/gateway-services/out", "null"),
        ("/v1/internal/ui/gateway-services-nodes/out", "[]"),
        ("/v1/internal/ui/gateway-intentions/out", "[]"),
        ("/v1/internal/ui/services", "\"web\""),
    ] {
        let response = agent.send_as(&secret, "GET", target, "");
        let text = response.text();
        assert!(response.status == 200 && text.contains(visible), "{target}: {text}");
        for hidden in ["old", "bank", "api", "db"] {
            assert!(!text.contains(&format!("\"{hidden}\"")), "{target} shows {hidden}: {text}");
        }
        assert_eq!(response.header("x-consul-results-filtered-by-acls"), Some("true"), "{target}");
    }
    for target in ["/v1/internal/ui/service-topology/old?kind=", "/v1/health/connect/bank", "/v1/health/ingress/api"] {
        let response = agent.send_as(&secret, "GET", target, "");
        assert!(response.status == 403 || response.text() == "[]", "{target}: {}", response.text());
    }
}
