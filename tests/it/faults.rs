//! Jepsen-style test: seeded random faults while clients read, write and compare-and-swap keys
//! through different servers. The history must be linearizable.
//!
//! A short run is part of the test suite. For a long one, use `TRIBUNE_FAULT_SECONDS=300 cargo test
//! --test it faults::`. `TRIBUNE_FAULT_SEED=n` repeats the faults and operations of a run, but not
//! the machine's scheduling.

use crate::support::cluster::*;
use crate::support::network::{self, Network};
use crate::support::*;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tribune_simulation::linearizability::{self, Event, MAX_PER_KEY, Operation, Value};

/// Number of concurrent clients.
const CLIENTS: usize = 6;
/// Keys in use at the same time.
const KEYS: usize = 4;
/// Timeout for one operation, after which its outcome is unknown.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(3);

/// State shared by all clients.
struct Shared {
    addresses: Vec<String>,
    started: Instant,
    stop: AtomicBool,
    /// Makes every written value unique.
    next_value: AtomicU64,
    keys: Mutex<Keys>,
    completed: AtomicU64,
}

/// Keys in use, and how many operations each has had; a full key is replaced by a fresh one.
struct Keys {
    used: Vec<(u32, usize)>,
    next: u32,
}

impl Keys {
    fn choose(&mut self, random: &mut StdRng) -> u32 {
        let slot = random.random_range(0..self.used.len());
        // Reserve capacity for the final reads.
        if self.used[slot].1 + 8 >= MAX_PER_KEY {
            self.used[slot] = (self.next, 0);
            self.next += 1;
        }
        self.used[slot].1 += 1;
        self.used[slot].0
    }
}

impl Shared {
    fn now(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }

    /// Sends one operation and returns its history event and, for reads, the modify index. Returns
    /// `None` for a read without a response and for an operation that was never sent.
    fn send(&self, server: usize, key: u32, request: Request) -> Option<(Event, Option<u64>)> {
        let address = format!("{}:8500", self.addresses[server]);
        let text = |value: Value| value.map_or_else(String::new, |value| value.to_string());
        let (method, query, body) = match request {
            Request::Read { consistent } => {
                ("GET", if consistent { "?consistent" } else { "" }.to_owned(), String::new())
            }
            Request::Write(None) => ("DELETE", String::new(), String::new()),
            Request::Write(value) => ("PUT", String::new(), text(value)),
            Request::Swap { index, new, .. } => ("PUT", format!("?cas={index}"), new.to_string()),
        };
        let target = format!("/v1/kv/f/{key}{query}");
        let called = self.now();
        let response = request_within(CLIENT_TIMEOUT, &address, method, &target, &[], body.as_bytes());
        let returned = Some(self.now());
        if response.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused) {
            return None;
        }
        let response = response.ok().filter(|response| matches!(response.status, 200 | 404));
        let event = |operation, returned| Event { key, operation, called, responded: returned };
        let done = response.as_ref().map(|response| response.body == b"true");
        match (request, response) {
            (Request::Read { .. }, None) => None,
            (Request::Read { .. }, Some(response)) if response.status == 404 => {
                Some((event(Operation::Read(None), returned), None))
            }
            (Request::Read { .. }, Some(response)) => {
                let row = &response.json()[0];
                let bytes = base64::Engine::decode(
                    &base64::engine::general_purpose::STANDARD,
                    row["Value"].as_str().expect("written values are never empty"),
                );
                let value = String::from_utf8(bytes.expect("base64")).expect("digits").parse().expect("a number");
                Some((event(Operation::Read(Some(value)), returned), row["ModifyIndex"].as_u64()))
            }
            (Request::Write(value), _) => {
                let returned = returned.filter(|_| done == Some(true));
                Some((event(Operation::Write(value), returned), None))
            }
            (Request::Swap { expected, new, .. }, _) => {
                let operation = Operation::Swap { expected, new, done: done == Some(true) };
                Some((event(operation, returned.filter(|_| done.is_some())), None))
            }
        }
    }
}

#[derive(Clone, Copy)]
enum Request {
    Read { consistent: bool },
    Write(Value),
    Swap { expected: Value, index: u64, new: u64 },
}

/// Runs one client: random operations on random keys through random servers until stopped.
fn client(shared: &Shared, seed: u64) -> Vec<Event> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut history = Vec::new();
    let mut last_read: HashMap<u32, (Value, u64)> = HashMap::new();
    let mut server = 0;
    while !shared.stop.load(Ordering::Relaxed) {
        if random.random_bool(0.2) {
            server = random.random_range(0..shared.addresses.len());
        }
        let key = shared.keys.lock().expect("no client panics with the keys").choose(&mut random);
        let fresh = shared.next_value.fetch_add(1, Ordering::Relaxed);
        let request = match random.random_range(0..100) {
            // In Consul, a default-mode read may be stale for up to the leader lease.
            0..35 => Request::Read { consistent: testing_consul() },
            35..45 => Request::Read { consistent: true },
            45..70 => Request::Write(Some(fresh)),
            70..75 => Request::Write(None),
            _ => {
                let (expected, index) = last_read.get(&key).copied().unwrap_or((None, 0));
                Request::Swap { expected, index, new: fresh }
            }
        };
        match shared.send(server, key, request) {
            Some((event, index)) => {
                if let Operation::Read(value) = event.operation {
                    last_read.insert(key, (value, index.unwrap_or(0)));
                }
                if event.responded.is_some() {
                    shared.completed.fetch_add(1, Ordering::Relaxed);
                } else {
                    server = random.random_range(0..shared.addresses.len());
                }
                history.push(event);
            }
            None => {
                server = random.random_range(0..shared.addresses.len());
                // Back off instead of spinning on a dead server.
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }
    history
}

/// A fault and the number of servers that it affects.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// SIGKILL, followed by a restart.
    Kill(usize),
    /// SIGSTOP, followed by SIGCONT.
    Pause(usize),
    /// A network partition from the other servers.
    Partition(usize),
}

