//! Starts the servers under test, waits for readiness, and reads their memory and CPU use from the
//! kernel.

use nix::sys::signal::{Signal, kill};
use nix::time::{clock_getcpuclockid, clock_gettime};
use nix::unistd::Pid;
use rustls::{ClientConfig, RootCertStore};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A server process with its own data directory. It is stopped on drop.
pub struct Server {
    /// Column name in the results table.
    pub name: String,
    /// The loopback address that the server binds.
    pub address: String,
    /// `ip:port` of HTTP.
    pub http: String,
    /// `ip:port` of HTTPS.
    pub https: String,
    /// TLS client configuration that trusts the server's certificate.
    pub tls: Arc<ClientConfig>,
    /// `ip:port` of DNS.
    pub dns: String,
    /// Time from the start of the process to the first acknowledged write.
    pub first_write: Duration,
    binary: String,
    command: Vec<String>,
    child: Child,
    dir: PathBuf,
    /// ACL token sent by [`Server::call`].
    token: &'static str,
}

/// Name suffix that enables ACLs for a server.
const WITH_ACL: &str = "+acl";

/// Configuration for every server: fast elections, and connection limits that allow 5,000 watchers.
const CONFIG: &str = r#"
performance { raft_multiplier = 1 }
retry_interval = "200ms"
limits { http_max_conns_per_client = 8000 rpc_max_conns_per_client = 8000 }
disable_update_check = true
"#;

/// Extra configuration for servers with ACLs: default deny. It uses the deprecated `master` key,
/// which all versions accept.
const ACL: &str = r#"
acl { enabled = true default_policy = "deny" tokens { master = "SECRET" } }
"#;

/// The initial management token.
const MANAGEMENT: &str = "5a1f8c53-0c1d-4b0b-9d7e-3e1f0c2b7a11";

/// ACL policy for the load. The deny rules force the server to check every result row.
const RULES: &str = r#"key_prefix "" { policy = "write" } key "not/this" { policy = "deny" }
service_prefix "" { policy = "write" } service "not-this" { policy = "deny" }
node_prefix "" { policy = "write" } node "not-this" { policy = "deny" }
agent_prefix "" { policy = "read" } session_prefix "" { policy = "write" }"#;

/// Writes a self-signed certificate and HTTPS configuration, and returns a client configuration
/// that trusts it. Uses the deprecated top-level TLS keys, which both programs accept.
fn certificate(dir: &Path) -> Result<Arc<ClientConfig>, Box<dyn std::error::Error>> {
    let generated = rcgen::generate_simple_self_signed(vec!["bench".to_owned()])?;
    let (cert, key) = (dir.join("cert.pem"), dir.join("key.pem"));
    fs::write(&cert, generated.cert.pem())?;
    fs::write(&key, generated.signing_key.serialize_pem())?;
    let config = format!(
        "ports {{ https = 8501 }}\ncert_file = {:?}\nkey_file = {:?}\n",
        cert.display().to_string(),
        key.display().to_string()
    );
    fs::write(dir.join("config/tls.hcl"), config)?;
    let mut roots = RootCertStore::empty();
    roots.add(generated.cert.der().clone())?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
}

/// Starts a program with its output redirected to the file `log` in `dir`.
pub fn run(binary: &str, command: &[String], dir: &Path) -> Result<Child, String> {
    let log = fs::File::options().create(true).append(true).open(dir.join("log")).map_err(|error| error.to_string())?;
    Command::new(binary)
        .args(command)
        .stdin(Stdio::null())
        .stdout(log.try_clone().map_err(|error| error.to_string())?)
        .stderr(log)
        .spawn()
        .map_err(|error| format!("failed to start {binary}: {error}"))
}

impl Server {
    /// Starts `binary` as a single-server cluster on its own loopback address and waits for the
    /// first write.
    pub fn start(name: &str, binary: &str, number: usize) -> Result<Server, String> {
        let address = format!("127.{}.{}.{}", 220, std::process::id() % 250, number + 1);
        let mut server = Server::spawn(name, binary, &address, &["-server", "-bootstrap-expect=1"])?;
        server.first_write = server.wait_write()?;
        if !server.token.is_empty() {
            server.grant()?;
        }
        Ok(server)
    }

