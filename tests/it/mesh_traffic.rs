//! Service mesh traffic scenarios. Each runs with both the built-in proxy and Envoy, which must
//! behave the same for the same configuration. The Envoy variants require `ENVOY_BIN` or `envoy` in
//! `PATH`.

use crate::support::cluster::member;
use crate::support::jwt::{Signer, now};
use crate::support::mesh::*;
use crate::support::*;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::time::Instant;

/// A function that starts a proxy for an agent.
pub type StartProxy = fn(&TestAgent, &[&str]) -> ProxyProcess;

macro_rules! scenarios {
    ($($name:ident),* $(,)?) => {
        mod built_in {
            $(#[test] fn $name() { super::$name(super::connect_proxy) })*
        }

        mod envoy {
            $(#[test] fn $name() {
                if super::require_envoy() {
                    super::$name(super::connect_envoy)
                }
            })*
        }
    };
}

pub(crate) use scenarios;

scenarios! {
    api_and_ingress_gateways_expose_only_their_routes,
    datacenters_reach_each_other_through_mesh_gateways,
    external_services_are_reached_through_a_terminating_gateway,
    failover_applies_while_no_instance_is_healthy,
    intentions_apply_to_requests_on_open_connections,
    intentions_can_require_a_jwt_with_claims,
    intentions_resist_upper_case_names_and_repeated_headers,
    mesh_entry_controls_normalization_and_tls_versions,
    one_healthy_instance_of_two_gets_all_requests,
    root_rotation_loses_no_request,
    router_matches_path_header_query_and_method,
    splitter_sends_a_canary_its_share_of_requests,
}

/// Sets the default protocol of all services to HTTP.
fn use_http_protocol(agent: &TestAgent) {
    let entry = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } });
    agent.put_ok("/v1/config", entry.to_string());
}

fn intentions_apply_to_requests_on_open_connections(proxy: StartProxy) {
    let agent = dev().start();
    use_http_protocol(&agent);
    service(&agent, "db", web_server("db")).register(&agent);
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let _proxies = ["db", "web"].map(|id| proxy(&agent, &["-sidecar-for", id]));
    let address = format!("{}:5432", agent.address);
    wait_until("db responds", || request(&address, "GET", "/", &[], b"").is_ok_and(|response| response.status == 200));
    let mut connection = Connection::open(&address);
    // The built-in proxy closes the connection between the proxies, so the caller's proxy responds
    // with 503.
    let status_matches =
        |action: &str, status: u16| if action == "allow" { status == 200 } else { [403, 503].contains(&status) };
    for action in ["deny", "allow", "deny", "allow"] {
        set_intention(&agent, "web", "db", action);
        let decided = Instant::now();
        wait_until("the intention to apply", || status_matches(action, connection.get("/")));
        println!("{action} after {:?}", decided.elapsed());
    }
    let permission = json!({ "Action": "allow", "HTTP": { "PathPrefix": "/public", "Methods": ["GET"] } });
    let entry = json!({ "Kind": "service-intentions", "Name": "db", "Sources": [
        { "Name": "web", "Permissions": [{ "Action": "deny", "HTTP": { "PathPrefix": "/public/not" } }, permission] },
        { "Name": "*", "Action": "deny" }] });
    agent.put_ok("/v1/config", entry.to_string());
    wait_until("a path is allowed, and what is below it is not", || {
        (connection.get("/public/a"), connection.get("/public/not/b")) == (200, 403)
    });
    for evasion in ["//public/not/b", "/public//not/b", "/public/%2fnot/b", "/public/x/../not/b", "/public/./not"] {
        // Envoy normalizes paths once the first path rule exists, but only on new connections
        // between the proxies.
        wait_until(&format!("a denial of {evasion}"), || {
            request(&address, "GET", evasion, &[], b"").is_ok_and(|response| response.status == 403)
        });
    }
}

