//! Request paths, with escaping that keeps user-supplied names from changing the path's structure.

use super::{Error, Result};
use percent_encoding::{AsciiSet, utf8_percent_encode};
use tribune_codec::PATH_SEGMENT;

/// Characters to escape in a key, matching Go's `EscapedPath`.
const KEY: &AsciiSet = &PATH_SEGMENT.remove(b',').remove(b'/').remove(b';');

/// A request path. Only static strings convert directly; user input is added with [`Path::part`] or
/// [`Path::key`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path {
    text: String,
    error: Option<String>,
}

impl From<&'static str> for Path {
    fn from(literal: &'static str) -> Path {
        Path { text: literal.to_owned(), error: None }
    }
}

impl Path {
    /// Appends `name` as one escaped segment. An empty name would select everything and `.` or `..`
    /// would traverse the path, so these make the path invalid.
    #[must_use]
    pub fn part(mut self, name: &str) -> Path {
        match name {
            "" => self.error = Some("The name must not be empty".to_owned()),
            "." | ".." => self.error = Some(format!("{name:?} cannot be a name in a URL")),
            _ => {}
        }
        self.text.push('/');
        self.text.extend(utf8_percent_encode(name, PATH_SEGMENT));
        self
    }

    /// Appends a key or key prefix. Its slashes become path separators, unless URL normalization
    /// would change the key, in which case it is escaped as one segment.
    #[must_use]
    pub fn key(self, key: &str) -> Path {
        let whole = key.strip_suffix('/').unwrap_or(key);
        if !whole.is_empty() && whole.split('/').any(|part| matches!(part, "" | "." | "..")) || key == "/" {
            return self.part(key);
        }
        Path { text: format!("{}/{}", self.text, utf8_percent_encode(key, KEY)), ..self }
    }

    /// Appends a static suffix.
    #[must_use]
    pub fn then(mut self, literal: &'static str) -> Path {
        self.text.push_str(literal);
        self
    }

    /// Returns the encoded path.
    ///
    /// # Errors
    /// Returns an error if an invalid name was appended.
    pub fn encoded(self) -> Result<String> {
        self.error.map_or(Ok(self.text), |error| Err(Error::Other(error)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the path that a server receives after URL normalization.
    fn sent(path: Path) -> String {
        let url = format!("http://h{}", path.encoded().expect("a path"));
        reqwest::Url::parse(&url).expect("a URL").path().to_owned()
    }

    #[test]
    fn name_is_escaped_as_one_segment() {
        let cases = [
            ("web", "web"),
            ("../agent/leave", "..%2Fagent%2Fleave"),
            ("a/b", "a%2Fb"),
            ("..\\x", "..%5Cx"),
            ("%2e%2e", "%252e%252e"),
            ("a?b#c d\t\n", "a%3Fb%23c%20d%09%0A"),
            ("ü:$&+=@", "%C3%BC:$&+=@"),
        ];
        for (name, part) in cases {
            assert_eq!(sent(Path::from("/v1/x").part(name).then("/y")), format!("/v1/x/{part}/y"), "{name:?}");
        }
        for name in ["", ".", ".."] {
            assert!(Path::from("/v1/x").part(name).encoded().is_err(), "{name:?}");
        }
    }

    #[test]
    fn key_slashes_are_escaped_only_if_normalization_would_alter_them() {
        let cases = [
            ("", ""),
            ("a/b c/", "a/b%20c/"),
            ("a,b;c", "a,b;c"),
            ("apps//", "apps%2F%2F"),
            ("a//b", "a%2F%2Fb"),
            ("apps/..", "apps%2F.."),
            ("../agent/leave", "..%2Fagent%2Fleave"),
            ("./a", ".%2Fa"),
            ("../", "..%2F"),
            ("/", "%2F"),
            ("/a", "%2Fa"),
        ];
        for (key, part) in cases {
            assert_eq!(sent(Path::from("/v1/kv").key(key)), format!("/v1/kv/{part}"), "{key:?}");
        }
        assert!(Path::from("/v1/kv").key("..").encoded().is_err());
    }
}
