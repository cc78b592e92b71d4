//! Case-insensitive comparison of node, service, check and query names.

use std::borrow::Cow;

/// Lowercases a name for comparison. It works character by character, so that prefixes remain
/// prefixes.
pub fn folded(name: &str) -> Cow<'_, str> {
    if name.bytes().any(|byte| byte.is_ascii_uppercase() || !byte.is_ascii()) {
        Cow::Owned(name.chars().flat_map(char::to_lowercase).collect())
    } else {
        Cow::Borrowed(name)
    }
}

/// Returns whether two names are equal, ignoring case.
pub fn is_same(a: &str, b: &str) -> bool {
    a.eq_ignore_ascii_case(b) || !(a.is_ascii() && b.is_ascii()) && folded(a) == folded(b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folding_ignores_case_and_preserves_prefixes() {
        assert!(is_same("Web-1", "wEB-1") && is_same("\u{c4}", "\u{e4}") && !is_same("web", "web-1"));
        // Greek sigma has a different lowercase form at the end of a word.
        assert!(folded("\u{391}\u{3a3}\u{391}").starts_with(&*folded("\u{391}\u{3a3}")));
    }
}
