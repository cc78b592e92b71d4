//! `exec`: remote execution on many agents, coordinated through a KV prefix (`spec/cli.md` 14.3,
//! `spec/semantics.md` 19).

use crate::connect::connect;
use crate::flags::{Api, Server, non_empty};
use crate::names::NameSource;
use crate::pattern;
use crate::{Command, Context, Exit, OrExit, Run};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::io::Read;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tribune_client::session::{Session, SessionOptions};
use tribune_client::{Body, Client, Error, Params};
use tribune_types::{Blob, GoDuration};

/// The `exec` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["exec"],
    "Execute a command on cluster nodes",
    "Usage: {program} exec [options] [-|command...]

  Runs a command on the nodes of a datacenter and prints their output.
  Regular expressions select the nodes by name, service and tag. With the
  command '-' a script is read from standard input.

  Agents take part only when their configuration has
  disable_remote_exec = false.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Regular expression for node names.
    #[arg(long, value_parser = non_empty, add = NameSource::Nodes.completer())]
    node: Option<String>,
    /// KV prefix used to distribute the job and collect results.
    #[arg(long, value_parser = non_empty, default_value = "_rexec")]
    prefix: String,
    /// Regular expression for services that a node must run.
    #[arg(long, value_parser = non_empty, add = NameSource::Services.completer())]
    service: Option<String>,
    /// Run the command through a shell unless -shell=false is given.
    #[arg(long, default_value = "true")]
    shell: bool,
    /// Regular expression for a tag that the service must have. Requires -service.
    #[arg(long, value_parser = non_empty)]
    tag: Option<String>,
    /// Print progress details.
    #[arg(long)]
    verbose: bool,
    /// How long to wait without output before exiting; doubled while nodes are still running.
    #[arg(long, default_value = "2s")]
    wait: GoDuration,
    /// How long to wait for the job to replicate before firing the event, so that nodes can use
    /// stale reads.
    #[arg(long, default_value = "200ms")]
    wait_repl: GoDuration,
    args: Vec<String>,
    #[command(flatten)]
    api: Api<Server, ()>,
}

/// Time to live of the session under which everything is written.
const TTL: Duration = Duration::from_secs(15);
/// Time between renewals.
const RENEWAL: Duration = Duration::from_secs(5);
/// Capacity of the queue of updates waiting to be printed.
const QUEUE: usize = 128;

/// The job specification that nodes read from the KV store.
#[derive(Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Job {
    #[serde(skip_serializing_if = "String::is_empty")]
    command: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    args: Vec<String>,
    #[serde(skip_serializing_if = "Blob::is_empty")]
    script: Blob,
    wait: i64,
}

impl Job {
    fn read(flags: &Flags) -> Result<Job, Exit> {
        let (args, shell) = (&*flags.args, flags.shell);
        let mut job = Job { wait: flags.wait.0, ..Job::default() };
        match args {
            [only] if only == "-" => {
                if !shell {
                    return Err(Exit::error("Cannot configure -shell=false when reading from stdin"));
                }
                let mut script = Vec::new();
                std::io::stdin().read_to_end(&mut script).or_exit("Failed to read stdin")?;
                job.script = Blob::from(script);
            }
            args if shell => job.command = args.join(" "),
            args => job.args = args.to_vec(),
        }
        if job.command.is_empty() && job.args.is_empty() && job.script.is_empty() {
            return Err(Exit::usage("Must specify a command to execute"));
        }
        Ok(job)
    }
}

/// A progress update from a node.
#[derive(Debug, PartialEq)]
enum NodeUpdate {
    Acknowledged(String),
    Heartbeat(String),
    Output(String, String),
    Exit(String, i32),
    /// An error message to print verbatim.
    Failure(String),
}

/// The meaning of a key under the job's prefix.
#[derive(Debug, PartialEq)]
enum Key<'a> {
    Job,
    Acknowledged(&'a str),
    Output(&'a str),
    Exit(&'a str),
    Unknown,
}

impl Key<'_> {
    fn parse(key: &str) -> Key<'_> {
        if key == "job" {
            Key::Job
        } else if let Some(node) = key.strip_suffix("/ack") {
            Key::Acknowledged(node)
        } else if let Some(node) = key.strip_suffix("/exit") {
            Key::Exit(node)
        } else if let Some((node, _)) = key.rsplit_once("/out/") {
            Key::Output(node)
        } else {
            Key::Unknown
        }
    }
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let job = Job::read(self)?;
        for (name, filter) in [("node", &self.node), ("service", &self.service), ("tag", &self.tag)] {
            let filter = filter.as_deref().unwrap_or_default();
            pattern::compile(filter).or_exit(&format!("Failed to compile {name} filter regexp"))?;
        }
        if !self.tag.as_deref().unwrap_or_default().is_empty() && self.service.as_deref().unwrap_or_default().is_empty()
        {
            return Err(Exit::error("Cannot provide tag filter without service filter."));
        }
        let client = connect(cx, &self.api)?;
        let agent_self: Value =
            cx.block_on(client.get("/v1/agent/self", Params::new())).or_exit("Error querying Consul agent")?;
        let run = Execution { cx, flags: self, client, agent_self };
        cx.block_on(run.execute(&job))
    }
}

