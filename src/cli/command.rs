//! The [`Command`] table entry that drives dispatch, help, parsing and completion, and the
//! [`Context`] that commands run in.

use crate::go_flags;
use crate::output::strip_control_chars;
use clap::error::{ContextKind, ContextValue, ErrorKind as Fault};
use clap::{Arg, ArgMatches, Args};
use std::cell::{OnceCell, RefCell};
use std::ffi::OsString;
use std::future::Future;
use std::io::{ErrorKind, IsTerminal, Write};
use std::pin::Pin;
use tokio::runtime::Runtime;

/// A command's parsed flags and arguments, and its implementation.
pub trait Run: Args {
    /// Runs the command.
    ///
    /// # Errors
    /// Returns the exit code and message if the command fails.
    fn run(&self, cx: &Context) -> Result<(), Exit>;
}

/// An entry in the command tree.
pub struct Command {
    /// Components of the command name, such as `["kv", "get"]`.
    pub path: &'static [&'static str],
    /// One-line summary shown in the parent's command list.
    pub synopsis: &'static str,
    /// Usage line, empty line, then description. `{program}` is replaced by the program name.
    pub usage: &'static str,
    /// Whether this entry only groups subcommands.
    pub is_group: bool,
    /// Adds the command's flags to a clap command.
    flags: fn(clap::Command) -> clap::Command,
    /// Runs the command with the parsed arguments.
    run: fn(&Context, &ArgMatches) -> Result<(), Exit>,
}

impl Command {
    /// Defines a command whose flags and implementation are `F`.
    pub const fn new<F: Run>(path: &'static [&'static str], synopsis: &'static str, usage: &'static str) -> Command {
        Command { path, synopsis, usage, is_group: false, flags: F::augment_args, run: run::<F> }
    }

    /// Defines a command group. Running it prints its help and subcommands.
    pub const fn group(path: &'static [&'static str], synopsis: &'static str, usage: &'static str) -> Command {
        Command { path, synopsis, usage, is_group: true, flags: |command| command, run: |_, _| Err(Exit::help()) }
    }

    /// Returns the name as the user types it, such as `kv get`.
    pub fn name(&self) -> String {
        self.path.join(" ")
    }

    /// Builds the clap command, without subcommands.
    pub fn clap(&self, program: &str) -> clap::Command {
        let usage = self.usage.replace("{program}", program);
        let (usage, about) = usage.split_once("\n\n").unwrap_or((&usage, ""));
        // Add the flags first, so that the struct's doc comment is overwritten and not shown as
        // help.
        let command = (self.flags)(clap::Command::new(*self.path.last().expect("commands have names")))
            .about(self.synopsis)
            .override_usage(usage.trim_start_matches("Usage: ").to_owned())
            .long_about(about.replace("\n  ", "\n").trim().to_owned())
            .disable_help_flag(true)
            .disable_help_subcommand(true)
            .args_override_self(true)
            .mut_args(|arg| if arg.is_positional() { arg.hide(true) } else { arg.hide_env_values(true) });
        if self.is_group || command.get_positionals().next().is_some() {
            return command;
        }
        // Accept and ignore unexpected positional arguments.
        command.arg(Arg::new("ignored").num_args(0..).hide(true))
    }

    /// Parses the arguments after the command name and runs the command.
    ///
    /// # Errors
    /// Returns an error if the arguments are invalid or the command fails.
    pub fn execute(&self, cx: &Context, args: &[OsString]) -> Result<(), Exit> {
        let matches = parse(self.clap(&cx.program).no_binary_name(true), args).map_err(|error| {
            let name = self.name();
            Exit::error(format!("{error}\nSee '{} {name} -help'.", cx.program))
        })?;
        (self.run)(cx, &matches)
    }
}

fn run<F: Run>(cx: &Context, matches: &ArgMatches) -> Result<(), Exit> {
    F::from_arg_matches(matches).map_err(|error| Exit::error(error.to_string()))?.run(cx)
}

