//! `lock`: runs a child process while holding a distributed lock (`spec/cli.md` 19.1,
//! `spec/semantics.md` 20).

use crate::connect::connect;
use crate::flags::{Api, Server};
use crate::names::NameSource;
use crate::signals::ShutdownSignals;
use crate::watchdog::Watchdog;
use crate::{Command, Context, Exit, OrExit, Run};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};
use tribune_client::lock::{Exclusion, Failure, Held, Mutex, Options, Semaphore};
use tribune_client::os_text;
use tribune_process::{describe, script_command, spawn, start_error};
use tribune_types::GoDuration;

/// The `lock` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["lock"],
    "Execute a command while holding a lock",
    "Usage: {program} lock [options] prefix child...

  Acquires a lock under a KV prefix and runs a child process while holding it.
  If the lock is lost or can no longer be confirmed, the child and its
  descendants get SIGTERM, then SIGKILL 5 seconds later, so they exit before
  another client can acquire the lock. The same happens when this command gets
  SIGINT, SIGTERM, SIGHUP or SIGQUIT. If it is killed, so is the child.

  With -n=1 there is one holder at a time. A larger value makes the lock a
  semaphore with that many holders. All users of a prefix must use the same -n.

  The token needs write permission on the prefix.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Exit with 2 if the child fails.
    #[arg(long)]
    child_exit_code: bool,
    /// Number of retries, 1 second apart, when monitoring the held lock fails. 0 disables retries.
    #[arg(long, default_value = "3")]
    monitor_retry: i64,
    /// Maximum number of holders. A value above 1 uses a semaphore.
    #[arg(long, default_value = "1")]
    n: i64,
    /// Name of the lock's session. Derived from the child's command by default.
    #[arg(long)]
    name: String,
    /// Pass standard input to the child.
    #[arg(long)]
    pass_stdin: bool,
    /// Run the child through a shell ($SHELL or /bin/sh) unless -shell=false is given.
    #[arg(long, default_value = "true")]
    shell: bool,
    /// Maximum time to wait for the lock, such as "1s" or "3h". The default, 0, waits forever.
    #[arg(long, alias = "try")]
    timeout: GoDuration,
    /// Print progress details.
    #[arg(long)]
    verbose: bool,
    #[arg(add = NameSource::Keys.completer())]
    prefix: Option<String>,
    child: Vec<String>,
    #[command(flatten)]
    api: Api<Server, ()>,
}

/// Delay before retrying a failed check of the held lock.
const MONITOR_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);
/// Time limit for releasing the lock. After that, the lock expires with its session.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval for polling whether the child's process group has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The validated flags and arguments.
struct Plan<'a> {
    cx: &'a Context,
    prefix: String,
    child: Vec<String>,
    limit: i64,
    shell: bool,
    pass_stdin: bool,
    child_exit_code: bool,
    verbose: bool,
    options: Options,
}

impl<'a> Plan<'a> {
    fn read(cx: &'a Context, flags: &Flags) -> Result<Plan<'a>, Exit> {
        let limit = flags.n;
        if limit <= 0 {
            return Err(Exit::error("Lock holder limit must be positive"));
        }
        let (Some(prefix), child) = (&flags.prefix, &flags.child) else {
            return Err(Exit::error("Key prefix and child command must be specified"));
        };
        if child.is_empty() {
            return Err(Exit::error("Key prefix and child command must be specified"));
        }
        let timeout = flags.timeout;
        if timeout.0 < 0 {
            return Err(Exit::error("Timeout must be positive"));
        }
        let Ok(monitor_retries) = u32::try_from(flags.monitor_retry) else {
            return Err(Exit::error("Number for 'monitor-retry' must be >= 0"));
        };
        let prefix = prefix.strip_prefix('/').unwrap_or(prefix).to_string();
        if prefix.is_empty() {
            return Err(Exit::error("Key prefix must not be empty"));
        }
        let session_name = match flags.name.as_str() {
            "" => format!("Consul lock for '{}' at '{prefix}'", child.join(" ")),
            name => name.to_string(),
        };
        let wait_timeout = (!timeout.is_zero()).then(|| timeout.to_std());
        Ok(Plan {
            cx,
            prefix,
            child: child.to_vec(),
            limit,
            shell: flags.shell,
            pass_stdin: flags.pass_stdin,
            child_exit_code: flags.child_exit_code,
            verbose: flags.verbose,
            options: Options {
                session_name,
                wait_timeout,
                monitor_retries,
                monitor_retry_delay: MONITOR_RETRY_DELAY,
                grace: GRACE,
            },
        })
    }

    fn print_verbose(&self, text: impl AsRef<str>) {
        if self.verbose {
            self.cx.output(text.as_ref());
        }
    }
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let plan = Plan::read(cx, self)?;
        let client = connect(cx, &self.api)?;
        cx.block_on(super::node_name(&client)).or_exit("Error querying Consul agent")?;
        let key_prefix = plan.prefix.trim_end_matches('/');
        if plan.limit == 1 {
            let key = format!("{key_prefix}/.lock");
            plan.print_verbose(format!("Setting up lock at path: {key}"));
            let mutex = Mutex::new(client, key, plan.options.clone());
            return cx.block_on(run_with_lock(&plan, &mutex));
        }
        plan.print_verbose(format!("Setting up semaphore (limit {}) at prefix: {}", plan.limit, plan.prefix));
        let semaphore = Semaphore::new(client, plan.prefix.clone(), plan.limit, plan.options.clone());
        cx.block_on(run_with_lock(&plan, &semaphore))
    }
}

