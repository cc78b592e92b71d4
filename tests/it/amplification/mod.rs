//! Amplification tests: no small request may cost a server much memory, and no unauthorized request
//! may reach the Raft log.
//!
//! [`http`], [`rpc`], [`grpc`] and [`entries`] walk the tables of routes, methods and config entry
//! kinds and generate inputs for every field, so a new row is covered without a change here.
//! [`regressions`] has inputs that need more than one field.

mod agent;
mod entries;
mod grpc;
mod http;
mod regressions;
mod rpc;
mod xds;

use crate::support::*;
use serde_json::{Map, Value, json};
use std::io::{BufReader, Write};
use std::net::TcpStream;
use tribune::codec::msgpack;
use tribune::messages::cluster::RaftStats;

/// Maximum size of a generated input, in bytes.
const INPUT_BYTES: usize = 1 << 20;

/// Maximum growth of the agent's peak resident memory during one request, in MiB.
const MAX_GROWTH_MIB: u64 = 64;

/// Attempts before a request is blamed for a new log entry.
const LOG_ATTEMPTS: usize = 20;

/// A number of elements that every decoder accepts, so that the input reaches the handler.
const ACCEPTED_ELEMENTS: usize = 4000;

/// A regular expression that is short to write and large when compiled.
const PATTERN: &str = r"\pL{4}";

/// A server with ACLs and default deny, and a token with the service identity `web`.
struct Victim {
    /// The server.
    agent: TestAgent,
    /// Secret of the token for `web`.
    service_token: String,
}

impl Victim {
    /// Starts the server and registers an instance of `web` on the node `db`.
    fn start() -> Victim {
        let agent = crate::limits::dev_with_metrics().acl().file("quiet.hcl", "disable_coordinates = true").start();
        let token = agent.put_ok("/v1/acl/token", r#"{"ServiceIdentities": [{"ServiceName": "web"}]}"#).json();
        agent
            .put_ok("/v1/catalog/register", r#"{"Node": "db", "Address": "127.0.0.1", "Service": {"Service": "web"}}"#);
        Victim { agent, service_token: token["SecretID"].as_str().expect("a secret").to_owned() }
    }

    fn call(&self, method: &str, args: &Value) -> Result<Value, RpcError> {
        let reply = call(&self.agent, method, &msgpack::to_vec(args).expect("encodes"))?;
        Ok(msgpack::from_slice(&reply).expect("a reply"))
    }

    /// Runs a request and asserts that the server's peak memory grows by at most
    /// [`MAX_GROWTH_MIB`].
    #[track_caller]
    fn assert_bounded<T>(&self, what: &str, request: impl FnOnce() -> T) -> T {
        bounded(&self.agent, what, request)
    }

    /// Like [`Victim::assert_bounded`], and asserts that an unauthorized request adds no log entry.
    /// `request` returns whether it was unauthorized. The server also writes on its own, so a
    /// request is blamed only if the log grows on every attempt.
    #[track_caller]
    fn assert_harmless(&self, what: &str, mut request: impl FnMut() -> bool) {
        let mut request = || self.assert_bounded(what, &mut request);
        let is_harmless = |_| {
            let before = last_log_index(&self.agent);
            !request() || last_log_index(&self.agent) == before
        };
        assert!((0..LOG_ATTEMPTS).any(is_harmless), "{what}: an unauthorized request added a log entry");
    }
}

/// Measures the growth of an agent's peak resident memory.
struct PeakMemory<'a> {
    agent: &'a TestAgent,
    before_mib: u64,
}

impl PeakMemory<'_> {
    fn reset(agent: &TestAgent) -> PeakMemory<'_> {
        // Resets VmHWM to the current resident size; see proc_pid_clear_refs(5).
        std::fs::write(format!("/proc/{}/clear_refs", agent.child.id()), "5").expect("the agent is up");
        PeakMemory { agent, before_mib: agent.memory("VmRSS") }
    }

    fn growth_mib(&self) -> u64 {
        self.agent.memory("VmHWM").saturating_sub(self.before_mib)
    }
}

/// Runs a request and asserts that the agent's peak memory grows by at most [`MAX_GROWTH_MIB`].
#[track_caller]
fn bounded<T>(agent: &TestAgent, what: &str, request: impl FnOnce() -> T) -> T {
    let peak = PeakMemory::reset(agent);
    let result = request();
    let growth = peak.growth_mib();
    assert!(growth <= MAX_GROWTH_MIB, "{what}: memory grew by {growth} MiB");
    result
}