/// Parses the arguments after a command name.
///
/// # Errors
/// Returns the message that Go's `flag` package would print, with any suggestion on a second line.
pub fn parse(command: clap::Command, args: &[OsString]) -> Result<ArgMatches, String> {
    let args = go_flags::for_clap(&command, args)?;
    command.mut_args(go_flags::with_go_semantics).try_get_matches_from(args).map_err(|error| explain(&error))
}

/// Returns the error message for arguments that do not name a subcommand of `group`.
pub fn unknown_subcommand_message(group: clap::Command, args: &[OsString]) -> String {
    let first = args.first().map(|word| word.to_string_lossy());
    let first = first.map(|word| {
        word.strip_prefix('-').map_or(word.to_string(), |flag| format!("--{}", flag.trim_start_matches('-')))
    });
    group.try_get_matches_from(first).err().map_or_else(String::new, |error| explain(&error))
}

/// Formats a clap error like Go's `flag` package.
fn explain(error: &clap::Error) -> String {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.as_str(),
        Some(ContextValue::Strings(texts)) => texts.first().map_or("", String::as_str),
        _ => "",
    };
    let flag = |kind| text(kind).trim_start_matches('-').split(['=', ' ', '[']).next().unwrap_or_default();
    let (message, suggestion) = match error.kind() {
        Fault::UnknownArgument => {
            let suggestion = Some(flag(ContextKind::SuggestedArg)).filter(|flag| !flag.is_empty());
            let message = format!("flag provided but not defined: -{}", flag(ContextKind::InvalidArg));
            (message, suggestion.map(|flag| format!("-{flag}")))
        }
        Fault::InvalidSubcommand => {
            let suggestion = Some(text(ContextKind::SuggestedSubcommand)).filter(|name| !name.is_empty());
            (format!("Unknown command: {}", text(ContextKind::InvalidSubcommand)), suggestion.map(str::to_owned))
        }
        Fault::ValueValidation => {
            let (value, flag) = (text(ContextKind::InvalidValue), flag(ContextKind::InvalidArg));
            let reason = std::error::Error::source(error).map(ToString::to_string).unwrap_or_default();
            let is_bool = text(ContextKind::InvalidArg).contains("[=");
            let message = match is_bool {
                true => format!("invalid boolean value {value:?} for -{flag}: {reason}"),
                false => format!("invalid value {value:?} for flag -{flag}: {reason}"),
            };
            (message, None)
        }
        Fault::InvalidUtf8 => ("a flag or argument is not valid UTF-8".to_owned(), None),
        _ => (error.to_string(), None),
    };
    suggestion.map_or(message.clone(), |suggestion| format!("{message}\nDid you mean {suggestion}?"))
}

/// An unsuccessful exit of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// Exit code.
    pub code: i32,
    /// Message printed to stderr, followed by a newline.
    pub message: Option<String>,
    /// Print the command's help on stderr after the message.
    pub help: bool,
}

impl Exit {
    /// Prints `message` to stderr and exits with code 1.
    pub fn error(message: impl Into<String>) -> Exit {
        Exit { code: 1, message: Some(message.into()), help: false }
    }

    /// Exits with code 1 and prints the error's message.
    pub fn failure(error: impl std::error::Error) -> Exit {
        Exit::error(error.to_string())
    }

    /// Exits with `code` without printing anything.
    pub const fn code(code: i32) -> Exit {
        Exit { code, message: None, help: false }
    }

    /// Prints the command's help to stderr and exits with code 1.
    pub const fn help() -> Exit {
        Exit { code: 1, message: None, help: true }
    }

    /// Prints `message`, an empty line and the help to stderr, and exits with code 1.
    pub fn usage(message: &str) -> Exit {
        Exit { code: 1, message: Some(format!("{message}\n")), help: true }
    }