fn intentions_resist_upper_case_names_and_repeated_headers(proxy: StartProxy) {
    let agent = dev().start();
    use_http_protocol(&agent);
    let role = |action: &str, form: &str, text: &str| json!({ "Action": action, "HTTP": { "Header": [{ "Name": "x-role", form: text }] } });
    let rest = json!({ "Action": "allow", "HTTP": { "PathPrefix": "/" } });
    let permissions = [role("deny", "Exact", "admin"), role("deny", "Regex", "^root[0-9]$"), rest];
    let entry = json!({ "Kind": "service-intentions", "Name": "db", "Sources": [{ "Name": "web", "Permissions": permissions }] });
    agent.put_ok("/v1/config", entry.to_string());
    service(&agent, "db", web_server("db")).register(&agent);
    service(&agent, "WEB", 1).upstream(&agent, "db", 5432).register(&agent);
    let _proxies = ["db", "WEB"].map(|id| proxy(&agent, &["-sidecar-for", id]));
    let address = format!("{}:5432", agent.address);
    let send_request = |roles: &[&str]| {
        let headers: Vec<_> = roles.iter().map(|role| ("x-role", *role)).collect();
        request(&address, "GET", "/", &headers, b"").map_or(0, |response| response.status)
    };
    wait_until("other roles to be allowed", || send_request(&["user"]) == 200);
    for roles in [&["admin"][..], &["admin", "admin"], &["user", "admin"], &["root1", "user"], &["user", "root1"]] {
        assert_eq!(send_request(roles), 403, "{roles:?}");
    }
    assert_eq!((send_request(&[]), send_request(&["user", "users"])), (200, 200));
}

fn mesh_entry_controls_normalization_and_tls_versions(proxy: StartProxy) {
    let agent = dev().start();
    use_http_protocol(&agent);
    service(&agent, "db", web_server("db")).register(&agent);
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let _proxies = ["db", "web"].map(|id| proxy(&agent, &["-sidecar-for", id]));
    let address = format!("{}:5432", agent.address);
    let wait_status = |path: &str, headers: &[(&str, &str)], status: u16| {
        wait_until(&format!("{status} for {path} {headers:?}"), || {
            request(&address, "GET", path, headers, b"").is_ok_and(|response| response.status == status)
        });
    };
    let underscore = [("x_user", "a")];
    wait_status("/a%2Fb", &underscore, 200);
    let normalization =
        json!({ "PathWithEscapedSlashesAction": "REJECT_REQUEST", "HeadersWithUnderscoresAction": "REJECT_REQUEST" });
    let mut entry = json!({ "Kind": "mesh", "HTTP": { "Incoming": { "RequestNormalization": normalization } } });
    agent.put_ok("/v1/config", entry.to_string());
    wait_status("/a%2Fb", &[], 400);
    wait_status("/a/b", &underscore, 400);
    wait_status("/a/b", &[], 200);
    // Envoy's outbound maximum is TLS 1.2 unless it is raised explicitly.
    entry["TLS"] = json!({ "Incoming": { "TLSMinVersion": "TLSv1_3" }, "Outgoing": { "TLSMaxVersion": "TLSv1_3" } });
    entry["HTTP"]["Incoming"] = json!({});
    agent.put_ok("/v1/config", entry.to_string());
    // Once the normalization change is visible, the TLS change in the same entry has been applied
    // too.
    wait_status("/a%2Fb", &[], 200);
    entry["TLS"]["Outgoing"] = json!({ "TLSMaxVersion": "TLSv1_2" });
    agent.put_ok("/v1/config", entry.to_string());
    wait_status("/a/b", &[], 503);
    entry["TLS"]["Outgoing"] = json!({ "TLSMaxVersion": "TLSv1_3" });
    agent.put_ok("/v1/config", entry.to_string());
    wait_status("/a/b", &[], 200);
}

