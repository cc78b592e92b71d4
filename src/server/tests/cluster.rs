//! Several servers in one process, over real sockets on loopback addresses.

use super::*;
use std::time::Instant;
use tribune_rpc::{CallSettings, ConnectionSettings, Connections, Port, PortLimits, ServerAddress, Servers, listen};

/// Timeout for an expected condition.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Node id of server `number`.
fn id(number: u8) -> String {
    format!("00000000-0000-4000-8000-0000000000{number:02}")
}

async fn port() -> Port {
    listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), PortLimits::default()).await.expect("a free port")
}

fn server_member(number: u8, address: SocketAddr) -> Member {
    Member {
        name: format!("s{number}"),
        id: id(number),
        datacenter: "dc1".into(),
        address: address.ip(),
        status: MemberStatus::Alive,
        version: "1.21.4".into(),
        server: Some(ServerDetails { port: address.port(), ..ServerDetails::default() }),
    }
}

/// One server of a cluster.
struct Node {
    number: u8,
    server: Server,
    members: Arc<StaticMembers>,
    address: SocketAddr,
}

/// Servers that know each other.
struct Cluster {
    nodes: Vec<Node>,
    expect: u32,
    data: Option<tempfile::TempDir>,
    change: fn(&mut ServerConfig),
}

impl Cluster {
    /// `count` servers that wait for each other and elect a leader.
    async fn new(count: u8) -> Cluster {
        Cluster::with(count, false, |_| {}).await
    }

    async fn with(count: u8, on_disk: bool, change: fn(&mut ServerConfig)) -> Cluster {
        let data = on_disk.then(|| tempfile::tempdir().expect("a directory"));
        let mut cluster = Cluster { nodes: Vec::new(), expect: count.into(), data, change };
        cluster.start(&(1..=count).collect::<Vec<_>>()).await;
        cluster.await_leader().await;
        cluster
    }

    /// Starts servers at new addresses.
    async fn start(&mut self, numbers: &[u8]) {
        let mut ports = Vec::new();
        for number in numbers {
            ports.push((*number, port().await));
        }
        let mut list: Vec<Member> = self.nodes.iter().map(|node| server_member(node.number, node.address)).collect();
        list.extend(ports.iter().map(|(number, port)| server_member(*number, port.address())));
        for node in &self.nodes {
            node.members.set(list.clone());
        }
        for (number, port) in ports {
            let address = port.address();
            let members = Arc::new(StaticMembers::new(list.clone()));
            let mut config = ServerConfig::new("dc1", format!("s{number}"), id(number), address);
            config.raft_multiplier = 1;
            config.bootstrap_expect = self.expect;
            config.data_dir = self.data.as_ref().map(|dir| dir.path().join(number.to_string()));
            config.server_health_interval = Duration::from_millis(100);
            config.autopilot_interval = Duration::from_millis(200);
            config.autopilot.server_stabilization_time = GoDuration::millis(100);
            (self.change)(&mut config);
            if let Some(dir) = &config.data_dir {
                std::fs::create_dir_all(dir).expect("a directory");
            }
            let gossip = Gossip::standalone(members.clone());
            let server = Server::start(config, gossip, Some(port)).await.expect("starts");
            self.nodes.push(Node { number, server, members, address });
        }
    }

    /// Sets one server's gossip status on all nodes. `None` removes the member.
    fn set_status(&self, number: u8, status: Option<MemberStatus>) {
        for node in &self.nodes {
            let before = node.members.list();
            let list = before.iter().filter_map(|member| {
                let mut member = Member::clone(member);
                if member.id == id(number) {
                    member.status = status?;
                }
                Some(member)
            });
            node.members.set(list.collect());
        }
    }

    async fn await_leader(&self) -> &Node {
        eventually(async || {
            let leader = self.nodes.iter().find(|node| node.server.is_ready())?;
            let known = self
                .nodes
                .iter()
                .all(|node| node.server.raft().leader().is_some_and(|known| known.id == id(leader.number)));
            known.then_some(leader)
        })
        .await
    }

    async fn follower(&self) -> &Node {
        let leader = self.await_leader().await.number;
        self.nodes.iter().find(|node| node.number != leader).expect("there are others")
    }

