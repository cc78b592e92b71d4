//! Config entry replication with ACLs, API gateway status written by the leader, and the `expose`
//! and `export` commands.

use crate::support::cluster::*;
use crate::support::*;
use serde_json::{Value, json};

fn write(agent: &TestAgent, entry: Value) {
    assert_eq!(agent.put_ok("/v1/config", entry.to_string()).text(), "true");
}

fn names(agent: &TestAgent) -> Vec<String> {
    let entries = agent.try_get_json("/v1/config/");
    let name = |entry: &Value| format!("{}/{}", entry["Kind"].as_str().unwrap(), entry["Name"].as_str().unwrap_or(""));
    entries.as_array().into_iter().flatten().map(name).collect()
}

/// Writes an API gateway with a route to `web`.
fn write_gateway(agent: &TestAgent) {
    write(agent, json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}));
    write(
        agent,
        json!({"Kind": "api-gateway", "Name": "gw", "Listeners": [{"Name": "l", "Port": 80, "Protocol": "http"}]}),
    );
    let rules = json!([{"Services": [{"Name": "web"}]}]);
    write(agent, json!({"Kind": "http-route", "Name": "r", "Parents": [{"Name": "gw"}], "Rules": rules}));
}

#[test]
fn config_entries_replicate_with_the_replication_token() {
    let primary = "-hcl=primary_datacenter = \"dc1\"";
    let primary_server = member("near").acl().server_of(1).arg(primary).start();
    wait_until("access control", || {
        primary_server.try_get("/v1/acl/token/self").is_some_and(|response| response.status == 200)
    });
    write_gateway(&primary_server);
    let source = json!([{"Name": "api", "Action": "allow"}]);
    write(&primary_server, json!({"Kind": "service-intentions", "Name": "web", "Sources": source}));

    let join = format!("-retry-join-wan={}", primary_server.address);
    let secondary_server = member("far").acl().server_of(1).arg("-datacenter=dc2").arg(primary).arg(join).start();
    // This token can read only some entries, and partial replication is worse than none.
    let use_rules = |rules: &str| {
        let body = json!({"Token": primary_server.token(rules).1}).to_string();
        wait_until("the replication token", || {
            secondary_server.put("/v1/agent/token/replication", &body).status == 200
        });
    };
    use_rules(r#"service_prefix "" { policy = "read" }"#);
    wait_until("the permission error", || {
        secondary_server.log().contains("the replication token may not read all config entries")
    });
    assert_eq!(names(&secondary_server), Vec::<String>::new());

    use_rules(r#"acl = "read" operator = "read" service_prefix "" { policy = "read" intentions = "read" }"#);
    wait_until("replication", || {
        let (replicas, originals) = (names(&secondary_server), names(&primary_server));
        replicas == originals && originals.len() == 5
    });
    let check = "/v1/connect/intentions/check?source=api&destination=web";
    assert_eq!(secondary_server.get(check).json(), json!({"Allowed": true}));
    // Route status written by the primary's leader is replicated too.
    wait_until("the route's state", || {
        secondary_server.try_get_json("/v1/config/http-route/r")["Status"]
            == primary_server.try_get_json("/v1/config/http-route/r")["Status"]
    });
    write(
        &primary_server,
        json!({"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "api", "Action": "deny"}]}),
    );
    wait_until("the change", || secondary_server.try_get_json(check) == json!({"Allowed": false}));
}

#[test]
fn routes_bind_to_their_gateway_and_report_status() {
    let agent = dev().start();
    write_gateway(&agent);
    let bound = || agent.try_get_json("/v1/config/bound-api-gateway/gw");
    wait_until("the route at its gateway", || bound()["Listeners"][0]["Routes"][0]["Name"] == "r");
    assert_eq!(bound()["Services"]["web"][0]["Kind"], "http-route");
    let conditions = || agent.try_get_json("/v1/config/http-route/r")["Status"]["Conditions"].clone();
    wait_until("its state", || conditions()[1]["Reason"] == "Bound");
    assert_eq!(conditions()[0]["Message"], "route is valid");
    assert_eq!(agent.get("/v1/catalog/gateway-services/gw").json()[0]["Service"]["Name"], "web");

    // Rewriting the entry changes nothing, and users cannot set its status.
    let stored = agent.get("/v1/config/http-route/r").json();
    let mut again = stored.clone();
    again["Status"] = json!({"Conditions": []});
    write(&agent, again);
    assert_eq!(agent.get("/v1/config/http-route/r").json(), stored);
    let rejected = agent.put("/v1/config", r#"{"Kind": "bound-api-gateway", "Name": "gw"}"#);
    assert_eq!((rejected.status, rejected.text().as_str()), (403, "Permission denied: only writeable by controller"));

    agent.delete("/v1/config/api-gateway/gw");
    wait_until("nothing bound", || agent.get("/v1/config/bound-api-gateway/gw").status == 404);
    wait_until("its new state", || conditions()[1]["Reason"] == "GatewayNotFound");
}

#[test]
fn services_are_exposed_and_exported_by_command() {
    let agent = dev().start();
    wait_until("the CA", || {
        agent.try_get_json("/v1/connect/ca/roots")["ActiveRootID"].as_str().is_some_and(|id| !id.is_empty())
    });
    let expose = ["connect", "expose", "-ingress-gateway=in", "-service=web", "-port=80"];
    let text = "Successfully updated config entry for ingress service \"in\"\n";
    assert_eq!(agent.cli_ok(&expose), format!("{text}Successfully set up intention for \"in\" -> \"web\"\n"));
    let again = agent.cli_ok(&expose);
    let updated = "Updating service definition for \"web\" on listener with port 80\n";
    assert_eq!(again, format!("{updated}{text}Intention already exists for \"in\" -> \"web\"\n"));
    let http = agent.cli(&["connect", "expose", "-ingress-gateway=in", "-service=web", "-port=80", "-protocol=http"]);
    let text = "Listener on port 80 already configured with conflicting protocol \"tcp\"\nTo add a service to this listener, use -protocol=tcp\n";
    assert_eq!((http.status.code(), stderr(&http).as_str()), (Some(1), text));
    assert_eq!(agent.get("/v1/health/ingress/web").json(), json!([]));
    assert_eq!(agent.get("/v1/catalog/gateway-services/in").json()[0]["Port"], 80);

    assert_eq!(agent.cli_ok(&["services", "exported-services"]), "No exported services found\n");
    let exported = agent.cli_ok(&["services", "export", "-name=web", "-consumer-peers=west,east"]);
    assert_eq!(exported, "Successfully exported service \"web\" to cluster peers \"west,east\"\n");
    agent.cli_ok(&["services", "export", "-name=db", "-consumer-peers=east"]);
    let list = |filter: &str| agent.cli_ok(&["services", "exported-services", filter]);
    assert_eq!(list("-format=pretty"), "Service  Consumer Peers\ndb       east\nweb      east, west\n");
    assert_eq!(list("-filter=\"west\" in Consumers.Peers"), "Service  Consumer Peers\nweb      east, west\n");
}
