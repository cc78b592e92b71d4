//! Compiles regular expression arguments, with Go's error messages.

use regex::Regex;

/// Maps error messages of the `regex` crate to Go's.
const GO_MESSAGES: [(&str, &str); 4] = [
    ("unclosed character class", "missing closing ]"),
    ("unclosed group", "missing closing )"),
    ("unopened group", "unexpected )"),
    ("repetition operator missing expression", "missing argument to repetition operator"),
];

/// Compiles a pattern.
///
/// # Errors
/// Returns `error parsing regexp: <reason>: <pattern>` if the pattern is invalid.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| {
        let text = error.to_string();
        let reason = text.lines().rev().find_map(|line| line.strip_prefix("error: ")).unwrap_or(&text);
        let reason = GO_MESSAGES
            .iter()
            .find(|(rust_message, _)| *rust_message == reason)
            .map_or(reason, |(_, go_message)| go_message);
        format!("error parsing regexp: {reason}: `{pattern}`")
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_bad_pattern_is_named_with_the_reason() {
        assert_eq!(super::compile("[").expect_err("bad"), "error parsing regexp: missing closing ]: `[`");
        assert_eq!(super::compile("(a").expect_err("bad"), "error parsing regexp: missing closing ): `(a`");
        assert!(super::compile("^a.*").expect("good").is_match("abc"));
    }
}
