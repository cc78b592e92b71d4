//! Composite keys of tables and indexes. Each part is lowercased and NUL-terminated, so leading
//! parts form a prefix of the key.

use smallvec::SmallVec;
/// Lowercases a name. Catalog names are case-insensitive.
pub use tribune_types::name::folded as lower;

/// A key under construction; rarely long enough for the heap.
pub type Key = SmallVec<[u8; 96]>;

/// Builds a composite key. Bytes 0 and 1 inside a part are escaped, so a name cannot forge a
/// terminator.
pub fn join(parts: &[&str]) -> Key {
    let mut key = Key::new();
    for part in parts {
        let part = lower(part);
        // Fast path: almost no name needs escaping.
        if part.bytes().all(|byte| byte > 1) {
            key.extend_from_slice(part.as_bytes());
        } else {
            part.bytes().for_each(|byte| match byte {
                0 => key.extend_from_slice(&[1, 1]),
                1 => key.extend_from_slice(&[1, 2]),
                _ => key.push(byte),
            });
        }
        key.push(0);
    }
    key
}

/// Splits a composite key into parts. Each keeps its terminator, so it is a valid key or key
/// prefix.
pub fn parts(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    key.split_inclusive(|byte| *byte == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leading_parts_are_prefixes_and_terminators_are_escaped() {
        assert!(join(&["Node", "svc"]).starts_with(&join(&["node"])));
        assert!(!join(&["node\0evil", "svc"]).starts_with(&join(&["node"])));
        assert_ne!(join(&["a\0b"]), join(&["a", "b"]));
        let key = join(&["web", "Node-1", ""]);
        assert_eq!(parts(&key).collect::<Vec<_>>(), [&b"web\0"[..], b"node-1\0", b"\0"]);
    }
}
