//! `lock`: running a child process under a mutex or semaphore, and cleanup when either one ends.

use crate::support::*;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

/// A `lock` in the background whose output can be read line by line.
struct LockProcess {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl LockProcess {
    fn start(agent: &TestAgent, args: &[&str]) -> LockProcess {
        // Reset SIGHUP, because the tests themselves may run under `nohup`.
        let mut child = Command::new("env")
            .args(["--default-signal=HUP", BINARY, "lock"])
            .args(args)
            .env("CONSUL_HTTP_ADDR", agent.http_address())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the command starts");
        let output = BufReader::new(child.stdout.take().expect("piped"));
        LockProcess { child, output }
    }

    /// Reads output up to the `expected` line, and panics if it never appears.
    #[track_caller]
    fn wait_line(&mut self, expected: &str) {
        let mut line = String::new();
        loop {
            line.clear();
            let read = self.output.read_line(&mut line).expect("a pipe");
            assert!(read > 0, "{expected:?} was not printed");
            if line.trim_end() == expected {
                return;
            }
        }
    }

    /// Waits for exit and returns the remaining stdout, stderr and the exit code.
    fn finish(mut self) -> (String, String, Option<i32>) {
        let (mut out, mut err) = (String::new(), String::new());
        self.output.read_to_string(&mut out).expect("a string");
        self.child.stderr.take().expect("piped").read_to_string(&mut err).expect("a string");
        (out, err, self.child.wait().expect("completion").code())
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).expect("a running process");
    }
}

fn sessions(agent: &TestAgent) -> usize {
    agent.get("/v1/session/list").json().as_array().expect("a list").len()
}

#[test]
fn the_child_runs_under_the_lock_and_everything_is_cleaned_up() {
    let agent = dev().start();
    let output = agent.cli(&["lock", "-verbose", "/lk/", "echo held=$CONSUL_LOCK_HELD"]);
    assert_eq!(
        stdout(&output),
        "Setting up lock at path: lk/.lock\nAttempting lock acquisition\nStarting handler\nheld=true\n\
         Child terminated, releasing lock\nCleanup succeeded\n"
    );
    assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(0), ""));
    assert_eq!(agent.get("/v1/kv/?keys").text(), "[]");
    assert_eq!(sessions(&agent), 0);
}

#[test]
fn child_failure_is_reported_and_exit_code_is_opt_in() {
    let agent = dev().start();
    for (flags, code) in [(&["lock", "a", "exit 3"][..], 0), (&["lock", "-child-exit-code", "a", "exit 3"], 2)] {
        let output = agent.cli(flags);
        assert_eq!(output.status.code(), Some(code), "{flags:?}");
        assert_eq!(stderr(&output), "Error running handler: exit status 3\n");
    }
    let missing = agent.cli(&["lock", "-shell=false", "a", "/nonexistent"]);
    assert_eq!(stderr(&missing), "Error starting handler: fork/exec /nonexistent: no such file or directory\n");
}

#[test]
fn stdin_reaches_the_child_only_with_pass_stdin() {
    let agent = dev().start();
    assert_eq!(stdout(&agent.cli_with_stdin(&["lock", "a", "cat"], b"in\n")), "");
    assert_eq!(stdout(&agent.cli_with_stdin(&["lock", "-pass-stdin", "a", "cat"], b"in\n")), "in\n");
}

#[test]
fn second_contender_waits_or_times_out() {
    let agent = dev().start();
    let mut first = LockProcess::start(&agent, &["-verbose", "a", "exec sleep 60"]);
    first.wait_line("Starting handler");
    let rejected = agent.cli(&["lock", "-timeout=50ms", "a", "true"]);
    assert_eq!(stderr(&rejected), "Shutdown triggered or timeout during lock acquisition\n");
    assert_eq!(rejected.status.code(), Some(1));
    assert_eq!(sessions(&agent), 1, "a timeout leaves no session behind");
    let mut second = LockProcess::start(&agent, &["-verbose", "a", "true"]);
    second.wait_line("Attempting lock acquisition");
    first.signal(Signal::SIGTERM);
    let (out, err, code) = first.finish();
    assert!(out.contains("Shutdown triggered, killing child\nTerminating child pid "), "{out}");
    assert_eq!((err.as_str(), code), ("Error running handler: signal: terminated\n", Some(0)));
    second.wait_line("Starting handler");
    assert_eq!(second.finish().2, Some(0));
}

