//! Members and intents (`spec/gossip.md` 4.3).

use super::super::message::{JoinIntent, LeaveIntent};
use super::*;
use crate::AdmissionError;

fn leave(serf: &mut Serf, ltime: u64, name: &str) {
    deliver(serf, SECOND, MessageKind::Leave, &LeaveIntent { ltime, node: name.into(), prune: false });
}

fn join(serf: &mut Serf, ltime: u64, name: &str) {
    deliver(serf, SECOND, MessageKind::Join, &JoinIntent { ltime, node: name.into() });
}

#[test]
fn member_with_leave_intent_is_left_and_otherwise_failed() {
    let mut serf = with_members(&["a", "b", "c"]);
    leave(&mut serf, 5, "a");
    assert_eq!(status(&serf, "a"), MemberStatus::Leaving);
    serf.left(SECOND, &node("a", 8000, &[]));
    serf.left(SECOND, &node("b", 8001, &[]));
    serf.left(SECOND, &node("b", 8001, &[]));
    // The leave intent was lost, but the node's own dead message arrived.
    serf.left(SECOND, &Node { state: State::Left, ..node("c", 8002, &[]) });
    let statuses = ["a", "b", "c"].map(|name| status(&serf, name));
    assert_eq!(statuses, [MemberStatus::Left, MemberStatus::Failed, MemberStatus::Left]);
    assert_eq!(drain_outputs(&mut serf), ["leave a", "failed b", "leave c"]);
    assert_eq!(broadcast_kinds(&mut serf), [MessageKind::Leave as u8]);
    assert_eq!(serf.clocks().member, 6);
}

#[test]
fn a_member_that_comes_back_is_alive_with_its_new_tags() {
    let mut serf = with_members(&["a"]);
    serf.left(SECOND, &node("a", 8000, &[]));
    serf.joined(2 * SECOND, &node("a", 9000, &[("role", "db")]));
    serf.updated(3 * SECOND, &node("a", 9000, &[("role", "web")]));
    let member = serf.member("a").unwrap();
    assert_eq!((member.status, member.port, member.tag("role")), (MemberStatus::Alive, 9000, "web"));
    assert_eq!(drain_outputs(&mut serf), ["failed a", "join a", "update a"]);
}

#[test]
fn intents_older_than_the_known_status_are_ignored() {
    let mut serf = with_members(&["a"]);
    for (ltime, is_join, expected, rebroadcasts) in [
        (5, false, MemberStatus::Leaving, 1),
        (5, true, MemberStatus::Leaving, 0),
        (6, true, MemberStatus::Alive, 1),
        (6, false, MemberStatus::Alive, 0),
        (4, false, MemberStatus::Alive, 0),
    ] {
        let queued = serf.queue_lengths()[0];
        if is_join {
            join(&mut serf, ltime, "a")
        } else {
            leave(&mut serf, ltime, "a")
        }
        assert_eq!((status(&serf, "a"), serf.queue_lengths()[0] - queued), (expected, rebroadcasts), "{ltime}");
    }
}

#[test]
fn latest_intent_of_unknown_node_is_buffered_for_five_minutes() {
    let mut serf = with_members(&[]);
    join(&mut serf, 3, "a");
    leave(&mut serf, 7, "a");
    join(&mut serf, 5, "a");
    assert_eq!(serf.queue_lengths()[0], 2);
    serf.joined(SECOND, &node("a", 8000, &[]));
    assert_eq!(status(&serf, "a"), MemberStatus::Leaving);
    join(&mut serf, 7, "a");
    assert_eq!(status(&serf, "a"), MemberStatus::Leaving, "the intent's time stays with the member");

    leave(&mut serf, 9, "b");
    serf.reap(SECOND + 300 * SECOND);
    serf.reap(2 * SECOND + 300 * SECOND);
    serf.joined(SECOND, &node("b", 8001, &[]));
    assert_eq!(status(&serf, "b"), MemberStatus::Alive);
}

#[test]
fn buffered_intents_are_bounded() {
    let mut serf = with_members(&[]);
    for number in 0..40_000 {
        leave(&mut serf, 3, &format!("unknown-{number}"));
    }
    assert!(serf.intents.len() < 20_000);
}

