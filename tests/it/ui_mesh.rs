//! The service mesh pages in a real browser: intentions, topology and routing (`docs/ui.md`).

use crate::support::browser::{Browser, keys};
use crate::support::*;
use serde_json::json;

/// Registers a service with a sidecar that has these upstreams.
#[track_caller]
fn register(agent: &TestAgent, name: &str, upstreams: &[&str]) {
    let upstreams: Vec<_> = upstreams
        .iter()
        .zip(9191..)
        .map(|(upstream, port)| json!({ "DestinationName": upstream, "LocalBindPort": port }))
        .collect();
    let sidecar =
        json!({ "Port": 21000, "Proxy": { "Upstreams": upstreams }, "Check": { "TTL": "1h", "Status": "passing" } });
    let service = json!({ "Name": name, "Port": 80, "Connect": { "SidecarService": sidecar } });
    agent.put_ok("/v1/agent/service/register", service.to_string());
}

/// Writes a config entry.
#[track_caller]
fn write(agent: &TestAgent, entry: serde_json::Value) {
    agent.put_ok("/v1/config", entry.to_string());
}

#[test]
fn intentions_can_be_created_checked_edited_and_deleted() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    register(&agent, "web", &["db"]);
    register(&agent, "db", &[]);
    write(&agent, json!({ "Kind": "service-defaults", "Name": "db", "Protocol": "http" }));
    browser.open("/ui/dc1/intentions");
    browser.wait_for_text(&["There are no intentions.", "Calls that match no intention are allowed."]);
    browser.click("New intention");
    browser.wait_for_text(&["The name of a service, or *"]);
    browser.fill("Source service", "*");
    browser.fill("Destination service", "db");
    browser.click("Deny");
    browser.fill("Description", "only by name");
    browser.click("Create");
    browser.wait_for_text(&["No other service may call db", "only by name", "precedence 8"]);

    browser.click("New intention");
    browser.wait_for_text(&["The name of a service, or *"]);
    browser.fill("Source service", "web");
    browser.fill("Destination service", "db");
    browser.click("Use L7 permissions");
    browser.fill("Path", "/v1/");
    browser.fill("Methods (default: all)", "get, head");
    browser.click("Add a header");
    browser.fill("Header", "x-team");
    browser.fill("Value", "shop");
    browser.click("Create");
    browser.wait_for_text(&[
        "web may send some requests to db",
        "allowed: GET or HEAD, path begins with /v1/, if header x-team is shop",
        "precedence 9",
    ]);
    let stored = agent.get("/v1/connect/intentions/exact?source=web&destination=db").json();
    let http = &stored["Permissions"][0]["HTTP"];
    assert_eq!((&http["PathPrefix"], &http["Methods"]), (&json!("/v1/"), &json!(["GET", "HEAD"])), "{stored}");

    browser.fill("Source service", "api");
    browser.fill("Destination service", "db");
    browser.click("Check");
    browser.wait_for_text(&["No, api may not call db. Matching intention: No other service may call db"]);
    browser.fill("Source service", "web");
    browser.click("Check");
    browser.wait_for_text(&["It depends on the request."]);

    // The URL of this intention in Consul's UI.
    browser.open("/ui/dc1/services/db/intentions/default:default:web:default:default:db");
    browser.wait_for_text(&["web may send some requests to db"]);
    browser.click("Allow");
    agent.put_ok("/v1/connect/intentions/exact?source=web&destination=db", r#"{"Action": "deny"}"#);
    browser.click("Save");
    browser.wait_for_text(&["the intention was modified"]);
    browser.open("/ui/dc1/intentions/web/db");
    browser.wait_for_text(&["web may not call db"]);
    browser.click("Allow");
    browser.click("Save");
    browser.wait_for_text(&["web may call db"]);
    assert_eq!(agent.get("/v1/connect/intentions/exact?source=web&destination=db").json()["Action"], "allow");
    browser.click("No other service may call db");
    browser.click("Delete…");
    browser.click("Delete");
    browser.wait_for_no_text(&["No other service"]);
    browser.wait_for_text(&["web may call db"]);

    let sources = json!([{ "Name": "web", "Action": "deny" }]);
    write(&agent, json!({ "Kind": "service-intentions", "Name": "a/b", "Sources": sources }));
    browser.click("web may not call a/b");
    browser
        .wait_for_text(&["A service name contains a slash.", "tribune config read -kind service-intentions -name a/b"]);
}

