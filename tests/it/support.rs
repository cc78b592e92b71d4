//! The integration test harness: starts real agent processes, sends requests over plain sockets,
//! polls for conditions and cleans up.

#![allow(dead_code)]

pub mod browser;
pub mod cluster;
pub mod jwt;
pub mod mesh;
pub mod mock_server;
pub mod network;
pub mod page;
mod require;
pub mod secrets;
pub mod tls;
pub mod traffic;

pub use require::*;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// Timeout for any awaited condition. It is generous because only failing tests wait this long.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Path of the binary under test.
pub const BINARY: &str = env!("CARGO_BIN_EXE_tribune");

/// Returns the binary that tests start: `TRIBUNE_UNDER_TEST` if set, which validates the tests
/// against Consul, or [`BINARY`].
pub fn under_test() -> String {
    path_from_env("TRIBUNE_UNDER_TEST").unwrap_or_else(|| BINARY.to_owned())
}

/// Returns whether the binary under test is Consul. Tests then skip features newer than Consul 1.8.
pub fn testing_consul() -> bool {
    under_test() != BINARY
}

/// Returns a loopback address that no other agent on this machine uses.
pub fn unique_address() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let pid = std::process::id();
    loop {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let (high, low) = (number / 250, number % 250 + 1);
        let address = format!("127.{}.{}.{}", 16 + (pid / 256 + high * 7) % 200, pid % 256, low);
        if std::net::TcpListener::bind((address.as_str(), 8500)).is_ok() {
            return address;
        }
    }
}

/// Polls `condition` until it returns a value. Panics with `what` after [`WAIT_TIMEOUT`].
#[track_caller]
pub fn wait_for<T>(what: &str, condition: impl FnMut() -> Option<T>) -> T {
    wait_with_timeout(WAIT_TIMEOUT, what, condition)
}

/// Like [`wait_for`], with a custom timeout.
#[track_caller]
pub fn wait_with_timeout<T>(timeout: Duration, what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(start.elapsed() < timeout, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Waits until `condition` holds.
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().then_some(()));
}

/// An HTTP response.
#[derive(Debug, Clone)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// Headers by lower-case name; the last value wins.
    pub headers: BTreeMap<String, String>,
    /// Body bytes.
    pub body: Vec<u8>,
}

impl Response {
    /// Returns the body as a string.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as JSON.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("not JSON ({error}): {}", self.text()))
    }

    /// Returns a header by its lower-case name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// Returns `X-Consul-Index`.
    #[track_caller]
    pub fn index(&self) -> u64 {
        self.header("x-consul-index").and_then(|text| text.parse().ok()).expect("an X-Consul-Index header")
    }
}