fn one_healthy_instance_of_two_gets_all_requests(proxy: StartProxy) {
    let agent = dev().start();
    use_http_protocol(&agent);
    let entry = json!({ "Kind": "service-resolver", "Name": "db", "Failover": { "*": { "Service": "spare" } } });
    agent.put_ok("/v1/config", entry.to_string());
    service(&agent, "spare", web_server("spare")).register(&agent);
    for id in ["db-1", "db-2"] {
        let check = json!({ "CheckID": format!("{id}-up"), "Name": "up", "TTL": "1h", "Status": "passing" });
        let sidecar = json!({ "SidecarService": { "Check": check } });
        service(&agent, "db", web_server(id)).with("ID", id.into()).with("Connect", sidecar).register(&agent);
    }
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let _proxies = ["db-1", "db-2", "spare", "web"].map(|id| proxy(&agent, &["-sidecar-for", id]));
    let address = format!("{}:5432", agent.address);
    let get_ok = || request(&address, "GET", "/", &[], b"").ok().filter(|response| response.status == 200);
    let responder = || get_ok().map(|response| response.text()).unwrap_or_default();
    let (mut responders, both) = (std::collections::BTreeSet::new(), ["db-1", "db-2"].map(str::to_owned));
    wait_until("both instances", || {
        responders.insert(responder());
        both.iter().all(|id| responders.contains(id))
    });
    agent.put_ok("/v1/agent/check/fail/db-2-up", "");
    let mut in_a_row = 0;
    wait_until("all requests to reach the healthy instance", || {
        in_a_row = if responder() == "db-1" { in_a_row + 1 } else { 0 };
        in_a_row == 30
    });
    let elsewhere = (0..200).filter(|_| responder() != "db-1").count();
    assert_eq!(elsewhere, 0, "of 200 requests");
}

/// Method, path, headers, and the service that must respond.
type RouteCase = (&'static str, &'static str, &'static [(&'static str, &'static str)], &'static str);

fn router_matches_path_header_query_and_method(proxy: StartProxy) {
    let agent = dev().start();
    use_http_protocol(&agent);
    let route = |matching: serde_json::Value, service: &str| json!({ "Match": { "HTTP": matching }, "Destination": { "Service": service, "PrefixRewrite": "/" } });
    let by_header = json!({ "PathPrefix": "/", "Header": [{ "Name": "x-debug", "Exact": "1" }] });
    let by_parameter = json!({ "PathExact": "/find", "QueryParam": [{ "Name": "new", "Present": true }] });
    let by_method = json!({ "PathPrefix": "/", "Methods": ["PUT"] });
    let routes = [
        (json!({ "PathPrefix": "/admin" }), "admin"),
        (by_header, "debug"),
        (by_parameter, "new"),
        (by_method, "writer"),
    ];
    let entry = json!({ "Kind": "service-router", "Name": "db",
        "Routes": routes.clone().map(|(matching, service)| route(matching, service)) });
    agent.put_ok("/v1/config", entry.to_string());
    let names = ["db", "admin", "debug", "new", "writer"];
    for name in names {
        service(&agent, name, web_server(name)).register(&agent);
    }
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let _proxies = names.map(|id| proxy(&agent, &["-sidecar-for", id]));
    let _web = proxy(&agent, &["-sidecar-for", "web"]);
    let address = format!("{}:5432", agent.address);
    let cases: [RouteCase; 7] = [
        ("GET", "/", &[], "db"),
        ("GET", "/admin/x", &[], "admin"),
        ("GET", "/other", &[("X-Debug", "1")], "debug"),
        ("GET", "/other", &[("X-Debug", "2")], "db"),
        ("GET", "/find?new=1", &[], "new"),
        ("GET", "/find", &[], "db"),
        ("PUT", "/x", &[], "writer"),
    ];
    for (method, path, headers, expected) in cases {
        wait_until(&format!("{method} {path} {headers:?} leads to {expected}"), || {
            request(&address, method, path, headers, b"").is_ok_and(|response| response.text() == expected)
        });
    }
}

