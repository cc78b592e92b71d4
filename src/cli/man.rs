//! Generates man pages from the command table with `clap_mangen`: one for the program and one per
//! command.

use crate::{Command, commands};
use chrono::{DateTime, Utc};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

/// Environment variables that all API commands read, in addition to those of their flags.
pub(crate) const CLIENT_ENVIRONMENT: &[(&str, &str)] = &[
    ("CONSUL_HTTP_AUTH", "User and password for HTTP basic authentication, separated by a colon."),
    ("CONSUL_HTTP_SSL", "Set to true to use HTTPS when the address has no scheme."),
    ("CONSUL_HTTP_SSL_VERIFY", "Set to false to skip verification of the agent's certificate."),
];

/// The summary on the program's own page.
const ABOUT: &str = "Service registry, health checks, key/value store and service mesh, compatible with Consul";

/// A command name and the rows it adds to a section.
type Rows = (&'static str, &'static [(&'static str, &'static str)]);

/// Environment variables that individual commands read.
pub(crate) const ENVIRONMENT: &[Rows] = &[
    (
        "agent",
        &[
            (
                "NOTIFY_SOCKET",
                "Set by systemd for Type=notify services. The agent reports readiness, reloads and shutdown on this socket.",
            ),
            ("DOCKER_HOST", "Docker daemon used for Docker checks. Defaults to the socket in /var/run."),
            ("PATH", "Search path for script checks."),
        ],
    ),
    ("lock", &[("SHELL", "Shell that runs the child; /bin/sh by default.")]),
    ("watch", &[("SHELL", "Shell that runs the child; /bin/sh by default.")]),
];

/// Files that individual commands use. The empty name is the program's own page.
const FILES: &[Rows] = &[
    (
        "",
        &[
            ("~/.bashrc, ~/.bash_profile, ~/.zshrc", "Changed by -autocomplete-install and -autocomplete-uninstall."),
            ("~/.config/fish/completions", "Directory where -autocomplete-install writes the fish completion."),
        ],
    ),
    (
        "agent",
        &[
            (
                "/etc/{program}.d",
                "Configuration directory used by packages. An agent reads only the paths given with -config-file and -config-dir.",
            ),
            ("data_dir", "The state of the agent, and of the cluster on a server; see -data-dir."),
        ],
    ),
];

/// Exit statuses of individual commands. A row for 0 or 1 replaces the default that `page` lists.
pub(crate) const EXIT_STATUS: &[Rows] = &[
    ("", &[("127", "There is no such command.")]),
    (
        "agent",
        &[
            ("0", "The agent left the cluster, or was stopped without leaving."),
            ("1", "The agent failed to start, or was stopped by an interrupt."),
        ],
    ),
    ("exec", &[("2", "The command failed on a node, or a node did not finish it.")]),
    ("lock", &[("2", "The child failed, with -child-exit-code.")]),
    ("members", &[("2", "No member matches.")]),
];

pub(crate) fn rows<'a>(table: &'a [Rows], name: &str) -> impl Iterator<Item = &'a (&'static str, &'static str)> {
    table.iter().filter(move |(command, _)| *command == name).flat_map(|(_, rows)| rows.iter())
}

/// Returns the date from `SOURCE_DATE_EPOCH`, for reproducible builds, or the current date.
pub fn date() -> DateTime<Utc> {
    let epoch = std::env::var("SOURCE_DATE_EPOCH").ok().and_then(|text| text.parse().ok());
    epoch.and_then(|seconds| DateTime::from_timestamp(seconds, 0)).unwrap_or_else(Utc::now)
}

/// Returns the file name and content of every page.
///
/// # Errors
/// Does not fail in practice, since the pages are rendered into memory.
pub fn pages(program: &str, date: DateTime<Utc>) -> std::io::Result<Vec<(String, String)>> {
    let all = std::iter::once(None).chain(commands::ALL.iter().copied().map(Some));
    all.map(|command| {
        Ok((format!("{}.1", name(program, command.map_or(&[], |command| command.path))), page(program, command, date)?))
    })
    .collect()
}

/// Returns the name of a command's page.
fn name(program: &str, path: &[&str]) -> String {
    [&[program], path].concat().join("-")
}

