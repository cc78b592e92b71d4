//! Shell completion, built on `clap_complete`.
//!
//! There are two entry points. `complete -C` (set up by `-autocomplete-install`) and the scripts in
//! `completions/` pass the typed line in `COMP_LINE`. The zsh and fish scripts, which already have
//! the line split into arguments, call `generate candidates`.

use crate::flags::Api;
use crate::{commands, go_flags, names, shell};
use clap::{Args, FromArgMatches};
use clap_complete::engine::CompletionCandidate;
use std::ffi::OsString;

/// Flags that are valid before any command.
const TOP_FLAGS: [(&str, &str); 4] = [
    ("-autocomplete-install", "Install completion for your shells"),
    ("-autocomplete-uninstall", "Remove completion from your shells"),
    ("-help", "List the commands"),
    ("-version", "Print the version"),
];

/// A completion request made through `complete -C`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Request<'a> {
    /// `COMP_LINE`.
    pub line: &'a str,
    /// `COMP_POINT`, characters.
    pub point: Option<usize>,
    /// The current word as the shell sees it. Bash starts a new word after `:` and `=`.
    pub word: Option<&'a str>,
    /// How the shell treats candidates.
    pub style: Style,
}

/// How a shell treats completion candidates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Style {
    /// The shell quotes candidates itself (fish).
    #[default]
    Plain,
    /// The shell inserts candidates verbatim (bash, detected by `COMP_TYPE`).
    Quoted,
    /// The shell splits candidates at spaces, then unquotes and requotes them (zsh with
    /// `bashcompinit`, which sets only `COMP_CWORD`).
    Split,
}

impl Style {
    /// Detects the style from the environment variables that the shell set.
    pub fn detect(is_set: impl Fn(&str) -> bool) -> Style {
        match (is_set("COMP_TYPE"), is_set("COMP_CWORD")) {
            (true, _) => Style::Quoted,
            (false, true) => Style::Split,
            (false, false) => Style::Plain,
        }
    }
}

/// Returns the candidates, quoted for the shell, that can replace the current word.
pub fn completions(request: Request<'_>) -> Vec<String> {
    let end = request.point.and_then(|point| request.line.char_indices().nth(point)).map(|(at, _)| at);
    let args = shell::split(&request.line[..end.unwrap_or(request.line.len())]);
    let Some(last) = args.last() else { return Vec::new() };
    let texts: Vec<String> = args.iter().skip(1).map(|word| word.text.clone()).collect();
    let prefix = request.word.and_then(|word| last.raw.strip_suffix(word)).map(shell::unquote).unwrap_or_default();
    let mut matches: Vec<String> = candidates(&texts).into_iter().map(|(candidate, _)| candidate).collect();
    // zsh drops a trailing space, and a truncated name is worse than no candidate.
    matches.retain(|candidate| request.style != Style::Split || !candidate.ends_with(' '));
    let parts =
        matches.into_iter().map(|candidate| candidate.strip_prefix(&*prefix).map(str::to_owned).unwrap_or(candidate));
    let quote = |part: String| match request.style {
        Style::Plain => part,
        Style::Quoted => match part.strip_prefix("~/").filter(|_| last.raw.starts_with("~/")) {
            Some(below) => format!("~/{}", shell::quote(below, None)),
            None => shell::quote(&part, last.open),
        },
        Style::Split => shell::quote_without_spaces(&part),
    };
    parts.map(quote).collect()
}

/// Returns the sorted candidates for the last argument, each with a description. `typed` excludes
/// the program name.
pub fn candidates(typed: &[String]) -> Vec<(String, String)> {
    let (last, preceding) = typed.split_last().map_or(("", &[][..]), |(last, preceding)| (last.as_str(), preceding));
    let mut path: Vec<&str> = Vec::new();
    let is_command_prefix = |path: &[&str]| commands::ALL.iter().any(|command| command.path.starts_with(path));
    while let Some(name) =
        preceding.get(path.len()).filter(|name| is_command_prefix(&[&path[..], &[name.as_str()]].concat()))
    {
        path.push(name);
    }
    let mut command = commands::tree("", &path);
    let rest = &preceding[path.len()..];
    if path.is_empty() && rest.is_empty() && last.starts_with('-') {
        let flags = TOP_FLAGS.iter().filter(|(flag, _)| flag.starts_with(last));
        return flags.map(|(flag, description)| ((*flag).to_owned(), (*description).to_owned())).collect();
    }
    let starts_flag = matches!(last, "-" | "--");
    let args: Vec<OsString> = rest.iter().map(String::as_str).chain([last]).map(OsString::from).collect();
    let line = match command.has_subcommands() {
        true if rest.is_empty() => Ok(args),
        true => return Vec::new(),
        false if starts_flag => go_flags::for_clap(&command, &args[..rest.len()]),
        false => go_flags::for_clap(&command, &args),
    };
    let Ok(mut line) = line else { return Vec::new() };
    if starts_flag {
        // Complete flag names, unless flag parsing has ended.
        if line.iter().any(|word| word == "--") {
            return Vec::new();
        }
        line.push("--".into());
    }
    names::API_OVERRIDES.set(api_overrides(&line));
    // clap expects two dashes and `--flag=value` in a single argument.
    let word = line.last().map(|word| word.to_string_lossy().into_owned()).unwrap_or_default();
    let before = word.strip_suffix(last).unwrap_or_default().to_owned();
    line.insert(0, OsString::new());
    let cursor = line.len() - 1;
    let completions = clap_complete::engine::complete(&mut command, line, cursor, None).unwrap_or_default();
    let to_result = |candidate: &CompletionCandidate| {
        let text = candidate.get_value().to_str()?.strip_prefix(&before)?;
        let description = candidate.get_help().map(ToString::to_string).unwrap_or_default();
        // Names with control characters cannot be passed to the shell.
        let fits = text.starts_with(last) && !text.contains(char::is_control) && text != ".";
        fits.then(|| (text.to_owned(), summary(&description)))
    };
    let mut results: Vec<_> = completions.iter().filter_map(to_result).collect();
    results.sort();
    results.dedup();
    results
}

