//! Service mesh fixtures: small applications that identify themselves, their registrations, and
//! sidecar proxies.

use super::*;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// Starts a TCP server that sends its name and a newline, then echoes its input. Returns its port
/// on 127.0.0.1.
pub fn echo_server(name: &'static str) -> u16 {
    serve(move |mut stream| {
        stream.write_all(format!("{name}\n").as_bytes())?;
        let mut input = stream.try_clone()?;
        std::io::copy(&mut input, &mut stream)?;
        stream.shutdown(Shutdown::Write)
    })
}

/// Starts an HTTP server that responds with its name. `/slow` takes half a second. Returns its port
/// on 127.0.0.1.
pub fn web_server(name: &'static str) -> u16 {
    notifying_web_server(name, std::sync::mpsc::channel().0)
}

/// Like [`web_server`], and notifies `slow` when a slow request arrives.
pub fn notifying_web_server(name: &'static str, slow: std::sync::mpsc::Sender<()>) -> u16 {
    serve(move |mut stream| {
        let mut reader = BufReader::new(stream.try_clone()?);
        loop {
            let (mut first, mut line) = (String::new(), String::new());
            if reader.read_line(&mut first)? == 0 {
                return Ok(());
            }
            while reader.read_line(&mut line)? > 2 {
                line.clear();
            }
            if first.contains("/slow") {
                // Most tests drop the receiver.
                let _ = slow.send(());
                std::thread::sleep(Duration::from_millis(500));
            }
            write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{name}", name.len())?;
        }
    })
}

fn serve(handler: impl Fn(TcpStream) -> std::io::Result<()> + Clone + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let handler = handler.clone();
            std::thread::spawn(move || handler(stream));
        }
    });
    port
}

/// Builder for a service registration with a sidecar. The service uses the agent's address, and its
/// proxy has a TTL check that the test controls.
pub struct Service {
    body: Value,
}

/// Returns a builder for a service on this port of 127.0.0.1.
pub fn service(agent: &TestAgent, name: &str, port: u16) -> Service {
    let check = json!({ "CheckID": format!("{name}-up"), "Name": "up", "TTL": "1h", "Status": "passing" });
    let body = json!({
        "Name": name, "Address": agent.address, "Port": port,
        "Connect": { "SidecarService": { "Check": check, "Proxy": { "Upstreams": [] } } },
    });
    Service { body }
}

impl Service {
    /// Adds a service upstream, bound to this port on the agent's address.
    pub fn upstream(self, agent: &TestAgent, name: &str, port: u16) -> Service {
        self.add_upstream(agent, "service", name, port)
    }

    /// Adds a prepared query upstream.
    pub fn query_upstream(self, agent: &TestAgent, query: &str, port: u16) -> Service {
        self.add_upstream(agent, "prepared_query", query, port)
    }

    fn add_upstream(mut self, agent: &TestAgent, kind: &str, name: &str, port: u16) -> Service {
        let upstream = json!({ "DestinationType": kind, "DestinationName": name, "LocalBindAddress": agent.address,
            "LocalBindPort": port });
        let proxy = &mut self.body["Connect"]["SidecarService"]["Proxy"];
        proxy["Upstreams"].as_array_mut().expect("a list").push(upstream);
        self
    }

    /// Sets a field of the registration.
    pub fn with(mut self, field: &str, value: Value) -> Service {
        self.body[field] = value;
        self
    }

    /// Registers the service with a token.
    #[track_caller]
    pub fn register_as(self, agent: &TestAgent, secret: &str) {
        let response = agent.send_as(secret, "PUT", "/v1/agent/service/register", self.body.to_string());
        assert_eq!(response.status, 200, "{}", response.text());
    }

    /// Registers the service.
    #[track_caller]
    pub fn register(self, agent: &TestAgent) {
        agent.put_ok("/v1/agent/service/register", self.body.to_string());
    }
}

/// Connects to an [`echo_server`] and reads its name. Returns `None` if the connection fails or is
/// closed.
pub fn greeting(address: &str) -> Option<(TcpStream, String)> {
    let stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
    let mut name = String::new();
    let mut reader = BufReader::with_capacity(1, stream.try_clone().ok()?);
    reader.read_line(&mut name).ok()?;
    name.ends_with('\n').then(|| (stream, name.trim().to_owned()))
}

