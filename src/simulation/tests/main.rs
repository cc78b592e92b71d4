//! Runs whole servers on a simulated network, clock, disk and random source.
//!
//! A seed determines a [`scenario`]: the size and bootstrap settings of a cluster, the operator's
//! actions and the faults that accompany them. The [`cluster`] module runs each [`machine`] as a
//! turmoil host, whose [`workload`] records a [`history`] that is checked at the end. The
//! [`platform`] module connects `tribune-env` to turmoil. A violated invariant is a panic.
//!
//! `docs/simulation.md` has the commands to replay a seed and to run many.

mod cluster;
mod history;
mod logger;
mod machine;
mod platform;
mod regressions;
mod scenario;
mod workload;

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// Seeds that `cargo test` runs.
const DEFAULT_SEEDS: Range<u64> = 0..200;

/// Real time after which a seed is given up; one normally takes about a second.
const HANG_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs one seed on a new thread, so that no thread-local state carries over from another seed.
fn run(seed: u64, logs: bool) -> thread::Result<scenario::Report> {
    let (finished, wait) = mpsc::channel::<()>();
    let simulate = move || {
        let _finished = finished;
        match logs {
            true => tracing::subscriber::with_default(logger::subscriber(), || scenario::run(seed)),
            false => scenario::run(seed),
        }
    };
    let thread = thread::Builder::new().name(format!("seed {seed}")).stack_size(16 << 20).spawn(simulate);
    if wait.recv_timeout(HANG_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
        // The thread cannot be stopped, and `eprintln!` would be captured and lost.
        let _ = writeln!(std::io::stderr(), "seed {seed} hangs: a task loops without letting time pass");
        std::process::exit(1);
    }
    thread.expect("failed to start a thread").join()
}

/// Returns the seeds in `TRIBUNE_SEEDS`, which is one number or a range such as `0..10000`.
fn selected_seeds() -> Option<Range<u64>> {
    let value = std::env::var("TRIBUNE_SEEDS").ok()?;
    let parse = |number: &str| number.parse::<u64>().expect("TRIBUNE_SEEDS must be like 17 or 0..10000");
    let seeds = match value.split_once("..") {
        Some((start, end)) => parse(start)..parse(end),
        None => parse(&value)..parse(&value) + 1,
    };
    assert!(!seeds.is_empty(), "TRIBUNE_SEEDS selects no seed");
    Some(seeds)
}

#[test]
fn invariants_hold() {
    let seeds = selected_seeds().unwrap_or(DEFAULT_SEEDS);
    let count = seeds.end - seeds.start;
    let remaining = Mutex::new(seeds);
    let failed = Mutex::new(Vec::new());
    let totals = Mutex::new(BTreeMap::<&str, u64>::new());
    let next = || remaining.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let Ok(report) = run(seed, count == 1) else {
                        failed.lock().unwrap().push(seed);
                        continue;
                    };
                    let mut totals = totals.lock().unwrap();
                    for (name, number) in report.counts {
                        *totals.entry(name).or_default() += number;
                    }
                }
            });
        }
    });
    let (failed, totals) = (failed.into_inner().unwrap(), totals.into_inner().unwrap());
    println!("{count} seeds: {totals:#?}");
    assert!(failed.is_empty(), "failed seeds (replay one with TRIBUNE_SEEDS=<seed>): {failed:?}");
    if count >= DEFAULT_SEEDS.end {
        // Invariants hold trivially in a run where nothing happens.
        for name in scenario::EXPECTED_EVENTS {
            assert!(totals.contains_key(name), "no seed produced the event {name:?}");
        }
    }
}

/// The trace covers every byte that a server sends and the time at which it does.
#[test]
fn a_seed_determines_the_trace() {
    if !cfg!(tokio_unstable) {
        panic!("RUSTFLAGS overrides .cargo/config.toml: add `--cfg tokio_unstable` to it");
    }
    let trace = |seed| run(seed, false).unwrap_or_else(|_| panic!("seed {seed} failed")).trace;
    let mut previous = None;
    for seed in selected_seeds().unwrap_or(0..6) {
        let first = trace(seed);
        assert_eq!(first, trace(seed), "two runs of seed {seed} differ");
        assert_ne!(previous.replace(first), Some(first), "seed {seed} repeats the trace of its predecessor");
    }
}
