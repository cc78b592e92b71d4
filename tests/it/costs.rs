//! What the hot paths cost, in instructions: a time depends on what else a machine does, a number of instructions does not.
//!
//! callgrind counts while functions of the agent run, and writes down what it has whenever it is asked who leads. `tests/costs.txt` has what
//! each path cost when somebody last looked; a path that has grown by more than a tenth fails the test.

#[path = "../../src/gossip/swim/tests/pool.rs"]
#[allow(dead_code)]
mod pool;

use super::dns;
use crate::support::*;
use hickory_proto::op::Message;
use hickory_proto::rr::RecordType;
use pool::{Pool, lan};
use std::fmt::Write as _;
use std::io::{BufReader, Write};
use std::net::{TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tribune::gossip::swim::{Config, Delegate, Dial, Exchange, Node, Output, State, Swim, Time, Timing};

/// Functions of the agent that are counted with all that they call. None of them calls another, which would end the count.
const COUNTED: &[&str] = &[
    // a connection from the bytes of a request to those of its answer
    "tribune_http::connection::serve::{{closure}}",
    "tribune_dns::listen::udp_loop::{{closure}}",
    "tribune_state::store::Store::apply",
];

/// What answers [`MARK`]: callgrind writes down what it has counted before each call.
const MARKED: &str = "tribune_http::status::leader";
const MARK: &str = "/v1/status/leader";

/// A path through the agent, how often it is taken, and how.
type HotPath = (&'static str, u64, fn(&mut Client));

const PATHS: &[HotPath] = &[
    ("KV get", 200, |client| client.ask("GET", "/v1/kv/read", "")),
    ("KV get, never the same request", 50, |client| {
        let once = client.next();
        client.ask("GET", &format!("/v1/kv/read?once={once}"), "");
    }),
    ("health from a kept body", 200, |client| client.ask("GET", "/v1/health/service/web?passing", "")),
    ("DNS A", 50, |client| client.look_up(RecordType::A)),
    ("DNS SRV", 50, |client| client.look_up(RecordType::SRV)),
    ("KV put: request and apply", 20, |client| {
        let value = format!("{:064}", client.next());
        client.ask("PUT", "/v1/kv/written", &value);
    }),
];
const GOSSIP: &str = "gossip: a second of ten members";

const VALUE: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// How much more a path may cost than it did, in percent. Other compilers and processors need other numbers of instructions.
const MOST: u64 = 10;
const MOST_ELSEWHERE: u64 = 50;

/// An agent starts a hundred times slower when it is counted.
const PATIENCE: Duration = Duration::from_secs(300);

/// Connections that are kept, and that wait as long.
struct Client {
    http: BufReader<TcpStream>,
    dns: UdpSocket,
    numbers: u64,
}

impl Client {
    fn new(agent: &TestAgent) -> std::io::Result<Client> {
        let http = TcpStream::connect(agent.http_address())?;
        http.set_read_timeout(Some(PATIENCE))?;
        let dns = UdpSocket::bind((agent.address.as_str(), 0))?;
        dns.set_read_timeout(Some(PATIENCE))?;
        dns.connect(agent.dns_address())?;
        Ok(Client { http: BufReader::new(http), dns, numbers: 0 })
    }

    fn ask(&mut self, method: &str, target: &str, body: &str) {
        let request =
            format!("{method} {target} HTTP/1.1\r\nHost: costs\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        self.http.get_mut().write_all(request.as_bytes()).expect("the request goes out");
        let answer = read_response(&mut self.http, false).expect("an answer");
        assert_eq!(answer.status, 200, "{method} {target}: {}", answer.text());
    }

    /// A number that has not been used yet.
    fn next(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn look_up(&mut self, kind: RecordType) {
        let question = dns::encode_query("web.service.consul", kind, None);
        self.dns.send(&question).expect("the question goes out");
        let mut answer = [0; 512];
        let length = self.dns.recv(&mut answer).expect("an answer");
        assert_eq!(Message::from_vec(&answer[..length]).expect("a DNS message").answers.len(), 3);
    }
}

fn callgrind(counts: &Path, counted: &[&str]) -> Vec<String> {
    let fixed = ["valgrind", "--tool=callgrind", "--collect-atstart=no"].map(str::to_owned);
    // an agent starts itself over once, with other settings of its memory
    let out = ["--trace-children=yes".to_owned(), format!("--callgrind-out-file={}", counts.display())];
    let toggles = counted.iter().map(|function| format!("--toggle-collect={function}"));
    fixed.into_iter().chain(out).chain(toggles).collect()
}

/// The instructions in a file of callgrind.
fn counted(file: &Path) -> u64 {
    let text = std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let total = text.lines().find_map(|line| line.strip_prefix("totals: "));
    total.and_then(|total| total.parse().ok()).unwrap_or_else(|| panic!("no total in {}", file.display()))
}

/// Instructions of every path through an agent, each time that it is taken.
fn costs_of_agent(dir: &Path) -> Vec<(&'static str, u64)> {
    let counts = dir.join("agent");
    let mut command = callgrind(&counts, COUNTED);
    command.push(format!("--dump-before={MARKED}"));
    let command: Vec<&str> = command.iter().map(String::as_str).collect();
    let agent = AgentBuilder::new(BINARY, true).wrapper(&command).arg("-log-level=warn").no_wait().start();
    let address = agent.http_address();
    let put = || request(&address, "PUT", "/v1/kv/read", &[], VALUE.as_bytes()).ok();
    wait_with_timeout(PATIENCE, "a leader", || put().filter(|answer| answer.status == 200));
    let mut client = Client::new(&agent).expect("the agent listens");
    for number in 1..=3 {
        let service = format!(
            r#"{{"Node":"n{number}","Address":"10.0.0.{number}","Service":{{"Service":"web","Port":80}},"Check":{{"Name":"alive","Status":"passing"}}}}"#
        );
        client.ask("PUT", "/v1/catalog/register", &service);
    }
    // the first times of everything are another matter
    PATHS.iter().for_each(|(_, _, take)| (0..3).for_each(|_| take(&mut client)));
    client.ask("GET", MARK, "");
    let costs = PATHS.iter().zip(2..).map(|((name, times, take), part)| {
        (0..*times).for_each(|_| take(&mut client));
        client.ask("GET", MARK, "");
        (*name, counted(&PathBuf::from(format!("{}.{part}", counts.display()))) / times)
    });
    costs.collect()
}

/// What [`GOSSIP`] counts.
#[test]
#[ignore = "runs beneath callgrind, for the test of all paths"]
fn ten_members_gossip() {
    let mut pool = Pool::converged(10, 1, lan);
    pool.run(Duration::from_secs(2));
    for second in 3..=SECONDS + 2 {
        gossip_for_a_second(&mut pool, Duration::from_secs(second));
    }
    assert!(pool.is_converged());
}

const SECONDS: u64 = 10;

#[inline(never)]
fn gossip_for_a_second(pool: &mut Pool, end: Time) {
    pool.run(end);
}

#[test]
fn hot_paths_cost_what_they_did() {
    if Command::new("valgrind").arg("--version").stdout(Stdio::null()).status().is_err() {
        println!("skipped: valgrind is not installed");
        return;
    }
    if !cfg!(debug_assertions) {
        println!("skipped: the figures are those of a build without optimization");
        return;
    }
    let dir = tempfile::tempdir().expect("a temporary folder");
    let gossip = dir.path().join("gossip");
    let command = callgrind(&gossip, &["it::costs::gossip_for_a_second"]);
    let mut members = Command::new(&command[0])
        .args(&command[1..])
        .arg(std::env::current_exe().expect("the path of this test"))
        .args(["--exact", "costs::ten_members_gossip", "--ignored"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("valgrind starts");
    let mut costs = costs_of_agent(dir.path());
    assert!(members.wait().expect("it ends").success(), "ten members do not gossip");
    costs.push((GOSSIP, counted(&gossip) / SECONDS));
    for (name, cost) in &costs {
        assert!(*cost > 0, "{name} has not been counted: do the functions have other names now?");
    }

    let compiler = Command::new("rustc").arg("--version").output().map(|output| stdout(&output)).unwrap_or_default();
    let here = format!("{} on {}", compiler.trim(), std::env::consts::ARCH);
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/costs.txt");
    if std::env::var_os("TRIBUNE_WRITE_COSTS").is_some() {
        let mut text = format!("{here}\n");
        costs.iter().for_each(|(name, cost)| writeln!(text, "{cost:>8} {name}").expect("written"));
        std::fs::write(&path, text).expect("tests/costs.txt is written");
        return;
    }
    let table = std::fs::read_to_string(&path).expect("tests/costs.txt");
    let most = if table.lines().next() == Some(&here) { MOST } else { MOST_ELSEWHERE };
    let mut grown = String::new();
    for (name, cost) in costs {
        let known = table.lines().find_map(|line| line.trim().split_once(' ').filter(|(_, known)| *known == name));
        let known: u64 =
            known.and_then(|(cost, _)| cost.parse().ok()).unwrap_or_else(|| panic!("no figure for {name}"));
        println!("{name}: {cost} instructions, {known} before");
        if cost * 100 > known * (100 + most) {
            writeln!(grown, "{name}: {cost} instructions instead of {known}").expect("written");
        }
    }
    assert!(
        grown.is_empty(),
        "these paths have grown by more than {most} %:\n{grown}If they must, `TRIBUNE_WRITE_COSTS=1 cargo test --test it hot_paths` writes the new figures."
    );
}

#[test]
fn only_the_threads_of_the_database_may_oversleep() {
    let mut agent = AgentBuilder::new(BINARY, false).start();
    for start in ["first", "second"] {
        for (name, may) in [("sled-io-0", true), ("raft-log", false), ("tribune", false)] {
            let threads = agent.threads(name);
            assert!(!threads.is_empty(), "no thread {name}");
            for thread in threads {
                match std::fs::read_to_string(thread.join("timerslack_ns")) {
                    Ok(slack) => {
                        let slack = Duration::from_nanos(slack.trim().parse().expect("a number"));
                        assert_eq!(slack.as_secs() > 0, may, "{name} after the {start} start: {slack:?}");
                    }
                    // it has ended, or only root may look
                    Err(error) => println!("skipped {name}: {error}"),
                }
            }
        }
        agent.kill();
        agent.restart();
    }
}
