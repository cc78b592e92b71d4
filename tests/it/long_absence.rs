//! Servers that were offline for longer than `server_rejoin_age_max`.

use crate::support::cluster::*;
use crate::support::*;

/// Makes a stopped server look as if it last ran in 2001.
fn backdate(server: &TestAgent) {
    std::fs::write(server.dir.join("data/server_metadata.json"), r#"{"last_seen_unix": 1000000000}"#).expect("written");
}

#[test]
fn only_server_starts_with_its_data() {
    let mut server = server().start();
    server.write("a", "1");
    server.kill();
    backdate(&server);
    server.restart();
    assert_eq!(server.read("a").as_deref(), Some("1"));
    assert!(server.log().contains("offline for longer than server_rejoin_age_max"));
}

#[test]
fn all_servers_return_but_a_removed_one_is_rejected() {
    let mut cluster = cluster(3);
    cluster.servers[0].write("a", "1");
    for server in &mut cluster.servers {
        server.kill();
        backdate(server);
    }
    cluster.servers[..2].iter_mut().for_each(TestAgent::restart_member);
    cluster.leader();
    // The last server finds a running cluster that still contains it.
    cluster.servers[2].restart_member();
    assert_eq!(cluster.servers[2].read("a").as_deref(), Some("1"));

    cluster.servers[2].kill();
    cluster.servers[0].wait_member("s3", "failed");
    cluster.servers[0].cli_ok(&["force-leave", "s3"]);
    cluster.wait_voters(2);
    let removed = &mut cluster.servers[2];
    backdate(removed);
    for _ in 0..2 {
        removed.restart_no_wait();
        assert_eq!(removed.wait_exit(), Some(1));
    }
    let log = removed.log();
    assert!(log.contains("refusing to rejoin cluster") && !log.contains("wiping"), "{log}");
}
