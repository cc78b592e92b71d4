//! A client agent that restarts while the servers are down uses the certificates and proxy inputs
//! on its disk.

use crate::auto_encrypt::{auto_encrypt_client_config, auto_encrypt_server_config};
use crate::support::cluster::*;
use crate::support::mesh::*;
use crate::support::tls::*;
use crate::support::*;
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const RUN_SIDECARS: &str = "connect { enabled = true run_sidecars = true }";

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).expect("a file").permissions().mode() & 0o777
}

fn cache_files(agent: &TestAgent) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(agent.dir.join("data/proxies")).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.extension().is_none()).collect()
}

/// Waits until the cache file of a proxy contains all these strings.
#[track_caller]
fn wait_cached(agent: &TestAgent, strings: &[&str]) {
    wait_until(&format!("{strings:?} in a cache file"), || {
        cache_files(agent).iter().filter_map(|path| std::fs::read(path).ok()).any(|bytes| {
            let contents = String::from_utf8_lossy(&bytes);
            strings.iter().all(|string| contents.contains(string))
        })
    });
}

#[test]
fn auto_encrypt_client_starts_with_its_stored_certificate() {
    let ca = TestCa::new("one");
    let settings = auto_encrypt_server_config(&ca, "dc1");
    let mut cluster = cluster_with(1, |server| server.file("tls.hcl", &settings));
    let mut client = cluster.client("c1").file("tls.hcl", &auto_encrypt_client_config(&ca)).start();
    client.write("a", "1");
    assert_eq!(mode(&client.dir.join("data/auto-encrypt.json")), 0o600);
    cluster.servers[0].kill();
    client.restart_member();
    assert!(client.log().contains("using the stored one"));
    cluster.servers[0].restart_member();
    assert_eq!(client.read("a").as_deref(), Some("1"));
}

#[test]
fn sidecars_start_from_disk_and_enforce_intentions() {
    let mut cluster = cluster_with(1, |server| server.acl().hcl("connect { enabled = true }"));
    let mut agent = cluster.client("c1").acl().hcl(RUN_SIDECARS).start();
    wait_until("the client in the catalog", || agent.health_of_node("c1") == "passing");
    // An HTTP check makes a proxy wait for the config entries that may expose it.
    let check = json!({ "HTTP": format!("http://127.0.0.1:{}/", web_server("db")), "Interval": "1s" });
    set_intention(&agent, "*", "db", "allow");
    set_intention(&agent, "web", "db", "allow");
    service(&agent, "db", echo_server("db")).with("Check", check).register(&agent);
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    service(&agent, "batch", 1).upstream(&agent, "db", 5433).register(&agent);
    let [from_web, from_batch] = [5432, 5433].map(|port| format!("{}:{port}", agent.address));
    wait_reachable(&from_web, "db");
    wait_reachable(&from_batch, "db");
    set_intention(&agent, "batch", "db", "deny");
    wait_cached(&agent, &["Leaf(\"db\")", "batch"]);
    for leaf in ["Leaf(\"web\")", "Leaf(\"batch\")"] {
        wait_cached(&agent, &[leaf, "db-sidecar-proxy", "db-up"]);
    }
    assert!(cache_files(&agent).iter().all(|path| mode(path) == 0o600));

    cluster.servers[0].kill();
    // The second restart shows that an outage does not use up the cache.
    for _ in 0..2 {
        let denials = agent.log().matches("batch => db").count();
        agent.restart_no_wait();
        wait_reachable(&from_web, "db");
        wait_until("a denial", || {
            assert!(greeting(&from_batch).is_none(), "a denied connection passed");
            agent.log().matches("batch => db").count() > denials
        });
    }

    cluster.servers[0].restart_member();
    wait_until("a leader", || cluster.servers[0].known_leader().is_some());
    set_intention(&cluster.servers[0], "web", "db", "deny");
    wait_until("the new intention", || greeting(&from_web).is_none());

    // With a server running, stored intentions are not used.
    set_intention(&cluster.servers[0], "batch", "db", "allow");
    wait_reachable(&from_batch, "db");
    agent.kill();
    set_intention(&cluster.servers[0], "batch", "db", "deny");
    set_intention(&cluster.servers[0], "web", "db", "allow");
    agent.restart_no_wait();
    wait_until("traffic", || {
        assert!(greeting(&from_batch).is_none(), "a stored intention was used");
        greeting(&from_web).is_some()
    });
    wait_until("three cache files", || cache_files(&agent).len() == 3);
    agent.put_ok("/v1/agent/service/deregister/batch", "");
    wait_until("the key of batch to be removed", || cache_files(&agent).len() == 2);
}

