//! Prerequisites of tests. A missing program or kernel feature skips a test on a developer's
//! machine, but fails it with `CI=true`, where `.ci/install` provides everything.

use super::stdout;
use std::fmt::Display;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

/// Reports that the calling test cannot run, or cannot run completely. Panics with `CI=true`.
#[track_caller]
pub fn skip(reason: impl Display) {
    let is_ci = std::env::var("CI").is_ok_and(|value| value == "true");
    assert!(!is_ci, "{reason}; tests must not be skipped with CI=true");
    let message = format!("skipped {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    // The harness would capture `eprintln!` and discard it, because the test passes.
    std::io::stderr().write_all(message.as_bytes()).expect("stderr is writable");
}

/// Returns `found`, and calls [`skip`] if it is `None`.
#[track_caller]
pub fn or_skip<T>(found: Option<T>, reason: impl Display) -> Option<T> {
    if found.is_none() {
        skip(reason);
    }
    found
}

/// Searches `PATH` for a program.
pub fn find_program(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// Returns whether a program is in `PATH`, and calls [`skip`] if not.
#[track_caller]
pub fn require_program(program: &str) -> bool {
    or_skip(find_program(program), format_args!("{program} is not installed")).is_some()
}

/// Returns the value of an environment variable, unless it is empty.
pub fn path_from_env(variable: &str) -> Option<String> {
    std::env::var(variable).ok().filter(|path| !path.is_empty())
}

/// Returns the path in an environment variable, and calls [`skip`] if there is none.
#[track_caller]
pub fn require_binary(variable: &str) -> Option<String> {
    or_skip(path_from_env(variable), format_args!("{variable} is not set"))
}

/// Returns the path of Consul from `CONSUL_BIN`, and calls [`skip`] if there is none.
#[track_caller]
pub fn require_consul() -> Option<String> {
    require_binary("CONSUL_BIN")
}

/// Returns the path of Serf from `SERF_BIN`, and calls [`skip`] if there is none.
#[track_caller]
pub fn require_serf() -> Option<String> {
    require_binary("SERF_BIN")
}

/// Returns the path of Consul from `CONSUL_BIN`. Panics unless it has at least this major and minor
/// version. CI only has Consul 1.8, so tests that call this are marked `#[ignore]`.
#[track_caller]
pub fn consul_at_least(major: u32, minor: u32) -> String {
    let needed = format!("this test needs Consul {major}.{minor} or later in CONSUL_BIN");
    let binary = path_from_env("CONSUL_BIN").expect(&needed);
    let version = stdout(&Command::new(&binary).arg("version").output().expect(&needed));
    let numbers = version.split(|c: char| !c.is_ascii_digit()).filter_map(|number| number.parse::<u32>().ok());
    assert!(numbers.take(2).ge([major, minor]), "{needed}, found {version}");
    binary
}

#[test]
fn missing_program_fails_a_test_only_in_ci() {
    const TEST: &str = "lock::semaphore_is_shared_with_the_consul_cli";
    for (ci, passes, message) in
        [("", true, format!("skipped {TEST}: CONSUL_BIN is not set")), ("true", false, "must not be skipped".into())]
    {
        let mut command = Command::new(std::env::current_exe().expect("the test binary has a path"));
        let output = command.args([TEST, "--exact"]).env("CI", ci).env_remove("CONSUL_BIN").output().expect("runs");
        let printed = stdout(&output) + &super::stderr(&output);
        assert!(output.status.success() == passes && printed.contains(&message), "CI={ci}: {printed}");
    }
}
