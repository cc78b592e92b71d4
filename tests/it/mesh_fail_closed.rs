//! The mesh fails closed: agent restarts under Envoy, required extensions, socket paths and exposed
//! checks.

use crate::mesh_traffic::{StartProxy, gateway, scenarios};
use crate::support::cluster::*;
use crate::support::mesh::*;
use crate::support::*;
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixListener;
use std::path::Path;

const RUN_SIDECARS: &str = "connect { enabled = true run_sidecars = true }";

scenarios! { exposed_check_listener_rejects_other_source_addresses }

/// Returns the status of a GET request, or `None` if the connection fails.
fn status(address: &str, path: &str) -> Option<u16> {
    request(address, "GET", path, &[], b"").ok().map(|response| response.status)
}

/// Returns a `service-defaults` entry with a required authorization service that cannot be reached.
fn required_ext_authz(name: &str) -> Value {
    let config = json!({ "GrpcService": { "Target": { "URI": "127.0.0.1:1" } } });
    let arguments = json!({ "ProxyType": "connect-proxy", "Config": config });
    let extension = json!({ "Name": "builtin/ext-authz", "Required": true, "Arguments": arguments });
    json!({ "Kind": "service-defaults", "Name": name, "Protocol": "http", "EnvoyExtensions": [extension] })
}

/// Returns a counter from Envoy's admin API.
fn envoy_counter(admin: &str, name: &str) -> u64 {
    let stats = request(admin, "GET", "/stats", &[], b"").expect("Envoy's stats").text();
    let value = stats.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")?.parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in {stats}"))
}

#[test]
fn client_agent_restart_changes_no_envoy_listener() {
    if !require_envoy() {
        return;
    }
    let mut cluster = cluster_with(1, |server| server.hcl("connect { enabled = true }"));
    let mut agent = cluster.client("c1").hcl("ports { grpc = 8502 }").start();
    wait_until("the client in the catalog", || agent.health_of_node("c1") == "passing");
    let agent_ip = agent.address.clone();
    agent.put_ok("/v1/config", required_ext_authz("api").to_string());
    let defaults = json!({ "Kind": "service-defaults", "Name": "web", "Expose": { "Checks": true } });
    agent.put_ok("/v1/config", defaults.to_string());
    service(&agent, "db", echo_server("db")).register(&agent);
    service(&agent, "api", web_server("api")).register(&agent);
    let port = web_server("web");
    let check = json!({ "HTTP": format!("http://127.0.0.1:{port}/health"), "Interval": "1s" });
    service(&agent, "web", port)
        .with("Check", check)
        .upstream(&agent, "db", 5432)
        .upstream(&agent, "api", 5433)
        .register(&agent);
    let admins = [19000, 19001, 19002].map(|port| format!("{agent_ip}:{port}"));
    let _envoys = [("db", 0), ("api", 1), ("web", 2)]
        .map(|(id, index)| connect_envoy(&agent, &["-sidecar-for", id, "-admin-bind", &admins[index]]));
    let mut stream = wait_reachable(&format!("{agent_ip}:5432"), "db");
    let api = format!("{agent_ip}:5433");
    wait_until("ext-authz denies", || status(&api, "/") == Some(403));
    wait_until("the exposed check", || status(&format!("{agent_ip}:21500"), "/health") == Some(200));
    let counters = |name: &str| admins.each_ref().map(|admin| envoy_counter(admin, name));
    let changes = || {
        let listeners = ["added", "modified", "removed"].map(|what| format!("listener_manager.listener_{what}"));
        let clusters = ["added", "modified", "removed"].map(|what| format!("cluster_manager.cluster_{what}"));
        [listeners, clusters].map(|names| names.map(|name| counters(&name)))
    };
    let before = changes();
    for are_servers_down in [false, true] {
        let updates = counters("listener_manager.lds.update_success");
        if are_servers_down {
            cluster.servers[0].kill();
        }
        agent.restart_no_wait();
        if are_servers_down {
            wait_with_timeout(3 * WAIT_TIMEOUT, "failed queries of all proxies", || {
                let log = agent.log();
                let has_failed = |id: &&str| {
                    let proxy = format!("proxy={id}-sidecar-proxy");
                    log.lines().any(|line| line.contains("query failed") && line.contains(&proxy))
                };
                ["db", "api"].iter().all(has_failed).then_some(())
            });
            cluster.servers[0].restart();
        }
        wait_with_timeout(3 * WAIT_TIMEOUT, "a listener update in each Envoy", || {
            assert_ne!(status(&api, "/"), Some(200), "a request bypassed ext-authz");
            let now = counters("listener_manager.lds.update_success");
            now.iter().zip(&updates).all(|(now, before)| now > before).then_some(())
        });
        assert_eq!(changes(), before, "servers down: {are_servers_down}");
        stream.write_all(b"x").expect("the connection is open");
        stream.read_exact(&mut [0]).expect("the connection is open");
    }
}

