//! Cluster IDs, bootstrap, and servers that return with an empty or outdated disk.

use super::*;
use crate::codec::{self, Request, Response};
use crate::engine::{Vote, log_id};
use crate::identity::{Fence, Identity, Stamp};
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::{AppendEntriesRequest, VoteRequest};

fn peer(n: u128) -> Peer {
    let config = config(n, None);
    Peer { id: config.node_id, address: config.address, voter: true }
}

fn cluster_id(member: &Member) -> Option<Uuid> {
    *member.raft.cluster_id().borrow()
}

fn wipe(dir: &Path) {
    remove_dir(&dir.join("raft"));
}

fn vote(term: u64, candidate: u128, committed: bool) -> Vote {
    Vote { leader_id: LeaderId { term, voted_for: Uuid::from_u128(candidate) }, committed }
}

fn vote_request(term: u64, last: LogId) -> Request {
    Request::Vote(VoteRequest::new(vote(term, 9, false), Some(last)))
}

fn heartbeat(term: u64) -> Request {
    let vote = vote(term, 9, true);
    Request::Append(AppendEntriesRequest { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() })
}

/// Sends a request as server 9 of `cluster`.
async fn send(member: &Member, cluster: Option<Uuid>, request: Request) -> Response {
    let request = codec::stamped(Stamp { server: Uuid::from_u128(9), cluster }, &request.encode());
    Response::decode(member.raft.handle(request).await).unwrap()
}

fn copy_dir(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
}

impl Cluster {
    async fn unformed(count: u128) -> Cluster {
        let switch = Arc::new(Switch::default());
        let mut members = Vec::new();
        for n in 1..=count {
            members.push(Cluster::member(&switch, n, tempfile::tempdir().unwrap()).await);
        }
        Cluster { switch, members }
    }

    /// Returns a cluster in which every server has the key `a`.
    async fn with_key(count: u128) -> Cluster {
        let cluster = Cluster::unformed(count).await;
        cluster.members[0].raft.bootstrap(&(1..=count).map(peer).collect::<Vec<_>>()).await.unwrap();
        cluster.write(cluster.leader(&[]).await, "a", "1").await;
        cluster.wait_for_value_everywhere("a", "1").await;
        cluster
    }

    /// Waits until all servers have one cluster ID, and returns it.
    async fn common_id(&self) -> Uuid {
        let first = || cluster_id(&self.members[0]);
        until("one cluster ID", || first().is_some() && self.members.iter().all(|it| cluster_id(it) == first())).await;
        first().unwrap()
    }

    /// Returns whether `leader` lists server `at` as a voter, or `None` if it does not list it.
    fn suffrage(&self, leader: usize, at: usize) -> Option<bool> {
        let peers = self.members[leader].raft.configuration().1;
        peers.iter().find(|peer| peer.id == self.id(at)).map(|peer| peer.voter)
    }
}

#[tokio::test]
async fn the_cluster_id_survives_a_restart_and_a_restore() {
    let mut cluster = Cluster::with_key(3).await;
    let id = cluster.common_id().await;
    cluster.restore(cluster.leader(&[]).await).await;
    cluster.switch.isolated.lock().insert(cluster.id(1));
    cluster.restart(1, |_| {}).await;
    assert_eq!(cluster.common_id().await, id);
    assert_ne!(Cluster::with_key(3).await.common_id().await, id, "equal node IDs do not make equal cluster IDs");
}

#[tokio::test]
async fn concurrent_bootstraps_with_a_common_server_create_one_cluster() {
    let cluster = Cluster::unformed(4).await;
    let (left, right) = ([1, 2, 3].map(peer), [2, 3, 4].map(peer));
    let results = tokio::join!(cluster.members[0].raft.bootstrap(&left), cluster.members[3].raft.bootstrap(&right));
    assert!(results.0.is_ok() != results.1.is_ok(), "{results:?}");
}

