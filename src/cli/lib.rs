//! Tribune's command-line interface, compatible with Consul's.
//!
//! Each command is one file under [`commands`] that defines a [`Command`] and a clap flags struct
//! that implements [`Run`]. The table [`commands::ALL`] drives dispatch, help, shell completion and
//! man pages. Flags use Go's single-dash syntax and are translated for clap. A command prints
//! tables or JSON to stdout through its [`Context`], and fails by returning an [`Exit`], whose
//! message goes to stderr.

pub mod atomic_file;
pub mod command;
pub mod commands;
pub mod complete;
pub mod connect;
pub mod data;
#[cfg(test)]
mod docs_page;
pub mod flags;
pub mod go_flags;
pub mod help;
pub mod install;
pub mod man;
pub mod names;
pub mod output;
pub mod pattern;
pub mod shell;
mod signals;
mod watchdog;

pub use command::{Command, Context, Exit, OrExit, Run};

use std::ffi::OsString;
use std::path::Path;
use tribune_types::secret::hidden;

/// Runs the command line and returns the exit code.
pub fn run(args: Vec<OsString>) -> i32 {
    let name = args.first().and_then(|path| Path::new(path).file_name());
    let program = name.map_or_else(|| "tribune".to_string(), |name| name.to_string_lossy().into_owned());
    let cx = Context::stdio(program);
    if let Some(line) = std::env::var("COMP_LINE").ok().filter(|line| !line.is_empty()) {
        // bash and zsh pass the program name, the current word and the previous word.
        let word = args.get(2).map(|word| word.to_string_lossy());
        let request = complete::Request {
            line: &line,
            point: std::env::var("COMP_POINT").ok().and_then(|point| point.parse().ok()),
            word: word.as_deref(),
            style: complete::Style::detect(|name| std::env::var_os(name).is_some()),
        };
        complete::completions(request).iter().for_each(|word| cx.output(word));
        return 0;
    }
    dispatch(&cx, args.get(1..).unwrap_or_default())
}

/// The top-level parse of a command line: global flags, the command and its arguments
/// (`spec/cli.md` 1).
#[derive(derive_more::Debug, Default)]
struct Request<'a> {
    help: bool,
    version: bool,
    install: bool,
    uninstall: bool,
    top_flags: bool,
    command: Option<&'static Command>,
    has_command: bool,
    #[debug("{}", hidden(args))]
    args: &'a [OsString],
}

impl std::fmt::Debug for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Command({})", self.name())
    }
}

impl<'a> Request<'a> {
    fn read(args: &'a [OsString]) -> Request<'a> {
        let mut request = Request::default();
        for (position, word) in args.iter().enumerate() {
            let word = word.to_string_lossy();
            match &*word {
                "--" => break,
                "-h" | "-help" | "--help" => request.help = true,
                "-autocomplete-install" | "--autocomplete-install" => request.install = true,
                "-autocomplete-uninstall" | "--autocomplete-uninstall" => request.uninstall = true,
                "-v" | "-version" | "--version" if !request.has_command => request.version = true,
                word if request.has_command || word.is_empty() => {}
                word if word.starts_with('-') => request.top_flags = true,
                _ => {
                    request.has_command = true;
                    let path = command_path(&args[position..]);
                    request.command = find(&path);
                    let used = request.command.map_or(0, |command| command.path.len());
                    request.args = &args[position + used..];
                }
            }
        }
        request
    }
}

/// Returns the leading arguments that can be part of a command name, stopping at one that is empty,
/// contains a space or starts with a dash.
fn command_path(args: &[OsString]) -> Vec<String> {
    let texts = args.iter().map(|word| word.to_string_lossy().into_owned());
    texts.take_while(|word| !word.is_empty() && !word.contains(' ') && !word.starts_with('-')).collect()
}

/// Returns the command with the longest path that is a prefix of `args`.
fn find(args: &[String]) -> Option<&'static Command> {
    let is_prefix = |command: &&&'static Command| {
        command.path.len() <= args.len() && command.path.iter().zip(args).all(|(a, b)| a == b)
    };
    commands::ALL.iter().chain(commands::HIDDEN).filter(is_prefix).max_by_key(|command| command.path.len()).copied()
}

fn dispatch(cx: &Context, args: &[OsString]) -> i32 {
    let request = Request::read(args);
    if request.version {
        return execute(cx, &commands::version::COMMAND, &[]);
    }
    if request.help && !request.has_command {
        cx.content(help::top_level(&cx.program, cx.colour));
        return 0;
    }
    if request.install || request.uninstall {
        return autocomplete(cx, request.install, request.uninstall);
    }
    match request.command {
        None if request.has_command => {
            cx.error(unknown_command_message(&cx.program, &[], request.args));
            127
        }
        None => {
            cx.error(help::top_level(&cx.program, false));
            127
        }
        Some(command) if request.help => {
            cx.write(help::command(&cx.program, command, cx.colour));
            0
        }
        Some(command) if request.top_flags => {
            cx.error(format!(
                "Invalid flags before the subcommand. If these flags are for\nthe subcommand, please put them after the subcommand.\n\n\
                 See '{} {} -help'.",
                cx.program,
                command.name()
            ));
            1
        }
        Some(command) if command.is_group && !request.args.is_empty() => {
            cx.error(unknown_command_message(&cx.program, command.path, request.args));
            1
        }
        Some(command) => execute(cx, command, request.args),
    }
}

