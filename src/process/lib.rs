//! Child processes for commands, handlers and checks.
//!
//! [`spawn`] starts a child, [`Running`] reads its output, and [`Tail`] retains the end of that
//! output. Errors and exit statuses are formatted as Go formats them.

mod running;
mod tail;

pub use running::Running;
pub use tail::Tail;

use parking_lot::{RwLock, RwLockReadGuard};
use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;
use tokio::process::{Child, Command};
use tribune_types::error::os_message;

/// Read-locked while spawning and write-locked while writing an executable. A child forked during
/// the write would hold the file open for writing until its own `exec`, and running the file would
/// fail with `ETXTBSY`.
static SPAWN_LOCK: RwLock<()> = RwLock::new(());

/// Returns a guard to hold while spawning. By the time the spawn returns, the child has closed the
/// inherited descriptors.
pub fn spawn_guard() -> RwLockReadGuard<'static, ()> {
    SPAWN_LOCK.read()
}

/// systemd's notification variables. Children must not inherit them, or they could send
/// notifications on the agent's behalf.
const SERVICE_VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC"];

/// Spawns a child without systemd's notification variables.
///
/// # Errors
/// Returns an error if the child cannot be started. Format it with [`start_error`].
pub fn spawn(command: &mut Command) -> io::Result<Child> {
    for variable in SERVICE_VARIABLES {
        command.env_remove(variable);
    }
    let _starting = spawn_guard();
    command.spawn()
}

/// Writes a new file that its owner and group can execute immediately.
///
/// # Errors
/// Returns an error if the file exists or cannot be written.
pub fn write_program(path: &Path, contents: &[u8]) -> io::Result<()> {
    let _guard = SPAWN_LOCK.write();
    OpenOptions::new().write(true).create_new(true).mode(0o750).open(path)?.write_all(contents)
}

/// Builds a command that runs `script` with `$SHELL`, or with `/bin/sh` if that is unset.
pub fn script_command(script: &str) -> Command {
    let shell = std::env::var("SHELL").ok().filter(|shell| !shell.is_empty()).unwrap_or_else(|| "/bin/sh".into());
    let mut command = Command::new(shell);
    command.arg("-c").arg(script);
    command
}

/// Formats a spawn failure as Go does.
pub fn start_error(command: &Command, error: &std::io::Error) -> String {
    let program = command.as_std().get_program().to_string_lossy();
    match error.kind() {
        ErrorKind::NotFound if !program.contains('/') => {
            format!("exec: {program:?}: executable file not found in $PATH")
        }
        _ => format!("fork/exec {program}: {}", os_message(error)),
    }
}

/// Formats an unsuccessful exit status as Go does: `exit status 1`, `signal: killed`.
pub fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(signal)) => {
            let name = nix::sys::signal::Signal::try_from(signal).map_or("unknown", |signal| match signal.as_str() {
                "SIGKILL" => "killed",
                "SIGTERM" => "terminated",
                "SIGINT" => "interrupt",
                other => other,
            });
            format!("signal: {name}")
        }
        (None, None) => status.to_string(),
    }
}