#[test]
fn agent_proxy_rejects_traffic_while_an_extension_is_required() {
    let agent = dev().hcl(RUN_SIDECARS).start();
    let mut defaults = required_ext_authz("api");
    defaults["EnvoyExtensions"][0]["Required"] = json!(false);
    agent.put_ok("/v1/config", defaults.to_string());
    service(&agent, "api", web_server("api")).register(&agent);
    service(&agent, "web", 1).upstream(&agent, "api", 5432).register(&agent);
    let api = format!("{}:5432", agent.address);
    wait_until("an optional extension is ignored", || status(&api, "/") == Some(200));
    agent.put_ok("/v1/config", required_ext_authz("api").to_string());
    let reason = "cannot run the required Envoy extension builtin/ext-authz";
    wait_until("the reason in `tribune health`", || stdout(&agent.cli(&["health"])).contains(reason));
    wait_until("a closed port", || TcpStream::connect((agent.address.as_str(), 21000)).is_err());
    assert_ne!(status(&api, "/"), Some(200));
    assert!(agent.log().contains(reason));
    agent.put_ok("/v1/config", defaults.to_string());
    wait_until("traffic flows again", || status(&api, "/") == Some(200));
    wait_until("the check is gone", || !stdout(&agent.cli(&["health"])).contains(reason));
}

#[test]
fn proxy_process_does_not_listen_while_an_extension_is_required() {
    let agent = dev().start();
    agent.put_ok("/v1/config", required_ext_authz("api").to_string());
    service(&agent, "api", web_server("api")).register(&agent);
    let proxy = connect_proxy(&agent, &["-sidecar-for", "api"]);
    wait_until("the reason in the log", || proxy.log().contains("required Envoy extension builtin/ext-authz"));
    assert!(TcpStream::connect((agent.address.as_str(), 21000)).is_err());
}

/// Routes port 8081 of the API gateway `front` to the service `api`. Returns the address of that
/// port.
fn route_api_gateway(agent: &TestAgent) -> String {
    service(agent, "api", web_server("api")).register(agent);
    for entry in [
        json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }),
        json!({ "Kind": "api-gateway", "Name": "front", "Listeners": [{ "Name": "web", "Port": 8081, "Protocol": "http" }] }),
        json!({ "Kind": "http-route", "Name": "shop", "Parents": [{ "Name": "front", "SectionName": "web" }],
            "Rules": [{ "Services": [{ "Name": "api" }] }] }),
    ] {
        agent.put_ok("/v1/config", entry.to_string());
    }
    format!("{}:8081", agent.address)
}

/// Sets the required extensions of the API gateway `front`, by name and arguments.
fn require_on_gateway(agent: &TestAgent, extensions: &[(&str, Value)]) {
    let extension =
        |(name, arguments): &(&str, Value)| json!({ "Name": name, "Required": true, "Arguments": arguments });
    let extensions: Vec<Value> = extensions.iter().map(extension).collect();
    let defaults = json!({ "Kind": "service-defaults", "Name": "front", "EnvoyExtensions": extensions });
    agent.put_ok("/v1/config", defaults.to_string());
}

