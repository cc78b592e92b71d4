//! `connect redirect-traffic` and transparent proxy mode, in a network namespace: an application
//! dials a virtual IP and reaches the service.

use crate::support::mesh::*;
use crate::support::network::{Network, in_own_network};
use crate::support::*;
use hickory_proto::rr::RecordType;
use serde_json::{Value, json};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// The UID of the proxy. The test itself runs as root.
const PROXY_UID: u32 = 1234;

#[test]
fn transparent_proxy_routes_virtual_ips() {
    if !require_program("iptables") {
        return;
    }
    in_own_network("redirect_traffic::transparent_proxy_routes_virtual_ips", 0, |_| assert_transparent_routing());
}

fn assert_transparent_routing() {
    let agent = dev().start();
    service(&agent, "db", echo_server("db")).register(&agent);
    let check = json!({ "CheckID": "web-up", "Name": "up", "TTL": "1h", "Status": "passing" });
    let sidecar = json!({ "SidecarService": { "Check": check, "Proxy": { "Mode": "transparent" } } });
    service(&agent, "web", echo_server("web")).with("Connect", sidecar).register(&agent);
    let _db = connect_proxy(&agent, &["-sidecar-for", "db"]);
    let as_user = |command: &mut Command| {
        command.uid(PROXY_UID);
    };
    let web = connect_proxy_as(&agent, &["-sidecar-for", "web", "-log-level", "debug"], as_user);
    let route = Command::new("ip").args(["route", "add", "240.0.0.0/4", "dev", "lo"]).status().expect("ip runs");
    assert!(route.success());
    let uid = PROXY_UID.to_string();
    let args = ["connect", "redirect-traffic", "-proxy-uid", &uid, "-proxy-id", "web-sidecar-proxy"];
    // Test agents listen on loopback addresses other than 127.0.0.1.
    let args = [&args[..], &["-exclude-outbound-cidr", "127.0.0.0/8"]].concat();
    for _ in 0..2 {
        let output = agent.cli(&args);
        assert_eq!(stdout(&output), "Successfully applied traffic redirection rules\n", "{}", stderr(&output));
    }
    let rules = Command::new("iptables").args(["-t", "nat", "-S", "OUTPUT"]).output().expect("iptables runs");
    assert_eq!(stdout(&rules).matches("CONSUL_PROXY_OUTPUT").count(), 1, "applying the rules is idempotent");
    let chain = agent.get("/v1/discovery-chain/db").json();
    let address = chain["Chain"]["AutoVirtualIPs"][0].as_str().expect("a virtual IP").to_owned();
    let stream = wait_reachable(&format!("{address}:5432"), "db");
    set_intention(&agent, "web", "db", "deny");
    wait_closed(stream);
    wait_until("the proxy no longer knows db", || greeting(&format!("{address}:5432")).is_none());
    assert!(web.log().contains("Proxy ID: web-sidecar-proxy"));
}

#[test]
fn transparent_proxy_routes_virtual_ips_of_a_peer() {
    if !require_program("iptables") {
        return;
    }
    let name = "redirect_traffic::transparent_proxy_routes_virtual_ips_of_a_peer";
    in_own_network(name, 0, |_| assert_transparent_routing_to_peer());
}

