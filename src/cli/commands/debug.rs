//! `debug`: captures an agent's state, metrics and logs into an archive (`spec/cli.md` 14.1).

use super::operator::raft::list_peers;
use crate::connect::connect;
use crate::flags::Api;
use crate::output::{columns, json};
use crate::{Command, Context, Exit, OrExit, Run};
use chrono::{DateTime, Local, Utc};
use clap::ValueHint;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tribune_client::{Client, Method, Params, os_text};
use tribune_types::GoDuration;
use tribune_types::operator::RaftConfiguration;

/// The `debug` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["debug"],
    "Record a debugging archive for operators",
    "Usage: {program} debug [options]

  Monitors an agent for a period and captures its configuration, host and
  cluster information, metrics, logs and, if available, profiles. The archive
  is written to the current directory, even if the command is interrupted.

      $ {program} debug
      $ {program} debug -duration=1m -interval=20s
      $ {program} debug -capture=metrics -capture=agent

  The agent redacts tokens and other secrets, but review the archive before
  sharing it.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Pack the files into one archive unless -archive=false is given.
    #[arg(long, default_value = "true")]
    archive: bool,
    /// What to capture: metrics, logs, pprof, host, agent or members. Defaults to all. May be
    /// repeated.
    #[arg(long)]
    capture: Vec<String>,
    /// How long to record.
    #[arg(long, default_value = "5m0s")]
    duration: GoDuration,
    /// Interval between captures of dynamic data.
    #[arg(long, default_value = "30s")]
    interval: GoDuration,
    /// Path of the archive, without its extension.
    #[arg(long, value_hint = ValueHint::AnyPath)]
    output: String,
    /// Ignored; accepted for compatibility with Consul. Earlier logs cannot be retrieved.
    #[arg(long)]
    since: String,
    args: Vec<String>,
    #[command(flatten)]
    api: Api<(), ()>,
}

/// All capture targets, in display order.
const TARGETS: [&str; 6] = ["metrics", "logs", "pprof", "host", "agent", "members"];
/// Minimum capture interval.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum capture duration.
const MIN_DURATION: Duration = Duration::from_secs(10);
/// Added to the duration so that the last interval is included.
const GRACE: Duration = Duration::from_secs(2);

/// A capture: the validated flags and the agent's `/v1/agent/self` response.
struct Recording<'a> {
    cx: &'a Context,
    client: Client,
    agent_self: Value,
    interval: Duration,
    duration: Duration,
    targets: Vec<String>,
    dir: PathBuf,
    archive: bool,
    /// Whether profiles were requested and the agent provides them.
    profiles: bool,
}

/// Returns whether the agent serves pprof profiles, which requires `enable_debug` or ACLs.
async fn has_profiles(client: &Client, agent_self: &Value) -> bool {
    let on = |name: &str| agent_self["DebugConfig"][name].as_bool() == Some(true);
    (on("EnableDebug") || on("ACLsEnabled"))
        && client.send(Method::GET, "/debug/pprof/cmdline", Params::new(), None).await.is_ok_and(|a| a.status == 200)
}

type CaptureResult = Result<(), String>;