    /// Sets the agent's default token to one with the [`RULES`] policy.
    fn grant(&self) -> Result<(), String> {
        let field = |body: &[u8], name: &str| {
            let document: serde_json::Value = serde_json::from_slice(body).map_err(|error| error.to_string())?;
            document[name].as_str().map(str::to_owned).ok_or_else(|| format!("the response has no {name} field"))
        };
        let policy = serde_json::json!({ "Name": "load", "Rules": RULES }).to_string();
        self.must("PUT", "/v1/acl/policy", policy.as_bytes())?;
        let token = self.must("PUT", "/v1/acl/token", br#"{"Policies":[{"Name":"load"}]}"#)?;
        let secret = serde_json::json!({ "Token": field(&token, "SecretID")? }).to_string();
        self.must("PUT", "/v1/agent/token/default", secret.as_bytes()).map(drop)
    }

    /// Starts an agent on `address` without waiting for it to be ready.
    pub fn spawn(name: &str, binary: &str, address: &str, args: &[&str]) -> Result<Server, String> {
        let dir = std::env::temp_dir().join(format!("compare-{address}"));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(dir.join("config")).map_err(|error| error.to_string())?;
        fs::write(dir.join("config/compare.hcl"), CONFIG).map_err(|error| error.to_string())?;
        let token = if name.ends_with(WITH_ACL) { MANAGEMENT } else { "" };
        if !token.is_empty() {
            let config = ACL.replace("SECRET", token);
            fs::write(dir.join("config/acl.hcl"), config).map_err(|error| error.to_string())?;
        }
        let tls = certificate(&dir).map_err(|error| error.to_string())?;
        let mut command: Vec<String> =
            ["agent", "-log-level=warn"].iter().chain(args).map(|s| (*s).to_owned()).collect();
        command.push(format!("-node=bench-{}", address.replace('.', "-")));
        command.push(format!("-data-dir={}", dir.join("data").display()));
        command.push(format!("-config-dir={}", dir.join("config").display()));
        command.push(format!("-bind={address}"));
        command.push(format!("-client={address}"));
        let child = run(binary, &command, &dir)?;
        Ok(Server {
            name: name.to_owned(),
            address: address.to_owned(),
            http: format!("{address}:8500"),
            https: format!("{address}:8501"),
            tls,
            dns: format!("{address}:8600"),
            first_write: Duration::ZERO,
            binary: binary.to_owned(),
            command,
            child,
            dir,
            token,
        })
    }

    /// Waits until a write is acknowledged and returns the time taken.
    pub fn wait_write(&mut self) -> Result<Duration, String> {
        let started = Instant::now();
        while self.call("PUT", "/v1/kv/first", b"1").is_none_or(|(status, body)| status != 200 || body != b"true") {
            if let Ok(Some(status)) = self.child.try_wait() {
                let log = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
                return Err(format!("{} exited with {status}:\n{log}", self.binary));
            }
            if started.elapsed() > Duration::from_secs(60) {
                return Err(format!("{} accepted no write within 60 s", self.binary));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(started.elapsed())
    }

    /// Kills the process to simulate a crash.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Restarts the process with its existing data directory.
    pub fn restart(&mut self) -> Result<(), String> {
        self.kill();
        self.child = run(&self.binary, &self.command, &self.dir)?;
        Ok(())
    }

    /// Sends one HTTP request and returns the status and body, or `None` if the connection fails.
    pub fn call(&self, method: &str, target: &str, body: &[u8]) -> Option<(u16, Vec<u8>)> {
        let response = self.raw_response(method, target, body)?;
        let split = response.windows(4).position(|window| window == b"\r\n\r\n")?;
        let status = std::str::from_utf8(response.get(9..12)?).ok()?.parse().ok()?;
        Some((status, response[split + 4..].to_vec()))
    }

    /// Sends one HTTP request and returns the raw response, including headers.
    pub fn raw_response(&self, method: &str, target: &str, body: &[u8]) -> Option<Vec<u8>> {
        let mut stream = TcpStream::connect(&self.http).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(120))).ok()?;
        let head = format!(
            "{method} {target} HTTP/1.1\r\nHost: bench\r\nConnection: close\r\n{}Content-Length: {}\r\n\r\n",
            if self.token.is_empty() { String::new() } else { format!("X-Consul-Token: {}\r\n", self.token) },
            body.len()
        );
        stream.write_all(head.as_bytes()).ok()?;
        stream.write_all(body).ok()?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).ok()?;
        Some(response)
    }

    /// Sends a request and returns an error unless the status is 200.
    pub fn must(&self, method: &str, target: &str, body: &[u8]) -> Result<Vec<u8>, String> {
        match self.call(method, target, body) {
            Some((200, body)) => Ok(body),
            Some((status, body)) => {
                Err(format!("{}: {method} {target}: {status} {}", self.name, String::from_utf8_lossy(&body)))
            }
            None => Err(format!("{}: {method} {target}: no response", self.name)),
        }
    }

    /// Returns the path of the binary.
    pub fn binary(&self) -> &str {
        &self.binary
    }

    /// Returns the process ID.
    pub fn process(&self) -> u32 {
        self.child.id()
    }

    /// Returns the RSS in MiB.
    pub fn rss_mib(&self) -> f64 {
        rss_mib(self.child.id())
    }

    /// Returns the user and system CPU time used so far, in seconds.
    pub fn cpu_seconds(&self) -> f64 {
        cpu_seconds(self.child.id())
    }
}

/// Returns the RSS of a process in MiB.
pub fn rss_mib(process: u32) -> f64 {
    status(Path::new(&format!("/proc/{process}")), "VmRSS:").unwrap_or(0.0) / 1024.0
}

/// Returns the number of voluntary context switches across a process's live threads.
pub fn voluntary_switches(process: u32) -> f64 {
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| status(&thread.path(), "voluntary_ctxt_switches:")).sum()
}

/// Reads a numeric field from the `status` file in a `/proc` directory.
fn status(dir: &Path, name: &str) -> Option<f64> {
    let status = fs::read_to_string(dir.join("status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// Returns the user and system CPU time that a process has used, in seconds.
pub fn cpu_seconds(process: u32) -> f64 {
    // The CPU clock has nanosecond resolution; /proc only has 10 ms.
    let used = clock_getcpuclockid(Pid::from_raw(process as i32)).and_then(clock_gettime);
    used.map_or(0.0, |used| Duration::from(used).as_secs_f64())
}

/// Grace period after SIGTERM. A client agent needs it to leave the cluster.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Stops a process with SIGTERM, then SIGKILL. A PGO-instrumented binary (`packaging/train`) writes
/// its profile only on a clean exit.
pub fn stop(child: &mut Child) {
    let signalled_at = Instant::now();
    let is_running = |child: &mut Child| matches!(child.try_wait(), Ok(None));
    // Check first: the PID of an exited process may have been reused.
    if is_running(child) && kill(Pid::from_raw(child.id() as i32), Signal::SIGTERM).is_ok() {
        while is_running(child) && signalled_at.elapsed() < STOP_TIMEOUT {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
    let _ = child.kill();
    let _ = child.wait();
}

impl Drop for Server {
    fn drop(&mut self) {
        stop(&mut self.child);
        let _ = fs::remove_dir_all(&self.dir);
    }
}