#[tokio::test]
async fn an_interrupted_bootstrap_can_be_repeated_by_another_server() {
    let cluster = Cluster::unformed(3).await;
    // A fourth server admitted these and was lost before it stored the first entry.
    for member in &cluster.members {
        let Response::Empty { nonce } = send(member, None, Request::Probe).await else { panic!("it is empty") };
        let admit = Request::Admit { nonce, cluster: Some(Uuid::from_u128(77)), fence: Fence::default() };
        assert!(matches!(send(member, None, admit).await, Response::Admitted));
        assert_eq!(cluster_id(member), None);
    }
    cluster.members[1].raft.bootstrap(&[1, 2, 3].map(peer)).await.unwrap();
    assert_ne!(cluster.common_id().await, Uuid::from_u128(77));
}

#[tokio::test]
async fn requests_from_another_cluster_are_rejected() {
    let cluster = Cluster::with_key(3).await;
    let (member, id) = (&cluster.members[1], cluster.common_id().await);
    let other = Some(Uuid::from_u128(77));
    for sender in [other, None] {
        for request in [heartbeat(99), vote_request(99, log_id(98, 500)), Request::Probe] {
            assert!(matches!(send(member, sender, request).await, Response::Foreign { cluster } if cluster == id));
        }
    }
    let unstamped = member.raft.handle(heartbeat(99).encode()).await;
    assert!(matches!(Response::decode(unstamped), Ok(Response::Foreign { .. })));
    let stamp = codec::stamped(Stamp { server: Uuid::from_u128(9), cluster: other }, &[]);
    let header = [&codec::encode_vote(&vote(99, 9, true))[..], &stamp].concat();
    let response = member.raft.handle_snapshot(header.into(), tokio::io::empty()).await;
    assert!(matches!(Response::decode(response), Ok(Response::Foreign { .. })));
    let request = [&[0; restores::FETCH_REQUEST_LEN][..], &stamp].concat();
    assert_eq!(member.raft.lend_archive(request.into()).await.0[..], [restores::REJECTED]);
    assert!(member.raft.term() < 99);
}

#[tokio::test]
async fn an_empty_server_votes_only_after_its_admission_and_within_its_fence() {
    let mut cluster = Cluster::unformed(1).await;
    let id = Some(Uuid::from_u128(77));
    let fence = Fence { term: 5, last: Some(log_id(5, 40)) };
    assert!(matches!(send(&cluster.members[0], id, heartbeat(5)).await, Response::Empty { .. }));
    let response = send(&cluster.members[0], id, vote_request(6, log_id(5, 40))).await;
    let Response::Empty { nonce } = response else { panic!("{response:?}") };

    cluster.restart(0, wipe).await;
    let stale = send(&cluster.members[0], id, Request::Admit { nonce, cluster: id, fence }).await;
    assert!(matches!(stale, Response::Failed(_)), "it was meant for the previous disk");
    let Response::Empty { nonce } = send(&cluster.members[0], id, Request::Probe).await else { panic!("it is empty") };
    send(&cluster.members[0], id, Request::Admit { nonce, cluster: id, fence }).await;

    cluster.restart(0, |_| {}).await;
    let member = &cluster.members[0];
    let granted = |response| matches!(response, Response::Vote(vote) if vote.vote_granted);
    assert!(matches!(send(member, id, heartbeat(4)).await, Response::HigherVote(_)));
    assert!(!granted(send(member, id, vote_request(4, log_id(5, 40))).await));
    assert!(!granted(send(member, id, vote_request(6, log_id(5, 39))).await));
    assert!(granted(send(member, id, vote_request(6, log_id(5, 40))).await));
}

#[tokio::test]
async fn an_empty_server_follows_a_leader_of_an_older_version() {
    let cluster = Cluster::unformed(1).await;
    let raft = &cluster.members[0].raft;
    let response = raft.handle(vote_request(3, log_id(2, 40)).encode()).await;
    assert!(matches!(Response::decode(response), Ok(Response::Empty { .. })));
    assert!(matches!(Response::decode(raft.handle(heartbeat(3).encode()).await), Ok(Response::Appended)));
}