/// Returns the error message for an unknown command. `args` are the arguments after the group
/// `path`.
fn unknown_command_message(program: &str, path: &[&str], args: &[OsString]) -> String {
    let mut name: Vec<_> = path.iter().map(|word| (*word).to_owned()).collect();
    name.extend(command_path(args));
    let name = name.join(" ");
    let is_absent = |(absent, _): &&(&str, &str)| name == *absent || name.starts_with(&format!("{absent} "));
    if let Some((absent, instead)) = commands::ABSENT.iter().find(is_absent) {
        return format!("{program} does not implement Consul's '{absent}' command. {instead}");
    }
    let group = commands::tree(program, path).no_binary_name(true);
    let message = command::unknown_subcommand_message(group, args);
    let help = [&[program], path, &["-help"]].concat().join(" ");
    format!("{message}\nSee '{help}'.")
}

fn autocomplete(cx: &Context, install: bool, uninstall: bool) -> i32 {
    let both = "Either the autocomplete install or uninstall flag may be specified, but not both.";
    let result = match (install && uninstall, std::env::current_exe()) {
        (true, _) => Err(both.to_string()),
        (false, Ok(binary)) => install::change(install, &install::home(), &cx.program, &binary.to_string_lossy()),
        (false, Err(error)) => Err(tribune_client::os_text(&error)),
    };
    match result {
        Ok(()) => 0,
        Err(error) => {
            cx.error(format!("Error executing CLI: {error}"));
            1
        }
    }
}

fn execute(cx: &Context, command: &Command, args: &[OsString]) -> i32 {
    let Err(exit) = command.execute(cx, args) else { return 0 };
    if let Some(message) = exit.message {
        cx.error(&message);
        if NO_LISTENER_ERRORS.iter().any(|reason| message.trim_end().ends_with(reason)) {
            cx.error(format!(
                "No agent is listening at that address. Start a development agent with '{0} agent -dev', or set -http-addr or \
                 CONSUL_HTTP_ADDR to reach another one.",
                cx.program
            ));
        }
    }
    if exit.help {
        cx.error(help::command(&cx.program, command, false).trim_end());
    }
    exit.code
}

/// Suffixes of error messages that mean no agent is listening.
const NO_LISTENER_ERRORS: [&str; 2] = ["connect: connection refused", "connect: no such file or directory"];

