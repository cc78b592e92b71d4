//! Simulated pools: properties that must hold under loss, delay, partitions and crashes.

use super::pool::{LogEvent, Pool, index_of, lan, name_of};
use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a LAN configuration without TCP fallback pings, so that packet loss has an effect.
fn packets_only(name: String, address: SocketAddr) -> Config {
    let timing = Timing { push_pull_interval: Duration::from_secs(10), ..Timing::lan() };
    Config { timing, stream_pings: false, ..lan(name, address) }
}

fn deaths(pool: &Pool) -> usize {
    pool.members.iter().map(|member| member.witness.gone.len()).sum()
}

#[test]
fn no_false_failures_without_loss() {
    for (n, seed) in [(2, 1), (3, 2), (10, 3), (60, 4)] {
        let mut pool = Pool::converged(n, seed, lan);
        pool.run(120 * SECOND);
        assert_eq!(deaths(&pool), 0, "{n} members");
        assert_eq!(pool.log_events, [], "{n} members");
        assert!(pool.is_converged());
        assert!(pool.members.iter().all(|member| member.swim.health_score() == 0));
    }
}

#[test]
fn nodes_converge_after_joining_one_seed() {
    for (n, loss) in [(5, 0.0), (50, 0.0), (50, 0.05), (30, 0.20)] {
        let mut pool = Pool::unjoined(n, 5, lan);
        pool.loss = loss;
        for source in 1..n as u32 {
            pool.join(source, 0);
        }
        let limit = if loss > 0.1 { 120 } else { 30 };
        let done = pool
            .until(limit * SECOND, ms(100), |pool| pool.members.iter().all(|member| member.swim.member_count() == n));
        assert!(done, "{n} members at loss {loss}");
    }
}

#[test]
fn crashed_member_is_declared_dead_everywhere_in_time() {
    // Allow for a probe round, the maximum suspicion timeout and dissemination.
    for (n, loss, seed) in [(3, 0.0, 1), (10, 0.0, 2), (10, 0.05, 3), (100, 0.0, 4), (100, 0.05, 5)] {
        let mut pool = Pool::converged(n, seed, lan);
        pool.loss = loss;
        pool.run(10 * SECOND);
        pool.members[1].up = false;
        let min = suspicion_timeout(4, n, SECOND);
        let start = pool.now;
        assert!(pool.until(start + 7 * min + 30 * SECOND, ms(50), |pool| {
            pool.members
                .iter()
                .filter(|member| member.up)
                .all(|member| member.swim.node(&name_of(1)).is_none_or(|node| node.state == State::Dead))
        }));
        let first = pool
            .members
            .iter()
            .flat_map(|member| &member.witness.gone)
            .filter(|(_, target)| *target == 1)
            .map(|(time, _)| *time)
            .min();
        assert!(first.expect("a member detected it") - start >= min, "{n} members: not before the shortest suspicion");
        assert!(
            pool.log_events.iter().any(|(_, _, event, target)| *event == LogEvent::Suspects && *target == name_of(1))
        );
    }
}

#[test]
fn live_members_refute_suspicions_caused_by_loss() {
    let mut pool = Pool::converged(40, 6, packets_only);
    pool.loss = 0.2;
    pool.run(120 * SECOND);
    let suspicions = pool.log_events.iter().filter(|(_, _, event, _)| *event == LogEvent::Suspects).count();
    assert!(suspicions > 20, "a fifth of the packets lost must be felt: {suspicions}");
    let refuted = pool.members.iter().filter(|member| member.swim.local().incarnation > 1).count();
    assert!(refuted > 5, "{refuted} members refuted");
    pool.loss = 0.0;
    assert!(pool.until(pool.now + 120 * SECOND, SECOND, Pool::is_converged));
}

#[test]
fn partitioned_pool_converges_after_rejoin() {
    for (n, seed) in [(8, 7), (30, 8)] {
        let mut pool = Pool::converged(n, seed, packets_only);
        pool.run(5 * SECOND);
        for member in pool.members.iter_mut().take(n / 3) {
            member.side = 1;
        }
        let parted = pool.now;
        let each_alone = |pool: &Pool| {
            pool.members
                .iter()
                .enumerate()
                .all(|(index, member)| member.swim.live_count() == if index < n / 3 { n / 3 } else { n - n / 3 })
        };
        assert!(pool.until(parted + 120 * SECOND, SECOND, each_alone), "{n} members parted");
        for member in &mut pool.members {
            member.side = 0;
        }
        // Dead members only receive gossip for 30 s. After that a new join is needed, which `serf`
        // attempts every 30 s.
        pool.join(0, n as u32 - 1);
        let healed = pool.now;
        assert!(pool.until(healed + 60 * SECOND, SECOND, Pool::is_converged), "{n} members healed");
    }
}

