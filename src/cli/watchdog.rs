//! Kills a child if this process dies without cleaning up, for example from SIGKILL.
//!
//! `PR_SET_PDEATHSIG` would need `unsafe` and would not reach the child's own children. Instead a
//! shell waits on a pipe, which the kernel closes when this process dies.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// Reads the target, and kills it when the pipe closes.
const SCRIPT: &str = r#"trap '' HUP INT QUIT TERM; read -r target && ! read -r _ && kill -s KILL -- "$target""#;

/// The watching shell. Dropping it without [`Watchdog::disarm`] kills the target.
pub(crate) struct Watchdog(Child);

impl Watchdog {
    /// Starts the shell in its own process group, so that a signal to this process's group does not
    /// reach it.
    pub(crate) fn start() -> io::Result<Watchdog> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SCRIPT]).env_clear().process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(Watchdog)
    }

    /// Sets the target: a process, or the group that it leads.
    pub(crate) fn arm(&mut self, pid: u32, is_group: bool) -> io::Result<()> {
        let line = if is_group { format!("-{pid}\n") } else { format!("{pid}\n") };
        self.0.stdin.as_mut().map_or(Ok(()), |pipe| pipe.write_all(line.as_bytes()))
    }

    /// Ends the shell and leaves the target alone.
    pub(crate) fn disarm(mut self) {
        let _ = self.0.kill();
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // `wait` closes the pipe first.
        let _ = self.0.wait();
    }
}