/// Extracts the API connection flags from a partial command line.
fn api_overrides(line: &[OsString]) -> tribune_client::Overrides {
    let command = <Api>::augment_args(clap::Command::new("")).no_binary_name(true).ignore_errors(true);
    let is_api_flag = |word: &&OsString| {
        let word = word.to_string_lossy();
        let name = word.trim_start_matches('-').split('=').next().unwrap_or_default();
        word.contains('=') && command.get_arguments().any(|arg| arg.get_long() == Some(name))
    };
    let api_flags: Vec<OsString> = line.iter().take_while(|word| *word != "--").filter(is_api_flag).cloned().collect();
    let matches = command.mut_args(go_flags::with_go_semantics).try_get_matches_from(api_flags);
    let api = matches.ok().and_then(|matches| <Api>::from_arg_matches(&matches).ok());
    api.unwrap_or_default().overrides()
}

/// Returns the first sentence of a help text, without its period.
fn summary(help: &str) -> String {
    let text = help.replace('\n', " ");
    let end = text.find(". ").unwrap_or(text.len());
    text[..end].trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complete(line: &str) -> Vec<String> {
        completions(Request { line, ..Request::default() })
    }

    #[test]
    fn commands_and_their_children_are_offered() {
        assert_eq!(complete("tribune ke"), ["keygen", "keyring"]);
        assert_eq!(complete("tribune kv e"), ["export"]);
        assert!(complete("tribune ").contains(&"members".to_string()));
        assert_eq!(complete("tribune operator raft tr"), ["transfer-leader"]);
        assert_eq!(complete("tribune operator raft ").len(), 5);
        assert_eq!(complete("tribune nosuch "), Vec::<String>::new());
        assert!(!complete("tribune ").contains(&"generate".to_string()), "hidden commands are not offered");
    }

    #[test]
    fn flags_have_one_dash_and_end_at_the_first_positional() {
        assert_eq!(complete("tribune kv get -det"), ["-detailed"]);
        assert_eq!(complete("tribune kv get --det"), ["--detailed"]);
        assert!(complete("tribune kv get -").contains(&"-detailed".to_string()));
        assert_eq!(complete("tribune kv get -stale -det"), ["-detailed"]);
        assert_eq!(complete("tribune kv get -separator -x -det"), ["-detailed"]);
        assert_eq!(complete("tribune kv get key -det"), Vec::<String>::new());
        assert_eq!(complete("tribune -ver"), ["-version"]);
    }

    #[test]
    fn flag_values_complete_after_space_or_equals_sign() {
        assert_eq!(complete("tribune watch -type key"), ["key", "keyprefix"]);
        assert_eq!(complete("tribune watch -type=key"), ["-type=key", "-type=keyprefix"]);
        assert_eq!(complete("tribune monitor -log-level d"), ["debug"]);
        assert_eq!(complete("tribune kv get -separator "), Vec::<String>::new());
        let bash =
            Request { line: "tribune watch -type=key", word: Some("key"), style: Style::Quoted, ..Request::default() };
        assert_eq!(completions(bash), ["key", "keyprefix"], "bash preserves the text before the value");
    }

    #[test]
    fn text_after_the_cursor_is_ignored() {
        let request = Request { line: "tribune kv ge xyz", point: Some(13), ..Request::default() };
        assert_eq!(completions(request), ["get"]);
    }

    #[test]
    fn api_flags_on_the_line_are_used_for_lookups() {
        let line = ["--token=x", "--stale", "--datacenter=d", "--separator=y", "--", "--token=z"];
        let overrides = api_overrides(&line.map(OsString::from));
        assert_eq!((overrides.token.as_deref(), overrides.datacenter.as_deref()), (Some("x"), Some("d")));
    }
}
