//! Remote execution for the `exec` command (`spec/semantics.md` 19.3). Reads the job from the KV
//! store under the session's prefix, runs it, and writes back an ack, the output and the exit code.
//! Disabled unless `disable_remote_exec` is false.

use crate::Agent;
use crate::cluster::events::Event;
use bytes::{Bytes, BytesMut};
use serde::Deserialize;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::Command;
use tokio::time::{Instant, timeout_at};
use tribune_messages::requests::KeyRequest;
use tribune_process as process;
use tribune_rpc::method::{KvsApply, KvsGet};
use tribune_types::{Blob, DirEntry, Error, GoDuration, KvOp, KvRequest, QueryOptions, Result};

/// Maximum size of an output chunk in bytes.
const CHUNK: usize = 4096;
/// Buffered output is flushed after this much idle time.
const IDLE_FLUSH_DELAY: Duration = Duration::from_millis(500);
/// Lower bound for the job's heartbeat interval.
const MIN_HEARTBEAT: Duration = Duration::from_millis(100);
/// Exit code reported if the command cannot be started or its output cannot be written.
const INTERNAL_ERROR_EXIT_CODE: i32 = 255;

/// The event payload, which locates the job in the KV store.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JobLocation {
    prefix: String,
    session: String,
}

/// A job specification. Exactly one of `command`, `args` and `script` is set.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Job {
    command: String,
    args: Vec<String>,
    script: Blob,
    /// Time without output after which a heartbeat is sent.
    wait: GoDuration,
}

/// Runs the job that an event announces; returns when its exit code is written.
pub async fn handle(agent: &Agent, event: &Event) {
    tracing::debug!(target: "agent", id = event.id, "received remote exec event");
    let location: JobLocation = match serde_json::from_slice(&event.payload.0) {
        Ok(call) => call,
        Err(error) => return tracing::error!(target: "agent", error = %error, "failed to decode remote exec payload"),
    };
    let execution = Execution { agent, location };
    let job = match execution.job().await {
        Ok(Some(job)) => job,
        Ok(None) => return,
        Err(error) => return tracing::error!(target: "agent", error = %error, "failed to read remote exec job"),
    };
    if let Err(error) = execution.write("ack", Bytes::new()).await {
        return tracing::error!(target: "agent", error = %error, "failed to write remote exec ack");
    }
    let code = execution.run(&job).await;
    if let Err(error) = execution.write("exit", Bytes::from(code.to_string())).await {
        tracing::error!(target: "agent", error = %error, "failed to write remote exec exit code");
    }
}

/// A job with the agent that runs it.
struct Execution<'a> {
    agent: &'a Agent,
    location: JobLocation,
}

impl Execution<'_> {
    fn key(&self, rest: &str) -> String {
        format!("{}/{}/{rest}", self.location.prefix.trim_end_matches('/'), self.location.session)
    }

    fn token(&self) -> String {
        self.agent.tokens().agent()
    }

    /// Reads the job, or returns `None` if it is gone. Tries a stale read first, then a consistent
    /// one.
    async fn job(&self) -> Result<Option<Job>> {
        for allow_stale in [true, false] {
            let query = QueryOptions {
                token: self.token(),
                allow_stale,
                require_consistent: !allow_stale,
                ..QueryOptions::default()
            };
            let request = KeyRequest { key: self.key("job"), query, ..KeyRequest::default() };
            let entries = self.agent.call::<KvsGet>(request).await?.entries.unwrap_or_default();
            if let Some(entry) = entries.first() {
                return serde_json::from_slice(&entry.value.0).map(Some).map_err(|error| Error::new(error.to_string()));
            }
        }
        Ok(None)
    }

    /// Writes one of this node's keys, locked by the job's session so that it goes away with it.
    async fn write(&self, name: &str, value: Bytes) -> Result<()> {
        let dir_ent = DirEntry {
            key: self.key(&format!("{}/{name}", self.agent.config().node_name)),
            value: Blob(value),
            session: self.location.session.clone(),
            ..DirEntry::default()
        };
        let request = KvRequest { op: KvOp::Lock, dir_ent, token: self.token(), ..KvRequest::default() };
        if self.agent.call::<KvsApply>(request).await? { Ok(()) } else { Err(Error::new("session is gone")) }
    }

    /// Runs the job and sends its output; returns the exit code.
    async fn run(&self, job: &Job) -> i32 {
        let mut running = match start(job) {
            Ok(running) => running,
            Err(error) => {
                tracing::error!(target: "agent", error, "failed to start remote exec");
                return INTERNAL_ERROR_EXIT_CODE;
            }
        };
        if let Err(error) = self.send_output(&mut running.process, job.wait.to_std().max(MIN_HEARTBEAT)).await {
            tracing::error!(target: "agent", error = %error, "failed to write output for remote exec");
            return INTERNAL_ERROR_EXIT_CODE;
        }
        running.process.child.wait().await.map_or(1, exit_code)
    }

    /// Streams output in chunks until it ends. An empty chunk is a heartbeat.
    async fn send_output(&self, output: &mut process::Running, heartbeat: Duration) -> Result<()> {
        let mut number = 0;
        let mut chunks = OutputChunks::new(output, heartbeat, IDLE_FLUSH_DELAY);
        while let Some(chunk) = chunks.next().await? {
            self.write(&format!("out/{number:05x}"), chunk).await?;
            number += 1;
        }
        Ok(())
    }
}