/// Returns when the command receives SIGINT, SIGTERM, SIGHUP or SIGQUIT.
async fn interrupted() {
    match signals::ShutdownSignals::listen(&[]) {
        Ok(mut signals) => {
            signals.next().await;
        }
        Err(_) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::sync::{Arc, Mutex};

    #[derive(Clone, Default)]
    struct Captured(Arc<Mutex<Vec<u8>>>);

    impl Write for Captured {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().expect("not poisoned").extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    impl Captured {
        fn text(&self) -> String {
            String::from_utf8(self.0.lock().expect("not poisoned").clone()).expect("UTF-8")
        }
    }

    /// Exit code, stdout and stderr of a command line.
    fn outcome(args: &[&str]) -> (i32, String, String) {
        let (out, err) = (Captured::default(), Captured::default());
        let cx = Context::new("tribune".into(), Box::new(out.clone()), Box::new(err.clone()));
        let code = dispatch(&cx, &args.iter().map(OsString::from).collect::<Vec<_>>());
        (code, out.text(), err.text())
    }

    #[test]
    fn without_a_command_all_are_listed_on_stderr() {
        for args in [&[][..], &["-http-addr=x"]] {
            let (code, out, err) = outcome(args);
            assert_eq!((code, out.as_str()), (127, ""), "{args:?}");
            assert!(
                err.starts_with("Usage: tribune [--version] [--help] <command> [<args>]\n\nSubcommands:\n"),
                "{err}"
            );
        }
    }

    #[test]
    fn unknown_command_error_suggests_the_closest_match() {
        let cases = [
            (&["nosuch"][..], 127, "Unknown command: nosuch\nSee 'tribune -help'.\n"),
            (&["member"], 127, "Unknown command: member\nDid you mean members?\nSee 'tribune -help'.\n"),
            (&["kv", "delte", "x"], 1, "Unknown command: delte\nDid you mean delete?\nSee 'tribune kv -help'.\n"),
            (&["kv", "-nosuch"], 1, "flag provided but not defined: -nosuch\nSee 'tribune kv -help'.\n"),
            (
                &["resource", "list"],
                127,
                "tribune does not implement Consul's 'resource' command. In the community edition it only exports \
                 services: use 'services export'.\n",
            ),
        ];
        for (args, code, error) in cases {
            assert_eq!(outcome(args), (code, String::new(), error.to_owned()), "{args:?}");
        }
    }

    #[test]
    fn help_goes_to_stdout_from_anywhere_before_the_double_dash() {
        for args in [&["-h"][..], &["--help", "-x"]] {
            assert_eq!(outcome(args).0, 0);
            assert!(outcome(args).1.starts_with("Usage: tribune [--version]"));
        }
        let (code, out, err) = outcome(&["kv", "get", "key", "-help"]);
        assert_eq!((code, err.as_str()), (0, ""));
        assert!(out.starts_with("Usage: tribune kv get [options] [KEY_OR_PREFIX]\n\n"), "{out}");
        assert!(out.contains("\n\nOptions:\n  -base64\n     "), "{out}");
        assert!(out.contains("\n\nHTTP API Options:\n  -ca-file <CA_FILE>\n     "), "{out}");
        assert!(out.contains("CONSUL_CACERT]\n"), "{out}");
        assert!(out.contains("\n  -separator <STRING>\n     ") && out.contains("[default: /]\n"), "{out}");
        assert!(out.ends_with("\n") && !out.ends_with("\n\n") && !out.contains("ignored"));
        assert!(outcome(&["agent", "-h"]).1.contains("\n  -server\n"), "boolean flags show no value");
        assert!(outcome(&["lock", "-h"]).1.contains("\n  -timeout <DURATION>\n"));
    }

    #[test]
    fn a_group_lists_its_children_on_stderr() {
        let (code, out, err) = outcome(&["kv"]);
        assert_eq!((code, out.as_str()), (1, ""));
        assert!(err.contains("\n\nSubcommands:\n  delete  Remove data"), "{err}");
    }

    #[test]
    fn version_beats_help_but_only_before_the_command() {
        assert!(outcome(&["-v", "-h"]).1.starts_with("Tribune v"));
        assert!(outcome(&["--version"]).1.ends_with("compatible agents)\n\n"));
        assert_eq!(outcome(&["kv", "-v"]).0, 1);
    }

    #[test]
    fn flags_before_the_command_are_rejected() {
        let (code, out, err) = outcome(&["-http-addr=x", "kv", "get", "k"]);
        assert_eq!((code, out.as_str()), (1, ""));
        let first = "Invalid flags before the subcommand. If these flags are for\nthe subcommand, please put them after the subcommand.\n\nSee 'tribune kv get -help'.";
        assert!(err.starts_with(first), "{err}");
    }

    #[test]
    fn unknown_flag_error_suggests_the_closest_match() {
        let (code, _, err) = outcome(&["operator", "raft", "list-peers", "-stael"]);
        let expected = "flag provided but not defined: -stael\nDid you mean -stale?\nSee 'tribune operator raft list-peers -help'.\n";
        assert_eq!((code, err.as_str()), (1, expected));
    }

    #[test]
    fn arguments_are_checked_before_anything_is_sent() {
        let cases = [
            (
                &["kv", "get", "a", "-detailed"][..],
                "Too many arguments (expected 1, got 2)\nSee 'tribune kv get -help'.\n",
            ),
            (&["kv", "get"], "Error! Missing KEY argument\n"),
            (
                &["kv", "delete", "-cas", "a"],
                "Cannot delete a key that does not exist. Provide a -modify-index greater than than 0.\n",
            ),
            (&["snapshot", "save"], "Missing FILE argument\n"),
            (&["watch", "-type=key"], "Must specify a single key to watch\n"),
            (&["maint", "-enable", "-disable"], "Only one of -enable or -disable may be provided\n"),
            (
                &["kv", "get", "-http-addr=foo://x", "a"],
                "Error connecting to Consul agent: Unknown protocol scheme: foo\n",
            ),
        ];
        for (args, error) in cases {
            assert_eq!(outcome(args), (1, String::new(), error.to_string()), "{args:?}");
        }
    }

    #[test]
    fn every_command_has_a_parent_and_usage_text() {
        for command in commands::ALL {
            let parent = &command.path[..command.path.len() - 1];
            assert!(parent.is_empty() || commands::ALL.iter().any(|c| c.path == parent), "{command:?} has no parent");
            assert!(command.usage.starts_with(&format!("Usage: {{program}} {}", command.name())), "{command:?}");
            assert!(!command.synopsis.is_empty(), "{command:?}");
            let verb = command.synopsis.split([' ', ',']).next().unwrap_or_default();
            assert!(!verb.ends_with('s') && !command.synopsis.ends_with('.'), "not an imperative: {command:?}");
        }
    }
}