#[test]
fn a_short_partition_heals_by_itself() {
    let mut pool = Pool::converged(20, 9, lan);
    pool.run(5 * SECOND);
    for member in pool.members.iter_mut().take(5) {
        member.side = 1;
    }
    pool.run(pool.now + 4 * SECOND);
    for member in &mut pool.members {
        member.side = 0;
    }
    assert!(pool.until(pool.now + 60 * SECOND, SECOND, Pool::is_converged));
}

#[test]
fn false_dead_state_on_one_member_is_corrected() {
    fn without_full_exchanges(name: String, address: SocketAddr) -> Config {
        let mut config = packets_only(name, address);
        config.timing.push_pull_interval = Duration::ZERO;
        config
    }
    // The other members may know a newer incarnation of the accused than the accuser does.
    for (broadcast, newest) in [(true, 9), (false, 1), (false, 9)] {
        let mut pool = Pool::converged(6, 12, without_full_exchanges);
        pool.run(5 * SECOND);
        let accused = pool.members[5].swim.local().name.clone();
        for member in &mut pool.members[1..] {
            member.swim.members.change(&accused, |node| node.incarnation = newest);
        }
        pool.members[5].swim.incarnation = newest;
        let (now, accuser) = (pool.now, &mut pool.members[0].swim);
        let from = accuser.name.clone();
        accuser.dead(
            now,
            &wire::Dead { incarnation: 1, node: &accused, from: &from },
            &mut RecordingDelegate::default(),
        );
        if !broadcast {
            accuser.broadcasts.prune(0, 0);
        }
        assert!(!pool.is_converged());
        assert!(pool.until(pool.now + 20 * SECOND, SECOND / 10, Pool::is_converged), "{broadcast} {newest}");
    }
}

#[test]
fn incarnations_never_decrease() {
    let mut pool = Pool::converged(15, 10, packets_only);
    pool.loss = 0.3;
    let mut seen = vec![vec![0; 15]; 15];
    for _ in 0..120 {
        pool.run(pool.now + SECOND);
        for (member, seen) in pool.members.iter().zip(&mut seen) {
            for node in member.swim.members() {
                let last = &mut seen[index_of(node.address) as usize];
                assert!(node.incarnation >= *last, "{} fell from {last} to {}", node.name, node.incarnation);
                *last = node.incarnation;
            }
        }
    }
}

#[test]
fn isolated_member_raises_only_its_own_health_score() {
    let mut pool = Pool::converged(20, 11, packets_only);
    pool.run(5 * SECOND);
    // Isolate member 0. The other members must not suspect each other.
    pool.members[0].side = 1;
    pool.run(pool.now + 20 * SECOND);
    assert!(pool.members[0].swim.health_score() > 3, "score {}", pool.members[0].swim.health_score());
    assert!(pool.members[1..].iter().all(|member| member.swim.health_score() <= 2));
    let accused: Vec<_> =
        pool.log_events.iter().filter(|(_, source, _, target)| *source != 0 && *target != name_of(0)).collect();
    assert!(accused.is_empty(), "{accused:?}");
}

#[test]
fn leaving_member_is_marked_left_everywhere_then_removed() {
    let mut pool = Pool::converged(20, 12, lan);
    pool.run(2 * SECOND);
    let now = pool.now;
    let member = &mut pool.members[3];
    member.swim.leave(now, &mut member.witness);
    assert!(pool.until(now + 10 * SECOND, ms(20), |pool| {
        pool.members.iter().all(|member| member.swim.node(&name_of(3)).is_some_and(|node| node.state == State::Left))
    }));
    assert!(
        pool.get(3).swim.is_leave_done()
            || pool.until(pool.now + 10 * SECOND, ms(20), |pool| pool.get(3).swim.is_leave_done())
    );
    pool.members[3].up = false;
    assert!(pool.until(now + 120 * SECOND, SECOND, |pool| {
        pool.members.iter().enumerate().all(|(index, member)| index == 3 || member.swim.member_count() == 19)
    }));
    assert_eq!(pool.log_events, [], "a member that left is not suspected");
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let history = |seed| {
        let mut pool = Pool::converged(12, seed, packets_only);
        pool.loss = 0.2;
        pool.run(60 * SECOND);
        let sent: Vec<_> = pool.members.iter().map(|member| (member.packets, member.streams)).collect();
        (pool.log_events, sent)
    };
    assert_eq!(history(1), history(1));
    assert_ne!(history(1), history(2));
}