#[tokio::test]
async fn a_wiped_voter_returns_as_a_learner() {
    let mut cluster = Cluster::with_key(3).await;
    let (leader, id) = (cluster.leader(&[]).await, cluster.common_id().await);
    let wiped = (leader + 1) % 3;
    cluster.restart(wiped, wipe).await;
    cluster.wait_for_value_everywhere("a", "1").await;
    let leader = cluster.leader(&[]).await;
    assert_eq!((cluster.suffrage(leader, wiped), cluster.common_id().await), (Some(false), id));
    let Peer { id, address, .. } = peer(wiped as u128 + 1);
    cluster.members[leader].raft.add_peer(&id, &address, true).await.unwrap();
    assert_eq!(cluster.suffrage(leader, wiped), Some(true));
}

#[tokio::test]
async fn a_wiped_voter_does_not_elect_a_server_that_lacks_a_committed_write() {
    let mut cluster = Cluster::with_key(3).await;
    let leader = cluster.leader(&[]).await;
    let (lagging, wiped) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.switch.isolated.lock().insert(cluster.id(lagging));
    cluster.write(leader, "b", "2").await;
    cluster.switch.isolated.lock().insert(cluster.id(leader));
    cluster.restart(wiped, wipe).await;
    cluster.switch.isolated.lock().remove(&cluster.id(lagging));
    let candidate = &cluster.members[lagging].raft;
    until("a rejected vote request", || candidate.is_excluded(&cluster.id(wiped))).await;
    candidate.admit_without_leader().await.expect_err("the voter with the newest log is unreachable");
    assert!(!candidate.is_leader());
    cluster.switch.isolated.lock().clear();
    cluster.wait_for_value_everywhere("b", "2").await;
}

#[tokio::test]
async fn either_of_two_voters_recovers_from_an_empty_disk() {
    for wipe_leader in [false, true] {
        let mut cluster = Cluster::with_key(2).await;
        let leader = cluster.leader(&[]).await;
        cluster.restart(if wipe_leader { leader } else { 1 - leader }, wipe).await;
        cluster.wait_for_value_everywhere("a", "1").await;
        cluster.write(cluster.leader(&[]).await, "b", "2").await;
        cluster.wait_for_value_everywhere("b", "2").await;
    }
}

#[tokio::test]
async fn a_voter_restored_from_an_old_disk_image_catches_up() {
    for count in [2, 3] {
        let mut cluster = Cluster::with_key(count).await;
        let follower = (cluster.leader(&[]).await + 1) % count as usize;
        cluster.restart(follower, |dir| copy_dir(&dir.join("raft"), &dir.join("image"))).await;
        cluster.write(cluster.leader(&[]).await, "b", "2").await;
        cluster.wait_for_value_everywhere("b", "2").await;
        let roll_back = |dir: &Path| {
            wipe(dir);
            copy_dir(&dir.join("image"), &dir.join("raft"));
        };
        cluster.restart(follower, roll_back).await;
        cluster.wait_for_value_everywhere("b", "2").await;
    }
}

#[tokio::test]
async fn a_voter_that_bootstrapped_another_cluster_is_removed() {
    let mut cluster = Cluster::with_key(3).await;
    let leader = cluster.leader(&[]).await;
    let wiped = (leader + 1) % 3;
    cluster.switch.isolated.lock().insert(cluster.id(wiped));
    cluster.restart(wiped, wipe).await;
    let wiped_peer = peer(wiped as u128 + 1);
    cluster.members[wiped].raft.bootstrap(std::slice::from_ref(&wiped_peer)).await.unwrap();
    cluster.switch.isolated.lock().clear();
    until("its removal", || cluster.suffrage(leader, wiped).is_none()).await;
    assert_eq!(cluster.members[leader].raft.affiliation(&wiped_peer).await.unwrap(), Affiliation::Foreign);
    assert_eq!(value(&cluster.members[leader].store, "a").as_deref(), Some("1"));
    assert_eq!(value(&cluster.members[wiped].store, "a"), None);
}

