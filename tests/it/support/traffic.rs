//! Background KV traffic for tests that operate on a running cluster. No acknowledged write may be
//! lost, and failures and latencies are recorded per agent.

use super::tls::Tls;
use super::*;
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Timeout after which a request counts as failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The HTTP or HTTPS endpoint of an agent.
#[derive(Clone)]
pub struct Endpoint {
    /// Name of the agent.
    pub name: String,
    /// `address:port`.
    pub address: String,
    /// For HTTPS: the client configuration, which may be replaced during the test, and the server
    /// name.
    pub tls: Option<(Arc<RwLock<Arc<rustls::ClientConfig>>>, String)>,
}

impl Endpoint {
    /// Returns the plain HTTP endpoint of an agent.
    pub fn plain(agent: &TestAgent) -> Endpoint {
        Endpoint { name: agent.name.clone(), address: agent.http_address(), tls: None }
    }

    /// Sends a request on a new connection.
    pub fn send(&self, token: &str, method: &str, target: &str, body: &[u8]) -> std::io::Result<Response> {
        let Some((config, name)) = &self.tls else {
            let headers = [("X-Consul-Token", token)];
            let headers = if token.is_empty() { &[][..] } else { &headers[..] };
            return request_within(REQUEST_TIMEOUT, &self.address, method, target, headers, body);
        };
        let config = config.read().clone();
        let mut tls = Tls::connect(&config, &self.address, name, &[])?;
        tls.request(method, target, &[("X-Consul-Token", token)], body)
    }
}

/// A failed request.
#[derive(Clone, Debug)]
pub struct Failure {
    /// When it was sent.
    pub sent_at: Instant,
    /// When it failed.
    pub failed_at: Instant,
    /// The request and its error.
    pub description: String,
}

/// The results of one client.
#[derive(Debug, Default)]
pub struct ClientStats {
    /// The name of the agent that it used.
    pub name: String,
    /// Keys whose writes were acknowledged.
    pub written: Vec<String>,
    /// Failed requests.
    pub failures: Vec<Failure>,
    /// The maximum latency of a successful write and of a successful read.
    pub slowest: [Duration; 2],
    /// The longest time between two acknowledged writes.
    pub max_write_gap: Duration,
}

/// One client thread per agent, each repeatedly writing a key and reading it back.
pub struct Traffic {
    stop: Arc<AtomicBool>,
    token: Arc<RwLock<String>>,
    counts: Vec<Arc<AtomicU32>>,
    threads: Vec<std::thread::JoinHandle<ClientStats>>,
}

impl Traffic {
    /// Starts a client for each endpoint.
    #[track_caller]
    pub fn start(endpoints: Vec<Endpoint>) -> Traffic {
        Traffic::start_with(endpoints, "")
    }

    /// Like [`Traffic::start`], with a token.
    #[track_caller]
    pub fn start_with(endpoints: Vec<Endpoint>, token: &str) -> Traffic {
        let (stop, token) = (Arc::new(AtomicBool::new(false)), Arc::new(RwLock::new(token.to_owned())));
        let counts: Vec<Arc<AtomicU32>> = endpoints.iter().map(|_| Arc::default()).collect();
        let start = |(endpoint, count): (Endpoint, &Arc<AtomicU32>)| {
            let (stop, token, count) = (stop.clone(), token.clone(), count.clone());
            std::thread::spawn(move || client(&endpoint, &stop, &token, &count))
        };
        let threads = endpoints.into_iter().zip(&counts).map(start).collect();
        let traffic = Traffic { stop, token, counts, threads };
        traffic.wait_more(5);
        traffic
    }

    /// Sets the token for later requests.
    pub fn use_token(&self, secret: &str) {
        secrets::record(secret);
        secret.clone_into(&mut self.token.write());
    }

    /// Waits until every client has `count` more acknowledged writes.
    #[track_caller]
    pub fn wait_more(&self, count: u32) {
        for counted in &self.counts {
            let expected = counted.load(Ordering::Relaxed) + count;
            wait_until("more acknowledged writes", || counted.load(Ordering::Relaxed) >= expected);
        }
    }

    /// Stops all clients and asserts that a consistent read through `witness` finds every
    /// acknowledged key.
    #[track_caller]
    pub fn finish(self, witness: &Endpoint) -> Vec<ClientStats> {
        self.stop.store(true, Ordering::Relaxed);
        let token = self.token.read().clone();
        let stats: Vec<ClientStats> =
            self.threads.into_iter().map(|thread| thread.join().expect("a client ends")).collect();
        let keys = wait_for("all keys", || {
            let response = witness.send(&token, "GET", "/v1/kv/traffic/?keys&consistent", b"").ok()?;
            (response.status == 200).then(|| response.json())
        });
        let keys: std::collections::BTreeSet<&str> =
            keys.as_array().expect("a list").iter().filter_map(|key| key.as_str()).collect();
        for stats in &stats {
            assert!(!stats.written.is_empty(), "{} wrote", stats.name);
            for key in &stats.written {
                assert!(keys.contains(key.as_str()), "{key} was acknowledged and is lost");
            }
            println!(
                "{}: {} writes, {} failures, slowest write {:?}, slowest read {:?}, longest pause of writes {:?}",
                stats.name,
                stats.written.len(),
                stats.failures.len(),
                stats.slowest[0],
                stats.slowest[1],
                stats.max_write_gap
            );
        }
        stats
    }
}

