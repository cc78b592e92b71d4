//! Renders `docs/cli.md` from the command table and the clap definitions.

use crate::flags::{Agent, Partition, Server, Tenancy};
use crate::man::{CLIENT_ENVIRONMENT, ENVIRONMENT, EXIT_STATUS, rows};
use crate::{Command, commands};
use clap::{Arg, ArgAction, Args};
use std::fmt::Write;

const PROGRAM: &str = "tribune";

const HEAD: &str = "\
# Command line

<!-- Generated from the commands in src/cli. To update it, run
`TRIBUNE_WRITE_DOCS=1 cargo test -p tribune-cli page`. -->

```text
tribune [--version] [--help] <command> [<args>]
```

`tribune agent` runs an agent. Most other commands are clients of an agent's
[HTTP API](http-api.md). Commands and flags are compatible with Consul's. `tribune COMMAND -help`
and the [man pages](completion.md) have the same content as this page.

- Flags take one or two dashes, and their value follows `=` or a space.
- Flags must come after the command and before its arguments.
- A boolean flag needs no value. To turn one off, write `-flag=false`.
- A flag takes precedence over its environment variable.
- The exit status is 0 on success, 1 on failure, and 127 for an unknown command, unless a command
  lists others.

";

/// Flags that many commands share, which the page lists only once.
struct FlagGroup {
    title: &'static str,
    flags: Vec<Arg>,
}

impl FlagGroup {
    fn from_args<F: Args>(title: &'static str) -> FlagGroup {
        let command = F::augment_args(clap::Command::new(PROGRAM));
        FlagGroup { title, flags: command.get_arguments().cloned().collect() }
    }

    fn contains(&self, flag: &Arg) -> bool {
        self.flags.iter().any(|own| own.get_long() == flag.get_long() && help(own) == help(flag))
    }
}

fn render() -> String {
    let groups = [
        FlagGroup::from_args::<Agent>("Connection flags"),
        FlagGroup::from_args::<Server>("Datacenter flags"),
        FlagGroup::from_args::<Tenancy>("Namespace flags"),
        FlagGroup::from_args::<Partition>("Partition flag"),
    ];
    let mut page = format!("{HEAD}## Commands\n");
    write_subcommands(&mut page, &[]);
    page.push_str("\n## Shared flags\n\nEach command links to the groups that it accepts.\n");
    for group in &groups {
        let _ = writeln!(page, "\n### {}", group.title);
        write_flags(&mut page, &group.flags);
    }
    page.push_str("\n### Other environment variables\n\nCommands with connection flags also read these.\n");
    write_table(&mut page, "Variable", CLIENT_ENVIRONMENT.iter());
    for command in commands::ALL {
        write_command(&mut page, command, &groups);
    }
    page
}

fn write_command(page: &mut String, command: &Command, groups: &[FlagGroup]) {
    let name = command.name();
    let level = if command.path.len() == 1 { "##" } else { "###" };
    let usage = command.usage.replace("{program}", PROGRAM);
    let (usage, description) = usage.split_once("\n\n").unwrap_or((&usage, command.synopsis));
    let usage: Vec<_> = usage.lines().map(|line| line.trim().trim_start_matches("Usage: ")).collect();
    let _ = writeln!(page, "\n{level} {PROGRAM} {name}\n\n```text\n{}\n```", usage.join("\n"));
    write_description(page, description);
    write_subcommands(page, command.path);

    let tree = commands::tree(PROGRAM, command.path);
    let mut flags: Vec<Arg> = tree.get_arguments().filter(|arg| !arg.is_hide_set()).cloned().collect();
    let mut links = Vec::new();
    for group in groups {
        if flags.iter().filter(|flag| group.contains(flag)).count() == group.flags.len() {
            flags.retain(|flag| !group.contains(flag));
            links.push(format!("[{}](#{})", group.title.to_lowercase(), anchor(group.title)));
        }
    }
    write_flags(page, &flags);
    if !links.is_empty() {
        let _ = writeln!(page, "\nAccepts the {}.", links.join(", "));
    }
    write_table(page, "Variable", rows(ENVIRONMENT, &name));
    write_table(page, "Exit status", rows(EXIT_STATUS, &name));
}