/// One run of the command.
struct Execution<'a> {
    cx: &'a Context,
    flags: &'a Flags,
    client: Client,
    /// `/v1/agent/self`.
    agent_self: Value,
}

impl Execution<'_> {
    fn print_verbose(&self, text: impl AsRef<str>) {
        if self.flags.verbose {
            self.cx.output(text.as_ref());
        }
    }

    async fn execute(&self, job: &Job) -> Result<(), Exit> {
        let session = self.session().await?;
        self.print_verbose(format!("Created remote execution session: {}", session.id()));
        let job_prefix = format!("{}/{}", self.flags.prefix.trim_end_matches('/'), session.id());
        let end = tokio::select! {
            end = self.with_session(&session, &job_prefix, job) => end,
            () = crate::interrupted() => Err(Exit::code(1)),
        };
        // Cleanup is best effort: leftover keys are deleted with the session.
        let _ = self.client.kv_delete(&job_prefix, Params::new().with("recurse", "")).await;
        let _ = session.end().await;
        end
    }

    /// Creates a session on the local node, or on a server if the target datacenter is remote.
    async fn session(&self) -> Result<Session, Exit> {
        let field = |name: &str| self.agent_self["Config"][name].as_str().unwrap_or_default();
        let (datacenter, local) =
            (self.flags.api.server.datacenter.as_deref().unwrap_or_default(), field("Datacenter"));
        let mut options =
            SessionOptions { name: "Remote Exec".into(), ttl: TTL, delete: true, ..SessionOptions::default() };
        if !datacenter.is_empty() && datacenter != local {
            self.print_verbose("Remote exec in foreign datacenter, using Session TTL");
            let no_server_message = "Failed to create session: Failed to find Consul server in remote datacenter";
            let params = Params::new().with("passing", 1);
            let servers: Vec<Value> =
                self.client.get("/v1/health/service/consul", params).await.or_exit(no_server_message)?;
            let server = servers.first().and_then(|row| row["Node"]["Node"].as_str());
            options.node = Some(server.ok_or_else(|| Exit::error(no_server_message))?.to_owned());
            options.name = format!("Remote Exec via {}@{local}", field("NodeName"));
        }
        Session::create(&self.client, &options, Some(RENEWAL)).await.or_exit("Failed to create session")
    }

    async fn with_session(&self, session: &Session, job_prefix: &str, job: &Job) -> Result<(), Exit> {
        let spec = serde_json::to_vec(job).expect("texts and a number are JSON");
        let params = Params::new().with("acquire", session.id());
        let stored = self.client.kv_put(&format!("{job_prefix}/job"), spec, params).await;
        if !stored.or_exit("Failed to create job file")? {
            return Err(Exit::error("Failed to create job file: failed to write job file"));
        }
        self.print_verbose("Uploaded remote execution spec");
        tokio::time::sleep(self.flags.wait_repl.to_std()).await;
        let event = self.fire(session.id()).await.or_exit("Failed to fire event")?;
        self.print_verbose(format!("Fired remote execution event: {event}"));
        self.collect(job_prefix).await
    }

    async fn fire(&self, session: &str) -> Result<String, Error> {
        let params = super::filters(&self.flags.node, &self.flags.service, &self.flags.tag);
        let payload = json!({ "Prefix": self.flags.prefix, "Session": session });
        let response = self.client.put("/v1/event/fire/_rexec", params, Some(Body::json(&payload))).await?;
        let event: Value = serde_json::from_slice(&response).map_err(|error| Error::Other(error.to_string()))?;
        Ok(event["ID"].as_str().unwrap_or_default().to_owned())
    }

    /// Prints the nodes' updates until none arrives within the wait time.
    async fn collect(&self, job_prefix: &str) -> Result<(), Exit> {
        let start = Instant::now();
        let (sender, mut updates) = mpsc::channel(QUEUE);
        let reading = self.read(job_prefix, sender);
        tokio::pin!(reading);
        let (mut acknowledged, mut exited, mut failed) = (0, 0, false);
        loop {
            let wait_factor = if acknowledged > exited { 2 } else { 1 };
            let idle_timeout = self.flags.wait.to_std() * wait_factor;
            let update = tokio::select! {
                biased;
                Some(update) = updates.recv() => update,
                error = &mut reading => return Err(Exit::error(format!("Failed to read results: {error}"))),
                () = tokio::time::sleep(idle_timeout) => break,
            };
            match update {
                NodeUpdate::Acknowledged(node) => {
                    acknowledged += 1;
                    self.print_verbose(prefixed("==> ", &node, "acknowledged"));
                }
                NodeUpdate::Heartbeat(node) => self.print_verbose(prefixed("==> ", &node, "heartbeat received")),
                NodeUpdate::Output(node, text) => self.cx.content(prefixed("    ", &node, &text)),
                NodeUpdate::Exit(node, code) => {
                    exited += 1;
                    failed |= code != 0;
                    self.cx.output(prefixed("==> ", &node, &format!("finished with exit code {code}")));
                }
                NodeUpdate::Failure(text) => self.cx.error(text),
            }
        }
        self.cx.output(format!("{exited} / {acknowledged} node(s) completed / acknowledged"));
        if acknowledged == 0 {
            self.cx.error(
                "No node acknowledged the command. Agents must have disable_remote_exec = false and match -node, -service \
                 and -tag.",
            );
        }
        self.print_verbose(format!("Completed in {:.2} seconds", start.elapsed().as_secs_f64()));
        Exit::from_code(if failed || exited < acknowledged { 2 } else { 0 })
    }

    /// Watches the job's prefix with blocking queries and reports each key once. Returns only on
    /// error.
    async fn read(&self, job_prefix: &str, updates: mpsc::Sender<NodeUpdate>) -> Error {
        let job_prefix = format!("{job_prefix}/");
        let wait = GoDuration(self.flags.wait.0.max(1_000_000)).to_string();
        let (mut index, mut seen) = (0, HashSet::new());
        loop {
            let params = Params::new().with("wait", &wait).with_if(index > 0, "index", index);
            let (next, keys) = match self.client.kv_keys_indexed(&job_prefix, params).await {
                Ok(found) => found,
                Err(error) => return error,
            };
            if next == index {
                continue;
            }
            index = next;
            for key in keys {
                if !seen.contains(&key)
                    && let Some(update) = self.read_update(&job_prefix, &key).await
                    && updates.send(update).await.is_err()
                {
                    return Error::Other("update channel closed".into());
                }
                seen.insert(key);
            }
        }
    }

    /// Reads a key and converts it to an update.
    async fn read_update(&self, job_prefix: &str, full_key: &str) -> Option<NodeUpdate> {
        let key = full_key.strip_prefix(job_prefix).unwrap_or(full_key);
        let value = async || match self.client.kv_get(full_key, Params::new()).await {
            Ok(pair) => Ok(pair.map(|pair| String::from_utf8_lossy(&pair.value.0).into_owned()).unwrap_or_default()),
            Err(error) => Err(NodeUpdate::Failure(format!("Failed to read key '{full_key}': {error}"))),
        };
        Some(match Key::parse(key) {
            Key::Job => return None,
            Key::Acknowledged(node) => NodeUpdate::Acknowledged(node.to_owned()),
            Key::Exit(node) => match value().await {
                Ok(text) => match text.trim().parse() {
                    Ok(code) => NodeUpdate::Exit(node.to_owned(), code),
                    Err(_) => NodeUpdate::Failure(format!("Failed to parse exit code '{text}'")),
                },
                Err(failure) => failure,
            },
            Key::Output(node) => match value().await {
                Ok(text) if text.is_empty() => NodeUpdate::Heartbeat(node.to_owned()),
                Ok(text) => NodeUpdate::Output(node.to_owned(), text),
                Err(failure) => failure,
            },
            Key::Unknown => NodeUpdate::Failure(format!("Unknown key '{key}', ignoring.")),
        })
    }
}

