//! The signals that end a long-running command.

use nix::sys::signal::Signal;
use std::process::Command;
use std::task::Poll;
use tokio::signal::unix::{self, SignalKind};

/// Signals that request a shutdown.
const SHUTDOWN: [Signal; 4] = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT];

/// Handlers for signals that would otherwise end the process before it can clean up.
pub(crate) struct ShutdownSignals(Vec<(Signal, unix::Signal)>);

impl ShutdownSignals {
    /// Handles SIGINT, SIGTERM, SIGHUP, SIGQUIT and the `extra` signals. SIGHUP stays ignored under
    /// `nohup`.
    pub(crate) fn listen(extra: &[Signal]) -> std::io::Result<ShutdownSignals> {
        let signals = SHUTDOWN.iter().chain(extra).filter(|signal| **signal != Signal::SIGHUP || !is_ignored(**signal));
        let handlers = signals.map(|signal| Ok((*signal, unix::signal(SignalKind::from_raw(*signal as i32))?)));
        handlers.collect::<std::io::Result<_>>().map(ShutdownSignals)
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> Signal {
        std::future::poll_fn(|cx| {
            let received =
                self.0.iter_mut().find_map(|(signal, handler)| handler.poll_recv(cx).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Returns whether the process ignores a signal. It avoids `sigaction`, which is unsafe.
fn is_ignored(signal: Signal) -> bool {
    let Ok(status) = std::fs::read_to_string("/proc/self/status") else { return child_survives(signal) };
    let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal as i32 - 1)) != 0)
}

/// Returns whether a child survives a signal. Children inherit ignored signals, so this replaces
/// `/proc` on macOS.
fn child_survives(signal: Signal) -> bool {
    let script = format!("kill -{} $$", signal as i32);
    Command::new("/bin/sh").args(["-c", &script]).status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn child_survives_only_ignored_signals() {
        assert!(child_survives(Signal::SIGURG), "ignored by default");
        assert!(!child_survives(Signal::SIGKILL));
        assert_eq!(child_survives(Signal::SIGHUP), is_ignored(Signal::SIGHUP));
    }
}