    /// Returns `Ok` for 0 and a silent exit with `code` otherwise.
    pub const fn from_code(code: i32) -> Result<(), Exit> {
        if code == 0 { Ok(()) } else { Err(Exit::code(code)) }
    }
}

/// Converts an error into an [`Exit`] with a prefixed message.
pub trait OrExit<T> {
    /// `Err` becomes `<prefix>: <error>` on stderr with exit code 1.
    ///
    /// # Errors
    /// Returns an [`Exit`] if `self` is an error.
    fn or_exit(self, prefix: &str) -> Result<T, Exit>;
}

impl<T, E: std::fmt::Display> OrExit<T> for Result<T, E> {
    fn or_exit(self, prefix: &str) -> Result<T, Exit> {
        self.map_err(|error| Exit::error(format!("{prefix}: {error}")))
    }
}

/// A command's environment: the program name, stdout and stderr.
pub struct Context {
    /// File name of `argv[0]`.
    pub program: String,
    /// Whether human-readable output may use ANSI colors.
    pub colour: bool,
    out: RefCell<Box<dyn Write>>,
    err: RefCell<Box<dyn Write>>,
    /// Created lazily and reused, so that connections are shared between requests.
    runtime: OnceCell<Runtime>,
}

impl Context {
    /// Creates a context that writes to the process's stdout and stderr.
    pub fn stdio(program: String) -> Context {
        let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let colour = std::io::stdout().is_terminal()
            && !is_set("NO_COLOR")
            && std::env::var("TERM").is_ok_and(|term| term != "dumb");
        Context { colour, ..Context::new(program, Box::new(std::io::stdout()), Box::new(std::io::stderr())) }
    }

    /// Creates a context that writes to the given streams.
    pub fn new(program: String, out: Box<dyn Write>, err: Box<dyn Write>) -> Context {
        Context { program, colour: false, out: RefCell::new(out), err: RefCell::new(err), runtime: OnceCell::new() }
    }

    /// Writes a line to stdout. Control characters are removed with [`strip_control_chars`],
    /// because output can contain untrusted names.
    pub fn output(&self, text: impl AsRef<str>) {
        write_line(&mut **self.out.borrow_mut(), strip_control_chars(text.as_ref()).as_bytes(), b"\n");
    }

    /// Writes raw bytes and a newline to stdout.
    pub fn content(&self, bytes: impl AsRef<[u8]>) {
        write_line(&mut **self.out.borrow_mut(), bytes.as_ref(), b"\n");
    }

    /// Writes raw bytes to stdout.
    pub fn write(&self, bytes: impl AsRef<[u8]>) {
        write_line(&mut **self.out.borrow_mut(), bytes.as_ref(), b"");
    }

    /// Writes a line to stderr, sanitized with [`strip_control_chars`].
    pub fn error(&self, text: impl AsRef<str>) {
        write_line(&mut **self.err.borrow_mut(), strip_control_chars(text.as_ref()).as_bytes(), b"\n");
    }

    /// Runs a future to completion on a current-thread runtime.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        let runtime = self.runtime.get_or_init(|| {
            let built = tokio::runtime::Builder::new_current_thread().enable_all().build();
            built.expect("failed to create the tokio runtime")
        });
        // Boxed, so that the runtime's loop is compiled once per output type, not once per future.
        let future: Pin<Box<dyn Future<Output = F::Output> + '_>> = Box::pin(future);
        runtime.block_on(future)
    }
}

/// Writes and flushes. A broken pipe exits with 141, like SIGPIPE. Other errors are ignored, since
/// they cannot be reported.
fn write_line(stream: &mut dyn Write, text: &[u8], end: &[u8]) {
    let written = stream.write_all(text).and_then(|()| stream.write_all(end)).and_then(|()| stream.flush());
    if let Err(error) = written
        && error.kind() == ErrorKind::BrokenPipe
    {
        std::process::exit(141);
    }
}