/// Prefixes every line with the node name and trims trailing whitespace.
fn prefixed(mark: &str, node: &str, text: &str) -> String {
    let lines: Vec<String> = text.split('\n').map(|line| format!("{mark}{node}: {line}")).collect();
    lines.join("\n").trim_end_matches([' ', '\n']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_identify_node_and_update_kind() {
        let cases = [
            ("job", Key::Job),
            ("n1/ack", Key::Acknowledged("n1")),
            ("n1/exit", Key::Exit("n1")),
            ("a/b/out/0000f", Key::Output("a/b")),
            ("n1/other", Key::Unknown),
        ];
        for (key, expected) in cases {
            assert_eq!(Key::parse(key), expected, "{key}");
        }
    }

    #[test]
    fn output_is_prefixed_line_by_line() {
        assert_eq!(prefixed("    ", "n1", "Linux\n"), "    n1: Linux\n    n1:");
        assert_eq!(prefixed("    ", "n1", "x  \n\n"), "    n1: x  \n    n1: \n    n1:");
        assert_eq!(prefixed("==> ", "n1", "acknowledged"), "==> n1: acknowledged");
    }

    #[test]
    fn job_omits_empty_fields() {
        let job = Job { command: "uptime".into(), wait: 2_000_000_000, ..Job::default() };
        assert_eq!(serde_json::to_string(&job).expect("JSON"), r#"{"Command":"uptime","Wait":2000000000}"#);
        let job = Job { script: "x".into(), ..Job::default() };
        assert_eq!(serde_json::to_string(&job).expect("JSON"), r#"{"Script":"eA==","Wait":0}"#);
    }
}
