//! `intention check` (`spec/cli.md` 16).

use super::{INTENTIONS, exact_params, summarize};
use crate::connect::connect_with_context;
use crate::flags::Api;
use crate::names::NameSource;
use crate::output::json;
use crate::{Command, Context, Exit, Run};
use serde_json::Value;
use std::collections::BTreeMap;
use tribune_client::{Params, Path};
use tribune_mesh::intention::{Intention, plain_name};

/// The `intention check` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["intention", "check"],
    "Check whether a connection between two services is allowed",
    "Usage: {program} intention check [options] SRC DST

  Prints whether service SRC may connect to service DST. Exits with code 0 if
  the connection is allowed and 1 if it is denied.

      $ {program} intention check web db

  Also show the matching intention:

      $ {program} intention check -explain web db",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Also print the matching intention and why it takes precedence.
    #[arg(long)]
    explain: bool,
    #[arg(add = NameSource::Services.completer())]
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

/// Exits with code 2, to distinguish failures from a denial.
fn failed(text: String) -> Exit {
    Exit { code: 2, ..Exit::error(text) }
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let [source, destination] = self.args.as_slice() else {
            return Err(failed("Error: command requires exactly two arguments: src and dst".into()));
        };
        let client = connect_with_context(cx, &self.api, "Error connecting to Consul agent")
            .map_err(|exit| Exit { code: 2, ..exit })?;
        let check_failed = |error: tribune_client::Error| failed(format!("Error checking the connection: {error}"));
        let params = exact_params(source, destination).with("source-type", "consul");
        let response: Value =
            cx.block_on(client.get(Path::from(INTENTIONS).then("/check"), params)).map_err(check_failed)?;
        let allowed = response["Allowed"] == true;
        cx.output(if allowed { "Allowed" } else { "Denied" });
        if self.explain {
            let params = Params::new().with("by", "destination").with("name", destination);
            let path = Path::from(INTENTIONS).then("/match");
            match cx.block_on(client.get::<BTreeMap<String, Vec<Intention>>>(path, params)) {
                Ok(found) => {
                    cx.output(explain(found.values().flatten(), plain_name(source).unwrap_or(source), allowed));
                }
                // A token that may check a connection may still lack permission to read intentions.
                Err(error) if error.status() == Some(403) => {
                    cx.error(format!(
                        "Cannot explain the result: the token may not read the intentions for {destination}."
                    ));
                }
                Err(error) => return Err(check_failed(error)),
            }
        }
        if allowed { Ok(()) } else { Err(Exit { code: 1, message: None, help: false }) }
    }
}

/// Explains a decision. `intentions` are sorted by precedence, so the first match for `source`
/// applies.
fn explain<'a>(mut intentions: impl Iterator<Item = &'a Intention>, source: &str, allowed: bool) -> String {
    let Some(rule) = intentions.find(|intention| intention.is_from(source)) else {
        let policy = if allowed { "allows" } else { "denies" };
        return format!(
            "No intention matches these services: the default policy {policy} the connection.\nIt is set by the \
             servers' default_intention_policy, or else by acl.default_policy."
        );
    };
    let decides = match rule.permissions.len() {
        0 => "applies",
        _ => "has L7 permissions, which this check treats as denied",
    };
    let id = if rule.id.is_empty() { String::new() } else { format!(", id {}", rule.id) };
    let why = match (rule.source_name.as_str(), rule.destination_name.as_str()) {
        ("*", "*") => "It matches all services, and no more specific intention matches this pair.",
        ("*", _) => "It matches all sources of this destination, and no intention names this source.",
        (_, "*") => "It matches all destinations of this source, and no intention for this destination matches.",
        _ => "It names both services, which has the highest precedence.",
    };
    let mut text = format!("The intention {} {decides} (precedence {}{id}).\n{why}", summarize(rule), rule.precedence);
    for permission in &rule.permissions {
        let http = permission.http.as_ref().map(|http| json(http, "")).unwrap_or_default();
        text.push_str(&format!("\n  {} {http}", permission.action));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explanation_names_the_first_matching_intention() {
        let intention = |source: &str, action: &str, precedence| Intention {
            source_name: source.into(),
            destination_name: "db".into(),
            action: action.into(),
            precedence,
            ..Intention::default()
        };
        let all = [intention("web", "allow", 9), intention("*", "deny", 8)];
        for (from, source, expected) in [
            (0, "web", "The intention web => db (allow) applies (precedence 9).\nIt names both services, "),
            (
                0,
                "api",
                "The intention * => db (deny) applies (precedence 8).\nIt matches all sources of this destination",
            ),
            (2, "api", "No intention matches these services: the default policy denies the connection.\n"),
        ] {
            let text = explain(all[from..].iter(), source, false);
            assert!(text.starts_with(expected), "{text}");
        }
    }
}