#[test]
fn child_that_ignores_sigterm_is_killed_after_losing_the_lock() {
    let agent = dev().start();
    let mut locking =
        LockProcess::start(&agent, &["-verbose", "a", "trap '' TERM; echo ready; while :; do sleep 1; done"]);
    locking.wait_line("ready");
    let entry = agent.get("/v1/kv/a/.lock").json();
    assert_eq!(entry[0]["Flags"], 0x2ddc_cbc0_58a5_0c18_u64);
    let session = entry[0]["Session"].as_str().expect("held").to_owned();
    agent.put_ok(&format!("/v1/session/destroy/{session}"), "");
    locking.wait_line("Lock lost, killing child");
    locking.wait_line("Child did not exit after grace period of 5s");
    let (_, err, code) = locking.finish();
    assert_eq!((err.as_str(), code), ("Error running handler: signal: killed\n", Some(0)));
}

/// Returns whether a process exists and is not a zombie.
fn is_running(pid: &str) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    status.rsplit(") ").next().is_some_and(|rest| !rest.is_empty() && !rest.starts_with('Z'))
}

#[test]
fn child_is_killed_within_the_session_ttl_when_the_agent_hangs() {
    let agent = dev().start();
    // Both the shell and its child ignore SIGTERM.
    let child = "trap '' TERM; sh -c 'echo $$; while :; do sleep 0.1; done' & while :; do sleep 1; done";
    let mut locking = LockProcess::start(&agent, &["-verbose", "a", child]);
    locking.wait_line("Starting handler");
    let mut pid = String::new();
    locking.output.read_line(&mut pid).expect("a pipe");
    assert!(is_running(pid.trim()), "{pid}");
    agent.signal(Signal::SIGSTOP);
    let stopped_at = Instant::now();
    locking.wait_line("Lock lost, killing child");
    wait_until("the grandchild to exit", || !is_running(pid.trim()));
    // The session TTL, plus slack for a busy machine.
    assert!(stopped_at.elapsed() < Duration::from_secs(15 + 3), "{:?}", stopped_at.elapsed());
    let (_, errors, code) = locking.finish();
    agent.signal(Signal::SIGCONT);
    assert_eq!(code, Some(1), "{errors}");
    assert!(errors.contains("the agent did not respond; the lock will expire with its session"), "{errors}");
}

#[test]
fn semaphore_admits_up_to_its_limit() {
    let agent = dev().start();
    let hold = |args: &[&str]| {
        let mut locking = LockProcess::start(&agent, args);
        locking.wait_line("Starting handler");
        locking
    };
    let first = hold(&["-verbose", "-n=2", "sem", "exec sleep 60"]);
    let second = hold(&["-verbose", "-n=2", "sem", "exec sleep 60"]);
    let lock = agent.get("/v1/kv/sem/.lock?raw").json();
    assert_eq!((&lock["Limit"], lock["Holders"].as_object().map(|holders| holders.len())), (&2.into(), Some(2)));
    let full = agent.cli(&["lock", "-n=2", "-timeout=50ms", "sem", "true"]);
    assert_eq!(stderr(&full), "Shutdown triggered or timeout during lock acquisition\n");
    let other = agent.cli(&["lock", "-n=3", "sem", "true"]);
    assert_eq!(stderr(&other), "Lock acquisition failed: semaphore limit conflict (lock: 2, local: 3)\n");
    let mutex = agent.cli(&["lock", "sem", "true"]);
    assert_eq!(stderr(&mutex), "Lock acquisition failed: Existing key does not match lock use\n");
    first.signal(Signal::SIGINT);
    let (out, _, code) = first.finish();
    assert!(out.ends_with("Cleanup aborted, lock in use\n"), "{out}");
    assert_eq!(code, Some(0));
    assert_eq!(agent.cli(&["lock", "-n=2", "sem", "true"]).status.code(), Some(0));
    second.signal(Signal::SIGTERM);
    let (out, err, _) = second.finish();
    assert!(out.ends_with("Cleanup succeeded\n"), "{out}{err}");
    assert_eq!(agent.get("/v1/kv/sem?keys").status, 404);
}

