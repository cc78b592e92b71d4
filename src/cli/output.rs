//! Table and JSON output in Consul's formats (`spec/cli.md` 5).

use comfy_table::{Table, presets};
use serde::Serialize;
use serde_json::ser::{PrettyFormatter, Serializer};
use std::borrow::Cow;

/// Removes control characters other than newline and tab, to prevent terminal escape injection.
pub fn strip_control_chars(text: &str) -> Cow<'_, str> {
    let is_unsafe = |ch: char| ch.is_control() && !matches!(ch, '\n' | '\t');
    if text.contains(is_unsafe) { Cow::Owned(text.replace(is_unsafe, "")) } else { Cow::Borrowed(text) }
}

/// Formats a table with two spaces between columns (layout A in the spec).
pub fn columns(rows: &[Vec<String>]) -> String {
    table(rows, 2)
}

/// Formats a table with six spaces between columns (layout B in the spec).
pub fn wide_columns(rows: &[Vec<String>]) -> String {
    table(rows, 6)
}

/// Formats left-aligned columns `gap` spaces apart, without a trailing newline. The last cell of a
/// row is not padded, but the padding before an empty last cell is preserved.
fn table(rows: &[Vec<String>], gap: usize) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    for row in rows {
        table.add_row(row.iter().map(|cell| cell.trim().replace(char::is_control, "")));
    }
    let gap_cells = u16::try_from(gap).expect("gaps are small");
    table.column_iter_mut().for_each(|column| {
        column.set_padding((0, gap_cells));
    });
    let widths = table.column_max_content_widths();
    let text = table.lines().zip(rows).map(|(line, row)| {
        let before_last: usize = widths.iter().take(row.len().saturating_sub(1)).map(|w| usize::from(*w) + gap).sum();
        let line = line.trim_end();
        format!("{line}{}", " ".repeat(before_last.saturating_sub(line.chars().count())))
    });
    text.collect::<Vec<_>>().join("\n")
}

/// Serializes JSON like Go, escaping `<`, `>` and `&`. An empty `indent` gives compact output.
pub fn json(value: &impl Serialize, indent: &str) -> String {
    let mut text = Vec::new();
    let written = if indent.is_empty() {
        value.serialize(&mut Serializer::new(&mut text))
    } else {
        value.serialize(&mut Serializer::with_formatter(&mut text, PrettyFormatter::with_indent(indent.as_bytes())))
    };
    written.expect("plain values serialize into memory");
    let text = String::from_utf8(text).expect("JSON is UTF-8");
    let escapes =
        [("<", "\\u003c"), (">", "\\u003e"), ("&", "\\u0026"), ("\u{2028}", "\\u2028"), ("\u{2029}", "\\u2029")];
    let text =
        escapes.iter().fold(text, |text, (from, to)| if text.contains(from) { text.replace(from, to) } else { text });
    // serde_json escapes the other control characters, but not DEL and the C1 range.
    let is_bare = |ch: char| ('\u{7f}'..='\u{9f}').contains(&ch);
    if !text.contains(is_bare) {
        return text;
    }
    let escaped = |ch| if is_bare(ch) { format!("\\u{:04x}", u32::from(ch)) } else { ch.into() };
    text.chars().map(escaped).collect()
}

/// Formats a map as sorted `k=v` pairs joined by `separator`.
pub fn pairs<'a>(map: impl IntoIterator<Item = (&'a String, &'a String)>, separator: &str) -> String {
    let mut pairs: Vec<String> = map.into_iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.sort();
    pairs.join(separator)
}

/// Reformats an RFC 3339 time like Go: `2026-11-20 22:30:15.518294723 +0000 UTC`.
pub fn time(text: &str) -> String {
    match text.strip_suffix('Z') {
        Some(utc) => format!("{} +0000 UTC", utc.replacen('T', " ", 1)),
        None => text.to_owned(),
    }
}

/// A row of a table.
#[macro_export]
#[doc(hidden)]
macro_rules! row {
    ($($cell:expr),* $(,)?) => { vec![$($cell.to_string()),*] };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_cell_is_not_padded_but_an_empty_one_keeps_its_gap() {
        let rows = vec![row!["Node", "ID", "Meta"], row!["a-long-name", "1", ""], row!["b", "", "k=v"]];
        assert_eq!(columns(&rows), "Node         ID  Meta\na-long-name  1   \nb                k=v");
        assert_eq!(wide_columns(&rows[..2]), "Node             ID      Meta\na-long-name      1       ");
    }

    #[test]
    fn control_characters_are_stripped() {
        assert_eq!(strip_control_chars("web\u{1b}[2J\u{9b}\r\n\tdb"), "web[2J\n\tdb");
        assert_eq!(columns(&[row!["a\nb\u{7}", "c"], row!["d", "e"]]), "ab  c\nd   e");
    }

    #[test]
    fn json_is_escaped_as_in_go() {
        let value = serde_json::json!({"a": "<&>", "b": [], "c": {"d": 1}});
        assert_eq!(json(&value, ""), r#"{"a":"\u003c\u0026\u003e","b":[],"c":{"d":1}}"#);
        assert_eq!(json(&value["c"], "\t"), "{\n\t\"d\": 1\n}");
        assert_eq!(json(&"\u{1b}[2J\u{9b}2J", ""), r#""\u001b[2J\u009b2J""#);
    }
}