/// Injects faults for `time`. Afterwards, every server is running and connected.
fn nemesis(cluster: &mut Cluster, network: Option<&Network>, random: &mut StdRng, time: Duration) {
    let count = cluster.servers.len();
    let minority = (count - 1) / 2;
    let mut faults =
        vec![Fault::Kill(1), Fault::Kill(minority), Fault::Kill(count), Fault::Pause(1), Fault::Pause(minority)];
    if network.is_some() {
        faults.extend([Fault::Partition(1), Fault::Partition(minority), Fault::Partition(minority)]);
    }
    let end = Instant::now() + time;
    // Faults follow a time schedule, so sleeping is intended here.
    let sleep_for = |time: Duration| std::thread::sleep(time.min(end.saturating_duration_since(Instant::now())));
    while Instant::now() < end {
        sleep_for(Duration::from_millis(random.random_range(300..2500)));
        let fault = *faults.choose(random).expect("some faults");
        let (Fault::Kill(size) | Fault::Pause(size) | Fault::Partition(size)) = fault;
        let mut victims: Vec<usize> = (0..count).collect();
        // Half of the time, the leader is among the victims.
        let leader = cluster.leader_now().filter(|_| random.random()).unwrap_or(random.random_range(0..count));
        victims.rotate_left(leader);
        victims.truncate(size);
        let duration = Duration::from_millis(random.random_range(200..4000));
        println!("{fault:?} of {victims:?} for {duration:?}");
        match (fault, network) {
            (Fault::Kill(_), _) => {
                victims.iter().for_each(|victim| cluster.servers[*victim].kill());
                sleep_for(duration);
                victims.iter().for_each(|victim| cluster.servers[*victim].restart_no_wait());
            }
            (Fault::Pause(_), _) => {
                victims.iter().for_each(|victim| cluster.servers[*victim].pause());
                sleep_for(duration);
                victims.iter().for_each(|victim| cluster.servers[*victim].resume());
            }
            (Fault::Partition(_), Some(network)) => {
                network.isolate(&victims);
                sleep_for(duration);
                network.heal();
            }
            (Fault::Partition(_), None) => unreachable!("no network, no partitions"),
        }
    }
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

/// Runs clients and faults and checks what the clients saw.
fn run(mut cluster: Cluster, network: Option<&Network>) {
    let seed = setting("TRIBUNE_FAULT_SEED").unwrap_or_else(rand::random);
    let time = Duration::from_secs(setting("TRIBUNE_FAULT_SECONDS").unwrap_or(20));
    println!("seed {seed} for {time:?} (TRIBUNE_FAULT_SEED and TRIBUNE_FAULT_SECONDS set them)");
    let mut random = StdRng::seed_from_u64(seed);
    let keys = Keys { used: (0..KEYS as u32).map(|key| (key, 0)).collect(), next: KEYS as u32 };
    let shared = Arc::new(Shared {
        addresses: cluster.addresses(),
        started: Instant::now(),
        stop: AtomicBool::new(false),
        next_value: AtomicU64::new(1),
        keys: Mutex::new(keys),
        completed: AtomicU64::new(0),
    });
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let (shared, seed) = (shared.clone(), random.random());
            std::thread::spawn(move || client(&shared, seed))
        })
        .collect();
    nemesis(&mut cluster, network, &mut random, time);
    // All faults have ended, so the cluster must recover.
    for server in &mut cluster.servers {
        server.wait_ready();
    }
    cluster.wait_voters(cluster.servers.len());
    let before = shared.completed.load(Ordering::Relaxed);
    wait_until("clients are served again", || shared.completed.load(Ordering::Relaxed) > before + 50);
    shared.stop.store(true, Ordering::Relaxed);
    let mut history: Vec<Event> =
        clients.into_iter().flat_map(|client| client.join().expect("the client ends")).collect();
    let keys = shared.keys.lock().expect("no client panicked").next;
    for key in 0..keys {
        let server = key as usize % cluster.servers.len();
        let last = wait_for("a last read", || shared.send(server, key, Request::Read { consistent: true }));
        history.push(last.0);
    }
    let unknown = history.iter().filter(|event| event.responded.is_none()).count();
    println!("{} operations on {keys} keys, {unknown} with unknown outcome", history.len());
    assert!(history.len() - unknown > 200, "too few operations completed to prove anything, seed {seed}");
    if let Err(violation) = linearizability::check(&history) {
        panic!("seed {seed}: {violation}");
    }
}

#[test]
fn three_servers_stay_linearizable_under_kills_and_pauses() {
    run(cluster(3), None);
}

#[test]
fn five_servers_stay_linearizable_under_kills_pauses_and_partitions() {
    let test = "faults::five_servers_stay_linearizable_under_kills_pauses_and_partitions";
    network::in_own_network(test, 5, |network| run(cluster_in(network), Some(network)));
}
