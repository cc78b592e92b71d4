//! Shell completion: what can stand at the cursor, found by clap's engine.
//!
//! Two doors lead here: `complete -C` (`-autocomplete-install`) and the scripts of `completions/` give the typed line in
//! `COMP_LINE`; those of zsh and fish, which know the words, ask `generate candidates`.

use crate::flags::Api;
use crate::{commands, names, shell, words};
use clap::{Args, FromArgMatches};
use clap_complete::engine::CompletionCandidate;
use std::ffi::OsString;

/// Flags in front of any command.
const TOP_FLAGS: [(&str, &str); 4] = [
    ("-autocomplete-install", "Install completion for your shells"),
    ("-autocomplete-uninstall", "Remove completion from your shells"),
    ("-help", "List the commands"),
    ("-version", "Print the version"),
];

/// What a shell says with `complete -C`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Request<'a> {
    /// `COMP_LINE`.
    pub line: &'a str,
    /// `COMP_POINT`, characters.
    pub point: Option<usize>,
    /// The word as the shell sees it; bash begins a new one behind `:` and `=`.
    pub word: Option<&'a str>,
    /// What the shell does with candidates.
    pub style: Style,
}

/// What a shell does with candidates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Style {
    /// It quotes them: fish.
    #[default]
    Plain,
    /// It inserts them as they are: bash, which tells its kind of completion (`COMP_TYPE`).
    Quoted,
    /// It splits them at blanks, then unquotes them and quotes them as the line needs it: zsh with `bashcompinit`, which tells `COMP_CWORD` alone.
    Split,
}

impl Style {
    /// The style of the shell that set these variables.
    pub fn of(is_set: impl Fn(&str) -> bool) -> Style {
        match (is_set("COMP_TYPE"), is_set("COMP_CWORD")) {
            (true, _) => Style::Quoted,
            (false, true) => Style::Split,
            (false, false) => Style::Plain,
        }
    }
}

/// The candidates as they replace the word.
pub fn answer(request: Request<'_>) -> Vec<String> {
    let end = request.point.and_then(|point| request.line.char_indices().nth(point)).map(|(at, _)| at);
    let words = shell::split(&request.line[..end.unwrap_or(request.line.len())]);
    let Some(last) = words.last() else { return Vec::new() };
    let texts: Vec<String> = words.iter().skip(1).map(|word| word.text.clone()).collect();
    let kept = request.word.and_then(|word| last.raw.strip_suffix(word)).map(shell::unquote).unwrap_or_default();
    let mut found: Vec<String> = candidates(&texts).into_iter().map(|(candidate, _)| candidate).collect();
    // zsh takes a blank at the end for the end of the word, and half a name is worse than none
    found.retain(|candidate| request.style != Style::Split || !candidate.ends_with(' '));
    let parts =
        found.into_iter().map(|candidate| candidate.strip_prefix(&*kept).map(str::to_owned).unwrap_or(candidate));
    let quote = |part: String| match request.style {
        Style::Plain => part,
        Style::Quoted => match part.strip_prefix("~/").filter(|_| last.raw.starts_with("~/")) {
            Some(below) => format!("~/{}", shell::quote(below, None)),
            None => shell::quote(&part, last.open),
        },
        Style::Split => shell::without_blanks(&part),
    };
    parts.map(quote).collect()
}

/// What can stand in the place of the last of these words, which follow the program's name, each with what it is; sorted.
pub fn candidates(typed: &[String]) -> Vec<(String, String)> {
    let (last, done) = typed.split_last().map_or(("", &[][..]), |(last, done)| (last.as_str(), done));
    let mut path: Vec<&str> = Vec::new();
    let goes_on = |path: &[&str]| commands::ALL.iter().any(|command| command.path.starts_with(path));
    while let Some(name) = done.get(path.len()).filter(|name| goes_on(&[&path[..], &[name.as_str()]].concat())) {
        path.push(name);
    }
    let mut command = commands::tree("", &path);
    let rest = &done[path.len()..];
    if path.is_empty() && rest.is_empty() && last.starts_with('-') {
        let flags = TOP_FLAGS.iter().filter(|(flag, _)| flag.starts_with(last));
        return flags.map(|(flag, about)| ((*flag).to_owned(), (*about).to_owned())).collect();
    }
    let begins = matches!(last, "-" | "--");
    let words: Vec<OsString> = rest.iter().map(String::as_str).chain([last]).map(OsString::from).collect();
    let line = match command.has_subcommands() {
        true if rest.is_empty() => Ok(words),
        true => return Vec::new(),
        false if begins => words::for_clap(&command, &words[..rest.len()]),
        false => words::for_clap(&command, &words),
    };
    let Ok(mut line) = line else { return Vec::new() };
    if begins {
        // the beginning of a flag, unless flags are over
        if line.iter().any(|word| word == "--") {
            return Vec::new();
        }
        line.push("--".into());
    }
    names::ASKED.set(asked(&line));
    // clap has two dashes, and the value in the flag's own word
    let word = line.last().map(|word| word.to_string_lossy().into_owned()).unwrap_or_default();
    let before = word.strip_suffix(last).unwrap_or_default().to_owned();
    line.insert(0, OsString::new());
    let place = line.len() - 1;
    let found = clap_complete::engine::complete(&mut command, line, place, None).unwrap_or_default();
    let shown = |candidate: &CompletionCandidate| {
        let text = candidate.get_value().to_str()?.strip_prefix(&before)?;
        let about = candidate.get_help().map(ToString::to_string).unwrap_or_default();
        // a name with a line end or the like cannot be told to a shell
        let fits = text.starts_with(last) && !text.contains(char::is_control) && text != ".";
        fits.then(|| (text.to_owned(), summary(&about)))
    };
    let mut found: Vec<_> = found.iter().filter_map(shown).collect();
    found.sort();
    found.dedup();
    found
}