    /// Stops a server without a graceful leave.
    async fn stop(&mut self, number: u8) -> Instant {
        let at = self.nodes.iter().position(|node| node.number == number).expect("it runs");
        let node = self.nodes.remove(at);
        let start = Instant::now();
        node.server.shutdown().await;
        start
    }

    /// Returns the sorted voter IDs in the leader's configuration.
    fn voters(&self) -> Option<Vec<String>> {
        let leader = self.nodes.iter().find(|node| node.server.raft().is_leader())?;
        let mut voters: Vec<String> =
            leader.server.raft().configuration().1.into_iter().filter(|peer| peer.voter).map(|peer| peer.id).collect();
        voters.sort();
        Some(voters)
    }

    async fn await_voters(&self, numbers: &[u8]) {
        let expected: Vec<String> = numbers.iter().map(|number| id(*number)).collect();
        eventually(async || self.voters().filter(|voters| *voters == expected)).await;
    }

    async fn end(self) {
        for node in self.nodes {
            node.server.shutdown().await;
        }
    }
}

/// Polls until `probe` returns a value.
async fn eventually<T>(mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = probe().await {
            return found;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "timed out waiting for the condition");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn value(server: &Server, name: &str) -> Option<Blob> {
    let reply = server.call::<KvsGet>(key(name)).await.expect("read");
    reply.entries.and_then(|entries| entries.first().map(|entry| entry.value.clone()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_elect_a_leader_and_all_of_them_take_writes_and_reads() {
    let cluster = Cluster::new(3).await;
    for (at, node) in cluster.nodes.iter().enumerate() {
        put(&node.server, &format!("k{at}"), "1").await;
    }
    for node in &cluster.nodes {
        for at in 0..3 {
            assert_eq!(value(&node.server, &format!("k{at}")).await, Some(Blob::from("1")));
        }
        let mut consistent = key("k0");
        consistent.query.require_consistent = true;
        assert!(node.server.call::<KvsGet>(consistent).await.expect("read").meta.known_leader);
        let mut stale = key("k0");
        stale.query.allow_stale = true;
        assert!(node.server.call::<KvsGet>(stale).await.expect("read").meta.known_leader);
    }
    let follower = cluster.follower().await;
    let leader = follower.server.call::<StatusLeader>(DcRequest::default()).await.expect("call succeeds");
    assert_eq!(leader, cluster.await_leader().await.address.to_string());
    assert_eq!(follower.server.call::<StatusPeers>(DcRequest::default()).await.expect("call succeeds").len(), 3);
    let missing = follower.server.call_encoded::<KvsGet>(key("none"), &Encoding { name: "j", encode: json }).await;
    assert!(missing.expect("call succeeds").not_found);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn identical_blocking_queries_share_one_forwarded_call() {
    let cluster = Cluster::new(3).await;
    let follower = cluster.follower().await;
    let leader = &cluster.await_leader().await.server;
    put(leader, "k", "1").await;
    let index = leader.call::<KvsGet>(key("k")).await.expect("read").meta.index;
    let waiting = |server: &Server| {
        let server = server.clone();
        tokio::spawn(async move {
            let mut request = key("k");
            request.query.min_query_index = index;
            let response = server.call_shared::<KvsGet>(request).await.expect("call succeeds");
            response.body.entries.clone().expect("present")[0].value.clone()
        })
    };
    let waiters: Vec<_> = (0..20).map(|_| waiting(&follower.server)).collect();
    eventually(async || (leader.blocked_queries() == 1 && follower.server.inner.shared_calls.len() == 1).then_some(()))
        .await;
    put(&follower.server, "k", "2").await;
    for waiter in waiters {
        assert_eq!(waiter.await.expect("runs"), Blob::from("2"));
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_query_survives_leader_failover() {
    let mut cluster = Cluster::new(3).await;
    let leader = cluster.await_leader().await.number;
    let follower = cluster.follower().await.server.clone();
    put(&follower, "k", "1").await;
    let index = follower.call::<KvsGet>(key("k")).await.expect("read").meta.index;
    let waiter = tokio::spawn({
        let follower = follower.clone();
        async move {
            let mut request = key("k");
            request.query.min_query_index = index;
            follower.call_shared::<KvsGet>(request).await.map(|response| response.body.entries.clone())
        }
    });
    let start = cluster.stop(leader).await;
    // A write in flight during the failover has an unknown outcome and returns an error.
    eventually(async || kv(&follower, KvOp::Set, "k", |entry| entry.value = "2".into()).await.ok()).await;
    let gap = start.elapsed();
    let entries = waiter.await.expect("runs").expect("call succeeds").expect("present");
    assert_eq!(entries[0].value, Blob::from("2"));
    println!("a write was taken {gap:?} after the leader was stopped");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_recovers_after_all_addresses_change() {
    let mut cluster = Cluster::with(3, true, |_| {}).await;
    put(&cluster.nodes[0].server, "k", "1").await;
    for number in 1..=3 {
        cluster.stop(number).await;
    }
    cluster.start(&[1, 2, 3]).await;
    cluster.await_leader().await;
    assert_eq!(value(&cluster.nodes[2].server, "k").await, Some(Blob::from("1")));
    let expected: Vec<String> = cluster.nodes.iter().map(|node| node.address.to_string()).collect();
    eventually(async || {
        let leader = cluster.await_leader().await;
        let mut peers = leader.server.raft().configuration().1;
        peers.sort_by(|a, b| a.id.cmp(&b.id));
        let logged: Vec<String> = peers.into_iter().map(|peer| peer.address).collect();
        (logged == expected).then_some(())
    })
    .await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_are_added_and_removed() {
    let mut cluster = Cluster::new(3).await;
    put(&cluster.nodes[0].server, "k", "1").await;
    cluster.start(&[4, 5]).await;
    cluster.await_voters(&[1, 2, 3, 4, 5]).await;
    assert_eq!(value(&cluster.nodes[4].server, "k").await, Some(Blob::from("1")));
    // Both a server that left and one that gossip has reaped are removed.
    cluster.stop(5).await;
    cluster.set_status(5, Some(MemberStatus::Left));
    cluster.await_voters(&[1, 2, 3, 4]).await;
    cluster.stop(4).await;
    cluster.set_status(4, None);
    cluster.await_voters(&[1, 2, 3]).await;
    let health = cluster.follower().await.server.clone();
    eventually(async || {
        let health = health.call::<OperatorServerHealth>(DcRequest::default()).await.ok()?;
        (health.healthy && health.failure_tolerance == 1 && health.servers.len() == 3).then_some(())
    })
    .await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_works_through_any_server() {
    let mut cluster = Cluster::new(3).await;
    let follower = cluster.follower().await;
    let request = TransferLeaderRequest { id: id(follower.number), ..Default::default() };
    follower.server.call::<OperatorRaftTransferLeader>(request).await.expect("transferred");
    let leader = cluster.await_leader().await;
    assert_eq!(leader.number, follower.number);
    let other = cluster.follower().await;
    let configuration = other.server.call::<OperatorRaftGetConfiguration>(DcRequest::default()).await.expect("read");
    let names: Vec<&str> = configuration.servers.iter().map(|server| server.node.as_str()).collect();
    assert_eq!(names, ["s1", "s2", "s3"]);
    assert_eq!(configuration.servers.iter().filter(|server| server.leader).count(), 1);
    eventually(async || {
        let state = other.server.call::<OperatorAutopilotState>(DcRequest::default()).await.expect("read");
        (state.voters.len() == 3 && state.leader == id(leader.number)).then_some(())
    })
    .await;
    // Leadership is not transferred to an unresponsive server.
    let (leader, dead) = (leader.number, other.number);
    let remaining = (1..=3).find(|number| *number != leader && *number != dead).expect("three servers");
    cluster.stop(dead).await;
    let caller = cluster.nodes.iter().find(|node| node.number == leader).expect("it runs").server.clone();
    let rejected = eventually(async || {
        let request = TransferLeaderRequest { id: id(dead), ..Default::default() };
        let message = error_message(caller.call::<OperatorRaftTransferLeader>(request).await);
        message.contains("is not responding").then_some(message)
    });
    eventually(async || caller.raft().peer_contacts().get(&id(dead)).is_none_or(|at| at.as_secs() >= 1).then_some(()))
        .await;
    assert_eq!(rejected.await, format!("server {} is not responding and cannot take over", id(dead)));
    caller.call::<OperatorRaftTransferLeader>(TransferLeaderRequest::default()).await.expect("transferred");
    eventually(async || {
        let known = caller.raft().leader()?;
        (known.id == id(remaining)).then_some(())
    })
    .await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_server_adds_servers_with_bootstrap_expect() {
    let change = |config: &mut ServerConfig| config.bootstrap = config.node_name == "s1";
    let cluster = Cluster::with(3, false, change).await;
    cluster.await_voters(&[1, 2, 3]).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rpc_responses_match_consul() {
    let cluster = Cluster::new(3).await;
    let connections = Connections::new(ConnectionSettings::default());
    let second = Duration::from_secs(5);
    for node in &cluster.nodes {
        let apply = |op, value: &str| {
            let dir_ent = DirEntry { key: "k".into(), value: value.into(), ..Default::default() };
            KvRequest { op, dir_ent, ..Default::default() }
        };
        let to = node.address;
        assert!(!connections.call::<KvsApply>(to, &apply(KvOp::Set, "1"), second).await.expect("applied"));
        assert!(!connections.call::<KvsApply>(to, &apply(KvOp::Delete, ""), second).await.expect("applied"));
        assert!(connections.call::<KvsApply>(to, &apply(KvOp::Cas, "2"), second).await.expect("applied"));
        let reply = connections.call::<KvsGet>(to, &key("k"), second).await.expect("read");
        assert_eq!(reply.entries.expect("present")[0].value, Blob::from("2"));
        assert!(reply.meta.known_leader && reply.meta.index > 1);
        connections.call::<StatusPing>(to, &tribune_messages::cluster::Empty {}, second).await.expect("alive");
        let rejected =
            connections.call::<KvsGet>(to, &KeyRequest { datacenter: "dc9".into(), ..key("k") }, second).await;
        assert_eq!(rejected.expect_err("rejected").to_string(), "rpc error making call: No path to datacenter");
    }
    let unknown = connections.call_bytes(cluster.nodes[0].address, "Magic.Wand", &[0x80], second).await;
    assert_eq!(unknown.expect_err("rejected").to_string(), "rpc error making call: rpc: can't find service Magic.Wand");
    connections.close();
    cluster.end().await;
}

/// User input appears in error messages and must not trigger a retry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_input_resembling_retryable_error_is_not_retried() {
    // A retry loop would outlast the test's timeout.
    let hold = 10 * WAIT_TIMEOUT;
    let cluster = Cluster::with(3, false, |config| config.rpc_hold_timeout = 10 * WAIT_TIMEOUT).await;
    let (leader, follower) = (cluster.await_leader().await, cluster.follower().await);
    let connections = Connections::new(ConnectionSettings::default());
    let agent = Servers::new(CallSettings { hold, ..CallSettings::default() });
    let (name, datacenter) = ("s".into(), "dc1".into());
    agent.add(ServerAddress { name, id: id(follower.number), datacenter, address: follower.address });
    let errors = [Error::no_leader(), Error::server_busy(), Error::leader_busy()].map(|error| error.message);
    for message in errors.iter().map(String::as_str).chain(["please resubmit call for rechunking"]) {
        let dir_ent = DirEntry { key: "k".into(), session: message.into(), ..Default::default() };
        let request = KvRequest { op: KvOp::Lock, dir_ent, ..Default::default() };
        let results = tokio::time::timeout(WAIT_TIMEOUT, async {
            [
                leader.server.call::<KvsApply>(request.clone()).await,
                follower.server.call::<KvsApply>(request.clone()).await,
                agent.call::<KvsApply>(&connections, &request).await,
            ]
        });
        for result in results.await.expect(message) {
            let error = result.expect_err("no such session");
            assert!(error.message.ends_with(&format!("raft apply failed: invalid session {message:?}")), "{error}");
            assert_eq!(error.kind, None, "{error}");
        }
    }
    connections.close();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minority_rejects_requests_after_the_hold_timeout() {
    let mut cluster = Cluster::with(3, false, |config| config.rpc_hold_timeout = Duration::from_millis(300)).await;
    let leader = cluster.await_leader().await.number;
    let others: Vec<u8> = (1..=3).filter(|number| *number != leader).collect();
    for number in others {
        cluster.stop(number).await;
    }
    let alone = &cluster.nodes[0].server;
    eventually(async || (!alone.raft().is_leader()).then_some(())).await;
    assert_eq!(error_message(kv(alone, KvOp::Set, "k", |_| {}).await), "No cluster leader");
    assert_eq!(error_message(alone.call::<KvsGet>(key("k")).await), "No cluster leader");
    let mut stale = key("k");
    stale.query.allow_stale = true;
    alone.call::<KvsGet>(stale).await.expect("any server serves a stale read");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_taken_and_restored_through_a_follower() {
    let cluster = Cluster::with(3, true, |_| {}).await;
    let follower = &cluster.follower().await.server;
    put(follower, "k", "1").await;
    let archive = save(follower).await;
    put(follower, "k", "2").await;
    restore(follower, archive).await;
    assert_eq!(value(follower, "k").await, Some(Blob::from("1")));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn briefly_unresponsive_server_is_not_removed() {
    let mut cluster = Cluster::new(3).await;
    let silent = cluster.follower().await.number;
    cluster.stop(silent).await;
    cluster.set_status(silent, Some(MemberStatus::Failed));
    let leader = cluster.await_leader().await.server.clone();
    // Wait longer than the contact threshold, and for many autopilot rounds.
    let contact = || leader.raft().peer_contacts().get(&id(silent)).copied();
    eventually(async || contact().is_none_or(|contact| contact > Duration::from_secs(6)).then_some(())).await;
    assert_eq!(cluster.voters().map(|voters| voters.len()), Some(3), "it may come back");
    cluster.end().await;
}

/// Makes a server advertise what the previous release supports.
fn base_version_only(config: &mut ServerConfig) {
    config.cluster_versions.max = tribune_state::version::BASE;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_version_waits_for_old_and_unreachable_servers() {
    use tribune_messages::replicas::ReplicaStatus::{self, NotCompared, Unreachable, Unsupported};
    use tribune_state::version::{BASE, SUPPORTED};
    let mut cluster = Cluster::with(1, true, base_version_only).await;
    cluster.expect = 0;
    cluster.start(&[2]).await;
    cluster.await_voters(&[1, 2]).await;
    cluster.stop(1).await;
    cluster.change = |_| {};
    cluster.start(&[1, 3]).await;
    cluster.await_voters(&[1, 2, 3]).await;
    let assert_held_back = async |cluster: &Cluster, status: ReplicaStatus| {
        let leader = &cluster.await_leader().await.server;
        let report = leader.call::<OperatorRaftVerify>(Default::default()).await.expect("a report");
        let statuses: Vec<_> = report.servers.iter().map(|server| server.status).collect();
        assert_eq!((report.cluster_version, statuses), (BASE, vec![NotCompared, status, NotCompared]));
        let error = error_message(leader.raft().propose(Command::ReplicaCheck("nonce".into())).await);
        assert!(error.contains("requires cluster version 2, but the cluster is at version 1"), "{error}");
    };
    assert_held_back(&cluster, Unsupported).await;
    cluster.stop(2).await;
    assert_held_back(&cluster, Unreachable).await;
    cluster.start(&[2]).await;
    let is_raised = |node: &Node| node.server.raft().cluster_version() == SUPPORTED.max;
    eventually(async || cluster.nodes.iter().all(is_raised).then_some(())).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_is_too_old_is_not_added_and_stops() {
    let mut cluster = Cluster::new(1).await;
    (cluster.expect, cluster.change) = (0, base_version_only);
    cluster.start(&[2]).await;
    let (leader, old) = (&cluster.nodes[0].server, &cluster.nodes[1].server);
    let reason = tokio::time::timeout(WAIT_TIMEOUT, old.raft().failure()).await.expect("it stops");
    assert!(reason.starts_with("the cluster is at version 2, but this server supports cluster version 1"), "{reason}");
    let fault = eventually(async || cluster_version::faults(leader).pop()).await;
    assert!(fault.text.starts_with("server s2 cannot join"), "{}", fault.text);
    assert_eq!(leader.raft().configuration().1.len(), 1);
    cluster.end().await;
}