/// Returns the index of the last entry in a server's Raft log.
fn last_log_index(agent: &TestAgent) -> u64 {
    let reply = call(agent, "Status.RaftStats", &[0x80]).expect("Raft stats");
    msgpack::from_slice::<RaftStats>(&reply).expect("Raft stats").last_index
}

/// Calls an RPC method and returns the encoded reply, or the error message.
fn call(agent: &TestAgent, method: &str, body: &[u8]) -> Result<Vec<u8>, RpcError> {
    let mut stream = TcpStream::connect((agent.address.as_str(), 8300)).expect("the server is up");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    let mut request = vec![0];
    msgpack::append(&mut request, &json!({ "Seq": 1, "ServiceMethod": method })).expect("a header");
    request.extend_from_slice(body);
    let closed = |error: std::io::Error| {
        assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "{method} did not respond");
        RpcError(format!("connection closed: {error}"))
    };
    stream.write_all(&request).map_err(closed)?;
    let (mut reader, mut header, mut reply) = (BufReader::new(stream), Vec::new(), Vec::new());
    msgpack::read_value(&mut reader, &mut header).map_err(closed)?;
    msgpack::read_value(&mut reader, &mut reply).map_err(closed)?;
    let header: Value = msgpack::from_slice(&header).expect("a response header");
    match header["Error"].as_str().expect("an error field") {
        "" => Ok(reply),
        message => Err(RpcError(message.to_owned())),
    }
}

/// The error message of an RPC call.
#[derive(Debug)]
struct RpcError(String);

/// One step from the root of a request to one of its values.
#[derive(Clone, Debug, PartialEq)]
enum Step {
    Field(String),
    FirstElement,
}

/// The type of a value, as far as it matters for generating inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Shape {
    String,
    List,
    Map,
    /// A map with values of any type and depth.
    Opaque,
}

/// A value in a request that an attacker can make large.
#[derive(Clone, Debug)]
struct Slot {
    path: Vec<Step>,
    shape: Shape,
}

impl Slot {
    /// Returns the size of the largest input for this slot, in bytes. Maps are slow to decode and
    /// nested slots are many, so they get less: still enough for a list of structs to exceed
    /// [`MAX_GROWTH_MIB`] if its decoder had no budget.
    fn max_bytes(&self) -> usize {
        match self.shape {
            Shape::Map => INPUT_BYTES / 16,
            _ if self.path.len() > 2 => INPUT_BYTES / 4,
            _ => INPUT_BYTES - 1024,
        }
    }
}

/// Returns the smallest document that has `value` at `path`.
fn nest(path: &[Step], value: Value) -> Value {
    path.iter().rev().fold(value, |inner, step| match step {
        Step::Field(name) => Value::Object(Map::from_iter([(name.clone(), inner)])),
        Step::FirstElement => Value::Array(vec![inner]),
    })
}

/// Adds the fields of `defaults` that `document` lacks, recursively.
fn fill(document: &mut Value, defaults: &Value) {
    match (document, defaults) {
        (Value::Object(fields), Value::Object(defaults)) => {
            for (name, default) in defaults {
                fill(fields.entry(name).or_insert_with(|| default.clone()), default);
            }
        }
        (Value::Array(items), Value::Array(defaults)) => {
            items.iter_mut().zip(defaults).for_each(|(item, default)| fill(item, default));
        }
        _ => {}
    }
}

/// Placeholder for a large value, which is inserted after encoding because that is much faster.
const MARKER: &str = "@marker@";

/// Replaces the encoded [`MARKER`] in `document` with `value`.
fn splice(document: &[u8], marker: &[u8], value: &[u8]) -> Vec<u8> {
    let at = document.windows(marker.len()).position(|window| window == marker).expect("the marker");
    [&document[..at], value, &document[at + marker.len()..]].concat()
}

/// Returns values for a slot that are small enough to be decoded, so that handlers and the state
/// machine see them.
fn accepted_values(shape: Shape) -> Vec<Value> {
    let names = || (0..ACCEPTED_ELEMENTS).map(|number| format!("{PATTERN}{number}"));
    let map = || Value::Object(names().map(|name| (name, Value::Null)).collect());
    match shape {
        Shape::String => {
            vec![json!(PATTERN.repeat(680)), json!(vec![format!("Node matches `{PATTERN}`"); 32].join(" or "))]
        }
        Shape::List => vec![json!(vec![json!({}); ACCEPTED_ELEMENTS]), names().collect()],
        Shape::Map => vec![map()],
        Shape::Opaque => vec![map(), (0..40).fold(json!({}), |inner, _| json!({ "a": inner }))],
    }
}
