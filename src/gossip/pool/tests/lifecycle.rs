//! Tests for leaving, failure, force-leave and name conflicts.

use super::*;
use crate::{AdmissionError, MergeCheck, PoolState};

#[tokio::test]
async fn graceful_leave_marks_member_left() {
    let [a, b, c] = cluster("127.61.1.1", |config| config).await;
    let mut events = a.subscribe();
    b.leave().await.unwrap();
    assert_eq!(b.state(), PoolState::Left);
    assert_eq!(b.local().status, MemberStatus::Left);
    for pool in [&a, &c] {
        until_status(pool, "b", MemberStatus::Left).await;
    }
    let left = event(&mut events, |event| match event {
        Event::Leave(members) => Some(members[0].name.clone()),
        _ => None,
    });
    assert_eq!(left.await, "b");
    assert_eq!(b.leave().await, Ok(()));
    let error = b.join(&[a.address().to_string()]).await.unwrap_err();
    assert_eq!(error.message, "Serf can't Join after Leave or Shutdown");
    shutdown(&[a, b, c]).await;
}

#[tokio::test]
async fn unresponsive_member_fails_and_can_rejoin() {
    let [a, b, c] = cluster("127.61.2.1", |config| config).await;
    let address = c.address();
    c.shutdown().await;
    for pool in [&a, &b] {
        until_status(pool, "c", MemberStatus::Failed).await;
    }
    assert_eq!((a.stats()["failed"].as_str(), a.alive_count()), ("1", 2));
    let c = start(PoolConfig { bind: address, ..config("c", "127.61.2.1") }).await;
    assert_eq!(join(&c, &a).await, Ok(1));
    for pool in [&a, &b] {
        until_status(pool, "c", MemberStatus::Alive).await;
    }
    shutdown(&[a, b, c]).await;
}

#[tokio::test]
async fn failed_member_can_be_force_left() {
    let [a, b, c, d] = cluster("127.61.3.1", |config| config).await;
    shutdown(&[c, d]).await;
    for pool in [&a, &b] {
        until_status(pool, "c", MemberStatus::Failed).await;
        until_status(pool, "d", MemberStatus::Failed).await;
    }
    a.force_leave("c", false).await.unwrap();
    a.force_leave("d", true).await.unwrap();
    for pool in [&a, &b] {
        until_status(pool, "c", MemberStatus::Left).await;
        until(pool, "d reaped", |members| members.iter().all(|member| member.name != "d")).await;
    }
    shutdown(&[a, b]).await;
}

#[tokio::test]
async fn single_node_pool_leaves_immediately() {
    let pool = start(config("a", "127.61.4.1")).await;
    timeout(Duration::from_secs(2), pool.leave()).await.expect("there are no peers to wait for").unwrap();
    pool.shutdown().await;
    assert_eq!(pool.state(), PoolState::Shutdown);
    assert_eq!(pool.leave().await.unwrap_err().message, "Leave called after Shutdown");
    assert_eq!(pool.user_event("x", Vec::new().into(), false).await.unwrap_err().message, "gossip pool is shut down");
    let rebound = tokio::net::UdpSocket::bind(pool.address()).await;
    assert!(rebound.is_ok(), "the sockets are closed");
}

#[tokio::test]
async fn merge_check_rejects_in_both_directions() {
    let merge_check: MergeCheck = Arc::new(|members| {
        let foreign = members.iter().find(|member| member.name.starts_with("foreign"));
        foreign.map_or(Ok(()), |member| {
            Err(AdmissionError::WrongDatacenter { member: member.name.clone(), datacenter: "dc2".into() })
        })
    });
    let a = start(PoolConfig { merge_check: Some(merge_check.clone()), ..config("a", "127.61.5.1") }).await;
    let foreign = start(config("foreign", "127.61.5.2")).await;
    let rejected = join(&a, &foreign).await.unwrap_err();
    assert!(rejected.ends_with("Member 'foreign' part of wrong datacenter 'dc2'\n\n"), "{rejected}");
    // The foreign node's join succeeds, but it is not admitted.
    join(&foreign, &a).await.unwrap();
    let b = start(PoolConfig { merge_check: Some(merge_check), ..config("b", "127.61.5.3") }).await;
    join(&b, &a).await.unwrap();
    until_status(&a, "b", MemberStatus::Alive).await;
    assert!(a.member("foreign").is_none() && b.member("foreign").is_none());
    shutdown(&[a, b, foreign]).await;
}

