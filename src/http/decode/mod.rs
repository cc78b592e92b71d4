//! Go-compatible decoding of request bodies: parses one JSON value, validates it against a schema,
//! then deserializes it into the domain struct (`spec/http-api.md` 1.5).

pub mod bodies;
pub mod shape;

use serde::de::DeserializeOwned;
use shape::FieldType;
use tribune_codec::json::{Limits, scan_first};
pub use tribune_codec::json::{TOO_DEEP, TOO_MANY};
use tribune_types::bounds::{DOCUMENT_DEPTH, DOCUMENT_VALUES};

const LIMITS: Limits = Limits { depth: DOCUMENT_DEPTH, values: DOCUMENT_VALUES, unique_keys: false };

/// Decodes a body of the given type. `null` yields the type's default.
///
/// # Errors
/// Returns Go's error message, to which the caller adds its prefix.
pub fn decode<T: DeserializeOwned + Default>(body: &[u8], kind: &FieldType) -> Result<T, String> {
    let json = scan_first(body, LIMITS).map_err(|error| error.to_string())?;
    match shape::validate(json, kind)? {
        None => Ok(T::default()),
        Some(value) => serde_json::from_value(value).map_err(|error| error.to_string()),
    }
}