/// Waits until `address` reaches the [`echo_server`] with this name, and returns the connection.
#[track_caller]
pub fn wait_reachable(address: &str, name: &str) -> TcpStream {
    wait_for(&format!("{name} at {address}"), || greeting(address).filter(|(_, found)| found == name)).0
}

/// Waits for the peer to close the connection and returns the elapsed time.
#[track_caller]
pub fn wait_closed(mut stream: TcpStream) -> Duration {
    let start = Instant::now();
    let read = stream.read(&mut [0; 1]);
    assert!(
        matches!(read, Ok(0)) || read.as_ref().is_err_and(|error| error.kind() != std::io::ErrorKind::WouldBlock),
        "{read:?}"
    );
    start.elapsed()
}

/// Creates or updates an intention.
#[track_caller]
pub fn set_intention(agent: &TestAgent, source: &str, destination: &str, action: &str) {
    let path = format!("/v1/connect/intentions/exact?source={source}&destination={destination}");
    agent.put_ok(&path, json!({ "Action": action }).to_string());
}

/// Rotates the CA root.
#[track_caller]
pub fn rotate_root(agent: &TestAgent) {
    let (_, key) = tribune::tls::x509::Key::generate().expect("a key");
    let body = json!({ "Provider": "consul", "Config": { "PrivateKey": key } });
    agent.put_ok("/v1/connect/ca/configuration", body.to_string());
}

/// A running `connect proxy`; killed when dropped.
pub struct ProxyProcess {
    /// The process.
    pub child: Child,
    dir: tempfile::TempDir,
}

/// Starts `connect proxy` against an agent.
pub fn connect_proxy(agent: &TestAgent, args: &[&str]) -> ProxyProcess {
    connect_proxy_as(agent, args, |_| ())
}

/// Like [`connect_proxy`], with a hook to adjust the command.
pub fn connect_proxy_as(agent: &TestAgent, args: &[&str], edit: impl FnOnce(&mut Command)) -> ProxyProcess {
    start_proxy(agent, "proxy", args, edit)
}

/// Finds Envoy through `ENVOY_BIN` or `PATH`.
fn envoy_binary() -> Option<std::path::PathBuf> {
    path_from_env("ENVOY_BIN").map(Into::into).or_else(|| find_program("envoy"))
}

/// Returns whether Envoy is available, and calls [`skip`] if not.
#[track_caller]
pub fn require_envoy() -> bool {
    or_skip(envoy_binary(), "ENVOY_BIN is not set and envoy is not in PATH").is_some()
}

/// Starts `connect envoy` against an agent.
pub fn connect_envoy(agent: &TestAgent, args: &[&str]) -> ProxyProcess {
    connect_envoy_as(agent, args, |_| ())
}

/// Like [`connect_envoy`], with a hook to adjust the command.
pub fn connect_envoy_as(agent: &TestAgent, args: &[&str], edit: impl FnOnce(&mut Command)) -> ProxyProcess {
    let (admin, port) = (format!("{}:0", agent.address), format!("{}:8502", agent.address));
    let binary = envoy_binary().expect("an Envoy").display().to_string();
    let admin = if args.contains(&"-admin-bind") { &[][..] } else { &["-admin-bind", &admin] };
    let grpc = if args.iter().any(|arg| arg.starts_with("-grpc")) { &[][..] } else { &["-grpc-addr", &port] };
    let default_args = [admin, grpc, &["-envoy-binary", &binary]].concat();
    let args: Vec<&str> = default_args.iter().chain(args).chain(&["--", "--concurrency", "1"]).copied().collect();
    start_proxy(agent, "envoy", &args, edit)
}

fn start_proxy(agent: &TestAgent, kind: &str, args: &[&str], edit: impl FnOnce(&mut Command)) -> ProxyProcess {
    let dir = tempfile::tempdir().expect("a directory");
    let log = File::create(dir.path().join("log")).expect("a file");
    let mut command = Command::new(BINARY);
    command.args(["connect", kind]).args(args).env("CONSUL_HTTP_ADDR", agent.http_address());
    command.stdin(Stdio::null()).stdout(log.try_clone().expect("a handle")).stderr(log);
    edit(&mut command);
    ProxyProcess { child: command.spawn().expect("the proxy starts"), dir }
}