/// Returns a Lua extension that responds to every request with this status.
fn lua_responding(proxy_type: &str, listener: &str, status: u16) -> (&'static str, Value) {
    let script = format!("function envoy_on_request(h) h:respond({{[':status'] = '{status}'}}, '') end");
    ("builtin/lua", json!({ "ProxyType": proxy_type, "Listener": listener, "Script": script }))
}

/// Returns an ext-authz extension for API gateways.
fn gateway_ext_authz(target: &Value) -> (&'static str, Value) {
    let config = json!({ "GrpcService": { "Target": target } });
    ("builtin/ext-authz", json!({ "ProxyType": "api-gateway", "ListenerType": "inbound", "Config": config }))
}

#[test]
fn envoy_api_gateway_applies_its_extensions_or_stops_listening() {
    if !require_envoy() {
        return;
    }
    let agent = dev().start();
    let front = route_api_gateway(&agent);
    let _api = connect_envoy(&agent, &["-sidecar-for", "api"]);
    let _front = gateway(&agent, connect_envoy, "api", "front");
    wait_until("the route", || status(&front, "/") == Some(200));
    require_on_gateway(&agent, &[lua_responding("api-gateway", "inbound", 401)]);
    wait_until("the inbound script", || status(&front, "/") == Some(401));
    require_on_gateway(&agent, &[lua_responding("api-gateway", "outbound", 402)]);
    wait_until("the outbound script", || status(&front, "/") == Some(402));
    require_on_gateway(&agent, &[lua_responding("connect-proxy", "outbound", 402)]);
    wait_until("a script for sidecars is ignored", || status(&front, "/") == Some(200));
    require_on_gateway(&agent, &[gateway_ext_authz(&json!({ "URI": "127.0.0.1:1" }))]);
    wait_until("ext-authz denies", || status(&front, "/") == Some(403));
    require_on_gateway(&agent, &[gateway_ext_authz(&json!({ "Service": { "Name": "absent" } }))]);
    wait_until("no response", || {
        let status = status(&front, "/");
        assert_ne!(status, Some(200), "a request bypassed ext-authz");
        status.is_none()
    });
    let log = agent.log();
    assert!(log.contains("a required Envoy extension cannot be applied") && log.contains("absent is not an upstream"));
}

#[test]
fn built_in_api_gateway_stops_listening_for_its_own_required_extensions_only() {
    let agent = dev().start();
    let front = route_api_gateway(&agent);
    require_on_gateway(&agent, &[lua_responding("connect-proxy", "outbound", 402)]);
    let _api = connect_proxy(&agent, &["-sidecar-for", "api"]);
    let proxy = gateway(&agent, connect_proxy, "api", "front");
    wait_until("the route", || status(&front, "/") == Some(200));
    require_on_gateway(&agent, &[gateway_ext_authz(&json!({ "URI": "127.0.0.1:1" }))]);
    wait_until("the reason in the log", || proxy.log().contains("required Envoy extension builtin/ext-authz"));
    wait_until("a closed port", || TcpStream::connect(&front).is_err());
}

/// Serves HTTP on a Unix socket.
fn serve_socket(path: &Path) {
    let listener = UnixListener::bind(path).expect("a socket");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        }
    });
}

/// Returns a registration whose sidecar exposes a Unix socket on port 21600.
fn exposing(address: &str, socket: &Path) -> Value {
    let paths = json!([{ "Path": "/info", "ListenerPort": 21600 }]);
    let proxy = json!({ "LocalServiceSocketPath": socket, "Expose": { "Paths": paths } });
    json!({ "Name": "web", "Address": address, "Connect": { "SidecarService": { "Proxy": proxy } } })
}

