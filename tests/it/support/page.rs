//! Runs the code blocks of pages in `docs/` verbatim, so that the docs cannot drift from the tests.

use super::*;
use nix::sys::signal::Signal;
use parking_lot::Mutex;

/// A fenced block of a page.
#[derive(Clone, Copy, Debug)]
pub struct Block {
    /// The enclosing heading, without the leading `#`.
    pub heading: &'static str,
    /// `sh`, `hcl` and so on.
    pub language: &'static str,
    /// The content, without a trailing newline.
    pub text: &'static str,
}

impl Block {
    /// Returns the comment on the first line, without the `# `.
    pub fn title(&self) -> &'static str {
        self.text.lines().next().and_then(|line| line.strip_prefix("# ")).unwrap_or("")
    }
}

/// Returns all code blocks of a page, in order.
pub fn blocks(page: &'static str) -> Vec<Block> {
    let (mut parsed, mut heading) = (Vec::new(), "");
    let mut rest = page;
    while let Some((before, after)) = rest.split_once("\n```") {
        if let Some(line) = before.lines().rev().find(|line| line.starts_with('#')) {
            heading = line.trim_start_matches('#').trim();
        }
        let (language, after) = after.split_once('\n').expect("a block has lines");
        let (text, after) = after.split_once("\n```").expect("a block ends");
        parsed.push(Block { heading, language, text });
        rest = after;
    }
    parsed
}