/// What the flags of a line say about the agent.
fn asked(line: &[OsString]) -> tribune_client::Overrides {
    let command = <Api>::augment_args(clap::Command::new("")).no_binary_name(true).ignore_errors(true);
    let known = |word: &&OsString| {
        let word = word.to_string_lossy();
        let name = word.trim_start_matches('-').split('=').next().unwrap_or_default();
        word.contains('=') && command.get_arguments().any(|arg| arg.get_long() == Some(name))
    };
    let known: Vec<OsString> = line.iter().take_while(|word| *word != "--").filter(known).cloned().collect();
    let matches = command.mut_args(words::as_in_go).try_get_matches_from(known);
    let api = matches.ok().and_then(|matches| <Api>::from_arg_matches(&matches).ok());
    api.unwrap_or_default().overrides()
}

/// The first sentence of a description, without its full stop.
fn summary(help: &str) -> String {
    let text = help.replace('\n', " ");
    let end = text.find(". ").unwrap_or(text.len());
    text[..end].trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complete(line: &str) -> Vec<String> {
        answer(Request { line, ..Request::default() })
    }

    #[test]
    fn commands_and_their_children_are_offered() {
        assert_eq!(complete("tribune ke"), ["keygen", "keyring"]);
        assert_eq!(complete("tribune kv e"), ["export"]);
        assert!(complete("tribune ").contains(&"members".to_string()));
        assert_eq!(complete("tribune operator raft tr"), ["transfer-leader"]);
        assert_eq!(complete("tribune operator raft ").len(), 5);
        assert_eq!(complete("tribune nosuch "), Vec::<String>::new());
        assert!(!complete("tribune ").contains(&"generate".to_string()), "what is hidden is not offered");
    }

    #[test]
    fn flags_have_one_dash_and_end_at_the_first_word() {
        assert_eq!(complete("tribune kv get -det"), ["-detailed"]);
        assert_eq!(complete("tribune kv get --det"), ["--detailed"]);
        assert!(complete("tribune kv get -").contains(&"-detailed".to_string()));
        assert_eq!(complete("tribune kv get -stale -det"), ["-detailed"]);
        assert_eq!(complete("tribune kv get -separator -x -det"), ["-detailed"]);
        assert_eq!(complete("tribune kv get key -det"), Vec::<String>::new());
        assert_eq!(complete("tribune -ver"), ["-version"]);
    }

    #[test]
    fn values_of_flags_are_offered_behind_a_blank_and_behind_an_equals_sign() {
        assert_eq!(complete("tribune watch -type key"), ["key", "keyprefix"]);
        assert_eq!(complete("tribune watch -type=key"), ["-type=key", "-type=keyprefix"]);
        assert_eq!(complete("tribune monitor -log-level d"), ["debug"]);
        assert_eq!(complete("tribune kv get -separator "), Vec::<String>::new());
        let bash =
            Request { line: "tribune watch -type=key", word: Some("key"), style: Style::Quoted, ..Request::default() };
        assert_eq!(answer(bash), ["key", "keyprefix"], "bash keeps what stands in front of the value");
    }

    #[test]
    fn what_stands_behind_the_cursor_does_not_count() {
        let request = Request { line: "tribune kv ge xyz", point: Some(13), ..Request::default() };
        assert_eq!(answer(request), ["get"]);
    }

    #[test]
    fn the_agent_of_the_line_is_asked() {
        let line = ["--token=x", "--stale", "--datacenter=d", "--separator=y", "--", "--token=z"];
        let asked = asked(&line.map(OsString::from));
        assert_eq!((asked.token.as_deref(), asked.datacenter.as_deref()), (Some("x"), Some("d")));
    }
}