/// Splits a command's output into chunks.
struct OutputChunks<'a> {
    output: &'a mut process::Running,
    /// Idle time after which an empty chunk is sent.
    heartbeat: Duration,
    /// Idle time after which a partial chunk is flushed.
    idle: Duration,
    buffered: BytesMut,
    ended: bool,
}

impl<'a> OutputChunks<'a> {
    fn new(output: &'a mut process::Running, heartbeat: Duration, idle: Duration) -> Self {
        OutputChunks { output, heartbeat, idle, buffered: BytesMut::with_capacity(CHUNK), ended: false }
    }

    /// Returns the next chunk when it is full, idle or the last. An empty chunk is a heartbeat, and
    /// `None` marks the end.
    async fn next(&mut self) -> std::io::Result<Option<Bytes>> {
        while !self.ended && self.buffered.len() < CHUNK {
            let timeout = if self.buffered.is_empty() { self.heartbeat } else { self.idle };
            let mut buffer = [0; CHUNK];
            let capacity = CHUNK - self.buffered.len();
            let read = self.output.read(&mut buffer[..capacity]);
            match timeout_at(Instant::now() + timeout, read).await {
                Ok(Ok(0)) => self.ended = true,
                Ok(Ok(length)) => self.buffered.extend_from_slice(&buffer[..length]),
                Ok(Err(error)) => return Err(error),
                Err(_) => return Ok(Some(self.buffered.split().freeze())),
            }
        }
        Ok((!self.buffered.is_empty()).then(|| self.buffered.split().freeze()))
    }
}

/// A running command. Dropping it kills the process.
struct Running {
    process: process::Running,
    /// The directory that contains the script.
    _script: Option<tempdir::TempDir>,
}

fn start(job: &Job) -> Result<Running, String> {
    let os_message = |error: std::io::Error| tribune_types::error::os_message(&error);
    let (mut command, script) = match (job.script.is_empty(), job.command.is_empty(), job.args.split_first()) {
        (false, ..) => {
            let directory = tempdir::TempDir::new().map_err(os_message)?;
            let path = directory.path().join("script");
            process::write_program(&path, &job.script.0).map_err(os_message)?;
            (process::script_command(&path.to_string_lossy()), Some(directory))
        }
        (_, false, _) => (process::script_command(&job.command), None),
        (_, _, Some((program, arguments))) => {
            let mut command = Command::new(program);
            command.args(arguments);
            (command, None)
        }
        _ => return Err("need an executable to run".into()),
    };
    let process = process::Running::start(command.stdin(Stdio::null()).kill_on_drop(true)).map_err(os_message)?;
    Ok(Running { process, _script: script })
}

/// Returns the exit code, or 1 if the process was killed by a signal.
fn exit_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or(1)
}

