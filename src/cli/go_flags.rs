//! Translates Go's flag syntax (`spec/cli.md` 2) for clap: flags take one or two dashes, a value
//! follows `=` or is the next argument, and flag parsing stops at the first positional argument.

use clap::builder::Resettable;
use clap::{Arg, ArgAction, Command};
use std::any::TypeId;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use tribune_types::GoDuration;

use crate::flags::{parse_bool, parse_int, parse_uint};

/// Rewrites a command's arguments for clap: each flag becomes one `--name=value` argument, and `--`
/// precedes the positional arguments.
///
/// # Errors
/// Returns Go's message for bad flag syntax, a missing value or too many arguments.
pub fn for_clap(command: &Command, args: &[OsString]) -> Result<Vec<OsString>, String> {
    let mut clap_args = Vec::new();
    let mut rest = args;
    while let Some((word, after)) = rest.split_first() {
        let Some(body) = word.as_bytes().strip_prefix(b"-").filter(|body| !body.is_empty()) else { break };
        rest = after;
        let body = body.strip_prefix(b"-").unwrap_or(body);
        if body.is_empty() {
            break;
        }
        if body.starts_with(b"-") || body.starts_with(b"=") {
            return Err(format!("bad flag syntax: {}", word.display()));
        }
        let mut flag = [b"--", body].concat();
        if let Some(name) = takes_next_arg(command, body) {
            let (value, after) = rest.split_first().ok_or_else(|| format!("flag needs an argument: -{name}"))?;
            rest = after;
            flag.extend([b"=", value.as_bytes()].concat());
        }
        clap_args.push(OsString::from_vec(flag));
    }
    let max_args = command.get_positionals().map(|arg| arg.get_num_args().map_or(1, |count| count.max_values()));
    let max_args = max_args.fold(0, usize::saturating_add);
    if rest.len() > max_args {
        return Err(format!("Too many arguments (expected {max_args}, got {})", rest.len()));
    }
    if !rest.is_empty() {
        clap_args.push("--".into());
        clap_args.extend_from_slice(rest);
    }
    Ok(clap_args)
}

/// Returns the flag's name if it takes the next argument as its value.
fn takes_next_arg<'a>(command: &'a Command, body: &[u8]) -> Option<&'a str> {
    let flag = command.get_arguments().find(|arg| {
        let names = arg.get_long().into_iter().chain(arg.get_all_aliases().into_iter().flatten());
        names.into_iter().any(|name| name.as_bytes() == body)
    })?;
    flag.get_long().filter(|_| !has_type::<bool>(flag))
}

/// Returns whether the flag's value has type `T`.
fn has_type<T: 'static>(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<T>()
}

/// Gives a flag Go's semantics: Go's syntax for numbers and booleans, boolean values only after
/// `=`, and the type's zero value as the default.
pub fn with_go_semantics(arg: Arg) -> Arg {
    // Environment variables are applied later, when the client settings are resolved.
    let arg = arg.env(Resettable::Reset);
    if arg.is_positional() {
        return arg;
    }
    let needs_default = arg.get_default_values().is_empty()
        && (arg.is_required_set() || matches!(arg.get_action(), ArgAction::SetTrue));
    let (arg, zero) = if has_type::<bool>(&arg) {
        let arg = arg.action(ArgAction::Set).num_args(0..=1).require_equals(true);
        (arg.default_missing_value("true").value_parser(parse_bool), "false")
    } else if has_type::<u64>(&arg) {
        (arg.value_parser(parse_uint), "0")
    } else if has_type::<i64>(&arg) {
        (arg.value_parser(parse_int), "0")
    } else if has_type::<GoDuration>(&arg) {
        (arg, "0s")
    } else {
        (arg, "")
    };
    if needs_default { arg.required(false).default_value(zero) } else { arg }
}