impl ProxyProcess {
    /// Returns the output of the process so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        let pid = nix::unistd::Pid::from_raw(self.child.id() as i32);
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).expect("send SIGTERM");
    }

    /// Waits for the process to exit and returns its exit code.
    #[track_caller]
    pub fn wait_exit(&mut self) -> Option<i32> {
        wait_for("the proxy to exit", || self.child.try_wait().expect("poll the process")).code()
    }
}

impl Drop for ProxyProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- a proxy ---\n{}", self.log());
        }
    }
}

/// A load generator: clients that send requests on separate connections until stopped.
pub struct Load {
    stop: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
    threads: Vec<std::thread::JoinHandle<Result<(), String>>>,
}

impl Load {
    /// Starts `clients` clients against `address`.
    pub fn start(address: &str, clients: usize) -> Load {
        let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let client = |_| {
            let (address, stop, count) = (address.to_owned(), stop.clone(), count.clone());
            std::thread::spawn(move || send_until_stopped(&address, &stop, &count))
        };
        let threads = (0..clients).map(client).collect();
        Load { stop, count, threads }
    }

    /// Waits until `amount` more requests have succeeded.
    #[track_caller]
    pub fn wait_more(&self, amount: usize) {
        let goal = self.count.load(Ordering::Relaxed) + amount;
        wait_until("more requests to succeed", || {
            assert!(self.threads.iter().all(|thread| !thread.is_finished()), "a client has failed");
            self.count.load(Ordering::Relaxed) >= goal
        });
    }

    /// Stops the clients and asserts that no request failed.
    #[track_caller]
    pub fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            assert_eq!(thread.join().expect("no panic"), Ok(()));
        }
    }
}

/// A keep-alive HTTP connection.
pub struct Connection(BufReader<TcpStream>);

impl Connection {
    /// Connects to `address`.
    #[track_caller]
    pub fn open(address: &str) -> Connection {
        let stream = TcpStream::connect(address).expect("a connection");
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
        Connection(BufReader::new(stream))
    }

    /// Sends a GET and returns the status.
    #[track_caller]
    pub fn get(&mut self, path: &str) -> u16 {
        let head = format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
        self.0.get_mut().write_all(head.as_bytes()).expect("the connection is open");
        read_response(&mut self.0, false).expect("a response").status
    }
}

fn send_until_stopped(address: &str, stop: &AtomicBool, count: &AtomicUsize) -> Result<(), String> {
    let describe = |error: std::io::Error| error.to_string();
    let stream = TcpStream::connect(address).map_err(describe)?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).map_err(describe)?;
    let (mut writer, mut reader) = (stream.try_clone().map_err(describe)?, BufReader::new(stream));
    while !stop.load(Ordering::Relaxed) {
        writer.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").map_err(describe)?;
        let response = read_response(&mut reader, false).map_err(describe)?;
        if response.status != 200 {
            return Err(format!("{} {}", response.status, response.text()));
        }
        count.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// Serves a fixed HTTP body on a port of the agent's address, in place of an application from the
/// docs.
pub fn serve_text(agent: &TestAgent, port: u16, text: String) {
    let listener = TcpListener::bind((agent.address.as_str(), port)).expect("a port");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(stream.try_clone().expect("a handle"));
            let mut line = String::new();
            while reader.read_line(&mut line).is_ok_and(|length| length > 2) {
                line.clear();
            }
            let head = format!("HTTP/1.0 200 OK\r\nContent-Length: {}\r\n\r\n", text.len());
            let _ = stream.write_all((head + &text).as_bytes());
        }
    });
}

/// Returns the file name and content of a service definition from the docs, rewritten to use the
/// agent's address.
pub fn service_files(agent: &TestAgent, block: &page::Block) -> (String, String) {
    let agent_ip = &agent.address;
    let text = block
        .text
        .replacen("service {", &format!("service {{\n  address = {agent_ip:?}"), 1)
        .replace("sidecar_service {}", "sidecar_service { proxy {} }")
        .replace("proxy {", &format!("proxy {{ local_service_address = {agent_ip:?}"))
        .replace("local_bind_port", &format!("local_bind_address = {agent_ip:?}, local_bind_port"));
    (block.title().to_owned(), text)
}
