//! Formats log records in hclog's text and JSON formats (`spec/cli.md` 10.5).

use chrono::{DateTime, Local};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::fmt::{self, Write};
use tracing::field::{Field, Visit};
use tracing::{Event, Level};

/// The value of a log field. Values are quoted when needed. An empty string is shown as `""` and an
/// empty formatted value as nothing.
#[derive(Clone, Debug, PartialEq)]
pub enum FieldValue {
    /// A string field.
    Text(String),
    /// The output of `%value` or `?value`.
    Printed(String),
    /// A number or boolean.
    Plain(Value),
}

/// A log record, independent of the output format.
#[derive(Clone, Debug)]
pub struct Record {
    /// Time of the event.
    pub time: DateTime<Local>,
    /// Severity.
    pub level: Level,
    /// Dotted logger name.
    pub module: String,
    /// The log message.
    pub message: String,
    /// Key-value fields in their original order.
    pub pairs: Vec<(String, FieldValue)>,
}

/// The fields of an event or a span, in their original order.
#[derive(Debug, Default)]
pub struct Fields(Vec<(String, FieldValue)>);

impl Fields {
    /// Sets a field. A span may record the same field again.
    fn add(&mut self, field: &Field, value: FieldValue) {
        match self.0.iter_mut().find(|(name, _)| name == field.name()) {
            Some((_, old)) => *old = value,
            None => self.0.push((field.name().to_owned(), value)),
        }
    }
}

impl Record {
    /// Creates a record from a tracing event, with the current time.
    pub fn from_event(event: &Event<'_>) -> Record {
        let mut record = Record {
            time: Local::now(),
            level: *event.metadata().level(),
            module: module_name(event.metadata().target()),
            message: String::new(),
            pairs: Vec::new(),
        };
        let mut fields = Fields::default();
        event.record(&mut fields);
        for (name, value) in fields.0 {
            match (name.as_str(), value) {
                ("message", FieldValue::Text(text) | FieldValue::Printed(text)) => record.message = text,
                (_, value) => record.pairs.push((name, value)),
            }
        }
        record
    }

    /// Creates a record about the logging system itself.
    pub fn internal(level: Level, message: &str, error: Option<String>) -> Record {
        let pairs = error.into_iter().map(|error| ("error".to_owned(), FieldValue::Text(error))).collect();
        Record { time: Local::now(), level, module: "agent".to_owned(), message: message.to_owned(), pairs }
    }

    /// Appends the fields of an enclosing span, except those whose names the record already has.
    pub fn inherit(&mut self, span: &Fields) {
        for (name, value) in &span.0 {
            if self.pairs.iter().all(|(known, _)| known != name) {
                self.pairs.push((name.clone(), value.clone()));
            }
        }
    }

    /// Formats the record as a text line, including the newline.
    pub fn text(&self) -> String {
        let mut line = self.time.format("%Y-%m-%dT%H:%M:%S%.3f").to_string();
        line.push_str(&zone(&self.time, "%z"));
        let _ = write!(line, " {:<7} {}: {}", format!("[{}]", self.level), self.module, escaped(&self.message));
        if !self.pairs.is_empty() {
            line.push(':');
        }
        for (key, pair) in &self.pairs {
            write_pair(&mut line, key, pair);
        }
        line.push('\n');
        line
    }

    /// Formats the record as a JSON line with sorted keys.
    pub fn json(&self) -> String {
        let mut time = self.time.format("%Y-%m-%dT%H:%M:%S%.6f").to_string();
        time.push_str(&zone(&self.time, "%:z"));
        let mut keys: Vec<(&str, Value)> = vec![
            ("@level", self.level.as_str().to_ascii_lowercase().into()),
            ("@message", self.message.clone().into()),
            ("@module", self.module.clone().into()),
            ("@timestamp", time.into()),
        ];
        keys.extend(self.pairs.iter().map(|(key, pair)| {
            let value = match pair {
                FieldValue::Text(text) | FieldValue::Printed(text) => text.clone().into(),
                FieldValue::Plain(value) => value.clone(),
            };
            (key.as_str(), value)
        }));
        keys.sort_by_key(|(key, _)| *key);
        let object: Map<String, Value> = keys.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        format!("{}\n", Value::Object(object))
    }
}

impl Visit for Fields {
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, FieldValue::Plain(value.into()));
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, FieldValue::Plain(value.into()));
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, FieldValue::Plain(value.into()));
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, FieldValue::Plain(value.into()));
    }
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, FieldValue::Text(value.to_owned()));
    }
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, FieldValue::Printed(format!("{value:?}")));
    }
}

/// Returns `Z` for UTC, or the offset in the given format.
fn zone(time: &DateTime<Local>, format: &str) -> String {
    if time.offset().local_minus_utc() == 0 { "Z".into() } else { time.format(format).to_string() }
}

/// Maps a tracing target to a logger name. Library targets become `agent.<crate>`.
fn module_name(target: &str) -> String {
    if is_tribune_target(target) {
        target.to_owned()
    } else {
        format!("agent.{}", target.split("::").next().unwrap_or(target))
    }
}

/// Returns whether a target is one of Tribune's loggers, as opposed to a library's.
pub fn is_tribune_target(target: &str) -> bool {
    matches!(target.split('.').next(), Some("agent" | "proxy"))
}

