//! Script checks with real processes.

use super::*;

fn shell(command: &str) -> serde_json::Value {
    json!({"ScriptArgs": ["/bin/sh", "-c", command]})
}

#[tokio::test]
async fn the_exit_code_is_the_status() {
    for (command, status, output) in [
        ("echo hi; echo err >&2", Passing, "hi\nerr\n"),
        ("echo w; exit 1", Warning, "w\n"),
        ("echo c; exit 2", Critical, "c\n"),
        ("echo s; kill -9 $$", Critical, "s\n"),
    ] {
        assert_eq!(first_result(shell(command)).await, result(status, output), "{command}");
    }
}

#[tokio::test]
async fn start_failures_are_reported() {
    for (program, output) in [
        ("/nonexistent", "fork/exec /nonexistent: no such file or directory"),
        ("/tmp", "fork/exec /tmp: permission denied"),
        ("no-such-program", "exec: \"no-such-program\": executable file not found in $PATH"),
        ("", "exec: no command"),
    ] {
        assert_eq!(first_result(json!({"ScriptArgs": [program]})).await, result(Critical, output));
    }
}

#[tokio::test]
async fn long_output_is_truncated_to_its_tail() {
    let (status, output) = first_result(shell("seq 1 3000")).await;
    assert_eq!(status, Passing);
    let rest = output.strip_prefix("Captured 4096 of 13893 bytes\n...\n").expect("a prefix");
    assert_eq!(rest.len(), 4096);
    assert!(rest.ends_with("2999\n3000\n"));
    let mut short = shell("seq 1 9");
    short["OutputMaxSize"] = json!(4);
    assert_eq!(first_result(short).await.1, "Captured 4 of 18 bytes\n...\n8\n9\n");
}

/// Waits until a process is gone or a zombie.
async fn until_dead(pid: &str) {
    let stat = format!("/proc/{pid}/stat");
    let alive = || std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z "));
    let gone = async {
        while alive() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, gone).await.expect("the process ends");
}

#[tokio::test]
async fn a_timeout_kills_the_whole_group_even_if_it_ignores_sigterm() {
    let mut def = shell("trap '' TERM; sleep 1000 & echo $!; echo $$; wait; sleep 1000");
    def["Timeout"] = json!("300ms");
    let mut check = run(def);
    let (status, output) = check.next().await;
    assert_eq!(status, Critical);
    let pids = output.strip_prefix("Timed out (300ms) running check\n\n").expect(&output);
    for pid in pids.split_whitespace() {
        until_dead(pid).await;
    }
    assert_eq!(pids.split_whitespace().count(), 2);
    // Reported, reaped, and run again.
    assert_eq!(check.next().await.0, Critical);
}

/// Kills the background process whose PID is in `output`, and asserts that it had survived.
fn kill_background_process(output: &str) {
    use nix::sys::signal::{Signal, kill};
    let pid = output.trim().parse().expect("the id of a process");
    kill(nix::unistd::Pid::from_raw(pid), Signal::SIGKILL).expect("process is still running");
}

#[tokio::test]
async fn background_processes_do_not_block_the_check() {
    for start in ["setsid sleep 1000", "sleep 1000"] {
        let mut check = run(shell(&format!("{start} & echo $!; exit 1")));
        for _ in 0..2 {
            let (status, output) = check.next().await;
            assert_eq!(status, Warning, "{start}: {output}");
            kill_background_process(&output);
        }
    }
}

#[tokio::test]
async fn an_exit_in_time_counts_when_only_its_output_is_late() {
    let mut def = shell("sleep 1000 & echo $!; exit 0");
    // Shorter than the grace period for output after the process exits.
    def["Timeout"] = json!("400ms");
    let mut check = run(def);
    // On a busy machine, a run or two may time out.
    let in_time = async {
        loop {
            let (status, output) = check.next().await;
            if status == Passing {
                return output;
            }
        }
    };
    let output = tokio::time::timeout(TEST_TIMEOUT, in_time).await.expect("it passes");
    kill_background_process(&output);
}

#[tokio::test]
async fn a_timeout_without_output_is_one_line() {
    let mut def = shell("exec sleep 1000");
    def["Timeout"] = json!("50ms");
    assert_eq!(first_result(def).await, result(Critical, "Timed out (50ms) running check"));
}

#[tokio::test]
async fn a_stopped_check_leaves_nothing_behind() {
    let dir = tempfile::tempdir().expect("directory");
    let file = dir.path().join("pids");
    let check =
        run(shell(&format!("trap '' TERM; sleep 1000 & echo $! $$ > {0}.new; mv {0}.new {0}; wait", file.display())));
    let written = async {
        while !file.exists() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, written).await.expect("the script writes");
    let pids = std::fs::read_to_string(&file).expect("pids");
    drop(check);
    for pid in pids.split_whitespace() {
        until_dead(pid).await;
    }
}

#[tokio::test]
async fn permissions_depend_on_the_source() {
    let def: CheckType =
        serde_json::from_value(json!({"ScriptArgs": ["true"], "Interval": "10s"})).expect("a definition");
    let remote =
        "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true";
    let local = "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or \
                 'enable_local_script_checks' to true";
    for (all, locals, source, expected) in [
        (false, false, CheckSource::Api, Some(remote)),
        (false, true, CheckSource::Api, Some(remote)),
        (true, false, CheckSource::Api, None),
        (false, false, CheckSource::Config, Some(local)),
        (false, true, CheckSource::Config, None),
        (true, false, CheckSource::Config, None),
    ] {
        let env = CheckEnv { enable_script_checks: all, enable_local_script_checks: locals, ..env() };
        let spec = CheckSpec { check_id: "x", def: &def, source, token: "" };
        let prepared = prepare(spec, &env);
        assert_eq!(prepared.err().map(|error| error.message).as_deref(), expected);
    }
}