impl<'a> Recording<'a> {
    fn prepare(cx: &'a Context, flags: &Flags, client: Client) -> Result<Recording<'a>, String> {
        let (duration, interval) = (flags.duration, flags.interval);
        if duration.to_std() < MIN_DURATION {
            return Err("duration must be longer than 10s".into());
        }
        if interval.to_std() < MIN_INTERVAL {
            return Err("interval must be longer than 10s".into());
        }
        if duration < interval {
            return Err(format!("duration ({duration}) must be longer than interval ({interval})"));
        }
        let agent_self = cx
            .block_on(client.get("/v1/agent/self", Params::new()))
            .map_err(|error| format!("error querying target agent: {error}. verify connectivity and agent address"))?;
        let mut targets: Vec<String> = flags.capture.clone();
        if targets.is_empty() {
            targets = TARGETS.map(str::to_owned).to_vec();
        }
        // `cluster` is the deprecated name of `members`.
        targets.iter_mut().filter(|target| *target == "cluster").for_each(|target| *target = "members".into());
        if let Some(unknown) = targets.iter().find(|target| !TARGETS.contains(&target.as_str())) {
            return Err(format!("target not found: {unknown}"));
        }
        let name = match flags.output.as_str() {
            "" => format!("consul-debug-{}", file_time(Local::now())),
            name => name.to_owned(),
        };
        let (duration, interval) = (duration.to_std(), interval.to_std());
        let dir = PathBuf::from(name);
        let archive = flags.archive;
        for (path, what) in [(dir.clone(), "directory"), (archive_path(&dir), "archive")] {
            if (archive || what == "directory") && fs::symlink_metadata(&path).is_ok() {
                return Err(format!("output {what} already exists: {}", path.display()));
            }
        }
        let create_error = |error: std::io::Error| format!("could not create output directory: {}", os_text(&error));
        create_private_dir(&dir).map_err(create_error)?;
        let pprof = targets.iter().any(|target| target == "pprof");
        let profiles = pprof && cx.block_on(has_profiles(&client, &agent_self));
        Ok(Recording { cx, client, agent_self, interval, duration, targets, dir, archive, profiles })
    }

    fn wants(&self, target: &str) -> bool {
        self.targets.iter().any(|selected| selected == target)
    }

    fn version(&self) -> &str {
        self.agent_self["Config"]["Version"].as_str().unwrap_or_default()
    }

    /// Returns the path of the final archive or directory.
    fn output(&self) -> PathBuf {
        if self.archive { archive_path(&self.dir) } else { self.dir.clone() }
    }

    fn announce(&self) {
        let go = |duration: Duration| GoDuration::from(duration).to_string();
        let lines = [
            ("Agent Version", self.version().to_owned()),
            ("Interval", go(self.interval)),
            ("Duration", go(self.duration)),
            ("Output", self.output().display().to_string()),
            ("Capture", self.targets.join(", ")),
        ];
        self.cx.output("Starting debugger and capturing static information...");
        for (label, value) in lines {
            self.cx.output(format!("{label:>14}: '{value}'"));
        }
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> CaptureResult {
        let path = self.dir.join(name);
        if let Some(dir) = path.parent() {
            create_private_dir(dir).map_err(|error| os_text(&error))?;
        }
        create_private_file(&path)
            .and_then(|mut file| file.write_all(content.as_ref()))
            .map_err(|error| os_text(&error))
    }

    fn write_json(&self, name: &str, value: &Value) -> CaptureResult {
        self.write(name, json(value, "\t"))
    }

    /// Captures the data that is collected only once.
    async fn capture_static(&self) -> CaptureResult {
        let mut errors = Vec::new();
        for (target, name, path) in
            [("host", "host.json", "/v1/agent/host"), ("members", "members.json", "/v1/agent/members")]
        {
            if !self.wants(target) {
                continue;
            }
            let params = Params::new().with_if(target == "members", "wan", 1);
            match self.client.get::<Value>(path, params).await {
                Ok(value) => self.write_json(name, &value)?,
                Err(error) => errors.push(error.to_string()),
            }
        }
        if self.wants("agent") {
            self.write_json("agent.json", &self.agent_self)?;
        }
        if self.wants("members") {
            // The Raft configuration is optional; the request may be denied.
            let raft: Result<RaftConfiguration, _> =
                self.client.get("/v1/operator/raft/configuration", Params::new()).await;
            if let Ok(raft) = raft {
                self.write("listpeers.json", columns(&list_peers::table(&raft.servers)))?;
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
    }

    /// Captures the streaming targets concurrently for the whole duration.
    async fn capture_dynamic(&self) -> CaptureResult {
        let mut streams: Vec<std::pin::Pin<Box<dyn Future<Output = CaptureResult> + '_>>> = Vec::new();
        if self.wants("metrics") {
            streams.push(Box::pin(self.stream("metrics.json", "/v1/agent/metrics/stream", Params::new())));
        }
        if self.wants("logs") {
            let params = Params::new().with("loglevel", "TRACE");
            streams.push(Box::pin(self.stream("consul.log", "/v1/agent/monitor", params)));
        }
        if self.profiles {
            let seconds = (self.duration + GRACE).as_secs();
            for (name, path) in [("profile.prof", "/debug/pprof/profile"), ("trace.out", "/debug/pprof/trace")] {
                streams.push(Box::pin(self.profile(name.to_owned(), path, Params::new().with("seconds", seconds))));
            }
            streams.push(Box::pin(self.profiles()));
        }
        streams.push(Box::pin(self.report_progress()));
        let results = futures::future::join_all(streams).await;
        let errors: Vec<String> = results.into_iter().filter_map(CaptureResult::err).collect();
        if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
    }

    /// Copies a stream into a file until the time is over or the stream ends.
    async fn stream(&self, name: &str, path: &'static str, params: Params) -> CaptureResult {
        let mut file = create_private_file(&self.dir.join(name)).map_err(|error| os_text(&error))?;
        let copy = async {
            let mut response = self.client.open(Method::GET, path, params, None).await.map_err(|e| e.to_string())?;
            if response.status() != 200 {
                let code = response.status().as_u16();
                let body = response.text().await.unwrap_or_default();
                return Err(format!("Unexpected response code: {code} ({})", body.trim()));
            }
            while let Some(piece) = response.chunk().await.map_err(|error| error.to_string())? {
                file.write_all(&piece).map_err(|error| os_text(&error))?;
            }
            Ok(())
        };
        tokio::time::timeout(self.duration + GRACE, copy).await.unwrap_or(Ok(()))
    }

    async fn profile(&self, name: String, path: &'static str, params: Params) -> CaptureResult {
        let response = self.client.send(Method::GET, path, params, None).await.and_then(|response| response.success());
        let response = response.map_err(|error| format!("error collecting {name}: {error}"))?;
        self.write(&name, response.body)
    }

    /// Captures heap and goroutine profiles at every interval.
    async fn profiles(&self) -> CaptureResult {
        for number in 0.. {
            if self.interval * number > self.duration {
                break;
            }
            if number > 0 {
                tokio::time::sleep(self.interval).await;
            }
            let dir = file_time(Utc::now().with_timezone(&Utc));
            for (kind, path) in [("heap", "/debug/pprof/heap"), ("goroutine", "/debug/pprof/goroutine")] {
                self.profile(format!("{dir}/{kind}.prof"), path, Params::new()).await?;
            }
        }
        Ok(())
    }

    /// Prints progress at every interval.
    async fn report_progress(&self) -> CaptureResult {
        let end = tokio::time::Instant::now() + self.duration + GRACE;
        for number in 0u32.. {
            let started = tokio::time::Instant::now();
            self.cx.output(format!("Beginning capture interval {} ({number})", go_time(Utc::now())));
            let next = (started + self.interval).min(end);
            tokio::time::sleep_until(next).await;
            self.cx.output(format!("Capture successful {} ({number})", go_time(Utc::now())));
            if next == end {
                break;
            }
        }
        Ok(())
    }

    fn write_index(&self) -> CaptureResult {
        let index = json!({
            "Version": 1,
            "AgentVersion": self.version(),
            "Interval": GoDuration::from(self.interval).to_string(),
            "Duration": GoDuration::from(self.duration).to_string(),
            "Targets": self.targets,
        });
        self.write_json("index.json", &index)
    }

    /// Archives the directory and removes it.
    fn pack(&self) -> Result<(), std::io::Error> {
        let root = self.dir.file_name().map_or_else(|| self.dir.clone(), PathBuf::from);
        let partial = self.dir.with_file_name(format!(".{}.partial", root.display()));
        let mut archive = tar::Builder::new(GzEncoder::new(create_private_file(&partial)?, Compression::default()));
        archive.append_dir_all(root, &self.dir)?;
        archive.into_inner()?.finish()?.sync_all()?;
        fs::rename(partial, self.output())?;
        fs::remove_dir_all(&self.dir)
    }
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if !self.args.is_empty() {
            return Err(Exit::error("debug: Too many arguments provided, expected 0"));
        }
        let client = connect(cx, &self.api)?;
        let recording = Recording::prepare(cx, self, client).or_exit("Capture validation failed")?;
        recording.announce();
        if recording.wants("pprof") && !recording.profiles {
            cx.error("[WARN] Unable to capture pprof. Set enable_debug to true on target agent to enable profiling.");
        }
        let captured = cx.block_on(async {
            if let Err(error) = recording.capture_static().await {
                cx.error(format!("Static capture failed: {error}"));
            }
            tokio::select! {
                done = recording.capture_dynamic() => done,
                () = crate::interrupted() => Err("stopping collection due to shutdown signal".to_owned()),
            }
        });
        if let Err(error) = captured {
            cx.error(format!("Error encountered during collection: {error}"));
        }
        recording.write_index().or_exit("Archive creation failed")?;
        if recording.archive {
            recording.pack().map_err(|error| os_text(&error)).or_exit("Archive creation failed")?;
        }
        let what = if recording.archive { "archive" } else { "directory" };
        cx.output(format!("Saved debug {what}: {}", recording.output().display()));
        Ok(())
    }
}

/// Creates an owner-only directory, since logs and configuration are sensitive.
fn create_private_dir(path: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn create_private_file(path: &Path) -> std::io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Appends `.tar.gz` without replacing an existing extension.
fn archive_path(dir: &Path) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(".tar.gz");
    PathBuf::from(name)
}

/// Formats a time for file names: RFC 3339 with dashes instead of colons.
fn file_time<Z: chrono::TimeZone<Offset: std::fmt::Display>>(time: DateTime<Z>) -> String {
    time.to_rfc3339_opts(chrono::SecondsFormat::Secs, true).replace(':', "-")
}

/// Formats a time like Go's `Time.String`.
fn go_time(time: DateTime<Utc>) -> String {
    let text = time.format("%Y-%m-%d %H:%M:%S%.9f").to_string();
    format!("{} +0000 UTC", text.trim_end_matches('0').trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_go_writes_them() {
        let time: DateTime<Utc> = "2026-11-20T22:30:01.1Z".parse().expect("a time");
        assert_eq!(go_time(time), "2026-11-20 22:30:01.1 +0000 UTC");
        assert_eq!(go_time("2026-11-20T22:30:10Z".parse().expect("a time")), "2026-11-20 22:30:10 +0000 UTC");
        assert_eq!(file_time(time), "2026-11-20T22-30-01Z");
        assert_eq!(archive_path(Path::new("a/b.c")), Path::new("a/b.c.tar.gz"));
    }
}
