//! Go-compatible decoding of request bodies: parses one JSON value, validates it against a schema,
//! then deserializes it into the domain struct (`spec/http-api.md` 1.5).

pub mod bodies;
pub mod scan;
pub mod shape;

pub use scan::{TOO_DEEP, TOO_MANY};
use serde::de::DeserializeOwned;
use shape::FieldType;

/// Decodes a body of the given type. `null` yields the type's default.
///
/// # Errors
/// Returns Go's error message, to which the caller adds its prefix.
pub fn decode<T: DeserializeOwned + Default>(body: &[u8], kind: &FieldType) -> Result<T, String> {
    match shape::fit(scan::scan(body)?, kind)? {
        None => Ok(T::default()),
        Some(value) => serde_json::from_value(value).map_err(|error| error.to_string()),
    }
}
