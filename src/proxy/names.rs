//! A map keyed by host name patterns with wildcards, for virtual hosts and SNI routing.

use std::borrow::Cow;
use std::collections::HashMap;

/// Maximum length of a host name (RFC 1035 2.3.4).
const MAX_HOST_BYTES: usize = 253;

/// The pattern that matches every name.
pub const ANY: &str = "*";

/// A map from lowercase host patterns to values. `*.x` matches a suffix, `x.*` a prefix and `*` any
/// name.
#[derive(Debug)]
pub struct HostMap<T>(HashMap<String, T>);

impl<T> Default for HostMap<T> {
    fn default() -> Self {
        HostMap(HashMap::new())
    }
}

impl<T> HostMap<T> {
    /// Returns the value for exactly this pattern, inserting a default if there is none.
    pub fn entry(&mut self, pattern: &str) -> &mut T
    where
        T: Default,
    {
        self.0.entry(pattern.to_owned()).or_default()
    }

    /// Returns the best match for a name: exact, then by suffix, then by prefix, then `*`. Longer
    /// patterns win.
    pub fn find(&self, name: &str) -> Option<&T> {
        let dots = || name.match_indices('.').map(|(at, _)| at).filter(|_| name.len() <= MAX_HOST_BYTES);
        let by_suffix = || dots().find_map(|at| self.0.get(&format!("*{}", &name[at..])));
        let by_prefix = || dots().rev().find_map(|at| self.0.get(&format!("{}.*", &name[..at])));
        self.0.get(name).or_else(by_suffix).or_else(by_prefix).or_else(|| self.0.get(ANY))
    }
}

/// Normalizes a host for lookup: lowercase, without a port or trailing dot.
pub fn normalize_host(host: &str) -> Cow<'_, str> {
    let end = match host.rfind(']') {
        Some(bracket) => bracket + 1,
        None => host.find(':').unwrap_or(host.len()),
    };
    let name = &host[..end];
    let name = name.strip_suffix('.').unwrap_or(name);
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(name.to_ascii_lowercase())
    } else {
        Cow::Borrowed(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_pattern_wins() {
        let mut names: HostMap<&str> = HostMap::default();
        for pattern in ["a.b.c", "*.c", "*.b.c", "web.*", "web.ingress.*", "*"] {
            *names.entry(pattern) = pattern;
        }
        for (name, pattern) in [
            ("a.b.c", "a.b.c"),
            ("x.b.c", "*.b.c"),
            ("x.y.c", "*.c"),
            ("web.ingress.dc1.consul", "web.ingress.*"),
            ("web.other", "web.*"),
            ("web.c", "*.c"),
            ("web", "*"),
            ("c", "*"),
            ("", "*"),
        ] {
            assert_eq!(names.find(name), Some(&pattern), "{name}");
        }
        let long = format!("{}b.c", "a.".repeat(200));
        assert_eq!(names.find(&long), Some(&"*"), "the name is too long for a host");
        assert_eq!(HostMap::<()>::default().find("a"), None);
    }

    #[test]
    fn hosts_are_compared_without_port_and_case() {
        for (host, name) in [
            ("Web.Example:8080", "web.example"),
            ("web.example.", "web.example"),
            ("web.example.:80", "web.example"),
            ("10.0.0.1:80", "10.0.0.1"),
            ("[::1]:80", "[::1]"),
            ("[::1]", "[::1]"),
            ("", ""),
        ] {
            assert_eq!(normalize_host(host), name);
        }
    }
}
