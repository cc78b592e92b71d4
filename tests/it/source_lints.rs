//! Lints for the source tree: references to `spec/` resolve, and log messages put values in fields.

use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns all files under a directory of the repository that have one of these extensions.
pub fn files(dir: &str, extensions: &[&str]) -> Vec<PathBuf> {
    let (mut paths, mut pending) = (Vec::new(), vec![root().join(dir)]);
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(&dir).expect("a directory of the repository") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                pending.push(path);
            } else if path.extension().is_some_and(|extension| extensions.iter().any(|wanted| extension == *wanted)) {
                paths.push(path);
            }
        }
    }
    paths
}

/// Every reference to a section of the spec must name an existing file and section.
#[test]
fn spec_references_point_to_existing_sections() {
    let heading = Regex::new(r"(?m)^#+ (\d+(?:\.\d+)*)\.? ").unwrap();
    let specs: BTreeMap<String, BTreeSet<String>> = files("spec", &["md"])
        .into_iter()
        .map(|path| {
            let text = fs::read_to_string(&path).unwrap();
            let sections = heading.captures_iter(&text).map(|captures| captures[1].to_owned()).collect();
            (path.file_name().unwrap().to_string_lossy().into_owned(), sections)
        })
        .collect();

    let comment_line_break = Regex::new(r"\n\s*//[/!]? ?").unwrap();
    let spec_reference = Regex::new(r"spec/([a-z-]+\.md)`?((?:(?: |, |-| and )\d+(?:\.\d+)*)*)").unwrap();
    let number = Regex::new(r"\d+(?:\.\d+)*").unwrap();
    let (mut reference_count, mut dangling) = (0, Vec::new());
    for path in ["src", "tests", "benches", "docs"].into_iter().flat_map(|dir| files(dir, &["rs", "md"])) {
        let text = fs::read_to_string(&path).unwrap();
        for reference in spec_reference.captures_iter(&comment_line_break.replace_all(&text, " ")) {
            reference_count += 1;
            let exists = specs.get(&reference[1]).is_some_and(|sections| {
                number.find_iter(&reference[2]).all(|section| sections.contains(section.as_str()))
            });
            if !exists {
                dangling.push(format!("{}: {}", path.strip_prefix(root()).unwrap().display(), &reference[0]));
            }
        }
    }
    assert!(reference_count > 300, "only {reference_count} references were found: does the pattern still fit?");
    assert!(dangling.is_empty(), "references to sections that do not exist:\n{}", dangling.join("\n"));
}

/// Write `tracing::warn!(%error, "it failed")`, never `"it failed: error={error}"`, so that
/// `log_json` has structured fields.
#[test]
fn log_messages_contain_no_key_value_pairs() {
    let call =
        Regex::new(r#"(?s)tracing::(?:error|warn|info|debug|trace)!\((?:[^"]|"(?:[^"\\]|\\.)*")*?\)[;,\n]"#).unwrap();
    let pair = Regex::new(r#"\w=(?:\\?"?\{|[a-z0-9])"#).unwrap();
    let string_literal = Regex::new(r#""(?:[^"\\]|\\.)*""#).unwrap();
    let (mut call_count, mut violations) = (0, Vec::new());
    for path in files("src", &["rs"]) {
        let source = fs::read_to_string(&path).unwrap();
        for call in call.find_iter(&source) {
            call_count += 1;
            let texts = string_literal.find_iter(call.as_str()).filter(|text| pair.is_match(text.as_str()));
            violations.extend(
                texts.map(|text| format!("{}: {}", path.strip_prefix(root()).unwrap().display(), text.as_str())),
            );
        }
    }
    assert!(call_count > 150, "only {call_count} calls were found: does the pattern still fit?");
    assert!(violations.is_empty(), "key=value pairs in log messages:\n{}", violations.join("\n"));
}
