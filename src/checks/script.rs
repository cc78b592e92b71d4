//! Script checks, which run a local command and report its exit code and the tail of its output
//! (`spec/services-and-checks.md` 4, script).

use super::dial::errno_message;
use super::output::Tail;
use super::runner::{Outcome, Probe};
use futures::future::BoxFuture;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::Command;
use tribune_process::Running;
use tribune_types::{CheckStatus, GoDuration};

/// A command and its limits.
pub struct Script {
    /// Program and arguments; at least the program.
    pub args: Vec<String>,
    /// Time limit of a run.
    pub timeout: Duration,
    /// Output limit, bytes.
    pub output_max_size: usize,
}

impl Probe for Script {
    fn run<'a>(&'a self, report: &'a mut (dyn FnMut(Outcome) + Send)) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut group = match start(&self.args) {
                Ok(running) => ProcessGroup(running),
                Err(error) => return report(aborted(error.to_string())),
            };
            let mut output = Tail::new(self.output_max_size);
            let finished = tokio::time::timeout(self.timeout, group.0.finish(|bytes| output.write(bytes))).await;
            // The process may have exited in time while its output pipe is still open.
            let ended =
                finished.unwrap_or_else(|_| group.0.child.try_wait().transpose().unwrap_or(Err(TIMED_OUT.into())));
            match ended {
                Ok(exit) => report(Outcome::new(status_of(exit), output.captured())),
                Err(error) if error.kind() == TIMED_OUT => {
                    group.kill();
                    let limit = GoDuration::from(self.timeout);
                    let text = output.captured();
                    let gap = if text.is_empty() { "" } else { "\n\n" };
                    report(aborted(format!("Timed out ({limit}) running check{gap}{text}")));
                    // Reap the process so that runs never overlap.
                    let _ = group.0.child.wait().await;
                }
                Err(error) => report(aborted(errno_message(&error))),
            }
        })
    }
}

/// Marks a run that timed out.
const TIMED_OUT: io::ErrorKind = io::ErrorKind::TimedOut;

fn aborted(output: String) -> Outcome {
    Outcome { status: CheckStatus::Critical, output, aborted: true }
}

fn status_of(exit: ExitStatus) -> CheckStatus {
    match exit.code() {
        Some(0) => CheckStatus::Passing,
        Some(1) => CheckStatus::Warning,
        _ => CheckStatus::Critical,
    }
}

/// Why a command could not be started.
#[derive(Debug, thiserror::Error)]
enum StartError {
    /// The program name is empty.
    #[error("exec: no command")]
    NoCommand,
    /// This program is not in `PATH`.
    #[error("exec: {0:?}: executable file not found in $PATH")]
    NotFound(String),
    /// The operating system reported an error.
    #[error("fork/exec {program}: {}", errno_message(.source))]
    Spawn {
        program: String,
        /// The cause.
        source: io::Error,
    },
}

/// Starts a command in a new process group.
fn start(args: &[String]) -> Result<Running, StartError> {
    let program = args[0].as_str();
    if program.is_empty() {
        return Err(StartError::NoCommand);
    }
    if !program.contains('/') && !in_path(program) {
        return Err(StartError::NotFound(program.to_owned()));
    }
    let mut command = Command::new(program);
    command.args(&args[1..]).stdin(Stdio::null()).process_group(0);
    Running::start(&mut command).map_err(|source| StartError::Spawn { program: program.to_owned(), source })
}

/// A command's process group. Dropping it kills the group, unless the command has already exited:
/// background processes that it left are meant to survive.
struct ProcessGroup(Running);

impl ProcessGroup {
    fn kill(&self) {
        // The child's PID is the group ID, but it can be reused once the child is reaped.
        if let Some(group) = self.0.child.id().and_then(|id| i32::try_from(id).ok()) {
            // Ignore the error if the group has already exited.
            let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.kill();
    }
}

fn in_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| is_executable(&dir.join(program)))
}

fn is_executable(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    path.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}