#[test]
fn api_registrations_use_sockets_below_the_allowed_directories_only() {
    let root = tempfile::tempdir().expect("a directory");
    let (allowed, docker) = (root.path().join("mesh"), root.path().join("docker.sock"));
    std::fs::create_dir(&allowed).expect("a directory");
    serve_socket(&docker);
    serve_socket(&allowed.join("web.sock"));
    std::os::unix::fs::symlink(&docker, allowed.join("link.sock")).expect("a link");
    let agent = dev().hcl(RUN_SIDECARS).start();
    let set_directories = |directories: &[&Path]| {
        agent.write_config("paths.hcl", &format!("connect {{ allowed_proxy_dirs = {directories:?} }}"));
        assert!(agent.cli(&["reload"]).status.success());
    };
    set_directories(&[&allowed]);
    let sidecar = |sidecar: Value| json!({ "Name": "web", "Port": 1, "Connect": { "SidecarService": sidecar } });
    let rejected = [
        exposing(&agent.address, &docker),
        exposing(&agent.address, &allowed.join("../docker.sock")),
        exposing(&agent.address, &allowed.join("link.sock")),
        json!({ "Name": "web", "SocketPath": docker, "Connect": { "SidecarService": {} } }),
        sidecar(json!({ "SocketPath": docker })),
        sidecar(json!({ "Proxy": { "Upstreams": [{ "DestinationName": "db", "LocalBindSocketPath": docker }] } })),
    ];
    for body in rejected {
        let response = agent.put("/v1/agent/service/register", body.to_string());
        assert!(
            response.status == 400 && response.text().contains("allowed_proxy_dirs"),
            "{body}: {}",
            response.text()
        );
    }
    agent.put_ok("/v1/agent/service/register", exposing(&agent.address, &allowed.join("web.sock")).to_string());
    let exposed = format!("{}:21600", agent.address);
    wait_until("the allowed socket is exposed", || status(&exposed, "/info") == Some(200));
    // The proxy enforces the setting too, for registrations that were accepted earlier.
    set_directories(&[]);
    wait_until("a closed port", || status(&exposed, "/info").is_none());
    wait_until("the reason in `tribune health`", || stdout(&agent.cli(&["health"])).contains("may not use"));
}

#[test]
fn configuration_files_may_name_any_socket() {
    let root = tempfile::tempdir().expect("a directory");
    let socket = root.path().join("web.sock");
    serve_socket(&socket);
    let builder = dev().hcl(RUN_SIDECARS);
    let address = builder.planned_address().to_owned();
    let expose = r#"expose { paths = [{ path = "/info", listener_port = 21600 }] }"#;
    let sidecar = format!("sidecar_service {{ proxy {{ local_service_socket_path = {socket:?} {expose} }} }}");
    let _agent =
        builder.hcl(&format!("service {{ name = \"web\" address = {address:?} connect {{ {sidecar} }} }}")).start();
    wait_until("the socket is exposed", || status(&format!("{address}:21600"), "/info") == Some(200));
}

fn exposed_check_listener_rejects_other_source_addresses(proxy: StartProxy) {
    let agent = dev().start();
    let port = web_server("db");
    let check = json!({ "CheckID": "health", "HTTP": format!("http://127.0.0.1:{port}/health"), "Interval": "1s" });
    let sidecar = json!({ "Proxy": { "Expose": { "Checks": true }, "Config": { "bind_address": agent.address } } });
    service(&agent, "db", port)
        .with("Check", check)
        .with("Connect", json!({ "SidecarService": sidecar }))
        .register(&agent);
    let _proxy = proxy(&agent, &["-sidecar-for", "db"]);
    wait_until("the check passes", || agent.get("/v1/agent/checks").json()["health"]["Status"] == "passing");
    let status_from = |source: &str| {
        let address = |host: &str, port: u16| SocketAddr::new(host.parse().expect("an address"), port).into();
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket.bind(&address(source, 0)).expect("a source address");
        socket.connect(&address(&agent.address, 21500)).ok()?;
        let mut stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
        stream.write_all(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n").ok()?;
        read_response(&mut BufReader::new(stream), false).ok().map(|response| response.status)
    };
    assert_eq!((status_from(&agent.address), status_from(&unique_address())), (Some(200), None));
}
