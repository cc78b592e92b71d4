//! Well-known ACL IDs and names (`spec/acl-and-tls.md` 1.6, 2.1), and name validation.

/// Prefix of reserved IDs, which clients cannot choose.
pub const RESERVED_ID_PREFIX: &str = "00000000-0000-0000-0000-0000000000";
/// Policy `global-management`.
pub const GLOBAL_MANAGEMENT_ID: &str = "00000000-0000-0000-0000-000000000001";
/// Policy `builtin/global-read-only`.
pub const GLOBAL_READ_ONLY_ID: &str = "00000000-0000-0000-0000-000000000002";
/// Accessor of the anonymous token.
pub const ANONYMOUS_ACCESSOR: &str = "00000000-0000-0000-0000-000000000002";
/// Secret of the anonymous token, used for requests without a token.
pub const ANONYMOUS_SECRET: &str = "anonymous";
/// System metadata key of the server management token's secret; also that token's accessor.
pub const SERVER_MANAGEMENT: &str = "server-management-token";
/// Description of the anonymous token.
pub const ANONYMOUS_DESCRIPTION: &str = "Anonymous Token";

/// Returns whether an ID is reserved.
pub fn is_reserved_id(id: &str) -> bool {
    id.starts_with(RESERVED_ID_PREFIX)
}

/// Returns whether a name consists of 1 to `max_len` letters, digits, `-` and `_`.
fn is_plain_name(name: &str, max_len: usize) -> bool {
    (1..=max_len).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

/// Returns whether a role name is valid.
pub fn is_role_name(name: &str) -> bool {
    is_plain_name(name, 256)
}

/// Returns whether an auth method name is valid.
pub fn is_auth_method_name(name: &str) -> bool {
    is_plain_name(name, 128)
}

/// Returns whether a service or node identity name is valid: lowercase, and alphanumeric at both
/// ends.
pub fn is_identity_name(name: &str) -> bool {
    let end = |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    is_plain_name(name, 256)
        && !name.bytes().any(|byte| byte.is_ascii_uppercase())
        && end(name.as_bytes().first())
        && end(name.as_bytes().last())
}

/// Returns the error message for an invalid policy name, or `None` if it is valid.
pub fn policy_name_error(name: &str) -> Option<&'static str> {
    if !(1..=128).contains(&name.len()) {
        return Some("invalid Name. Length must be greater than 0 and less than 128");
    }
    if name.starts_with('/') || name.starts_with("builtin/") {
        return Some("invalid Name. Names cannot be prefixed with '/' or 'builtin/'");
    }
    let (head, tail) = name.split_once('/').unwrap_or((name, ""));
    let is_valid = is_plain_name(head, 128) && (tail.is_empty() || is_plain_name(tail, 128));
    (!is_valid).then_some("invalid Name. Only alphanumeric characters, a single '/', '-' and '_' are allowed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_validated() {
        for fine in ["web", "w", "web-1", "a_b", "0"] {
            assert!(is_identity_name(fine), "{fine}");
        }
        for bad in ["", "Web", "-web", "web_", "we b", &"a".repeat(257)] {
            assert!(!is_identity_name(bad), "{bad}");
        }
        assert!(is_role_name(&"R".repeat(256)) && !is_role_name(&"R".repeat(257)) && !is_role_name("a/b"));
        assert!(is_auth_method_name(&"m".repeat(128)) && !is_auth_method_name(&"m".repeat(129)));
        for fine in ["p1", "team/p1", "team/", "A-_"] {
            assert_eq!(policy_name_error(fine), None, "{fine}");
        }
        for (bad, word) in
            [("", "Length"), ("/x", "prefixed"), ("builtin/x", "prefixed"), ("a/b/c", "single"), ("a b", "single")]
        {
            assert!(policy_name_error(bad).is_some_and(|text| text.contains(word)), "{bad}");
        }
        assert!(is_reserved_id(GLOBAL_MANAGEMENT_ID) && !is_reserved_id("00000000-0000-0000-0000-000000000100"));
    }
}
