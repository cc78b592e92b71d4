//! Tests for cluster IDs: admission, clients changing clusters, and conflict reports.

use super::*;

const OLD: &str = "aaaaaaaa-0000-0000-0000-000000000000";
const NEW: &str = "bbbbbbbb-0000-0000-0000-000000000000";

fn agent(role: &str) -> Serf {
    let tags = Tags::from([("role".into(), role.into()), ("dc".into(), "dc1".into())]);
    single_node(Settings { tags, ..settings("own") })
}

fn member(role: &str, name: &str, port: u16, id: &str) -> Node {
    node(name, port, &[("role", role), ("dc", "dc1"), ("cluster_id", id)])
}

fn announced_tag(serf: &Serf, tag: &str) -> Option<String> {
    tags::decode(&serf.meta()).remove(tag)
}

fn review(serf: &mut Serf, nodes: &[Node]) -> bool {
    serf.review(Duration::ZERO, &mut nodes.iter().cloned()).is_ok()
}

#[test]
fn server_admits_only_its_cluster_and_members_without_an_id() {
    let mut serf = agent("consul");
    assert!(serf.admit(&member("consul", "s", 1, NEW)).is_ok(), "it has no Raft state yet");
    serf.set_cluster_id(OLD);
    for (role, id, admitted) in
        [("consul", OLD, true), ("consul", "", true), ("node", "", true), ("consul", NEW, false), ("node", NEW, false)]
    {
        assert_eq!(serf.admit(&member(role, "other", 1, id)).is_ok(), admitted, "{role} {id}");
    }
    assert!(serf.admit(&node("wan", 1, &[("role", "consul"), ("dc", "dc2"), ("cluster_id", NEW)])).is_ok());
    assert!(review(&mut serf, &[member("node", "c", 1, NEW)]), "a client whose servers are gone");
    assert!(!review(&mut serf, &[member("node", "c", 1, ""), member("consul", "s", 2, NEW)]));
}

#[test]
fn client_follows_another_cluster_only_when_its_servers_are_gone() {
    let mut serf = agent("node");
    let (old, new) = (member("consul", "s1", 1, OLD), member("consul", "s2", 2, NEW));
    assert!(!review(&mut serf, &[old.clone(), new.clone()]), "a bridged pool");
    serf.joined(Duration::ZERO, &old);
    assert_eq!(announced_tag(&serf, "cluster_id").as_deref(), Some(OLD));
    assert!(serf.admit(&new).is_err());
    serf.left(SECOND, &Node { state: State::Dead, ..old.clone() });
    assert!(serf.admit(&new).is_ok());
    serf.joined(SECOND, &new);
    assert_eq!(announced_tag(&serf, "cluster_id").as_deref(), Some(NEW));
    assert_eq!(announced_tag(&serf, "cluster_conflict"), None);
    assert!(serf.admit(&old).is_err());
}

#[test]
fn conflict_is_announced_until_it_expires() {
    let mut serf = agent("consul");
    serf.set_cluster_id(OLD);
    assert!(!serf.rejected(Duration::ZERO, &member("consul", "s", 2, NEW), None));
    serf.set_tags(Tags::new()).unwrap();
    serf.tick(SECOND * 200);
    assert_eq!(announced_tag(&serf, "cluster_conflict"), Some(format!("{NEW} 127.0.0.1:2")));
    serf.tick(SECOND * 300);
    assert_eq!(announced_tag(&serf, "cluster_conflict"), None);
    assert_eq!(announced_tag(&serf, "cluster_id").as_deref(), Some(OLD));
}

#[test]
fn rebuilt_server_is_suspected_on_a_rumor_and_evicted_on_its_ack() {
    let mut serf = agent("node");
    let (before, after) = (member("consul", "s1", 1, OLD), member("consul", "s1", 1, NEW));
    serf.joined(Duration::ZERO, &before);
    assert!(review(&mut serf, std::slice::from_ref(&after)));
    assert!(serf.rejected(Duration::ZERO, &after, Some(&before)));
    assert_eq!(announced_tag(&serf, "cluster_conflict"), None);
    for (id, evicted) in [(OLD, false), (NEW, true)] {
        let mut server = agent("consul");
        server.set_cluster_id(id);
        serf.ping_done(SECOND, &before, Duration::from_millis(1), &server.ack_payload());
        let outputs = drain_outputs(&mut serf);
        assert!(outputs.contains(&"position s1".to_owned()), "the coordinate is still read: {outputs:?}");
        assert_eq!(outputs.contains(&"evict s1".to_owned()), evicted);
    }
    assert!(serf.supersedes(&before, &after));
}

#[test]
fn server_evicts_foreign_servers_when_it_learns_its_id() {
    let mut serf = agent("consul");
    serf.joined(Duration::ZERO, &member("consul", "s1", 1, OLD));
    assert_eq!(announced_tag(&serf, "cluster_id"), None, "only Raft gives a server its ID");
    serf.set_cluster_id(NEW);
    assert!(drain_outputs(&mut serf).contains(&"evict s1".to_owned()));
}