/// Acquires the lock, runs the child and releases the lock.
async fn run_with_lock(plan: &Plan<'_>, lock: &impl Exclusion) -> Result<(), Exit> {
    let signal_setup_error = |_| Exit::error("Lock setup failed: signals cannot be received");
    let mut signals = Signals::new(plan).map_err(signal_setup_error)?;
    plan.print_verbose("Attempting lock acquisition");
    let acquired = tokio::select! {
        acquired = lock.acquire() => acquired.or_exit("Lock acquisition failed")?,
        _ = signals.next() => None,
    };
    let Some(held) = acquired else {
        return Err(Exit::error("Shutdown triggered or timeout during lock acquisition"));
    };
    let child_failed = run_child(plan, lock, &held, &mut signals).await;
    let release = async {
        lock.release(held).await.or_exit("Lock release failed")?;
        Ok::<_, Exit>(lock.destroy().await)
    };
    let timed_out =
        |_| Exit::error("Lock release failed: the agent did not respond; the lock will expire with its session");
    match tokio::time::timeout(RELEASE_TIMEOUT, release).await.map_err(timed_out)?? {
        Ok(()) => plan.print_verbose("Cleanup succeeded"),
        Err(Failure::InUse) => plan.print_verbose("Cleanup aborted, lock in use"),
        Err(error) => return Err(Exit::error(format!("Lock cleanup failed: {error}"))),
    }
    Exit::from_code(if child_failed && plan.child_exit_code { 2 } else { 0 })
}

/// Runs the child until it exits, the lock is lost or a signal arrives. Returns true if the child
/// could not be started or exited with an error, and false if it succeeded or was terminated by
/// this command.
async fn run_child(plan: &Plan<'_>, lock: &impl Exclusion, held: &Held, signals: &mut Signals) -> bool {
    if held.time_remaining() <= GRACE {
        plan.cx.error("The lock was confirmed too late to start the child");
        return true;
    }
    plan.print_verbose("Starting handler");
    let watchdog = Watchdog::start();
    let child = match spawn_child(plan) {
        Ok(child) => child,
        Err(error) => {
            plan.cx.error(format!("Error starting handler: {error}"));
            return true;
        }
    };
    let watchdog = watchdog.and_then(|mut watchdog| {
        child.id().map_or(Ok(()), |pid| watchdog.arm(pid, !plan.pass_stdin))?;
        Ok(watchdog)
    });
    if let Err(error) = &watchdog {
        plan.cx.error(format!("Warning: the child survives if this command is killed: /bin/sh: {}", os_text(error)));
    }
    let failed = supervise(plan, lock, held, signals, child).await;
    if let Ok(watchdog) = watchdog {
        watchdog.disarm();
    }
    failed
}