#[test]
fn sidecars_use_stored_certificates_while_servers_have_no_leader() {
    let mut cluster = cluster_with(2, |server| server.acl().hcl("connect { enabled = true }"));
    let mut agent = cluster.client("c1").acl().hcl(RUN_SIDECARS).start();
    wait_until("the client in the catalog", || agent.health_of_node("c1") == "passing");
    set_intention(&agent, "web", "db", "allow");
    service(&agent, "db", echo_server("db")).register(&agent);
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let db = format!("{}:5432", agent.address);
    wait_reachable(&db, "db");
    wait_cached(&agent, &["Leaf(\"db\")"]);
    wait_cached(&agent, &["Leaf(\"web\")", "db-up"]);
    let follower = cluster.follower();
    wait_until("replication", || {
        cluster.servers[follower].try_get_json("/v1/health/connect/db?stale&passing")[0].is_object()
    });
    cluster.servers[1 - follower].kill();
    agent.restart_no_wait();
    wait_reachable(&db, "db");
}

/// Returns the accessor and the secret of a new token for the service `db` and its sidecar.
fn db_token(agent: &TestAgent) -> (String, String) {
    agent.token(
        r#"service_prefix "db" { policy = "write" } service_prefix "" { policy = "read" }
           node_prefix "" { policy = "read" }"#,
    )
}

#[test]
fn sidecar_fails_closed_when_its_token_is_deleted() {
    let mut cluster = cluster_with(1, |server| server.acl().hcl("connect { enabled = true }"));
    let mut agent = cluster.client("c1").acl().hcl(RUN_SIDECARS).start();
    wait_until("the client in the catalog", || agent.health_of_node("c1") == "passing");
    set_intention(&agent, "web", "db", "allow");
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let (db, port) = (format!("{}:5432", agent.address), echo_server("db"));
    let register = |agent: &TestAgent| {
        let (accessor, secret) = db_token(agent);
        service(agent, "db", port).register_as(agent, &secret);
        wait_reachable(&db, "db");
        wait_cached(agent, &["Leaf(\"db\")"]);
        wait_cached(agent, &["Leaf(\"web\")", "db-up"]);
        wait_until("a healthy instance in the cache files", || {
            let mut files = cache_files(agent).into_iter().map(|path| std::fs::read(path).unwrap_or_default());
            files.all(|bytes| !String::from_utf8_lossy(&bytes).contains("critical"))
        });
        format!("/v1/acl/token/{accessor}")
    };
    let fails_closed = |agent: &TestAgent| {
        wait_until("the reason in `tribune health`", || stdout(&agent.cli(&["health"])).contains("may no longer read"));
        let port = &agent.get("/v1/agent/service/db-sidecar-proxy").json()["Port"];
        wait_until("a closed port", || std::net::TcpStream::connect(format!("{}:{port}", agent.address)).is_err());
        wait_until("the cache file to be removed", || cache_files(agent).len() == 1);
    };
    assert_eq!(agent.delete(&register(&agent)).status, 200);
    fails_closed(&agent);

    // A valid token restores the sidecar. This one is deleted while the agent is stopped.
    let token = register(&agent);
    agent.kill();
    assert_eq!(cluster.servers[0].delete(&token).status, 200);
    cluster.servers[0].kill();
    agent.restart_no_wait();
    wait_reachable(&db, "db");
    cluster.servers[0].restart_member();
    fails_closed(&agent);
    register(&agent);
}

#[test]
fn connect_proxy_fails_closed_when_its_token_is_deleted() {
    let agent = dev().acl().start();
    let (accessor, secret) = db_token(&agent);
    service(&agent, "db", echo_server("db")).register(&agent);
    let proxy = connect_proxy(&agent, &["-sidecar-for", "db", "-token", &secret]);
    let port = &agent.get("/v1/agent/service/db-sidecar-proxy").json()["Port"];
    let listens = || std::net::TcpStream::connect(format!("{}:{port}", agent.address)).is_ok();
    wait_until("the listener", listens);
    assert_eq!(agent.delete(&format!("/v1/acl/token/{accessor}")).status, 200);
    wait_until("a closed port", || proxy.log().contains("may no longer read") && !listens());
}
