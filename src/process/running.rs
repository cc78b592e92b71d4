//! Reads a child's output until the child exits. Waiting for EOF is not enough, because a
//! background process may keep the pipe open forever.

use super::spawn;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep_until};

/// How long to keep reading output after the child has exited.
const LINGER: Duration = Duration::from_millis(500);
/// Maximum number of bytes to read after exit. A pipe holds no more than this.
const MAX_LINGER_BYTES: usize = 1 << 20;

/// A running child with its stdout and stderr merged into one pipe.
#[derive(Debug)]
pub struct Running {
    /// The child. Once it is reaped its `id` is `None`, and its process group must no longer be
    /// signalled.
    pub child: Child,
    output: pipe::Receiver,
    closing: Option<Closing>,
}

/// Remaining time and byte budget for output after the child has exited.
#[derive(Debug)]
struct Closing {
    deadline: Instant,
    bytes: usize,
}

impl Running {
    /// Starts a child with a pipe for its output.
    ///
    /// # Errors
    /// Returns an error if the child cannot be started. Format it with [`super::start_error`].
    pub fn start(command: &mut Command) -> io::Result<Running> {
        Self::with_pipe(command, true)
    }

    /// Starts a child and captures only its stdout.
    ///
    /// # Errors
    /// Returns an error if the child cannot be started. Format it with [`super::start_error`].
    pub fn start_for_stdout(command: &mut Command) -> io::Result<Running> {
        Self::with_pipe(command, false)
    }

    fn with_pipe(command: &mut Command, with_stderr: bool) -> io::Result<Running> {
        let (read, write) = io::pipe()?;
        let output = pipe::Receiver::from_owned_fd(read.into())?;
        if with_stderr {
            command.stderr(write.try_clone()?);
        }
        command.stdout(write);
        let child = spawn(command);
        // Otherwise `command` would keep the write end of the pipe open.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Running { child: child?, output, closing: None })
    }

    /// Reads output into `buffer`. Returns 0 at EOF, or shortly after the child has exited. Cancel
    /// safe.
    ///
    /// # Errors
    /// Returns an error if reading the pipe or waiting for the child fails.
    pub async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let Some(closing) = &mut self.closing else {
                tokio::select! {
                    biased;
                    read = self.output.read(buffer) => return read,
                    end = self.child.wait() => {
                        end?;
                        self.closing = Some(Closing { deadline: Instant::now() + LINGER, bytes: MAX_LINGER_BYTES });
                    }
                }
                continue;
            };
            let limit = closing.bytes.min(buffer.len());
            // Buffered output is read even after the deadline.
            return tokio::select! {
                biased;
                read = self.output.read(&mut buffer[..limit]) => {
                    closing.bytes -= *read.as_ref().unwrap_or(&0);
                    read
                }
                () = sleep_until(closing.deadline) => Ok(0),
            };
        }
    }

    /// Passes output to `take` as it arrives and returns the exit status. Can be called again after
    /// cancellation.
    ///
    /// # Errors
    /// Returns an error if reading the pipe or waiting for the child fails.
    pub async fn finish(&mut self, mut take: impl FnMut(&[u8])) -> io::Result<ExitStatus> {
        let mut buffer = [0; 4096];
        loop {
            match self.read(&mut buffer).await? {
                0 => return self.child.wait().await,
                length => take(&buffer[..length]),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::signal::{Signal, kill};
    use nix::unistd::Pid;

    /// Exit code and output of a script.
    async fn outcome(script: &str) -> (Option<i32>, String) {
        let mut command = Command::new("sh");
        let mut running = Running::start(command.args(["-c", script])).expect("starts");
        let mut output = Vec::new();
        let exit = running.finish(|bytes| output.extend_from_slice(bytes)).await.expect("ends");
        (exit.code(), String::from_utf8_lossy(&output).into_owned())
    }

    #[tokio::test]
    async fn stdout_and_stderr_are_merged_and_complete() {
        assert_eq!(outcome("echo a; echo b >&2; exit 3").await, (Some(3), "a\nb\n".into()));
        let (code, long) = outcome("head -c 300000 /dev/zero | tr '\\0' x").await;
        assert_eq!((code, long.len()), (Some(0), 300_000));
        assert_eq!(outcome("exec >&- 2>&-; exit 4").await, (Some(4), String::new()), "closed before the end");
    }

    #[tokio::test]
    async fn background_process_does_not_delay_exit() {
        // The grandchild holds the pipe open, idle or flooding it, until the test kills it.
        for background in ["sleep 600", "yes"] {
            let script = format!("{background} & echo $!; exit 5");
            let (code, text) = tokio::time::timeout(Duration::from_secs(60), outcome(&script)).await.expect("in time");
            let pid = text.lines().find_map(|line| line.parse().ok()).expect("its id");
            // `yes` may already have exited because of the broken pipe.
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            assert_eq!(code, Some(5), "{background}");
        }
    }
}