#[test]
fn leave_intent_for_local_node_is_refuted_unless_leaving() {
    let mut serf = with_members(&["a"]);
    leave(&mut serf, 5, "own");
    assert_eq!(status(&serf, "own"), MemberStatus::Alive);
    assert_eq!(broadcast_kinds(&mut serf), [MessageKind::Join as u8]);
    join(&mut serf, 6, "own");
    assert_eq!(serf.clocks().member, 7, "the refutation used time 6, which is known now");

    let ticket = serf.begin_leave(SECOND);
    assert!(ticket.is_some());
    assert_eq!(status(&serf, "own"), MemberStatus::Leaving);
    serf.left(SECOND, &node("own", 7946, &[]));
    assert_eq!(drain_outputs(&mut serf), ["leave own"]);
}

#[test]
fn leaving_alone_needs_no_broadcast() {
    let mut serf = with_members(&[]);
    assert_eq!(serf.begin_leave(SECOND), None);
    assert_eq!(status(&serf, "own"), MemberStatus::Leaving);
}

#[test]
fn a_ticket_is_done_when_the_intent_was_sent_often_enough() {
    let mut serf = with_members(&["a"]);
    serf.begin_leave(SECOND).unwrap();
    // Three nodes at most: 4 * ceil(log10(3)) = 4 times.
    for round in 0..4 {
        assert_eq!(drain_outputs(&mut serf), Vec::<String>::new(), "round {round}");
        assert_eq!(broadcast_kinds(&mut serf), [MessageKind::Leave as u8]);
    }
    assert_eq!(drain_outputs(&mut serf), ["sent"]);
    assert!(broadcast_kinds(&mut serf).is_empty());
}

#[test]
fn force_leave_marks_failed_member_left() {
    let mut serf = with_members(&["a", "b"]);
    serf.left(SECOND, &node("a", 8000, &[]));
    assert!(serf.force_leave(SECOND, "a".into(), false).is_some());
    assert_eq!(status(&serf, "a"), MemberStatus::Left);
    serf.force_leave(SECOND, "a".into(), true);
    assert_eq!(status(&serf, "a"), MemberStatus::None);
    assert_eq!(drain_outputs(&mut serf), ["failed a", "leave a", "reap a"]);
}

#[test]
fn pruning_a_live_member_waits_for_its_leave() {
    let mut serf = with_members(&["a", "b"]);
    serf.force_leave(SECOND, "a".into(), true);
    serf.force_leave(SECOND, "b".into(), true);
    assert_eq!(status(&serf, "a"), MemberStatus::Leaving);
    serf.left(2 * SECOND, &node("a", 8000, &[]));
    assert_eq!(serf.next_tick(), 9 * SECOND);
    // b refutes the leave, so it must not be reaped.
    join(&mut serf, 50, "b");
    serf.tick(9 * SECOND);
    assert_eq!((status(&serf, "a"), status(&serf, "b")), (MemberStatus::None, MemberStatus::Alive));
    assert_eq!(drain_outputs(&mut serf), ["leave a", "reap a"]);
}

#[test]
fn members_are_reaped_after_default_or_advertised_timeout() {
    let mut serf = with_members(&["failed", "left"]);
    serf.joined(SECOND, &node("hasty", 8100, &[("rc_tm", "90s")]));
    leave(&mut serf, 5, "left");
    for name in ["failed", "left"] {
        serf.left(SECOND, &node(name, 8000, &[]));
    }
    serf.left(SECOND, &node("hasty", 8100, &[]));
    drain_outputs(&mut serf);
    for (seconds, expected) in [
        (91, vec![]),
        (92, vec!["reap hasty"]),
        (24 * 3600 + 2, vec!["reap left"]),
        (72 * 3600 + 2, vec!["reap failed"]),
    ] {
        serf.reap(Duration::from_secs(seconds));
        assert_eq!(drain_outputs(&mut serf), expected, "after {seconds} s");
    }
    serf.reap(Duration::from_secs(1_000_000));
    assert_eq!(status(&serf, "own"), MemberStatus::Alive);
}

#[test]
fn reconnect_rate_grows_with_share_of_failed_members() {
    let mut serf = with_members(&["a", "b", "c", "d"]);
    serf.left(SECOND, &node("a", 8000, &[]));
    drain_outputs(&mut serf);
    let mut tries = 0;
    for round in 1..=100 {
        serf.tick(round * 30 * SECOND);
        let outputs = drain_outputs(&mut serf);
        assert!(outputs.iter().all(|output| output == "reconnect a/127.0.0.1:8000"), "{outputs:?}");
        tries += outputs.len();
    }
    // With one failed and four alive, each round has a 25% chance.
    assert!((10..=45).contains(&tries), "{tries} tries");
    for name in ["b", "c", "d"] {
        serf.left(SECOND, &node(name, 8001, &[]));
    }
    drain_outputs(&mut serf);
    serf.tick(101 * 30 * SECOND);
    assert_eq!(drain_outputs(&mut serf).len(), 1, "more failed than alive: every round");
}