/// Converts help text to Markdown. Lines that are indented more than the prose become code blocks.
fn write_description(page: &mut String, description: &str) {
    let indent = |line: &str| line.len() - line.trim_start().len();
    for paragraph in description.split("\n\n") {
        let lines: Vec<&str> = paragraph.lines().filter(|line| !line.trim().is_empty()).collect();
        for block in lines.chunk_by(|a, b| (indent(a) > 2) == (indent(b) > 2)) {
            let margin = block.iter().map(|line| indent(line)).min().unwrap_or(0);
            let text = block.iter().map(|line| &line[margin..]).collect::<Vec<_>>().join("\n");
            let _ = match margin {
                ..=2 => writeln!(page, "\n{}", escape(&text)),
                _ => writeln!(page, "\n```text\n{text}\n```"),
            };
        }
    }
}

fn write_subcommands(page: &mut String, path: &[&str]) {
    let is_child = |command: &&&Command| command.path.len() == path.len() + 1 && command.path.starts_with(path);
    for (position, command) in commands::ALL.iter().filter(is_child).enumerate() {
        if position == 0 {
            page.push_str("\n| Command | Description |\n|---|---|\n");
        }
        let name = command.name();
        let _ = writeln!(page, "| [`{name}`](#{PROGRAM}-{}) | {} |", anchor(&name), cell(command.synopsis));
    }
}

fn write_flags(page: &mut String, flags: &[Arg]) {
    if !flags.is_empty() {
        page.push_str("\n| Flag | Description |\n|---|---|\n");
    }
    for flag in flags {
        let mut syntax = format!("-{}", flag.get_long().expect("flags have long names"));
        if let (true, Some([value, ..])) = (flag.get_action().takes_values(), flag.get_value_names()) {
            let _ = write!(syntax, "=<{value}>");
        }
        let mut description = cell(help(flag).trim_end_matches('.')) + ".";
        if matches!(flag.get_action(), ArgAction::Append) && !description.contains("repeat") {
            description.push_str(" May be repeated.");
        }
        for alias in flag.get_visible_aliases().into_iter().flatten() {
            let _ = write!(description, " Alias: `-{alias}`.");
        }
        for value in flag.get_default_values().iter().filter(|value| !value.is_empty()) {
            let _ = write!(description, " Default: `{}`.", value.to_string_lossy());
        }
        if let Some(variable) = flag.get_env() {
            let _ = write!(description, " Environment: `{}`.", variable.to_string_lossy());
        }
        let _ = writeln!(page, "| `{}` | {description} |", syntax.replace('|', "\\|"));
    }
}

fn write_table<'a>(page: &mut String, heading: &str, rows: impl Iterator<Item = &'a (&'static str, &'static str)>) {
    for (position, (name, description)) in rows.enumerate() {
        if position == 0 {
            let _ = writeln!(page, "\n| {heading} | Description |\n|---|---|");
        }
        let _ = writeln!(page, "| `{name}` | {} |", cell(description));
    }
}

fn help(flag: &Arg) -> String {
    flag.get_long_help().or(flag.get_help()).map(ToString::to_string).unwrap_or_default()
}

fn anchor(heading: &str) -> String {
    heading.to_lowercase().replace(' ', "-")
}

/// Escapes Markdown and HTML syntax outside code spans.
fn escape(text: &str) -> String {
    let mut in_code = false;
    let mut escaped = String::new();
    for character in text.chars() {
        in_code ^= character == '`';
        if !in_code && matches!(character, '<' | '*' | '[' | '\\' | '~') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

fn cell(text: &str) -> String {
    escape(&text.split_whitespace().collect::<Vec<_>>().join(" ")).replace('|', "\\|")
}

#[test]
fn cli_page_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/cli.md");
    let expected = render();
    if std::env::var_os("TRIBUNE_WRITE_DOCS").is_some() {
        std::fs::write(path, &expected).expect("docs/cli.md is writable");
    }
    let page = std::fs::read_to_string(path).expect("docs/cli.md exists");
    assert!(page == expected, "docs/cli.md is stale: TRIBUNE_WRITE_DOCS=1 cargo test -p tribune-cli page");
}

#[test]
fn every_visible_flag_has_help() {
    for command in commands::ALL {
        for flag in command.clap(PROGRAM).get_arguments().filter(|arg| !arg.is_hide_set()) {
            assert!(!help(flag).is_empty(), "{command:?} has no help for {}", flag.get_id());
        }
    }
}

#[test]
fn markdown_is_escaped_outside_code_spans() {
    assert_eq!(cell("a <b> |\n `<c>` *"), r"a \<b> \| `<c>` \*");
}