fn splitter_sends_a_canary_its_share_of_requests(proxy: StartProxy) {
    let agent = dev().start();
    let write = |entry: serde_json::Value| agent.put_ok("/v1/config", entry.to_string());
    write(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }));
    let version = |id: &str, version: &str, name| {
        let instance = service(&agent, "db", web_server(name)).with("ID", id.into());
        let check = json!({ "CheckID": format!("{id}-up"), "Name": "up", "TTL": "1h", "Status": "passing" });
        let sidecar = json!({ "SidecarService": { "Check": check } });
        instance.with("Connect", sidecar).with("Meta", json!({ "version": version })).register(&agent);
    };
    version("db-1", "v1", "old");
    version("db-2", "v2", "new");
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let subset = |name: &str| json!({ "Filter": format!("Service.Meta.version == {name}") });
    write(json!({ "Kind": "service-resolver", "Name": "db", "Subsets": { "v1": subset("v1"), "v2": subset("v2") } }));
    write(json!({ "Kind": "service-splitter", "Name": "db",
        "Splits": [{ "Weight": 90, "ServiceSubset": "v1" }, { "Weight": 10, "ServiceSubset": "v2" }] }));
    let _proxies = ["db-1", "db-2", "web"].map(|id| proxy(&agent, &["-sidecar-for", id]));
    let address = format!("{}:5432", agent.address);
    let send_request = || request(&address, "GET", "/", &[], b"").ok().filter(|response| response.status == 200);
    let mut counts = BTreeMap::new();
    wait_until("both versions", || {
        counts.extend(send_request().map(|response| (response.text(), 0)));
        counts.len() == 2
    });
    // With a 10 % weight, 1000 samples fall outside this range about once in a million runs.
    for _ in 0..1000 {
        *counts.entry(send_request().expect("a response").text()).or_default() += 1;
    }
    assert!((55..=150).contains(&counts["new"]), "{counts:?}");
}

fn intentions_can_require_a_jwt_with_claims(proxy: StartProxy) {
    let (agent, signer) = (dev().start(), Signer::new());
    let write = |entry: serde_json::Value| agent.put_ok("/v1/config", entry.to_string());
    let keys = STANDARD.encode(json!({ "keys": [signer.jwk()] }).to_string());
    write(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }));
    write(
        json!({ "Kind": "jwt-provider", "Name": "okta", "Issuer": "me", "JSONWebKeySet": { "Local": { "JWKS": keys } } }),
    );
    let provider = json!({ "Name": "okta", "VerifyClaims": [{ "Path": ["role"], "Value": "admin" }] });
    write(json!({ "Kind": "service-intentions", "Name": "db", "JWT": { "Providers": [provider] },
        "Sources": [{ "Name": "web", "Action": "allow" }] }));
    service(&agent, "db", web_server("db")).register(&agent);
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let _proxies = ["db", "web"].map(|id| proxy(&agent, &["-sidecar-for", id]));
    let address = format!("{}:5432", agent.address);
    let send_request = |role: &str| {
        let token = signer.token(&json!({ "iss": "me", "role": role, "exp": now() + 600 }));
        let bearer = format!("Bearer {token}");
        request(&address, "GET", "/", &[("Authorization", &bearer)], b"").map_or(0, |response| response.status)
    };
    wait_until("the admin role to be allowed", || send_request("admin") == 200);
    assert_eq!(send_request("guest"), 403);
    let status_without_token = request(&address, "GET", "/", &[], b"").expect("a response").status;
    assert!([401, 403].contains(&status_without_token), "{status_without_token}");
}