/// Adjusts a flag for help output, where a boolean is shown without a value and a duration as
/// `DURATION`.
pub fn for_help(arg: Arg) -> Arg {
    if has_type::<bool>(&arg) {
        arg.action(ArgAction::SetTrue)
    } else if has_type::<GoDuration>(&arg) {
        arg.value_name("DURATION")
    } else {
        arg
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::{Pair, pair};
    use clap::{Args, FromArgMatches};

    #[derive(Args, Debug, PartialEq)]
    struct Flags {
        #[arg(long)]
        detailed: bool,
        #[arg(long, default_value = "/")]
        separator: String,
        #[arg(long)]
        modify_index: u64,
        #[arg(long, default_value = "true")]
        shell: bool,
        #[arg(long)]
        cleanup: Option<bool>,
        #[arg(long, alias = "try")]
        wait: GoDuration,
        #[arg(long)]
        tag: Vec<String>,
        #[arg(long, value_parser = pair)]
        meta: Vec<Pair>,
        args: Vec<String>,
    }

    fn parsed(args: &[&str]) -> Result<Flags, String> {
        let args: Vec<OsString> = args.iter().map(OsString::from).collect();
        let command = Flags::augment_args(Command::new("test")).no_binary_name(true).args_override_self(true);
        let matches = crate::command::parse(command, &args)?;
        Ok(Flags::from_arg_matches(&matches).expect("parsed"))
    }

    #[test]
    fn dashes_and_equals_are_interchangeable() {
        for args in [&["-separator", "x"][..], &["-separator=x"], &["--separator", "x"], &["--separator=x"]] {
            assert_eq!(parsed(args).expect("valid").separator, "x");
        }
        let none = parsed(&[]).expect("valid");
        assert_eq!((&*none.separator, none.modify_index, none.shell, none.detailed), ("/", 0, true, false));
        assert_eq!((none.cleanup, none.wait), (None, GoDuration::ZERO));
    }

    #[test]
    fn booleans_do_not_consume_the_next_argument() {
        let flags = parsed(&["-cleanup", "-detailed", "false"]).expect("valid");
        assert_eq!((flags.detailed, flags.cleanup, &*flags.args), (true, Some(true), &["false".to_owned()][..]));
        let flags = parsed(&["-detailed=F", "-shell=0", "-cleanup=false"]).expect("valid");
        assert_eq!((flags.detailed, flags.shell, flags.cleanup), (false, false, Some(false)));
    }

    #[test]
    fn flags_end_at_the_first_positional() {
        let positionals = |args: &[&str]| parsed(args).expect("valid").args;
        assert_eq!(positionals(&["a", "-detailed"]), ["a", "-detailed"]);
        assert_eq!(positionals(&["-", "x"]), ["-", "x"]);
        assert_eq!(positionals(&["--", "-detailed"]), ["-detailed"]);
        assert_eq!(positionals(&["--", "--", "x"]), ["--", "x"]);
        assert_eq!(positionals(&["", "x"]), ["", "x"]);
        assert_eq!(parsed(&["-separator", "-x", "k"]).expect("valid").separator, "-x");
        assert_eq!(parsed(&["-separator", "--", "k"]).expect("valid").separator, "--");
        assert_eq!(parsed(&["-separator", "", "k"]).expect("valid").separator, "");
    }

    #[test]
    fn repeatable_flags_accumulate_and_scalars_keep_the_last() {
        let args = ["-tag", "a", "-tag=b", "-meta", "k=v=w", "-separator=1", "-separator=2", "-wait=1s", "-try", "2s"];
        let flags = parsed(&args).expect("valid");
        assert_eq!(flags.tag, ["a", "b"]);
        assert_eq!(flags.meta, [("k".to_owned(), "v=w".to_owned())]);
        assert_eq!((&*flags.separator, flags.wait.to_string()), ("2", "2s".to_owned()));
    }

    #[test]
    fn errors_match_go_and_suggest_a_flag() {
        let cases = [
            (&["--nosuch"][..], "flag provided but not defined: -nosuch"),
            (&["-detialed=1"], "flag provided but not defined: -detialed\nDid you mean -detailed?"),
            (&["-separator"], "flag needs an argument: -separator"),
            (&["-modify-index=abc"], "invalid value \"abc\" for flag -modify-index: parse error"),
            (
                &["-modify-index=99999999999999999999"],
                "invalid value \"99999999999999999999\" for flag -modify-index: value out of range",
            ),
            (&["-detailed=maybe"], "invalid boolean value \"maybe\" for -detailed: parse error"),
            (&["-meta=k"], "invalid value \"k\" for flag -meta: Missing \"=\" value in argument: k"),
            (&["---x"], "bad flag syntax: ---x"),
            (&["-=x"], "bad flag syntax: -=x"),
        ];
        for (args, error) in cases {
            assert_eq!(parsed(args).expect_err(error), error);
        }
    }
}