fn client(endpoint: &Endpoint, stop: &AtomicBool, token: &RwLock<String>, count: &AtomicU32) -> ClientStats {
    let mut stats = ClientStats { name: endpoint.name.clone(), ..ClientStats::default() };
    let mut acknowledged = Instant::now();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let secret = token.read().clone();
        let key = format!("traffic/{}/{number:06}", endpoint.name);
        let put = format!("/v1/kv/{key}");
        let text = number.to_string();
        if send_and_record(endpoint, &mut stats, 0, &secret, ("PUT", &put), &text, "true") {
            stats.max_write_gap = stats.max_write_gap.max(acknowledged.elapsed());
            acknowledged = Instant::now();
            stats.written.push(key);
            count.fetch_add(1, Ordering::Relaxed);
            send_and_record(endpoint, &mut stats, 1, &secret, ("GET", &format!("{put}?raw")), "", &text);
        }
        // Leave CPU time for the agents under test.
        std::thread::sleep(Duration::from_millis(3));
    }
    stats
}

/// Sends one request, records the result and returns whether the body is `expected`. Panics if a
/// read returns other data, because an acknowledged write was then lost.
fn send_and_record(
    endpoint: &Endpoint,
    stats: &mut ClientStats,
    kind: usize,
    token: &str,
    (method, target): (&str, &str),
    body: &str,
    expected: &str,
) -> bool {
    let at = Instant::now();
    let what = match endpoint.send(token, method, target, body.as_bytes()) {
        Ok(response) if response.status == 200 && response.text() == expected => {
            stats.slowest[kind] = stats.slowest[kind].max(at.elapsed());
            return true;
        }
        Ok(response) => {
            assert!(
                kind == 0 || !matches!(response.status, 200 | 404),
                "{target}: {} {}",
                response.status,
                response.text()
            );
            format!("{} {}", response.status, response.text().trim())
        }
        Err(error) => error.to_string(),
    };
    stats.failures.push(Failure {
        sent_at: at,
        failed_at: Instant::now(),
        description: format!("{method} {target}: {what}"),
    });
    false
}

/// Errors for a write that was in flight when an agent stopped or a leader stepped down. Such a
/// write may have been applied. Agents retry reads, so reads never get these errors.
const IN_FLIGHT_ERRORS: [&str; 4] =
    ["EOF", "session shutdown", "the leader is gone", "leadership lost while committing log"];

/// Periods of planned downtime, by agent name.
#[derive(Default)]
pub struct Downtimes(Vec<(String, Instant, Instant)>);

impl Downtimes {
    /// Runs `action` and records its duration as planned downtime of the agent `name`.
    pub fn during<T>(&mut self, name: &str, action: impl FnOnce() -> T) -> T {
        let start = Instant::now();
        let result = action();
        self.0.push((name.to_owned(), start, Instant::now()));
        result
    }

    /// Asserts that planned downtime explains every failure: either the client's own agent was
    /// down, or a write was in flight when another agent stopped or a leader stepped down. A client
    /// has one write in flight, so each downtime explains at most two, since an agent may do both.
    #[track_caller]
    pub fn assert_explains(&self, stats: &[ClientStats]) {
        let overlaps =
            |failure: &Failure, from: &Instant, to: &Instant| failure.sent_at < *to && failure.failed_at > *from;
        for stats in stats {
            let (own_downtimes, others): (Vec<_>, Vec<_>) = self.0.iter().partition(|(name, _, _)| *name == stats.name);
            let while_up = |failure: &&Failure| !own_downtimes.iter().any(|(_, from, to)| overlaps(failure, from, to));
            let was_in_flight = |failure: &Failure| {
                let is_in_flight_error = IN_FLIGHT_ERRORS.iter().any(|text| failure.description.ends_with(text));
                is_in_flight_error && failure.description.starts_with("PUT ")
            };
            let stray: Vec<&Failure> = stats.failures.iter().filter(while_up).collect();
            let (in_flight, stray): (Vec<&Failure>, Vec<&Failure>) =
                stray.into_iter().partition(|failure| was_in_flight(failure));
            assert!(stray.is_empty(), "{} failed while it was up: {stray:#?}", stats.name);
            let during_other_downtime =
                |failure: &&Failure| others.iter().any(|(_, from, to)| overlaps(failure, from, to));
            assert!(
                in_flight.iter().all(during_other_downtime),
                "{} failed while all were up: {in_flight:#?}",
                stats.name
            );
            assert!(in_flight.len() <= 2 * others.len(), "{}: {in_flight:#?}", stats.name);
        }
    }
}