#[test]
fn topology_page_shows_upstreams_downstreams_and_intentions() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    register(&agent, "shop", &["payments", "search"]);
    register(&agent, "payments", &[]);
    register(&agent, "search", &[]);
    agent.put_ok("/v1/connect/intentions/exact?source=*&destination=payments", r#"{"Action": "deny"}"#);
    browser.open("/ui/dc1/services/shop/topology");
    browser.wait_for_text(&[
        "Downstreams No known downstream services",
        "payments 1 instance denied",
        "search 1 instance allowed by default",
    ]);
    assert!(browser.run("return document.title", json!([])).as_str().expect("a title").starts_with("✕ 1"));
    browser.click("payments");
    browser.wait_for_text(&["shop 1 instance denied"]);
    browser.open("/ui/dc1/services/payments/intentions");
    browser.wait_for_text(&["As destination", "No other service may call payments"]);
    agent.put_ok("/v1/connect/intentions/exact?source=shop&destination=payments", r#"{"Action": "allow"}"#);
    browser.wait_for_text(&["shop may call payments"]);
    browser.click("Topology");
    browser.wait_for_text(&["shop 1 instance allowed configured upstream"]);
}

#[test]
fn routing_page_shows_the_discovery_chain_with_target_health() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    register(&agent, "web", &[]);
    register(&agent, "api", &[]);
    browser.open("/ui/dc1/services/web/routing");
    browser.wait_for_text(&["protocol tcp", "web 1 healthy", "Default routing: no config entries apply."]);

    write(&agent, json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }));
    write(
        &agent,
        json!({ "Kind": "service-resolver", "Name": "web", "Subsets": { "v2": { "Filter": "Service.Meta.version == 2" } },
        "Failover": { "v2": { "Service": "api" } } }),
    );
    write(
        &agent,
        json!({ "Kind": "service-splitter", "Name": "web", "Splits": [{ "Weight": 90 }, { "Weight": 10, "ServiceSubset": "v2" }] }),
    );
    let route = json!({ "Match": { "HTTP": { "PathPrefix": "/api", "Methods": ["GET"] } }, "Destination": { "Service": "api", "PrefixRewrite": "/" } });
    write(&agent, json!({ "Kind": "service-router", "Name": "web", "Routes": [route] }));
    browser.wait_for_text(&[
        "protocol http",
        "GET, path begins with /api",
        "prefix rewritten to /",
        "api 1 healthy",
        "all other requests",
        "90 % of requests",
        "10 % of requests",
        "v2 no instance in the mesh",
        "failover if none is healthy",
        "tribune config read -kind service-router -name web",
    ]);
}

#[test]
fn mesh_pages_are_usable_by_keyboard() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    for name in ["api", "db"] {
        agent.put_ok(&format!("/v1/connect/intentions/exact?source=web&destination={name}"), r#"{"Action": "allow"}"#);
    }
    browser.open("/ui/dc1/intentions");
    browser.wait_for_text(&["web may call api", "web may call db"]);
    for key in ["/", "d", "b", keys::DOWN, keys::ENTER] {
        browser.press(&[key]);
    }
    browser.wait_for_text(&["web may call db", "Delete…"]);
    assert_eq!(browser.path(), "/ui/dc1/intentions/web/db");
    // Focus the selected radio button, select the next one, and save.
    browser.run("document.querySelector('input:checked').focus()", json!([]));
    browser.press(&[keys::DOWN]);
    browser.press(&[keys::ENTER]);
    browser.wait_for_text(&["Saved", "web may not call db"]);
    browser.press(&[keys::ESCAPE]);
    browser.wait_for_text(&["Delete…"]);
}