/// Waits for the child, or terminates it when the lock is lost or a signal arrives. Returns true
/// only if it exited with an error before either happened.
async fn supervise(
    plan: &Plan<'_>,
    lock: &impl Exclusion,
    held: &Held,
    signals: &mut Signals,
    mut child: Child,
) -> bool {
    let reason = tokio::select! {
        status = child.wait() => {
            let failed = report_failure(plan, status);
            plan.print_verbose("Child terminated, releasing lock");
            return failed;
        }
        () = lock.lost(held) => "Lock lost, killing child",
        signal = signals.next() => {
            // Forward the signal to the child before terminating it.
            let _ = child.id().map(|pid| signal_child(plan, pid, signal));
            "Shutdown triggered, killing child"
        }
    };
    plan.print_verbose(reason);
    terminate(plan, &mut child, GRACE.min(held.time_remaining())).await;
    false
}

fn spawn_child(plan: &Plan<'_>) -> Result<Child, String> {
    let mut command = match plan.child.split_first() {
        Some((program, arguments)) if !plan.shell => {
            let mut command = tokio::process::Command::new(program);
            command.args(arguments);
            command
        }
        _ => script_command(&plan.child.join(" ")),
    };
    command.env("CONSUL_LOCK_HELD", "true").stdin(if plan.pass_stdin { Stdio::inherit() } else { Stdio::null() });
    if plan.pass_stdin {
        plan.print_verbose("Stdin passed to handler process");
    } else {
        // Use a new process group so that descendants are terminated too. A child that reads from a
        // terminal must stay in the foreground group.
        command.process_group(0);
    }
    spawn(&mut command).map_err(|error| start_error(&command, &error))
}

/// Prints an error if the child failed, and returns whether it did.
fn report_failure(plan: &Plan<'_>, status: std::io::Result<ExitStatus>) -> bool {
    let error = match status {
        Ok(status) if status.success() => return false,
        Ok(status) => describe(status),
        Err(error) => os_text(&error),
    };
    plan.cx.error(format!("Error running handler: {error}"));
    true
}

/// Signals the child's process group, or only the child with `-pass-stdin`.
fn signal_child(plan: &Plan<'_>, pid: u32, signal: impl Into<Option<Signal>>) -> Result<(), String> {
    let pid = Pid::from_raw(pid.cast_signed());
    let sent = if plan.pass_stdin { kill(pid, signal) } else { killpg(pid, signal) };
    sent.map_err(|error| error.desc().to_lowercase())
}

/// Sends SIGTERM, then SIGKILL if the processes outlive the grace period.
async fn terminate(plan: &Plan<'_>, child: &mut Child, grace: Duration) {
    let Some(pid) = child.id() else { return };
    plan.print_verbose(format!("Terminating child pid {pid}"));
    if let Err(error) = signal_child(plan, pid, Signal::SIGTERM) {
        return plan.cx.error(format!("Failed to terminate {pid}: {error}"));
    }
    let all_exited = async {
        report_failure(plan, child.wait().await);
        // A process group ID is not reused while the group has members.
        while !plan.pass_stdin && signal_child(plan, pid, None).is_ok() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(grace, all_exited).await.is_ok() {
        return plan.print_verbose("Child terminated");
    }
    plan.print_verbose(format!("Child did not exit after grace period of {}", tribune_types::GoDuration::from(grace)));
    plan.print_verbose(format!("Killing child pid {pid}"));
    if let Err(error) = signal_child(plan, pid, Signal::SIGKILL) {
        return plan.cx.error(format!("Failed to kill {pid}: {error}"));
    }
    if child.id().is_some() {
        report_failure(plan, child.wait().await);
    }
}

/// Handlers for signals that would terminate or suspend this process while the child keeps running.
struct Signals {
    shutdown: ShutdownSignals,
    /// SIGTSTP is ignored: it would suspend this process but not the child, which would then lose
    /// its lock.
    _stop: Option<tokio::signal::unix::Signal>,
}

impl Signals {
    fn new(plan: &Plan<'_>) -> std::io::Result<Signals> {
        let stop = SignalKind::from_raw(Signal::SIGTSTP as i32);
        Ok(Signals {
            shutdown: ShutdownSignals::listen(&[Signal::SIGUSR1, Signal::SIGUSR2, Signal::SIGALRM])?,
            _stop: (!plan.pass_stdin).then(|| signal(stop)).transpose()?,
        })
    }

    async fn next(&mut self) -> Signal {
        self.shutdown.next().await
    }
}
