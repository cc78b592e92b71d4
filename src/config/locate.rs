//! Finds the file and line of a configuration value, for error messages. Validation runs on the
//! merged configuration, which has no positions, so this searches the files for the value.

use super::Load;
use super::source::expand;

/// Returns `FILE:LINE` of the last line that contains `value`, preferring one that also contains
/// `key`. Returns `None` if the value did not come from a file.
pub fn locate_value(load: &Load, key: &str, value: &str) -> Option<String> {
    let value = serde_json::Value::from(value).to_string();
    let files = load.files.iter().rev().flat_map(|path| {
        let files = expand(path, load.config_format, &mut Vec::new()).unwrap_or_default();
        files.into_iter().rev()
    });
    files.filter(|_| value.len() > 2).find_map(|file| {
        let text = std::fs::read_to_string(&file.path).ok()?;
        let is_comment = |line: &str| ["#", "//"].iter().any(|sign| line.trim_start().starts_with(sign));
        let lines = text.lines().enumerate().filter(|(_, line)| line.contains(&value) && !is_comment(line));
        let (number, _) = lines.max_by_key(|(number, line)| (line.contains(key), *number))?;
        Some(format!("{}:{}", file.path.display(), number + 1))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_located_where_it_was_last_set() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("written");
        write("a.hcl", "node_name = \"loud\"\nlog_level = \"loud\"\n# log_level = \"loud\"\n");
        write("b.json", "{\n  \"tls\": {\"https\": {\"ca_file\": \"/a \\\"b\\\"\"}},\n  \"name\": \"web\"\n}");
        let load = Load { files: vec![dir.path().into()], ..Load::default() };
        let location =
            |key, value| locate_value(&load, key, value).map(|location| location.rsplit('/').next().map(str::to_owned));
        assert_eq!(location("log_level", "loud"), Some(Some("a.hcl:2".into())));
        assert_eq!(location("ca_file", "/a \"b\""), Some(Some("b.json:2".into())));
        assert_eq!(location("name", ""), None);
        assert_eq!(location("name", "nowhere"), None);
    }
}