/// Sends a request on a new connection.
pub fn request(
    address: &str,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> std::io::Result<Response> {
    request_within(Duration::from_secs(60), address, method, target, headers, body)
}

/// Sends a request on a new connection, with `timeout` for connecting and for each read and write.
pub fn request_within(
    timeout: Duration,
    address: &str,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> std::io::Result<Response> {
    secrets::record_request(target, headers, body);
    let target_address = address.parse().map_err(|_| std::io::Error::from(std::io::ErrorKind::InvalidInput))?;
    let mut stream = TcpStream::connect_timeout(&target_address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    let mut head = format!("{method} {target} HTTP/1.1\r\nConnection: close\r\n");
    let is_host = |(name, _): &&(&str, &str)| name.eq_ignore_ascii_case("host");
    let default_host = [("Host", address)];
    let default_host = default_host.iter().filter(|_| !headers.iter().any(|header| is_host(&header)));
    for (name, value) in default_host.chain(headers) {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    if !body.is_empty() || method == "PUT" || method == "POST" {
        head.push_str(&format!("Content-Length: {}\r\n", body.len()));
    }
    head.push_str("\r\n");
    stream.write_all(head.as_bytes())?;
    stream.write_all(body)?;
    let response = read_response(&mut BufReader::new(stream), method == "HEAD")?;
    if target.starts_with("/v1/acl/") {
        secrets::record_body(target, &response.body);
    }
    Ok(response)
}

/// Reads one HTTP response from a connection.
pub fn read_response(reader: &mut impl BufRead, no_body: bool) -> std::io::Result<Response> {
    let broken = |what: &str| std::io::Error::new(std::io::ErrorKind::InvalidData, what.to_owned());
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let status = line.split(' ').nth(1).and_then(|code| code.parse().ok()).ok_or_else(|| broken("no status line"))?;
    let mut headers = BTreeMap::new();
    loop {
        line.clear();
        reader.read_line(&mut line)?;
        let Some((name, value)) = line.trim_end().split_once(':') else { break };
        headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }
    let mut body = Vec::new();
    if no_body {
        return Ok(Response { status, headers, body });
    }
    if headers.get("transfer-encoding").is_some_and(|value| value == "chunked") {
        loop {
            line.clear();
            reader.read_line(&mut line)?;
            let size = usize::from_str_radix(line.trim(), 16).map_err(|_| broken("bad chunk size"))?;
            let mut chunk = vec![0; size + 2];
            reader.read_exact(&mut chunk)?;
            body.extend_from_slice(&chunk[..size]);
            if size == 0 {
                break;
            }
        }
    } else if let Some(length) = headers.get("content-length") {
        body.resize(length.parse().map_err(|_| broken("bad content length"))?, 0);
        reader.read_exact(&mut body)?;
    } else {
        reader.read_to_end(&mut body)?;
    }
    Ok(Response { status, headers, body })
}

/// Builder for a [`TestAgent`].
#[derive(Clone)]
pub struct AgentBuilder {
    binary: String,
    name: String,
    args: Vec<String>,
    env: Vec<(String, String)>,
    files: Vec<(String, String)>,
    kind: AgentKind,
    dir: Option<PathBuf>,
    address: String,
    wrapper: Vec<String>,
    wait: bool,
    token: String,
}

/// The agent's mode, which determines its arguments and readiness condition.
#[derive(Clone, Copy, PartialEq)]
enum AgentKind {
    /// `-dev`; ready when it is the leader and in the catalog.
    Dev,
    /// A single server; ready when it is the leader and in the catalog.
    Single,
    /// A cluster server or client agent; ready when HTTP responds.
    Member,
}

/// A running agent; killed when dropped.
pub struct TestAgent {
    /// The process.
    pub child: Child,
    /// Its node name.
    pub name: String,
    /// Its loopback address.
    pub address: String,
    /// Directory with `data`, `config` and `log`.
    pub dir: PathBuf,
    binary: String,
    args: Vec<String>,
    env: Vec<(String, String)>,
    kind: AgentKind,
    wrapper: Vec<String>,
    token: String,
    _temp: Option<tempfile::TempDir>,
}

/// Secret of the initial management token set by [`AgentBuilder::acl`].
pub const MANAGEMENT: &str = "6f2e9c1d-8b47-4a53-9c60-d1e7a2b3c4d5";

/// ACL configuration for tests. It uses the legacy `master` key, which all Consul versions accept.
const ACL: &str = r#"
acl {
  enabled = true
  default_policy = "deny"
  tokens {
    master = "6f2e9c1d-8b47-4a53-9c60-d1e7a2b3c4d5"
    agent = "6f2e9c1d-8b47-4a53-9c60-d1e7a2b3c4d5"
  }
}
"#;

/// Returns a builder for an in-memory `-dev` agent.
pub fn dev() -> AgentBuilder {
    AgentBuilder::new(&under_test(), true)
}

/// Returns a builder for a single server with a data directory.
pub fn server() -> AgentBuilder {
    AgentBuilder::new(&under_test(), false)
}

impl AgentBuilder {
    /// Creates a builder for any binary with a Consul-compatible command line.
    pub fn new(binary: &str, dev: bool) -> Self {
        Self::with_kind(binary, "node1", if dev { AgentKind::Dev } else { AgentKind::Single })
    }

    /// Creates a builder for a cluster member. Its arguments and files make it a server or a
    /// client.
    pub fn member(binary: &str, name: &str) -> Self {
        Self::with_kind(binary, name, AgentKind::Member)
    }

    fn with_kind(binary: &str, name: &str, kind: AgentKind) -> Self {
        AgentBuilder {
            binary: binary.to_owned(),
            name: name.to_owned(),
            args: Vec::new(),
            env: Vec::new(),
            files: Vec::new(),
            kind,
            dir: None,
            address: unique_address(),
            wrapper: Vec::new(),
            wait: true,
            token: String::new(),
        }
    }

    /// Adds an argument.
    pub fn arg(mut self, arg: impl Into<String>) -> Self {
        self.args.push(arg.into());
        self
    }

    /// Sets an environment variable.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Enables ACLs with default deny. The test's requests and the agent itself use [`MANAGEMENT`].
    pub fn acl(mut self) -> Self {
        MANAGEMENT.clone_into(&mut self.token);
        self.file("acl.hcl", ACL)
    }

    /// Adds a file to the configuration directory.
    pub fn file(mut self, name: &str, content: &str) -> Self {
        self.files.push((name.to_owned(), content.to_owned()));
        self
    }

    /// Uses an existing directory, to restart with different options.
    pub fn dir(mut self, dir: &Path) -> Self {
        self.dir = Some(dir.to_owned());
        self
    }

    /// Uses this address.
    pub fn address(mut self, address: &str) -> Self {
        self.address = address.to_owned();
        self
    }

    /// Runs the agent in the network namespace of process `holder` (see [`network`]).
    pub fn namespace(self, holder: u32) -> Self {
        self.wrapper(&["nsenter", &format!("--net=/proc/{holder}/ns/net")])
    }

    /// Runs the agent under a wrapper command, which must exec it or run it in the same process.
    pub fn wrapper(mut self, command: &[&str]) -> Self {
        self.wrapper = command.iter().map(|word| (*word).to_owned()).collect();
        self
    }

    /// Returns the node name that the agent will have.
    pub fn planned_name(&self) -> &str {
        &self.name
    }

    /// Returns the address that the agent will have.
    pub fn planned_address(&self) -> &str {
        &self.address
    }

    /// Does not wait for readiness (for starts that should fail).
    pub fn no_wait(mut self) -> Self {
        self.wait = false;
        self
    }

    /// Starts the agent and waits until it is ready, unless [`AgentBuilder::no_wait`] was called.
    #[track_caller]
    pub fn start(self) -> TestAgent {
        let temp = self.dir.is_none().then(|| tempfile::tempdir().expect("a temporary directory"));
        let dir = self.dir.unwrap_or_else(|| temp.as_ref().expect("made above").path().to_owned());
        fs::create_dir_all(dir.join("config")).expect("config directory");
        for (name, content) in &self.files {
            secrets::record_config(content);
            fs::write(dir.join("config").join(name), content).expect("config file");
        }
        self.args.iter().for_each(|arg| secrets::record_config(arg.strip_prefix("-hcl=").unwrap_or(arg)));
        let mut args = vec![
            "agent".to_owned(),
            format!("-bind={}", self.address),
            format!("-client={}", self.address),
            format!("-node={}", self.name),
            "-log-level=debug".to_owned(),
            format!("-config-dir={}", dir.join("config").display()),
        ];
        match self.kind {
            AgentKind::Dev => args.push("-dev".to_owned()),
            AgentKind::Member => args.push(format!("-data-dir={}", dir.join("data").display())),
            AgentKind::Single => args.extend([
                "-server".to_owned(),
                "-bootstrap-expect=1".to_owned(),
                "-hcl=performance { raft_multiplier = 1 }".to_owned(),
                format!("-data-dir={}", dir.join("data").display()),
            ]),
        }
        args.extend(self.args);
        let child = spawn(&self.wrapper, &self.binary, &args, &self.env, &dir);
        let mut agent = TestAgent {
            child,
            name: self.name,
            address: self.address,
            dir,
            binary: self.binary,
            args,
            env: self.env,
            kind: self.kind,
            wrapper: self.wrapper,
            token: self.token,
            _temp: temp,
        };
        if self.wait {
            agent.wait_ready();
        }
        agent
    }
}

fn spawn(wrapper: &[String], binary: &str, args: &[String], env: &[(String, String)], dir: &Path) -> Child {
    let log = File::options().create(true).append(true).open(dir.join("log")).expect("log file");
    let mut command = match wrapper {
        [] => Command::new(binary),
        [program, rest @ ..] => {
            let mut command = Command::new(program);
            command.args(rest).arg(binary);
            command
        }
    };
    command
        .args(args)
        .env_remove("CONSUL_HTTP_ADDR")
        .env_remove("NOTIFY_SOCKET")
        .envs(env.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::null())
        .stdout(log.try_clone().expect("log handle"))
        .stderr(log)
        .spawn()
        .unwrap_or_else(|error| panic!("cannot start {binary}: {error}"))
}

impl TestAgent {
    /// `address:8500`.
    pub fn http_address(&self) -> String {
        format!("{}:8500", self.address)
    }

    /// `address:8600`.
    pub fn dns_address(&self) -> String {
        format!("{}:8600", self.address)
    }

    /// The log so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    /// Returns a memory field of `/proc/<pid>/status` in MiB, such as `VmRSS` or `RssAnon`.
    pub fn memory(&self, kind: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id())).expect("the process runs");
        let line = status.lines().find_map(|line| line.strip_prefix(kind)).expect("a memory field");
        line.trim_start_matches(':').trim().trim_end_matches(" kB").parse::<u64>().expect("a number") / 1024
    }

    /// Returns the `/proc` directories of the threads whose names start with `name`.
    pub fn threads(&self, name: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(format!("/proc/{}/task", self.child.id())).expect("the process runs").flatten();
        let is_named = |dir: &PathBuf| fs::read_to_string(dir.join("comm")).is_ok_and(|comm| comm.starts_with(name));
        all.map(|thread| Path::new("/proc").join(thread.file_name())).filter(is_named).collect()
    }

    /// Waits until the agent is the leader and in the catalog or, for a cluster member, until HTTP
    /// responds.
    #[track_caller]
    pub fn wait_ready(&mut self) {
        let start = Instant::now();
        loop {
            if let Ok(Some(status)) = self.child.try_wait() {
                panic!("the agent exited with {status}:\n{}", self.log());
            }
            let address = self.http_address();
            let ready = if self.kind == AgentKind::Member {
                request(&address, "GET", "/v1/agent/self", &self.token_header(), &[])
                    .is_ok_and(|response| response.status == 200)
            } else {
                let catalog_node = request(&address, "GET", "/v1/catalog/node/node1", &self.token_header(), &[]);
                catalog_node
                    .is_ok_and(|response| response.text().contains("\"consul\"") && response.text().contains("\"lan\""))
                    && !self.is_initializing_ca()
            };
            if ready {
                return;
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "the agent did not become ready:\n{}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Returns whether the server has yet to create its root certificate, which the leader does
    /// concurrently with registering itself. A secondary datacenter may never get one.
    fn is_initializing_ca(&self) -> bool {
        let files = fs::read_dir(self.dir.join("config")).into_iter().flatten().flatten();
        let files = files.filter_map(|file| fs::read_to_string(file.path()).ok());
        let may_be_secondary = files.chain(self.args.clone()).any(|config| config.contains("primary_datacenter"));
        !may_be_secondary
            && request(&self.http_address(), "GET", "/v1/connect/ca/roots", &self.token_header(), &[])
                .is_ok_and(|response| response.status == 200 && response.json()["ActiveRootID"] == "")
    }

    /// Returns the header for the default token, if one is set.
    fn token_header(&self) -> Vec<(&'static str, &str)> {
        if self.token.is_empty() { Vec::new() } else { vec![("X-Consul-Token", &self.token)] }
    }

    /// Sets the default token for later requests and commands.
    pub fn use_token(&mut self, secret: &str) {
        secrets::record(secret);
        secret.clone_into(&mut self.token);
    }

    /// Sends a request with the default token.
    #[track_caller]
    pub fn send(&self, method: &str, target: &str, body: impl AsRef<[u8]>) -> Response {
        self.send_with(method, target, &self.token_header(), body)
    }

    /// Sends a request with this token, or anonymously if it is empty.
    #[track_caller]
    pub fn send_as(&self, token: &str, method: &str, target: &str, body: impl AsRef<[u8]>) -> Response {
        let headers = [("X-Consul-Token", token)];
        self.send_with(method, target, if token.is_empty() { &[] } else { &headers }, body)
    }

    /// Creates a token with these rules and returns its accessor and secret.
    #[track_caller]
    pub fn token(&self, rules: &str) -> (String, String) {
        let name = format!("test-{:x}", rand::random::<u64>());
        let policy = serde_json::json!({ "Name": name, "Rules": rules }).to_string();
        self.put_ok("/v1/acl/policy", policy);
        let token = serde_json::json!({ "Policies": [{ "Name": name }] }).to_string();
        let token = self.put_ok("/v1/acl/token", token).json();
        let field = |name: &str| token[name].as_str().unwrap_or_else(|| panic!("no {name}: {token}")).to_owned();
        (field("AccessorID"), field("SecretID"))
    }

    /// Sends a request with exactly these headers.
    #[track_caller]
    pub fn send_with(&self, method: &str, target: &str, headers: &[(&str, &str)], body: impl AsRef<[u8]>) -> Response {
        request(&self.http_address(), method, target, headers, body.as_ref())
            .unwrap_or_else(|error| panic!("{method} {target}: {error}\n{}", self.log()))
    }

    /// Sends a GET.
    #[track_caller]
    pub fn get(&self, target: &str) -> Response {
        self.send("GET", target, "")
    }

    /// Sends a PUT.
    #[track_caller]
    pub fn put(&self, target: &str, body: impl AsRef<[u8]>) -> Response {
        self.send("PUT", target, body)
    }

    /// Sends a PUT and asserts status 200.
    #[track_caller]
    pub fn put_ok(&self, target: &str, body: impl AsRef<[u8]>) -> Response {
        let response = self.put(target, body);
        assert_eq!(response.status, 200, "PUT {target}: {}", response.text());
        response
    }

    /// Sends a DELETE.
    #[track_caller]
    pub fn delete(&self, target: &str) -> Response {
        self.send("DELETE", target, "")
    }

    /// Runs a CLI command against this agent.
    #[track_caller]
    pub fn cli(&self, args: &[&str]) -> Output {
        self.cli_with_stdin(args, b"")
    }

    /// Runs a command with standard input.
    #[track_caller]
    pub fn cli_with_stdin(&self, args: &[&str], stdin: &[u8]) -> Output {
        let mut env = vec![("CONSUL_HTTP_ADDR", self.http_address())];
        if !self.token.is_empty() {
            env.push(("CONSUL_HTTP_TOKEN", self.token.clone()));
        }
        let env: Vec<(&str, &str)> = env.iter().map(|(name, value)| (*name, value.as_str())).collect();
        run_cli(&self.binary, args, &env, stdin)
    }

    /// Simulates a crash with SIGKILL.
    pub fn kill(&mut self) {
        self.child.kill().expect("the process can be killed");
        self.child.wait().expect("the process ends");
    }

    /// Sends a signal.
    pub fn signal(&self, signal: nix::sys::signal::Signal) {
        let pid = nix::unistd::Pid::from_raw(self.child.id() as i32);
        nix::sys::signal::kill(pid, signal).expect("the process can be signalled");
    }

    /// Waits for the process to exit and returns its exit code.
    #[track_caller]
    pub fn wait_exit(&mut self) -> Option<i32> {
        wait_for("the agent to exit", || self.child.try_wait().expect("poll the process")).code()
    }

    /// Restarts the agent with the same command line and directory.
    #[track_caller]
    pub fn restart(&mut self) {
        self.restart_no_wait();
        self.wait_ready();
    }

    /// Starts the same command line again without waiting for readiness.
    pub fn restart_no_wait(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        self.child = spawn(&self.wrapper, &self.binary, &self.args, &self.env, &self.dir);
    }

    /// Changes the command line of the next restart.
    pub fn edit_args(&mut self, edit: impl FnOnce(&mut Vec<String>)) {
        edit(&mut self.args);
    }

    /// Changes the binary of the next restart.
    pub fn use_binary(&mut self, binary: &str) {
        binary.clone_into(&mut self.binary);
    }

    /// Moves to another address at the next restart.
    pub fn move_to(&mut self, address: &str) {
        self.address = address.to_owned();
        for arg in &mut self.args {
            for flag in ["-bind=", "-client="] {
                if arg.starts_with(flag) {
                    *arg = format!("{flag}{address}");
                }
            }
        }
    }

    /// Writes a file of the configuration directory.
    pub fn write_config(&self, name: &str, content: &str) {
        secrets::record_config(content);
        fs::write(self.dir.join("config").join(name), content).expect("config file");
    }

    /// Sends a DNS query over UDP and returns the raw response, or `None` on timeout.
    #[track_caller]
    pub fn dns_udp(&self, packet: &[u8]) -> Option<Vec<u8>> {
        let socket = UdpSocket::bind((self.address.as_str(), 0)).expect("a client socket");
        socket.set_read_timeout(Some(Duration::from_secs(5))).expect("a timeout can be set");
        socket.send_to(packet, self.dns_address()).expect("send the query");
        let mut buffer = vec![0; 65_535];
        let length = socket.recv(&mut buffer).ok()?;
        buffer.truncate(length);
        Some(buffer)
    }
}

impl Drop for TestAgent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if !std::thread::panicking() && self.binary == BINARY {
            let leaks = secrets::found_in_logs(&self.dir);
            assert!(leaks.is_empty(), "secrets in the log of {} at {}: {leaks:#?}", self.name, self.address);
            return;
        }
        if std::thread::panicking() {
            let log = self.log();
            // Polling floods the log, so drop request lines and collapse lines that differ only in
            // numbers.
            let without_digits = |line: &str| line.replace(|letter: char| letter.is_ascii_digit(), "");
            let mut relevant: Vec<&str> = log.lines().filter(|line| !line.contains("Request finished")).collect();
            relevant.dedup_by_key(|line| without_digits(line));
            let tail: Vec<&str> = relevant.into_iter().rev().take(80).collect();
            eprintln!("--- log of {} at {} ---", self.name, self.address);
            for line in tail.iter().rev() {
                eprintln!("{line}");
            }
        }
    }
}

/// Runs the CLI without the inherited `CONSUL_*` and `AWS_*` variables.
#[track_caller]
pub fn run_cli(binary: &str, args: &[&str], env: &[(&str, &str)], stdin: &[u8]) -> Output {
    let mut command = Command::new(binary);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("CONSUL_") || name.starts_with("AWS_")) {
        command.env_remove(name);
    }
    // Tests must not contact the EC2 instance metadata service.
    command.env("AWS_EC2_METADATA_DISABLED", "true").envs(env.iter().copied());
    let mut child = command.spawn().expect("the command starts");
    child.stdin.take().expect("piped").write_all(stdin).ok();
    let output = child.wait_with_output().expect("the command ends");
    secrets::record_command(args, env, &output.stdout);
    output
}

/// Standard output as text.
pub fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Standard error as text.
pub fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}