fn assert_transparent_routing_to_peer() {
    let [west, east] = crate::peered_traffic::peers(&["db"]);
    service(&west, "db", echo_server("db")).register(&west);
    let check = json!({ "CheckID": "web-up", "Name": "up", "TTL": "1h", "Status": "passing" });
    let sidecar = json!({ "SidecarService": { "Check": check, "Proxy": { "Mode": "transparent" } } });
    service(&east, "web", echo_server("web")).with("Connect", sidecar).register(&east);
    let _db = connect_proxy(&west, &["-sidecar-for", "db"]);
    let _gateway = crate::mesh_traffic::gateway(&west, connect_proxy, "mesh", "mesh-gateway");
    let as_user = |command: &mut Command| {
        command.uid(PROXY_UID);
    };
    let _web = connect_proxy_as(&east, &["-sidecar-for", "web"], as_user);
    let route = Command::new("ip").args(["route", "add", "240.0.0.0/4", "dev", "lo"]).status().expect("ip runs");
    assert!(route.success());
    let uid = PROXY_UID.to_string();
    let args = ["connect", "redirect-traffic", "-proxy-uid", &uid, "-proxy-id", "web-sidecar-proxy"];
    east.cli_ok(&[&args[..], &["-exclude-outbound-cidr", "127.0.0.0/8"]].concat());
    let address = wait_for("the virtual IP", || {
        let records = crate::dns::lookup(&east, "db.virtual.west.peer.consul.", RecordType::A).answers;
        records.first().map(|record| record.data.to_string())
    });
    wait_reachable(&format!("{address}:5432"), "db");
}

#[test]
fn callers_without_certificates_reach_a_permissive_service() {
    if !require_program("iptables") {
        return;
    }
    in_own_network(
        "redirect_traffic::callers_without_certificates_reach_a_permissive_service",
        1,
        assert_permissive_mode,
    );
}

fn assert_permissive_mode(network: &Network) {
    let agent = dev().start();
    let port = echo_server("db");
    let check = json!({ "CheckID": "db-up", "Name": "up", "TTL": "1h", "Status": "passing" });
    let proxy = json!({ "Mode": "transparent", "Config": { "bind_address": "0.0.0.0" } });
    let sidecar = json!({ "SidecarService": { "Check": check, "Proxy": proxy } });
    service(&agent, "db", port).with("Connect", sidecar).register(&agent);
    let _db = connect_proxy(&agent, &["-sidecar-for", "db"]);
    let uid = PROXY_UID.to_string();
    let args = ["connect", "redirect-traffic", "-proxy-uid", &uid, "-proxy-id", "db-sidecar-proxy"];
    agent.cli_ok(&[&args[..], &["-exclude-outbound-cidr", "0.0.0.0/0"]].concat());
    // Another host dials the service's port, although the service itself listens only on loopback.
    let is_greeted = || {
        let namespace = format!("--net=/proc/{}/ns/net", network.holder(0));
        let script = format!("exec 3<>/dev/tcp/10.88.0.254/{port} && head -n1 <&3");
        let output = Command::new("nsenter").args([&namespace, "timeout", "1", "bash", "-c", &script]).output();
        stdout(&output.expect("run nsenter")) == "db\n"
    };
    let write = |entry: Value| agent.put_ok("/v1/config", entry.to_string());
    write(json!({ "Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true }));
    write(json!({ "Kind": "service-defaults", "Name": "db", "MutualTLSMode": "permissive" }));
    wait_until("a plaintext caller to be accepted", is_greeted);
    write(json!({ "Kind": "service-defaults", "Name": "db", "MutualTLSMode": "strict" }));
    wait_until("the plaintext caller to be rejected", || !is_greeted());
}

#[test]
fn redirect_traffic_reports_missing_flags() {
    let agent = dev().start();
    let cases: [(&[&str], &str); 4] = [
        (&[], "-proxy-uid is required"),
        (&["-proxy-uid", "1"], "either -proxy-id or -proxy-inbound-port are required"),
        (
            &["-proxy-uid", "1", "-proxy-id", "x", "-proxy-inbound-port", "5"],
            "-proxy-inbound-port or -proxy-outbound-port cannot be provided together with -proxy-id. Proxy's inbound and \
             outbound ports are retrieved from the proxy's configuration instead.",
        ),
        (
            &["-proxy-uid", "1", "-proxy-id", "x"],
            "Failed to create configuration to apply traffic redirection rules: proxy service with ID \"x\" not found",
        ),
    ];
    for (args, text) in cases {
        let output = agent.cli(&[&["connect", "redirect-traffic"], args].concat());
        assert_eq!((output.status.code(), stderr(&output).trim()), (Some(1), text), "{args:?}");
    }
}