/// A temporary directory that is deleted on drop.
mod tempdir {
    use std::io;
    use std::os::unix::fs::DirBuilderExt;
    use std::path::{Path, PathBuf};

    /// Owns the directory.
    pub struct TempDir(PathBuf);

    impl TempDir {
        /// Creates a directory that only the current user can access.
        pub fn new() -> io::Result<TempDir> {
            let path = std::env::temp_dir().join(format!("rexec-{}", uuid::Uuid::new_v4()));
            std::fs::DirBuilder::new().mode(0o700).create(&path)?;
            Ok(TempDir(path))
        }

        /// Returns the directory's path.
        pub fn path(&self) -> &Path {
            &self.0
        }
    }

    impl Drop for TempDir {
        fn drop(&mut self) {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    fn job(text: &str) -> Job {
        serde_json::from_str(text).expect("a job")
    }

    /// Runs a job and returns its output and exit code.
    async fn outcome(text: &str) -> (String, i32) {
        let mut running = start(&job(text)).expect("starts");
        let mut chunks = OutputChunks::new(&mut running.process, Duration::from_secs(60), IDLE_FLUSH_DELAY);
        let mut printed = Vec::new();
        while let Some(chunk) = chunks.next().await.expect("a pipe") {
            printed.extend_from_slice(&chunk);
        }
        (String::from_utf8(printed).expect("text"), running.process.child.wait().await.map_or(1, exit_code))
    }

    #[tokio::test]
    async fn commands_scripts_and_argument_lists_run() {
        let cases = [
            (r#"{"Command":"echo a; echo b >&2; exit 3"}"#, "a\nb\n", 3),
            (r#"{"Args":["printf","%s","$HOME"]}"#, "$HOME", 0),
            // printf x; exit 4
            (r#"{"Script":"IyEvYmluL3NoCnByaW50ZiB4OyBleGl0IDQK"}"#, "x", 4),
            (r#"{"Args":["sh","-c","kill $$"]}"#, "", 1),
        ];
        for (text, printed, code) in cases {
            assert_eq!(outcome(text).await, (printed.to_owned(), code), "{text}");
        }
    }

    #[tokio::test]
    async fn background_processes_are_not_waited_for() {
        let ended = outcome(r#"{"Command":"sleep 600 & echo $!; exit 5"}"#);
        let (background_pid, code) = tokio::time::timeout(Duration::from_secs(60), ended).await.expect("in time");
        std::process::Command::new("kill").arg(background_pid.trim()).status().expect("kill");
        assert_eq!(code, 5);
    }

    #[tokio::test]
    async fn start_failures_are_reported() {
        let error = |text: &str| start(&job(text)).map(drop).err();
        assert_eq!(error("{}").as_deref(), Some("need an executable to run"));
        assert_eq!(error(r#"{"Args":["/nonexistent/x"]}"#).as_deref(), Some("no such file or directory"));
    }

    #[tokio::test]
    async fn idle_output_is_flushed_and_then_heartbeats_are_sent() {
        let mut output = process::Running::start(Command::new("cat").stdin(Stdio::piped())).expect("starts");
        let mut writer = output.child.stdin.take().expect("a pipe");
        let (soon, never) = (Duration::from_millis(1), Duration::from_secs(600));
        writer.write_all(b"ab").await.expect("written");
        let mut chunks = OutputChunks::new(&mut output, never, soon);
        assert_eq!(chunks.next().await.expect("a pipe"), Some(Bytes::from("ab")));
        let mut chunks = OutputChunks::new(&mut output, soon, never);
        assert_eq!(chunks.next().await.expect("a pipe"), Some(Bytes::new()), "a heartbeat");
        let mut chunks = OutputChunks::new(&mut output, never, never);
        writer.write_all(&[b'x'; CHUNK + 1]).await.expect("written");
        drop(writer);
        assert_eq!(chunks.next().await.expect("a pipe").map(|chunk| chunk.len()), Some(CHUNK));
        assert_eq!(chunks.next().await.expect("a pipe"), Some(Bytes::from("x")));
        assert_eq!(chunks.next().await.expect("a pipe"), None);
    }
}
