//! Fuzz target for arbitrary msgpack values, used by `tribune_fuzzing`.

use super::{from_prefix, from_slice, read_value, to_vec, value_len};
use serde_json::Value;

/// Checks that the in-memory and streaming readers find the same end of a value, and that the value
/// round-trips.
pub fn value(data: &[u8]) {
    let length = value_len(data).ok();
    let (mut stream, mut read) = (data, Vec::new());
    let streamed_length = read_value(&mut stream, &mut read).ok().map(|()| read.len());
    // Only the streaming reader accepts any depth, because it builds no values.
    assert!(length.is_none() || streamed_length == length, "value lengths differ");
    if let Ok((value, consumed)) = from_prefix::<Value>(data) {
        assert_eq!(Some(consumed), length, "value lengths differ");
        let bytes = to_vec(&value).expect("a decoded value encodes");
        let again: Value = from_slice(&bytes).expect("an encoded value decodes");
        assert_eq!(to_vec(&again), Ok(bytes), "a value does not round-trip");
    }
}