#[tokio::test]
async fn two_empty_voters_of_three_join_only_after_recovery_with_peers_json() {
    let mut cluster = Cluster::with_key(3).await;
    let id = cluster.common_id().await;
    cluster.switch.isolated.lock().extend([cluster.id(1), cluster.id(2)]);
    cluster.restart(1, wipe).await;
    cluster.restart(2, wipe).await;
    cluster.switch.isolated.lock().clear();
    let survivor = cluster.members[0].raft.clone();
    until("the loss of quorum", || survivor.is_excluded(&cluster.id(1)) && survivor.leader().is_none()).await;
    assert!(!survivor.admit_without_leader().await.unwrap());
    drop(survivor);
    let peers = [1, 2, 3].map(peer).map(|peer| serde_json::json!({"id": peer.id, "address": peer.address}));
    let peers = serde_json::to_vec(&peers).unwrap();
    cluster.restart(0, |dir| std::fs::write(dir.join("raft/peers.json"), peers).unwrap()).await;
    cluster.wait_for_value_everywhere("a", "1").await;
    assert_eq!(cluster.common_id().await, id);
}

#[tokio::test]
async fn a_cluster_from_before_cluster_ids_gets_one() {
    let mut cluster = Cluster::with_key(3).await;
    let before = cluster.common_id().await;
    cluster.switch.isolated.lock().extend((0..3).map(|at| cluster.id(at)));
    for at in 0..3 {
        cluster.members[at].raft.0.log.save_identity(Identity::default()).await.unwrap();
        cluster.restart(at, |_| {}).await;
        assert_eq!(cluster_id(&cluster.members[at]), None);
    }
    cluster.switch.isolated.lock().clear();
    assert_ne!(cluster.common_id().await, before);
    assert!(!cluster.members[0].raft.has_cluster_id_since_bootstrap());
    cluster.wait_for_value_everywhere("a", "1").await;
}

#[tokio::test]
async fn snapshots_without_a_log_prevent_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let (raft, _) = single_server(Some(dir.path())).await;
    raft.propose(set("a", "1")).await.unwrap();
    raft.save_snapshot().await.unwrap();
    raft.shutdown().await;
    remove_dir(&dir.path().join("raft/log"));
    let error = Raft::start(config(1, Some(dir.path())), Arc::new(Store::new())).await.err().expect("no start");
    assert!(error.to_string().contains("has lost its vote"), "{error}");
}

#[tokio::test]
async fn a_voter_that_is_wiped_during_a_promotion_is_admitted_again() {
    let mut cluster = Cluster::with_key(3).await;
    let leader = cluster.leader(&[]).await;
    let (learner, voter) = ((leader + 1) % 3, (leader + 2) % 3);
    let raft = cluster.members[leader].raft.clone();
    let Peer { id, address, .. } = peer(learner as u128 + 1);
    raft.remove_peer(&id).await.unwrap();
    raft.add_peer(&id, &address, false).await.unwrap();
    cluster.write(leader, "b", "2").await;
    // Without this voter the old set of two has no majority, so the promotion stays unfinished.
    cluster.switch.isolated.lock().insert(cluster.id(voter));
    let promotion = tokio::spawn(async move { raft.add_peer(&id, &address, true).await });
    until("a joint configuration", || cluster.suffrage(leader, learner) == Some(true)).await;
    let (raft, wiped) = (&cluster.members[leader].raft, cluster.id(voter));
    assert!(!raft.is_full_voter(&cluster.id(learner)) && !raft.is_quorum(|id| id != wiped));
    promotion.abort();
    cluster.restart(voter, wipe).await;
    cluster.switch.isolated.lock().clear();
    cluster.wait_for_value_everywhere("b", "2").await;
}

#[tokio::test]
async fn a_voter_that_the_quorum_needs_is_not_removed() {
    let cluster = Cluster::with_key(3).await;
    let leader = cluster.leader(&[]).await;
    let (failed, needed) = (cluster.id((leader + 1) % 3), cluster.id((leader + 2) % 3));
    let raft = &cluster.members[leader].raft;
    cluster.switch.isolated.lock().insert(failed.clone());
    until("a silent follower", || !raft.responded_recently(&failed)).await;
    let error = raft.remove_peer(&needed).await.unwrap_err();
    assert!(error.message.contains("to keep a quorum"), "{error}");
    raft.remove_peer(&failed).await.unwrap();
}