fn failover_applies_while_no_instance_is_healthy(proxy: StartProxy) {
    let agent = dev().start();
    service(&agent, "spare", echo_server("spare")).register(&agent);
    let entry = json!({ "Kind": "service-resolver", "Name": "db", "Failover": { "*": { "Service": "spare" } } });
    agent.put_ok("/v1/config", entry.to_string());
    service(&agent, "db", echo_server("db")).register(&agent);
    service(&agent, "web", echo_server("web")).upstream(&agent, "db", 5432).register(&agent);
    let _proxies = ["db", "web"].map(|id| proxy(&agent, &["-sidecar-for", id]));
    let db = format!("{}:5432", agent.address);
    let _spare = proxy(&agent, &["-sidecar-for", "spare"]);
    wait_reachable(&db, "db");
    agent.put_ok("/v1/agent/check/fail/db-up", "");
    wait_reachable(&db, "spare");
    agent.put_ok("/v1/agent/check/pass/db-up", "");
    wait_reachable(&db, "db");
}

fn root_rotation_loses_no_request(proxy: StartProxy) {
    let agent = dev().start();
    let entry = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } });
    agent.put_ok("/v1/config", entry.to_string());
    service(&agent, "db", web_server("db")).register(&agent);
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let _proxies = ["db", "web"].map(|id| proxy(&agent, &["-sidecar-for", id]));
    let address = format!("{}:5432", agent.address);
    wait_until("db responds", || request(&address, "GET", "/", &[], b"").is_ok_and(|response| response.status == 200));
    let load = Load::start(&address, 4);
    load.wait_more(50);
    for _ in 0..2 {
        let leaves = ["db", "web"].map(|name| format!("/v1/agent/connect/ca/leaf/{name}"));
        let before = leaves.clone().map(|leaf| agent.get(&leaf).index());
        rotate_root(&agent);
        for (leaf, before) in leaves.iter().zip(before) {
            wait_until("a new certificate", || agent.get(&format!("{leaf}?index={before}&wait=5s")).index() > before);
        }
        load.wait_more(200);
    }
    load.finish();
}

/// Starts a gateway at port 8443 of the agent's address.
pub fn gateway(agent: &TestAgent, proxy: StartProxy, kind: &str, name: &str) -> ProxyProcess {
    let address = format!("{}:8443", agent.address);
    let kind = format!("-gateway={kind}");
    let mut args = vec![kind.as_str(), "-register", "-service", name, "-address", &address];
    if kind.ends_with("mesh") {
        args.extend(["-wan-address", &address]);
    }
    proxy(agent, &args)
}

fn api_and_ingress_gateways_expose_only_their_routes(proxy: StartProxy) {
    let agent = dev().start();
    use_http_protocol(&agent);
    for name in ["web", "api", "secret"] {
        service(&agent, name, web_server(name)).register(&agent);
    }
    let write = |entry: serde_json::Value| agent.put_ok("/v1/config", entry.to_string());
    write(json!({ "Kind": "ingress-gateway", "Name": "entrance", "Listeners": [
        { "Port": 8080, "Protocol": "http", "Services": [{ "Name": "web", "Hosts": ["www.example"] }, { "Name": "api" }] } ] }));
    write(
        json!({ "Kind": "api-gateway", "Name": "front", "Listeners": [{ "Name": "web", "Port": 8081, "Protocol": "http" }] }),
    );
    write(json!({ "Kind": "http-route", "Name": "shop", "Parents": [{ "Name": "front", "SectionName": "web" }],
        "Hostnames": ["shop.example"], "Rules": [{ "Services": [{ "Name": "api" }] }] }));
    let _proxies = ["web", "api"].map(|id| proxy(&agent, &["-sidecar-for", id]));
    let _entrance = gateway(&agent, proxy, "ingress", "entrance");
    let _front = proxy(
        &agent,
        &["-gateway=api", "-register", "-service", "front", "-address", &format!("{}:8444", agent.address)],
    );
    let send_request = |port: u16, host: &str| {
        let response = request(&format!("{}:{port}", agent.address), "GET", "/", &[("Host", host)], b"").ok()?;
        Some((response.status, if response.status == 200 { response.text() } else { String::new() }))
    };
    let cases = [
        (8080, "www.example", 200, "web"),
        (8080, "www.example:8080", 200, "web"),
        (8080, "api.ingress.consul", 200, "api"),
        (8080, "secret.ingress.consul", 404, ""),
        (8081, "shop.example", 200, "api"),
        (8081, "www.example", 404, ""),
    ];
    for (port, host, status, name) in cases {
        wait_until(&format!("{status} {name} for {host} at {port}"), || {
            send_request(port, host) == Some((status, name.to_owned()))
        });
    }
}