fn page(program: &str, command: Option<&Command>, date: DateTime<Utc>) -> std::io::Result<String> {
    let path = command.map_or(&[][..], |command| command.path);
    let (page, command_name) = (name(program, path), path.join(" "));
    let tree = commands::tree(program, path).display_name(&page).subcommand_help_heading("COMMANDS");
    // The top-level help has no summary, but whatis and apropos need one.
    let tree = if command.is_some() { tree } else { tree.about(ABOUT) };
    let usage = command.map_or("Usage: {program} [--version] [--help] <command> [<args>]", |command| command.usage);
    let usage = usage.replace("{program}", program);
    let uses_api = command.is_none() || tree.get_arguments().any(|arg| arg.get_long() == Some("http-addr"));
    let (has_flags, has_children) = (tree.get_arguments().any(|arg| !arg.is_hide_set()), tree.has_subcommands());
    let man =
        Man::new(tree).title(page.to_uppercase()).date(date.format("%Y-%m-%d").to_string()).manual("User Commands");
    let man = man.source(format!("{program} {}", env!("CARGO_PKG_VERSION")));
    let mut text = Vec::new();
    man.render_title(&mut text)?;
    man.render_name_section(&mut text)?;
    let mut roff = Roff::new();
    // Left-align, because lines with long names cannot be justified.
    roff.control("ad", ["l"]).control("SH", ["SYNOPSIS"]).control("nf", []);
    let synopsis = usage.split("\n\n").next().unwrap_or_default().lines();
    for line in synopsis {
        roff.text([roman(line.trim().trim_start_matches("Usage: "))]);
    }
    roff.control("fi", []).to_writer(&mut text)?;
    man.render_description_section(&mut text)?;
    if has_flags {
        man.render_options_section(&mut text)?;
    }
    if has_children {
        man.render_subcommands_section(&mut text)?;
    }
    let mut roff = Roff::new();
    let shared = if uses_api { CLIENT_ENVIRONMENT } else { &[] };
    section(&mut roff, "ENVIRONMENT", rows(ENVIRONMENT, &command_name).chain(shared), program);
    section(&mut roff, "FILES", rows(FILES, &command_name), program);
    let usual = [("0", "Success."), ("1", "The command failed, or its arguments are wrong.")];
    let usual = usual.iter().filter(|(code, _)| !rows(EXIT_STATUS, &command_name).any(|(listed, _)| listed == code));
    section(&mut roff, "EXIT STATUS", usual.chain(rows(EXIT_STATUS, &command_name)), program);
    roff.control("SH", ["SEE ALSO"]);
    let parent = name(program, path.split_last().map_or(&[][..], |(_, parent)| parent));
    roff.text([bold(if command.is_some() { parent } else { name(program, &["agent"]) }), roman("(1)")]);
    roff.to_writer(&mut text)?;
    // Use single-dash flags, and emit the preamble only once.
    let text = String::from_utf8_lossy(&text).replace(r"\fB\-\-", r"\fB\-");
    Ok(format!("{PREAMBLE}{}", text.replace(PREAMBLE, "")))
}

/// The roff apostrophe definition that `clap_mangen` emits before every section.
const PREAMBLE: &str = ".ie \\n(.g .ds Aq \\(aq\n.el .ds Aq '\n";

fn section<'a>(
    roff: &mut Roff,
    title: &str,
    rows: impl Iterator<Item = &'a (&'static str, &'static str)>,
    program: &str,
) {
    let mut rows = rows.peekable();
    if rows.peek().is_some() {
        roff.control("SH", [title]);
    }
    for (head, text) in rows {
        roff.control("TP", []).text([bold(head.replace("{program}", program))]).text([roman(*text)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::ALL;

    #[test]
    fn every_command_has_a_page() {
        let pages = pages("tribune", DateTime::UNIX_EPOCH).expect("texts");
        assert_eq!(pages.len(), ALL.len() + 1);
        for (name, text) in pages {
            for section in ["NAME", "SYNOPSIS", "DESCRIPTION", "\"EXIT STATUS\"", "\"SEE ALSO\""] {
                assert!(text.contains(&format!("\n.SH {section}\n")), "{name} has no {section}\n{text}");
            }
            // The form that whatis, apropos and lintian read (man-pages(7)): `name \- what it is`.
            let about = text.split_once(".SH NAME\n").and_then(|(_, rest)| rest.lines().next());
            let (page_name, about) = about.and_then(|line| line.split_once(" \\- ")).unwrap_or_default();
            assert_eq!(format!("{}.1", page_name.replace("\\-", "-")), name, "{text}");
            assert!(!about.is_empty(), "{name}");
        }
    }

    #[test]
    fn page_contains_the_help_content() {
        let command = ALL.iter().find(|command| command.path == ["kv", "get"]);
        let text = page("tribune", command.copied(), DateTime::UNIX_EPOCH).expect("a text");
        for part in [
            "\ntribune\\-kv\\-get \\- Retrieve or list data from the KV store\n",
            "\ntribune kv get [options] [KEY_OR_PREFIX]\n",
            "\\fB\\-separator\\fR",
            "$ tribune kv get \\-recurse foo\n",
            "\\fBCONSUL_HTTP_ADDR\\fR",
            "\\fBtribune\\-kv\\fR(1)",
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }

    #[test]
    fn names_in_tables_are_names_of_commands() {
        for (name, _) in ENVIRONMENT.iter().chain(FILES).chain(EXIT_STATUS) {
            assert!(name.is_empty() || ALL.iter().any(|command| command.name() == *name), "{name}");
        }
    }
}
