//! Runs the README's tour and the examples of the guides in `docs/` verbatim.
//!
//! Each page gets its own development agent. The code blocks after the one that starts the agent
//! are handled according to their language:
//!
//! - `sh` is run. If a `text` block follows, the output must match it. Otherwise, every command
//!   must succeed.
//! - `sh background` is started, and runs until the end of the page.
//! - `text background` must match everything that the background command has printed.
//!
//! In expected output, `...` matches anything and the amount of whitespace is ignored.

use crate::support::page::{Sandbox, blocks};
use crate::support::*;
use regex::Regex;
use std::time::{Duration, Instant};

/// The command with which every page starts its agent. [`dev`] starts the equivalent.
const START_AGENT: &str = "tribune agent -dev -node=node1";

/// A background command, which is terminated on drop.
struct Background<'a> {
    sandbox: &'a Sandbox,
    pid: String,
}

impl Drop for Background<'_> {
    fn drop(&mut self) {
        let _ = self.sandbox.run(&format!("kill {}", self.pid));
    }
}

fn collapse_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn output_matches(expected: &str, actual: &str) -> bool {
    let parts: Vec<String> = expected.split("...").map(|part| regex::escape(&collapse_whitespace(part))).collect();
    let pattern = Regex::new(&format!("^{}$", parts.join(".*"))).expect("a valid pattern");
    pattern.is_match(&collapse_whitespace(actual))
}

/// Runs `script` until its output matches, because checks and watches update asynchronously. The
/// exit status is ignored, so that a page can show a command that fails.
fn expect_output(sandbox: &Sandbox, script: &str, expected: &str) {
    let expected = sandbox.expand(expected);
    let run = || sandbox.run(&format!("set -a +e\nexec 2>&1\n{script}")).unwrap_or_else(|error| panic!("{error}"));
    let start = Instant::now();
    let first = run();
    let mut last = first.clone();
    while !output_matches(&expected, &last) {
        assert!(
            start.elapsed() < WAIT_TIMEOUT,
            "{script}\n-- expected --\n{expected}\n-- first output --\n{first}\n-- last output --\n{last}"
        );
        std::thread::sleep(Duration::from_millis(100));
        last = run();
    }
}

/// Runs the examples of a page, which need `programs` in `PATH`.
fn run_page(page: &'static str, programs: &[&str]) {
    if !programs.iter().all(|program| require_program(program)) {
        return;
    }
    let all = blocks(page);
    let start = all.iter().position(|block| block.text.contains(START_AGENT)).expect("the page starts an agent");
    let steps = &all[start + 1..];
    assert!(steps.iter().any(|block| block.language == "text"), "the page shows no output");

    let agent = dev().start();
    let sandbox = Sandbox::new();
    let run = |script: &str| sandbox.run(script).unwrap_or_else(|error| panic!("{error}"));
    run(&format!("export CONSUL_HTTP_ADDR={}", agent.http_address()));
    sandbox.substitute("127.0.0.1", &agent.address);
    sandbox.substitute("tribune.d/", &format!("{}/", agent.dir.join("config").display()));

    let mut background = Vec::new();
    for (index, block) in steps.iter().enumerate() {
        let output = steps.get(index + 1).filter(|next| next.language == "text");
        match (block.language, output) {
            ("sh", Some(output)) => expect_output(&sandbox, block.text, output.text),
            // `set -a` exports variables, so that later blocks can use them.
            ("sh", None) => drop(run(&format!("set -a\n{}", block.text))),
            ("sh background", _) => {
                let pid = run(&format!("{} > background.log 2>&1 &\necho $!", block.text));
                background.push(Background { sandbox: &sandbox, pid: pid.trim().to_owned() });
            }
            ("text background", _) => expect_output(&sandbox, "cat background.log", block.text),
            _ => {}
        }
    }
    drop(background);
}

#[test]
fn expected_output_allows_only_wildcards_and_whitespace_to_differ() {
    assert!(output_matches("a  b\nindex ...", "a b\nindex 17\n"));
    assert!(!output_matches("10.0.0.1", "10.0.0.10"));
    assert!(!output_matches("true\nfalse", "true\ntrue"));
}

#[test]
fn readme_tour_works() {
    run_page(include_str!("../../README.md"), &["curl", "dig"]);
}

#[test]
fn getting_started_tutorial_works() {
    run_page(include_str!("../../docs/getting-started.md"), &["curl", "dig"]);
}

#[test]
fn services_guide_works() {
    run_page(include_str!("../../docs/services.md"), &["curl", "jq"]);
}

#[test]
fn kv_guide_works() {
    run_page(include_str!("../../docs/kv.md"), &["curl", "jq"]);
}

#[test]
fn sessions_guide_works() {
    run_page(include_str!("../../docs/sessions.md"), &["curl", "jq"]);
}

#[test]
fn watches_guide_works() {
    run_page(include_str!("../../docs/watches.md"), &["curl", "jq"]);
}

#[test]
fn prepared_queries_guide_works() {
    run_page(include_str!("../../docs/prepared-queries.md"), &["curl", "dig", "jq"]);
}

#[test]
fn dns_names_examples_work() {
    run_page(include_str!("../../docs/dns-names.md"), &["dig"]);
}
