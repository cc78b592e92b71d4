//! Operator, status and UI endpoints.

use super::*;

#[tokio::test]
async fn the_configuration_lists_the_only_server() {
    let server = server().await;
    let reply = server.call::<OperatorRaftGetConfiguration>(DcRequest::default()).await.expect("call succeeds");
    let only = &reply.servers[0];
    assert_eq!((reply.servers.len(), reply.index), (1, 0));
    assert_eq!(
        (only.id.as_str(), only.node.as_str(), only.address.as_str(), only.leader, only.voter),
        (NODE_ID, "n1", "127.0.0.1:8300", true, true)
    );
    assert_eq!(only.protocol_version, "3");
    let leader = server.call::<StatusLeader>(DcRequest::default()).await.expect("call succeeds");
    assert_eq!(leader, "127.0.0.1:8300");
    assert_eq!(server.call::<StatusPeers>(DcRequest::default()).await.expect("call succeeds"), ["127.0.0.1:8300"]);
}

#[tokio::test]
async fn removing_an_unknown_peer_names_it() {
    let server = server().await;
    let message = async |id: &str, address: &str| {
        let request = RaftRemovePeerRequest { id: id.into(), address: address.into(), ..Default::default() };
        error_message(server.call::<OperatorRaftRemovePeer>(request).await)
    };
    assert_eq!(message("a", "").await, "id \"a\" was not found in the Raft configuration");
    assert_eq!(message("", "b").await, "address \"b\" was not found in the Raft configuration");
}

#[tokio::test]
async fn autopilot_config_is_initialized_and_supports_cas() {
    let (server, _) = server_with(|config| config.autopilot.max_trailing_logs = 7).await;
    let stored = server.store().snapshot().autopilot_config().expect("stored by the new leader");
    assert_eq!(stored.max_trailing_logs, 7);
    let set = |modify_index: Index| {
        let config = tribune_types::operator::AutopilotConfig { modify_index, ..Default::default() };
        server.call::<OperatorAutopilotSetConfiguration>(AutopilotSetRequest {
            config,
            cas: true,
            ..Default::default()
        })
    };
    assert!(!set(stored.modify_index + 1).await.expect("call succeeds"));
    assert!(set(stored.modify_index).await.expect("call succeeds"));
    let now = server.call::<OperatorAutopilotGetConfiguration>(DcRequest::default()).await.expect("call succeeds");
    assert_eq!(now.max_trailing_logs, 250);
}

#[tokio::test]
async fn a_lone_server_is_healthy_and_tolerates_no_failure() {
    let (server, _) = server_with(|config| config.server_health_interval = Duration::from_millis(1)).await;
    let health = loop {
        let health = server.call::<OperatorServerHealth>(DcRequest::default()).await.expect("call succeeds");
        if health.healthy {
            break health;
        }
        tokio::task::yield_now().await;
    };
    let only = &health.servers[0];
    assert_eq!((health.failure_tolerance, only.name.as_str(), only.serf_status.as_str()), (0, "n1", "alive"));
    assert_eq!((only.version.as_str(), only.leader, only.voter), ("1.21.4", true, true));
}

#[tokio::test]
async fn usage_counts_services_by_datacenter() {
    let server = server().await;
    register(&server, |r| r.service = service("web")).await.expect("registered");
    let usage = server.call::<OperatorUsage>(DcRequest::default()).await.expect("call succeeds").usage;
    assert!(usage["dc1"].services >= 1);
    assert_eq!(usage["dc1"].billable_service_instances, 1);
}

#[tokio::test]
async fn ui_node_info_includes_services_and_checks() {
    let server = server().await;
    register(&server, |r| {
        r.service = service("web");
        r.check = Some(check("disk", CheckStatus::Passing));
    })
    .await
    .expect("registered");
    let request = NodeRequest { node: "n2".into(), ..Default::default() };
    let info = &server.call::<InternalNodeInfo>(request).await.expect("call succeeds").dump[0];
    assert_eq!((info.services.len(), info.checks.len()), (1, 1));
    let mut filtered = DcRequest::default();
    filtered.query.filter = "Node == n2".into();
    assert_eq!(server.call::<InternalNodeDump>(filtered).await.expect("call succeeds").dump.len(), 1);
    let kind = ServiceDumpRequest { use_service_kind: true, service_kind: String::new(), ..Default::default() };
    let rows = server.call::<InternalServiceDump>(kind).await.expect("call succeeds").nodes;
    assert!(rows.iter().any(|row| row.service.service == "web"));
}

#[tokio::test]
async fn overview_reports_server_health_and_problem_times() {
    let server = server().await;
    let overview = async |min_query_index| {
        let query = QueryOptions { min_query_index, ..QueryOptions::default() };
        server.call::<InternalOverview>(DcRequest { query, ..DcRequest::default() }).await.expect("call succeeds")
    };
    let before = overview(0).await;
    let servers = before.overview.servers.expect("the leader has published a summary");
    assert_eq!((servers.total, servers.leader.as_str(), servers.modify_index), (1, "n1", 0));
    let now = Timestamp::now();
    assert!(servers.leader_since <= now && now.since(servers.leader_since) < GoDuration::secs(3600));
    assert_eq!((before.overview.datacenter.as_str(), before.overview.problems.len()), ("dc1", 0));
    let (waited, written) = futures::join!(
        overview(before.meta.index),
        register(&server, |r| r.check = Some(check("disk", CheckStatus::Critical)))
    );
    written.expect("registered");
    assert!(waited.meta.index > before.meta.index);
    let [disk] = &waited.overview.problems[..] else { panic!("{waited:?}") };
    assert_eq!((disk.name.as_str(), disk.places[0].node.as_str()), ("disk", "n2"));
    assert!(disk.since <= Timestamp::now() && disk.since >= servers.leader_since);
}

#[tokio::test]
async fn periodic_replica_checks_do_not_grow_the_log_of_an_idle_cluster() {
    const INTERVAL: Duration = Duration::from_millis(10);
    let (server, _) = server_with(|config| config.replica_check_interval = INTERVAL).await;
    put(&server, "k", "v").await;
    let written = server.store().snapshot().kv_get(&mut tribune_state::WatchSet::none(), "k").0;
    // A check follows the write, and then the log stays as it is for many intervals.
    let idle = async {
        loop {
            let before = server.raft().applied_index();
            tokio::time::sleep(INTERVAL * 50).await;
            if before > written && server.raft().applied_index() == before {
                return;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), idle).await.expect("the log stops growing");
}

#[tokio::test]
async fn a_hash_is_only_returned_for_the_nonce_in_the_log() {
    let server = server().await;
    assert!(server.call::<OperatorRaftVerify>(Default::default()).await.expect("a report").is_ok());
    let response = server.call::<StatusReplicaHash>(Default::default()).await.expect("a response");
    assert_eq!((response.started, response.hash), (false, None));
}