#[tokio::test]
async fn members_outside_the_allowed_networks_are_ignored() {
    let allowed = vec!["127.61.6.0/24".parse().unwrap()];
    let a = start(PoolConfig { allowed_cidrs: allowed, ..config("a", "127.61.6.1") }).await;
    let b = start(config("b", "127.61.6.2")).await;
    let outside = start(config("outside", "127.61.7.1")).await;
    // The result of the outsider's join does not matter.
    let _ = join(&outside, &a).await;
    join(&b, &a).await.unwrap();
    until_status(&a, "b", MemberStatus::Alive).await;
    assert!(a.member("outside").is_none());
    shutdown(&[a, b, outside]).await;
}

#[tokio::test]
async fn new_member_loses_name_conflict() {
    let [a, b, c] = cluster("127.61.8.1", |config| config).await;
    let impostor = start(PoolConfig { resolve_conflicts: true, ..config("b", "127.61.8.2") }).await;
    // The pool already has a member b. The result of the join does not matter.
    let _ = join(&impostor, &a).await;
    let mut state = impostor.watch_state();
    let lost = timeout(TEST_TIMEOUT, state.wait_for(|state| *state == PoolState::Shutdown)).await;
    assert!(lost.is_ok(), "the impostor still runs");
    assert_eq!(a.member("b").unwrap().socket(), b.address());
    shutdown(&[a, b, c]).await;
}

#[tokio::test]
async fn member_with_new_address_is_recognized_by_id() {
    let tags = crate::Tags::from([("id".to_owned(), "dc453a6b".to_owned())]);
    let named =
        |config: PoolConfig| if config.name == "b" { PoolConfig { tags: tags.clone(), ..config } } else { config };
    let [a, b] = cluster("127.61.9.1", named).await;
    b.shutdown().await;
    until_status(&a, "b", MemberStatus::Failed).await;
    let b = start(PoolConfig { tags, ..config("b", "127.61.9.2") }).await;
    join(&b, &a).await.unwrap();
    until_status(&a, "b", MemberStatus::Alive).await;
    assert_eq!(a.member("b").unwrap().socket(), b.address());
    shutdown(&[a, b]).await;
}

/// Returns the settings for a member with the given node ID.
fn config_with_id(name: &str, ip: &str, id: &str) -> PoolConfig {
    PoolConfig { tags: crate::Tags::from([("id".to_owned(), id.to_owned())]), ..config(name, ip) }
}

#[tokio::test]
async fn replacement_is_accepted_when_old_address_refuses_connections() {
    // Probe so rarely that no member is declared failed during the test.
    let without_probes = |config: PoolConfig| PoolConfig {
        timing: Timing { probe_interval: Duration::from_secs(3600), ..config.timing.clone() },
        ..config
    };
    let a = start(without_probes(config_with_id("a", "127.61.10.1", "1"))).await;
    let c = start(without_probes(config_with_id("c", "127.61.10.3", "3"))).await;
    let old = start(without_probes(config_with_id("b", "127.61.10.2", "2"))).await;
    for pool in [&c, &old] {
        join(pool, &a).await.unwrap();
    }
    until_status(&c, "b", MemberStatus::Alive).await;
    old.shutdown().await;
    let new = start(without_probes(config_with_id("b", "127.61.10.4", "4"))).await;
    // The join may fail if its response still lists the old address.
    let _ = join(&new, &a).await;
    for pool in [&a, &c] {
        until(pool, "b at its new address", |members| {
            members.iter().any(|member| member.name == "b" && member.is_alive() && member.socket() == new.address())
        })
        .await;
    }
    shutdown(&[a, c, new]).await;
}

#[tokio::test]
async fn duplicate_node_id_is_rejected_without_blocking_others() {
    let a = start(config_with_id("a", "127.61.11.1", "1")).await;
    let b = start(config_with_id("b", "127.61.11.2", "2")).await;
    join(&b, &a).await.unwrap();
    let copy = start(config_with_id("copy", "127.61.11.3", "2")).await;
    let rejected = join(&copy, &a).await.unwrap_err();
    assert!(rejected.contains("Member 'b' has conflicting node ID '2' with this agent's ID"), "{rejected}");
    let newcomer = start(config_with_id("newcomer", "127.61.11.4", "4")).await;
    join(&newcomer, &a).await.unwrap();
    until_status(&a, "newcomer", MemberStatus::Alive).await;
    assert!(a.member("copy").is_none() && a.member("b").unwrap().is_alive());
    // Once the original has failed, the same ID under a new name counts as a rename.
    b.shutdown().await;
    until_status(&a, "b", MemberStatus::Failed).await;
    join(&copy, &a).await.unwrap();
    until_status(&a, "copy", MemberStatus::Alive).await;
    shutdown(&[a, copy, newcomer]).await;
}
