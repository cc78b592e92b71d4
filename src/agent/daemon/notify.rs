//! systemd readiness, status and watchdog notifications (sd_notify(3)).

use crate::{Agent, Delegate};
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// Maximum interval between updates of the line that `systemctl status` shows.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// Startup time to request beyond the next retry. Equals systemd's default start timeout.
const START_ALLOWANCE: Duration = Duration::from_secs(90);

/// The lifecycle phase. Global, because a process has one notification socket.
static PHASE: AtomicU8 = AtomicU8::new(STARTING);
const STARTING: u8 = 0;
const RUNNING: u8 = 1;
const STOPPING: u8 = 2;

/// Sends a state such as `READY=1`. Does nothing without `$NOTIFY_SOCKET`.
fn send(state: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let address = match path.as_bytes().strip_prefix(b"@") {
        #[cfg(target_os = "linux")]
        Some(name) => SocketAddr::from_abstract_name(name),
        _ => SocketAddr::from_pathname(&path),
    };
    let sent = address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address));
    if let Err(error) = sent {
        tracing::debug!(target: "agent", error = %error, "systemd notify failed");
    }
}

/// Formats a `STATUS=` assignment, collapsing whitespace because a newline would end it.
fn status(text: &str) -> String {
    let parts: Vec<&str> = text.split_whitespace().collect();
    format!("STATUS={}", parts.join(" "))
}

/// Reports that the agent is listening and has joined, if configured to. Like Consul, it repeats
/// this after each join.
pub fn ready() {
    if PHASE.fetch_max(RUNNING, Ordering::Relaxed) != STOPPING {
        send("READY=1");
    }
}

/// Reports a failed join and extends the start timeout to cover the next attempt.
pub fn joining(pool: &str, attempt: u64, error: &str, interval: Duration) {
    extend_start_timeout(&format!("Joining the {pool} pool, try {attempt} failed: {error}"), interval);
}

/// Reports a failed `auto_encrypt` or `auto_config` request and extends the start timeout.
pub fn requesting(what: &str, attempt: u64, error: &str, interval: Duration) {
    extend_start_timeout(&format!("Requesting {what}, try {attempt} failed: {error}"), interval);
}

fn extend_start_timeout(failure: &str, interval: Duration) {
    if PHASE.load(Ordering::Relaxed) == STARTING {
        let allowed = (interval + START_ALLOWANCE).as_micros();
        send(&format!("EXTEND_TIMEOUT_USEC={allowed}\n{}", status(failure)));
    }
}

/// Reports the start of a reload, with the monotonic timestamp that systemd requires. [`reloaded`]
/// ends it.
pub fn reloading() {
    if PHASE.load(Ordering::Relaxed) == RUNNING {
        let now = nix::time::clock_gettime(nix::time::ClockId::CLOCK_MONOTONIC);
        let micros = now.map_or(0, |now| now.tv_sec() as u128 * 1_000_000 + now.tv_nsec() as u128 / 1_000);
        send(&format!("RELOADING=1\nMONOTONIC_USEC={micros}"));
    }
}

/// Reports the end of a reload, successful or not. An agent that has not joined yet stays unready.
pub fn reloaded() {
    if PHASE.load(Ordering::Relaxed) == RUNNING {
        send("READY=1");
    }
}

/// Reports that the agent is shutting down.
pub fn stopping() {
    PHASE.store(STOPPING, Ordering::Relaxed);
    send(&format!("STOPPING=1\n{}", status("Stopping")));
}

/// Returns the watchdog timeout, if systemd watches this process.
fn watchdog() -> Option<Duration> {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let is_this_process = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    number("WATCHDOG_USEC").filter(|micros| *micros > 0 && is_this_process).map(Duration::from_micros)
}

/// Sends watchdog pings and status updates until the process ends.
///
/// A ping requires that the timer fires, a new task runs, Raft responds on a server, and members,
/// leader and services can be read. A hung runtime or a deadlock therefore trips the watchdog.
pub async fn report_status(agent: Agent) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let watchdog = watchdog();
    let period = watchdog.map_or(STATUS_INTERVAL, |limit| (limit / 3).clamp(Duration::from_millis(1), STATUS_INTERVAL));
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_status = String::new();
    loop {
        ticks.tick().await;
        let probed = agent.clone();
        let probe = tokio::spawn(async move { probed.is_responsive().await.then(|| probed.status_line()) });
        let Ok(Some(line)) = probe.await else { continue };
        if watchdog.is_some() {
            send("WATCHDOG=1");
        }
        if line != last_status && PHASE.load(Ordering::Relaxed) == RUNNING {
            send(&status(&line));
            last_status = line;
        }
    }
}

impl Agent {
    /// Returns whether Raft responds, waiting as long as that takes. Always true on a client agent.
    async fn is_responsive(&self) -> bool {
        match self.delegate() {
            Delegate::Server(server) => server.raft().is_responsive().await,
            Delegate::Client(_) => true,
        }
    }

    /// Returns a one-line summary of the agent's role and state.
    fn status_line(&self) -> String {
        let datacenter = self.config().datacenter.clone();
        let role = match self.delegate() {
            Delegate::Client(_) => format!("Client of {datacenter}"),
            Delegate::Server(server) => match server.leader_address() {
                _ if *server.raft().leadership().borrow() => format!("Leader of {datacenter}"),
                leader if leader.is_empty() => format!("Server of {datacenter}, no leader"),
                leader => format!("Server of {datacenter}, leader {leader}"),
            },
        };
        let (alive, members) = (self.lan().alive_count(), self.lan().members().len());
        let (services, checks) = self.local().counts();
        format!("{role}; {alive} of {members} members alive; services {services}, checks {checks}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_one_line() {
        assert_eq!(status("1 error occurred:\n\t* refused\n"), "STATUS=1 error occurred: * refused");
    }
}
