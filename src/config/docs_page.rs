//! Generates docs/settings.md from the settings schema. To update the file, run
//! `TRIBUNE_WRITE_DOCS=1 cargo test -p tribune-config page`.

use super::schema::{Row, rows};
use super::setting::Change;
use std::fmt::Write;

const HEAD: &str = "\
# Settings

<!-- Generated from the doc comments in src/config. To update, run `TRIBUNE_WRITE_DOCS=1 cargo test -p tribune-config page`. -->

This page lists every configuration setting. [Configuration](configuration.md) explains how files, flags and `-hcl` fragments are merged.
The \"Applied on\" column shows whether a change takes effect with `tribune reload` or needs a restart. A reload logs the changed settings
that need a restart. [Ignored settings](#ignored-settings) are accepted so that existing Consul configuration files load unchanged.

";

/// Returns the top-level block that contains a setting, or an empty string for a top-level setting.
fn block(row: &Row) -> &str {
    row.path.split_once('.').map_or("", |(block, _)| block)
}

fn table(text: &mut String, rows: &[&Row]) {
    text.push_str("| Setting | Type | Default | Applied on | Description |\n|---|---|---|---|---|\n");
    for Row { path, key } in rows {
        let default =
            if key.default.is_empty() { String::new() } else { format!("`{}`", key.default.trim_matches('"')) };
        let change = if key.change == Change::Reload { "reload" } else { "restart" };
        let description = key.text.trim().replace('|', "\\|");
        let _ = writeln!(text, "| `{path}` | {} | {default} | {change} | {description} |", key.kind);
    }
    text.push('\n');
}

fn render() -> String {
    let all = rows();
    let (used, unused): (Vec<&Row>, Vec<&Row>) = all.iter().partition(|row| row.key.change != Change::Unused);
    let mut blocks: Vec<&str> = used.iter().map(|row| block(row)).collect();
    blocks.sort_unstable();
    blocks.dedup();
    let mut text = HEAD.to_owned();
    for name in blocks {
        let mut rows: Vec<&Row> = used.iter().copied().filter(|row| block(row) == name).collect();
        if name.is_empty() {
            text.push_str("## Top-level settings\n\n");
            rows.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        } else {
            let _ = write!(text, "## {name}\n\n");
        }
        table(&mut text, &rows);
    }
    text.push_str("## Ignored settings\n\n| Setting | Type | Description |\n|---|---|---|\n");
    for Row { path, key } in unused {
        let _ = writeln!(text, "| `{path}` | {} | {} |", key.kind, key.text.trim());
    }
    text
}

#[test]
fn settings_page_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/settings.md");
    let text = render();
    if std::env::var_os("TRIBUNE_WRITE_DOCS").is_some() {
        std::fs::write(path, &text).expect("docs/settings.md is writable");
    }
    let page = std::fs::read_to_string(path).expect("docs/settings.md exists");
    assert!(page == text, "docs/settings.md is stale: TRIBUNE_WRITE_DOCS=1 cargo test -p tribune-config page");
}

#[test]
fn every_setting_has_description_and_reload_behavior() {
    for Row { path, key } in rows() {
        assert!(key.text.trim().ends_with('.'), "{path} needs a description that ends in a period");
        assert!(key.change != Change::Block, "{path} must be marked Reload, Restart or Unused");
    }
}