fn write_pair(line: &mut String, key: &str, pair: &FieldValue) {
    let value = match pair {
        FieldValue::Text(text) if text.is_empty() => "\"\"".to_owned(),
        FieldValue::Text(text) | FieldValue::Printed(text) if text.contains('\n') => {
            let _ = write!(line, "\n  {key}=\n");
            text.lines().for_each(|part| line.extend(["  | ", &escaped(part), "\n"]));
            line.push_str("  ");
            return;
        }
        FieldValue::Text(text) | FieldValue::Printed(text) if needs_quotes(text) => quote(text),
        FieldValue::Text(text) | FieldValue::Printed(text) => text.clone(),
        FieldValue::Plain(value) => value.to_string(),
    };
    let _ = write!(line, " {key}={value}");
}

fn needs_quotes(text: &str) -> bool {
    text.chars().any(|c| c.is_whitespace() || c == '"' || c == '=' || is_hidden(c))
}

/// Returns whether a character must be escaped to prevent log injection: terminal control sequences
/// or forged lines.
fn is_hidden(c: char) -> bool {
    let formats = ['\u{200b}'..='\u{200f}', '\u{2028}'..='\u{202e}', '\u{2060}'..='\u{206f}'];
    c.is_control() || c == '\u{feff}' || formats.iter().any(|range| range.contains(&c))
}

/// Escapes control and invisible characters, except newlines and tabs.
fn escaped(text: &str) -> Cow<'_, str> {
    let harmful = |c: char| is_hidden(c) && !matches!(c, '\n' | '\t');
    if !text.contains(harmful) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if harmful(c) { push_escaped(&mut out, c) } else { out.push(c) }
    }
    Cow::Owned(out)
}

fn push_escaped(out: &mut String, c: char) {
    let code = c as u32;
    let _ = if code < 0x80 { write!(out, "\\x{code:02x}") } else { write!(out, "\\u{code:04x}") };
}

/// Quotes a string like Go's `strconv.Quote`.
fn quote(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if is_hidden(c) => push_escaped(&mut out, c),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(pairs: &[(&str, FieldValue)]) -> Record {
        Record {
            time: "2026-11-20T22:05:18.353Z".parse::<DateTime<chrono::Utc>>().expect("a time").into(),
            level: Level::INFO,
            module: "agent.server.raft".into(),
            message: "entering follower state".into(),
            pairs: pairs.iter().map(|(key, pair)| ((*key).to_owned(), pair.clone())).collect(),
        }
    }

    fn tail(record: &Record) -> String {
        record.text().split_once("] ").expect("a level").1.trim_start().to_owned()
    }

    #[test]
    fn text_lines_match_hclog() {
        let text = |text: &str| FieldValue::Text(text.into());
        let printed = |text: &str| FieldValue::Printed(text.into());
        let cases = [
            (vec![], "\n"),
            (
                vec![("follower", text("Node at 10.0.0.1:8300 [Follower]")), ("leader-id", printed(""))],
                ": follower=\"Node at 10.0.0.1:8300 [Follower]\" leader-id=\n",
            ),
            (vec![("error", text("a \"b\"\\\t\u{1}"))], ": error=\"a \\\"b\\\"\\\\\\t\\x01\"\n"),
            (vec![("id", text("a\u{2028}\u{85}\u{202e}b"))], ": id=\"a\\u2028\\u0085\\u202eb\"\n"),
            (vec![("id", text("a\n\u{1b}[2J"))], ":\n  id=\n  | a\n  | \\x1b[2J\n  \n"),
            (vec![("empty", text("")), ("n", FieldValue::Plain(3.into()))], ": empty=\"\" n=3\n"),
            (vec![("output", text("one\ntwo")), ("a", text("b"))], ":\n  output=\n  | one\n  | two\n   a=b\n"),
        ];
        for (pairs, expected) in cases {
            assert_eq!(tail(&record(&pairs)), format!("agent.server.raft: entering follower state{expected}"));
        }
    }

    #[test]
    fn only_agent_and_proxy_targets_are_tribune_loggers() {
        for (target, expected) in
            [("agent", true), ("agent.http", true), ("proxy.access", true), ("agents", false), ("h2", false)]
        {
            assert_eq!(is_tribune_target(target), expected, "{target}");
        }
    }

    #[test]
    fn levels_are_padded_to_one_column() {
        for (level, padded) in [
            (Level::TRACE, "[TRACE] agent"),
            (Level::DEBUG, "[DEBUG] agent"),
            (Level::INFO, "[INFO]  agent"),
            (Level::WARN, "[WARN]  agent"),
            (Level::ERROR, "[ERROR] agent"),
        ] {
            let line = Record { level, ..record(&[]) }.text();
            assert!(line.contains(padded), "{line}");
        }
    }

    #[test]
    fn json_lines_have_sorted_keys_and_native_values() {
        let line = record(&[("n", FieldValue::Plain(3.into())), ("b", FieldValue::Text("x".into()))]).json();
        let value: Value = serde_json::from_str(&line).expect("JSON");
        let keys: Vec<&String> = value.as_object().expect("an object").keys().collect();
        assert_eq!(keys, ["@level", "@message", "@module", "@timestamp", "b", "n"]);
        assert_eq!((&value["@level"], &value["n"]), (&"info".into(), &3.into()));
        let time = value["@timestamp"].as_str().expect("a string");
        assert_eq!(time.len() - time.find('.').expect("a fraction") - 1, if time.ends_with('Z') { 7 } else { 12 });
    }
}