/// Returns whether data is echoed at `address`. A greeting is not enough, because Envoy evaluates
/// RBAC only when the caller sends data.
pub fn echoes(address: &str) -> bool {
    let Some((mut stream, _)) = greeting(address) else { return false };
    stream.write_all(b"x").is_ok() && matches!(stream.read(&mut [0; 1]), Ok(1))
}

fn external_services_are_reached_through_a_terminating_gateway(proxy: StartProxy) {
    let agent = dev().start();
    for name in ["bank", "vault"] {
        let outside = json!({ "Name": name, "Address": "127.0.0.1", "Port": echo_server(name) });
        agent.put_ok("/v1/agent/service/register", outside.to_string());
    }
    service(&agent, "web", 1).upstream(&agent, "bank", 5432).upstream(&agent, "vault", 5433).register(&agent);
    let entry =
        json!({ "Kind": "terminating-gateway", "Name": "exit", "Services": [{ "Name": "bank" }, { "Name": "vault" }] });
    agent.put_ok("/v1/config", entry.to_string());
    let _proxies = [gateway(&agent, proxy, "terminating", "exit"), proxy(&agent, &["-sidecar-for", "web"])];
    let [bank, vault] = [5432, 5433].map(|port| format!("{}:{port}", agent.address));
    let stream = wait_reachable(&bank, "bank");
    wait_reachable(&vault, "vault");
    set_intention(&agent, "web", "bank", "deny");
    println!("denied after {:?}", wait_closed(stream));
    wait_until("new connections to be denied", || !echoes(&bank));
    wait_reachable(&vault, "vault");
}

fn datacenters_reach_each_other_through_mesh_gateways(proxy: StartProxy) {
    let start = |name: &str, extra_config: String| {
        let setting =
            format!("datacenter = {name:?}\nprimary_datacenter = \"dc1\"\nports {{ grpc = 8502 }}\n{extra_config}");
        member(name).server_of(1).hcl(&setting).start()
    };
    let primary = start("dc1", String::new());
    let secondary = start("dc2", format!("retry_join_wan = [{:?}]", primary.address));
    service(&secondary, "db", echo_server("db")).register(&secondary);
    let upstream = json!({ "DestinationName": "db", "Datacenter": "dc2", "LocalBindAddress": primary.address, "LocalBindPort": 5432 });
    let sidecar = json!({ "SidecarService": { "Proxy": { "Upstreams": [upstream] } } });
    service(&primary, "web", 1).with("Connect", sidecar).register(&primary);
    let entry = json!({ "Kind": "proxy-defaults", "Name": "global", "MeshGateway": { "Mode": "local" } });
    primary.put_ok("/v1/config", entry.to_string());
    let _proxies = [proxy(&secondary, &["-sidecar-for", "db"]), proxy(&primary, &["-sidecar-for", "web"])];
    let _gateways = [&primary, &secondary].map(|agent| gateway(agent, proxy, "mesh", "mesh-gateway"));
    let db = format!("{}:5432", primary.address);
    let stream = wait_reachable(&db, "db");
    // mTLS is end to end, so intentions for `db` still apply to `web`.
    set_intention(&primary, "web", "db", "deny");
    wait_closed(stream);
}
