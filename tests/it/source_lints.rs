//! Lints for the source tree: references to `spec/` resolve, and log messages put values in fields.

use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns all files under a directory of the repository that have one of these extensions.
pub fn files(dir: &str, endings: &[&str]) -> Vec<PathBuf> {
    let (mut found, mut pending) = (Vec::new(), vec![root().join(dir)]);
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(&dir).expect("a directory of the repository") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                pending.push(path);
            } else if path.extension().is_some_and(|ending| endings.iter().any(|extension| ending == *extension)) {
                found.push(path);
            }
        }
    }
    found
}

/// Every reference to a section of the spec must name an existing file and section.
#[test]
fn spec_references_point_to_existing_sections() {
    let heading = Regex::new(r"(?m)^#+ (\d+(?:\.\d+)*)\.? ").unwrap();
    let specs: BTreeMap<String, BTreeSet<String>> = files("spec", &["md"])
        .into_iter()
        .map(|path| {
            let text = fs::read_to_string(&path).unwrap();
            let sections = heading.captures_iter(&text).map(|found| found[1].to_owned()).collect();
            (path.file_name().unwrap().to_string_lossy().into_owned(), sections)
        })
        .collect();

    let broken_line = Regex::new(r"\n\s*//[/!]? ?").unwrap();
    let spec_reference = Regex::new(r"spec/([a-z-]+\.md)`?((?:(?: |, |-| and )\d+(?:\.\d+)*)*)").unwrap();
    let number = Regex::new(r"\d+(?:\.\d+)*").unwrap();
    let (mut seen, mut lost) = (0, Vec::new());
    for path in ["src", "tests", "benches", "docs"].into_iter().flat_map(|dir| files(dir, &["rs", "md"])) {
        let text = fs::read_to_string(&path).unwrap();
        for found in spec_reference.captures_iter(&broken_line.replace_all(&text, " ")) {
            seen += 1;
            let exists = specs
                .get(&found[1])
                .is_some_and(|sections| number.find_iter(&found[2]).all(|section| sections.contains(section.as_str())));
            if !exists {
                lost.push(format!("{}: {}", path.strip_prefix(root()).unwrap().display(), &found[0]));
            }
        }
    }
    assert!(seen > 300, "only {seen} references were found: does the pattern still fit?");
    assert!(lost.is_empty(), "references to sections that do not exist:\n{}", lost.join("\n"));
}

/// Write `tracing::warn!(%error, "it failed")`, never `"it failed: error={error}"`, so that
/// `log_json` has structured fields.
#[test]
fn log_messages_contain_no_key_value_pairs() {
    let call =
        Regex::new(r#"(?s)tracing::(?:error|warn|info|debug|trace)!\((?:[^"]|"(?:[^"\\]|\\.)*")*?\)[;,\n]"#).unwrap();
    let pair = Regex::new(r#"\w=(?:\\?"?\{|[a-z0-9])"#).unwrap();
    let text = Regex::new(r#""(?:[^"\\]|\\.)*""#).unwrap();
    let (mut seen, mut found) = (0, Vec::new());
    for path in files("src", &["rs"]) {
        let source = fs::read_to_string(&path).unwrap();
        for call in call.find_iter(&source) {
            seen += 1;
            let texts = text.find_iter(call.as_str()).filter(|text| pair.is_match(text.as_str()));
            found.extend(
                texts.map(|text| format!("{}: {}", path.strip_prefix(root()).unwrap().display(), text.as_str())),
            );
        }
    }
    assert!(seen > 150, "only {seen} calls were found: does the pattern still fit?");
    assert!(found.is_empty(), "key=value pairs in log messages:\n{}", found.join("\n"));
}