#[test]
fn semaphore_is_shared_with_the_consul_cli() {
    let Some(consul) = require_consul() else { return };
    let agent = dev().start();
    let mut tribune_lock = LockProcess::start(&agent, &["-verbose", "-n=2", "sem", "exec sleep 60"]);
    tribune_lock.wait_line("Starting handler");
    let env = [("CONSUL_HTTP_ADDR", &*agent.http_address())];
    let from_consul = run_cli(&consul, &["lock", "-verbose", "-n=2", "sem", "echo inside"], &env, b"");
    assert!(stdout(&from_consul).contains("\ninside\n"), "{}", stdout(&from_consul));
    let blocked = run_cli(&consul, &["lock", "-timeout=100ms", "mutex", "true"], &env, b"");
    assert_eq!(blocked.status.code(), Some(0));
    tribune_lock.signal(Signal::SIGTERM);
    assert_eq!(tribune_lock.finish().2, Some(0));
}

#[test]
fn arguments_are_checked_first() {
    let cases = [
        (&["lock", "a"][..], "Key prefix and child command must be specified\n"),
        (&["lock", "-n=0", "a", "b"], "Lock holder limit must be positive\n"),
        (&["lock", "-timeout=-1s", "a", "b"], "Timeout must be positive\n"),
        (&["lock", "-monitor-retry=-1", "a", "b"], "Number for 'monitor-retry' must be >= 0\n"),
    ];
    for (args, error) in cases {
        let output = run_cli(BINARY, args, &[], b"");
        assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(1), error), "{args:?}");
    }
}

/// Starts a lock whose child has a child of its own. Returns the process ID of that grandchild.
fn lock_with_grandchild(agent: &TestAgent, prefix: &str) -> (LockProcess, String) {
    let mut locking = LockProcess::start(agent, &[prefix, "ulimit -c 0; sleep 120 & echo $!; wait"]);
    let mut pid = String::new();
    locking.output.read_line(&mut pid).expect("a pipe");
    assert!(is_running(pid.trim()), "{pid}");
    (locking, pid.trim().to_owned())
}

#[test]
fn terminating_signals_end_the_child_and_release_the_lock() {
    let agent = dev().start();
    for signal in [Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGUSR1] {
        let (locking, grandchild) = lock_with_grandchild(&agent, "a");
        locking.signal(signal);
        wait_until("the grandchild to end", || !is_running(&grandchild));
        assert_eq!(locking.finish().2, Some(0), "{signal}");
        assert_eq!(sessions(&agent), 0, "{signal}");
    }
}

#[test]
fn sigkill_ends_the_child() {
    let agent = dev().start();
    let (locking, grandchild) = lock_with_grandchild(&agent, "a");
    locking.signal(Signal::SIGKILL);
    wait_until("the grandchild to end", || !is_running(&grandchild));
    assert_eq!(locking.finish().2, None);
}

#[test]
fn sighup_is_ignored_under_nohup() {
    let agent = dev().start();
    let args = [BINARY, "lock", "a", "kill -HUP $PPID; sleep 0.3; echo survived"];
    let output = run_cli("nohup", &args, &[("CONSUL_HTTP_ADDR", &agent.http_address())], b"");
    assert_eq!(stdout(&output), "survived\n", "{}", stderr(&output));
}
