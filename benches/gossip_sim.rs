//! Simulates gossip pools in one process and prints failure detection time, false positives under
//! packet loss, and bandwidth. `docs/gossip.md` shows the results and how to run this.
//!
//! Arguments: sizes of pools (default 10 100 1000; 5000 takes some minutes and 4 GiB).

#[path = "../src/gossip/swim/tests/pool.rs"]
#[allow(dead_code)]
mod pool;

use pool::{LogEvent, Pool, lan, name_of};
use std::collections::HashSet;
use std::time::Duration;
use tribune::gossip::swim::{
    Config, Delegate, Dial, Exchange, Node, Output, State, Swim, Time, Timing, push_pull_interval, suspicion_timeout,
};
use tribune::gossip::{AdmissionError, ExchangeError, ReadError};

const SECOND: Duration = Duration::from_secs(1);
const MILLI: Duration = Duration::from_millis(1);
const LOSSES: [f64; 3] = [0.0, 0.05, 0.20];

/// Results of one simulation run.
struct RunStats {
    /// Time from the failure to the first suspicion, and until the first and last member declare it
    /// dead.
    suspected: Option<Duration>,
    first: Option<Duration>,
    all: Option<Duration>,
    /// False suspicions and false deaths per minute, before the failure.
    suspicions: f64,
    false_deaths: f64,
    /// Packet bytes per member per second, before the failure.
    packets: f64,
    /// Average uncompressed push/pull bytes per member per second.
    exchanges: f64,
}

fn main() {
    let mut sizes: Vec<usize> = std::env::args().skip(1).filter_map(|size| size.parse().ok()).collect();
    if sizes.is_empty() {
        sizes = vec![10, 100, 1000];
    }
    println!(
        "{}",
        row(&[
            "members",
            "loss",
            "suspected",
            "dead at first",
            "dead at all",
            "predicted",
            "false susp./min",
            "false deaths/min",
            "packets B/s",
            "exchanges B/s"
        ])
    );
    println!("|---|---|---|---|---|---|---|---|---|---|");
    for &n in &sizes {
        for loss in LOSSES {
            let runs: Vec<RunStats> = (0..repetitions(n, loss)).map(|seed| simulate_failure(n, loss, seed)).collect();
            println!("{}", death_row(n, loss, &runs));
        }
    }
    println!();
    println!("{}", row(&["members", "loss", "one joins: known to all", "predicted", "all join one: all know all"]));
    println!("|---|---|---|---|---|");
    for &n in &sizes {
        for loss in LOSSES {
            println!("{}", join_row(n, loss));
        }
    }
}

/// Returns the number of runs. Large pools with high packet loss are slow to simulate and get
/// fewer.
fn repetitions(n: usize, loss: f64) -> u64 {
    match n {
        0..=200 => 20,
        201..=2000 if loss < 0.1 => 3,
        _ => 1,
    }
}

/// Kills one member of a pool in steady state.
fn simulate_failure(n: usize, loss: f64, seed: u64) -> RunStats {
    let (warm_up, quiet) = (5 * SECOND, if n > 200 { 20 } else { 60 } * SECOND);
    let mut pool = Pool::converged(n, seed + 1, lan);
    pool.loss = loss;
    pool.run(warm_up);
    let sent_before: u64 = pool.members.iter().map(|member| member.packets).sum();
    pool.log_events.clear();
    pool.run(warm_up + quiet);
    let sent: u64 = pool.members.iter().map(|member| member.packets).sum();
    let minutes = quiet.as_secs_f64() / 60.0;
    let suspicions = pool.log_events.iter().filter(|(_, _, event, _)| *event == LogEvent::Suspects).count();
    let false_deaths: HashSet<u32> =
        pool.members.iter().flat_map(|member| member.witness.gone.iter().map(|(_, subject)| *subject)).collect();

    let victim = n as u32 / 2;
    let killed = pool.now;
    for member in &mut pool.members {
        member.witness.gone.clear();
    }
    pool.log_events.clear();
    pool.members[victim as usize].up = false;
    let name = name_of(victim);
    let limit = killed + 7 * suspicion_timeout(4, n, SECOND) + 60 * SECOND;
    let saw = |pool: &Pool| -> Vec<Option<Time>> {
        let time = |member: &pool::Member| {
            member.witness.gone.iter().find(|(_, subject)| *subject == victim).map(|(time, _)| *time)
        };
        pool.members.iter().filter(|member| member.up).map(time).collect()
    };
    pool.until(limit, 100 * MILLI, |pool| saw(pool).iter().all(Option::is_some));
    let times = saw(&pool);
    let since = |time: Time| time - killed;
    RunStats {
        suspected: pool
            .log_events
            .iter()
            .find(|(_, _, event, subject)| *event == LogEvent::Suspects && *subject == name)
            .map(|(time, ..)| since(*time)),
        first: times.iter().flatten().min().copied().map(since),
        all: times.iter().copied().collect::<Option<Vec<_>>>().and_then(|times| times.into_iter().max()).map(since),
        suspicions: suspicions as f64 / minutes,
        false_deaths: false_deaths.len() as f64 / minutes,
        packets: (sent - sent_before) as f64 / n as f64 / quiet.as_secs_f64(),
        exchanges: exchange_bytes(&mut pool),
    }
}