#[test]
fn merge_check_rejects_members() {
    let check: MergeCheck = Arc::new(|members| {
        let wrong = members.iter().find(|member| member.tag("dc") == "dc2" && member.status != MemberStatus::Left);
        wrong.map_or(Ok(()), |member| {
            Err(AdmissionError::WrongDatacenter { member: member.name.clone(), datacenter: "dc2".into() })
        })
    });
    let serf = single_node(Settings { merge_check: Some(check), ..settings("own") });
    let (local_dc, other_dc) = (node("a", 1, &[("dc", "dc1")]), node("b", 2, &[("dc", "dc2")]));
    let rejected = Err(AdmissionError::WrongDatacenter { member: "b".into(), datacenter: "dc2".into() });
    assert_eq!((serf.admit(&local_dc), serf.admit(&other_dc)), (Ok(()), rejected.clone()));
    assert_eq!(serf.admit_merge(&[local_dc.clone(), other_dc.clone()]), rejected);
    let gone = Node { state: State::Left, ..other_dc };
    assert_eq!(serf.admit_merge(&[local_dc, gone]), Ok(()));
}

#[test]
fn long_queues_are_pruned() {
    let mut serf = single_node(Settings { min_queue_depth: 10, ..settings("own") });
    for number in 0..50 {
        leave(&mut serf, 3, &format!("unknown-{number}"));
    }
    serf.tick(30 * SECOND);
    assert_eq!(serf.queue_lengths(), [10, 0, 0]);
}

#[test]
fn node_identity_is_independent_of_address() {
    let serf = with_members(&[]);
    for (known, claimed, same) in [
        (&[("id", "1")][..], &[("id", "1"), ("role", "db")][..], true),
        (&[("id", "1")], &[("id", "2")], false),
        (&[("id", "")], &[("id", "")], false),
        (&[], &[], false),
        (&[("id", "1")], &[], false),
    ] {
        assert_eq!(serf.same_identity(&node("a", 1, known), &node("a", 2, claimed)), same, "{known:?} {claimed:?}");
    }
}

#[test]
fn an_id_belongs_to_one_living_member() {
    let own = [("id", "0"), ("dc", "dc1")];
    let tags = own.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let mut serf = single_node(Settings { tags, ..settings("own") });
    serf.joined(SECOND, &node("own", 1, &own));
    serf.joined(SECOND, &node("a", 2, &[("id", "1"), ("dc", "dc1")]));
    let member = |name: &str, port: u16, id: &str| node(name, port, &[("id", id), ("dc", "dc1")]);
    let gone = |state| Node { state, ..member("b", 3, "0") };
    for (case, nodes, conflict) in [
        ("a newcomer with an id of its own", vec![member("b", 3, "2")], None),
        (
            "a copy of this node",
            vec![member("b", 3, "0")],
            Some("'b' has conflicting node ID '0' with this agent's ID"),
        ),
        ("a copy of a member", vec![member("b", 3, "1")], Some("'b' has conflicting node ID '1' with member 'a'")),
        ("the member itself", vec![member("A", 3, "1")], None),
        ("a member that was renamed where it is", vec![member("b", 2, "1")], None),
        ("this node under its former name", vec![member("b", 1, "0")], None),
        ("copies that are gone", vec![gone(State::Left), gone(State::Dead)], None),
        ("two others with one id", vec![member("b", 3, "2"), member("c", 4, "2"), member("d", 5, "3")], None),
        ("an id of another datacenter", vec![node("b", 3, &[("id", "1"), ("dc", "dc2")])], None),
        ("no ids", vec![node("b", 3, &[("id", "")]), node("c", 4, &[])], None),
    ] {
        let rejected = serf.admit_merge(&nodes).err().map(|error| error.to_string());
        match conflict {
            Some(conflict) => {
                assert!(rejected.as_ref().is_some_and(|text| text.contains(conflict)), "{case}: {rejected:?}")
            }
            None => assert_eq!(rejected, None, "{case}"),
        }
    }
}