/// Returns the `sh` blocks under a heading.
#[track_caller]
pub fn commands(page: &'static str, heading: &str) -> Vec<&'static str> {
    let blocks = blocks(page).into_iter().filter(|block| block.heading == heading && block.language == "sh");
    let scripts: Vec<&str> = blocks.map(|block| block.text).collect();
    assert!(!scripts.is_empty(), "the page has commands under {heading:?}");
    scripts
}

/// Returns the only command line under a heading that begins with `start`.
#[track_caller]
pub fn command(page: &'static str, heading: &str, start: &str) -> &'static str {
    let commands = commands(page, heading);
    let lines: Vec<&str> =
        commands.into_iter().flat_map(str::lines).filter(|line| line.trim_start().starts_with(start)).collect();
    assert_eq!(lines.len(), 1, "{start:?} under {heading:?}: {lines:?}");
    lines[0]
}

/// A temporary directory for running commands from the docs, with `tribune` in `PATH`. Paths and
/// addresses in the commands are replaced by those of the test.
pub struct Sandbox {
    dir: tempfile::TempDir,
    substitutions: Mutex<Vec<(String, String)>>,
}

impl Sandbox {
    /// Creates an empty sandbox.
    pub fn new() -> Sandbox {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir(dir.path().join("bin")).expect("a directory");
        let sandbox = Sandbox { dir, substitutions: Mutex::new(Vec::new()) };
        sandbox.program("tribune", BINARY);
        sandbox
    }

    /// Returns the working directory.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Adds a program to `PATH` under this name.
    pub fn program(&self, name: &str, binary: &str) {
        std::os::unix::fs::symlink(binary, self.path().join("bin").join(name)).expect("a link");
    }

    /// Replaces `pattern` with `replacement` in later commands, overriding any earlier substitution
    /// for it.
    pub fn substitute(&self, pattern: &str, replacement: &str) {
        let mut substitutions = self.substitutions.lock();
        substitutions.retain(|(known, _)| known != pattern);
        substitutions.push((pattern.to_owned(), replacement.to_owned()));
    }

    /// Applies the substitutions to `text`.
    pub fn expand(&self, text: &str) -> String {
        self.substitutions
            .lock()
            .iter()
            .fold(text.to_owned(), |text, (pattern, replacement)| text.replace(pattern, replacement))
    }

    /// Runs a script with the variables exported by earlier scripts, and returns its stdout.
    pub fn run(&self, text: &str) -> Result<String, String> {
        self.run_with(&[], text)
    }

    /// Like [`Sandbox::run`], with extra environment variables.
    pub fn run_with(&self, env: &[(&str, &str)], text: &str) -> Result<String, String> {
        let variables = self.path().join("exported");
        // Variables from `env` do not carry over to later scripts.
        let exports: String = env.iter().map(|(name, value)| format!("export {name}='{value}'\n")).collect();
        let keep = if env.is_empty() { format!("export -p > '{}'\n", variables.display()) } else { String::new() };
        let script =
            format!("set -eu\n[ ! -e '{0}' ] || . '{0}'\n{exports}{1}\n{keep}", variables.display(), self.expand(text));
        let path = format!("{}:{}", self.path().join("bin").display(), std::env::var("PATH").expect("a path"));
        let mut command = Command::new("sh");
        command.arg("-c").arg(&script).current_dir(self.path());
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("CONSUL_")) {
            command.env_remove(name);
        }
        let output = command.env("PATH", path).output().expect("sh runs");
        if output.status.success() {
            return Ok(stdout(&output));
        }
        Err(format!("{text}\n-- {} --\n{}{}", output.status, stdout(&output), stderr(&output)))
    }

    /// Retries a script until it succeeds, for conditions that are eventually true.
    #[track_caller]
    pub fn run_with_retries(&self, text: &str) -> String {
        let start = Instant::now();
        loop {
            match self.run(text) {
                Ok(output) => return output,
                Err(error) => assert!(start.elapsed() < WAIT_TIMEOUT, "{error}"),
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Runs a script as if on the agent's host, and returns its stdout. Directories and the HTTP
    /// address are the agent's, and `systemctl` and `apt install` act on the agent process as they
    /// would on the systemd unit.
    #[track_caller]
    pub fn run_on(&self, agent: &mut TestAgent, text: &str) -> String {
        self.substitute("/var/lib/tribune", &agent.dir.join("data").display().to_string());
        self.substitute("/etc/tribune.d", &agent.dir.join("config").display().to_string());
        let (mut printed, mut pending) = (String::new(), String::new());
        for line in text.lines().chain(["end"]) {
            let unit = line == "end" || line.starts_with("systemctl ") || line.starts_with("apt install ");
            if !unit {
                pending.push_str(line);
                pending.push('\n');
                continue;
            }
            let script = std::mem::take(&mut pending);
            if !script.trim().is_empty() {
                // Skip `chown`, because the test runs as one user.
                let script = script.replace("chown ", ": chown ");
                let address = agent.http_address();
                let ran = self.run_with(&[("CONSUL_HTTP_ADDR", &address)], &script);
                printed.push_str(&ran.unwrap_or_else(|error| panic!("on {}: {error}", agent.name)));
            }
            unit_command(agent, line);
        }
        printed
    }
}

#[track_caller]
fn unit_command(agent: &mut TestAgent, line: &str) {
    match line.split_whitespace().take(2).collect::<Vec<_>>()[..] {
        ["end"] => {}
        ["systemctl", "stop"] => agent.stop(),
        ["systemctl", "start" | "enable"] => agent.start_again(),
        ["systemctl", "restart"] | ["apt", "install"] => {
            agent.stop();
            agent.start_again();
        }
        ["systemctl", "reload"] => agent.signal(Signal::SIGHUP),
        _ => panic!("unsupported command: {line}"),
    }
}

impl TestAgent {
    /// Stops the agent with SIGTERM, as systemd does.
    #[track_caller]
    pub fn stop(&mut self) {
        self.signal(Signal::SIGTERM);
        self.wait_exit();
    }

    /// Starts the agent and waits until it has joined, as systemd does.
    #[track_caller]
    pub fn start_again(&mut self) {
        self.restart_member();
        wait_until("the agent to reach a server", || {
            self.try_get("/v1/status/leader").is_some_and(|response| response.status == 200)
        });
    }
}

#[test]
fn blocks_of_a_page_are_found_under_their_headings() {
    const PAGE: &str =
        "# A\n\n```sh\none\n  two\n```\n\n## B\ntext\n\n```hcl\n# title\nx = 1\n```\n\n```sh\n# three\nfour\n```\n";
    let found: Vec<_> = blocks(PAGE).iter().map(|block| (block.heading, block.language, block.title())).collect();
    assert_eq!(found, [("A", "sh", ""), ("B", "hcl", "title"), ("B", "sh", "three")]);
    assert_eq!(commands(PAGE, "A"), ["one\n  two"]);
    assert_eq!(command(PAGE, "B", "fo"), "four");
}