fn death_row(n: usize, loss: f64, runs: &[RunStats]) -> String {
    let mean = |metric: fn(&RunStats) -> Option<Duration>| {
        let found: Vec<f64> = runs.iter().filter_map(metric).map(|time| time.as_secs_f64()).collect();
        match found.len() {
            0 => "-".to_owned(),
            len => format!("{:.1} s", found.iter().sum::<f64>() / len as f64),
        }
    };
    let average = |metric: fn(&RunStats) -> f64| runs.iter().map(metric).sum::<f64>() / runs.len() as f64;
    row(&[
        &n.to_string(),
        &percent(loss),
        &mean(|run| run.suspected),
        &mean(|run| run.first),
        &mean(|run| run.all),
        &format!("{:.1} s", predicted_death(n)),
        &format!("{:.1}", average(|run| run.suspicions)),
        &format!("{:.1}", average(|run| run.false_deaths)),
        &format!("{:.0}", average(|run| run.packets)),
        &format!("{:.0}", average(|run| run.exchanges)),
    ])
}

/// Each member sends its state once per interval as initiator and, on average, once as responder.
fn exchange_bytes(pool: &mut Pool) -> f64 {
    let member = &mut pool.members[0];
    let state = member.swim.stream_request(&Exchange::PushPull { join: false }, &mut member.witness).len();
    let interval = push_pull_interval(member.swim.config().timing.push_pull_interval, member.swim.member_count());
    2.0 * state as f64 / interval.as_secs_f64()
}

/// Predicts detection time for SWIM with Lifeguard and no loss. A member is probed with probability
/// 1 - 1/e per period, so the first probe comes after 1/(1 - 1/e) - 0.5 periods. The probe takes
/// one period to fail, followed by the minimum suspicion timeout and dissemination.
fn predicted_death(n: usize) -> f64 {
    let wait = 1.0 / (1.0 - (-1.0f64).exp()) - 0.5;
    wait + 1.0 + suspicion_timeout(4, n, SECOND).as_secs_f64() + predicted_spread(n)
}

/// Predicts dissemination time for push gossip with fan-out 3 every 200 ms: log4(n) rounds to reach
/// most members, and ln(n)/3 more to reach the rest.
fn predicted_spread(n: usize) -> f64 {
    let ln = (n as f64).ln();
    0.2 * (ln / 4.0f64.ln() + ln / 3.0)
}

fn join_row(n: usize, loss: f64) -> String {
    let mut pool = Pool::converged(n, 77, lan);
    pool.loss = loss;
    pool.run(2 * SECOND);
    let (start, new) = (pool.now, pool.add());
    pool.join(new, 0);
    let name = name_of(new);
    let known = pool.until(start + 120 * SECOND, 20 * MILLI, |pool| {
        pool.members.iter().all(|member| member.swim.node(&name).is_some())
    });
    let one = if known { format!("{:.2} s", (pool.now - start).as_secs_f64()) } else { "more than 120 s".into() };
    drop(pool);

    let all = if n > 2000 {
        "not simulated".to_owned()
    } else {
        let mut pool = Pool::unjoined(n, 78, lan);
        pool.loss = loss;
        for joiner in 1..n as u32 {
            pool.join(joiner, 0);
        }
        let known = pool
            .until(300 * SECOND, 50 * MILLI, |pool| pool.members.iter().all(|member| member.swim.member_count() == n));
        if known { format!("{:.2} s", pool.now.as_secs_f64()) } else { "more than 300 s".into() }
    };
    row(&[&n.to_string(), &percent(loss), &one, &format!("{:.2} s", predicted_spread(n)), &all])
}

fn percent(loss: f64) -> String {
    format!("{:.0} %", loss * 100.0)
}

fn row(cells: &[&str]) -> String {
    format!("| {} |", cells.join(" | "))
}
