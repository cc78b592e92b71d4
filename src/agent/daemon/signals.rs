//! Signal handling (`spec/cli.md` 10).

use tokio::signal::unix::{Signal, SignalKind, signal};
use tribune_telemetry::metrics;

/// Streams of the signals that the agent handles.
pub struct Signals {
    hangup: Signal,
    interrupt: Signal,
    terminate: Signal,
    pipe: Signal,
    dump: Signal,
}

/// A signal that the caller must act on.
pub enum CaughtSignal {
    Hangup,
    Interrupt,
    Terminate,
}

impl CaughtSignal {
    /// Returns the signal's name for logs.
    pub fn name(&self) -> &'static str {
        match self {
            CaughtSignal::Hangup => "hangup",
            CaughtSignal::Interrupt => "interrupt",
            CaughtSignal::Terminate => "terminated",
        }
    }
}

impl Signals {
    /// Installs the signal handlers.
    pub fn listen() -> std::io::Result<Signals> {
        Ok(Signals {
            hangup: signal(SignalKind::hangup())?,
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            pipe: signal(SignalKind::pipe())?,
            dump: signal(SignalKind::user_defined1())?,
        })
    }

    /// Waits for SIGHUP, SIGINT or SIGTERM. Meanwhile SIGUSR1 dumps the metrics and SIGPIPE is
    /// ignored.
    pub async fn next(&mut self) -> CaughtSignal {
        loop {
            tokio::select! {
                _ = self.hangup.recv() => return CaughtSignal::Hangup,
                _ = self.interrupt.recv() => return CaughtSignal::Interrupt,
                _ = self.terminate.recv() => return CaughtSignal::Terminate,
                _ = self.pipe.recv() => {}
                _ = self.dump.recv() => {
                    let summary = serde_json::to_string_pretty(&*metrics::summary());
                    eprintln!("{}", summary.unwrap_or_default());
                }
            }
        }
    }
}
