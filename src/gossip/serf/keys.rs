//! Keyring queries: applies a pool-wide key operation to the local keyring and builds the response
//! (`spec/gossip.md` 4.5).

use super::message::{self, KeyRequest, KeyResponse, MessageKind};
use super::queries::{INTERNAL_PREFIX, ReceivedQuery};
use crate::EncodeError;
use crate::keyring::Keyring;
use bytes::Bytes;
use std::path::Path;

/// An operation on a node's keyring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyOperation {
    /// Add this key.
    Install(Bytes),
    /// Make this key the primary one.
    Use(Bytes),
    /// Remove this key.
    Remove(Bytes),
    /// List all keys.
    List,
}

impl KeyOperation {
    /// Parses an internal query, given its name without the prefix. Returns `None` if it is not a
    /// key operation.
    pub fn parse(name: &str, payload: &[u8]) -> Option<KeyOperation> {
        let key = || {
            let body = payload.split_first().map_or(&[][..], |(_, body)| body);
            message::decode::<KeyRequest>(body).map(|request| request.key).unwrap_or_default()
        };
        Some(match name {
            "install-key" => KeyOperation::Install(key()),
            "use-key" => KeyOperation::Use(key()),
            "remove-key" => KeyOperation::Remove(key()),
            "list-keys" => KeyOperation::List,
            _ => return None,
        })
    }

    /// Returns the query name without the internal prefix.
    pub fn name(&self) -> &'static str {
        match self {
            KeyOperation::Install(_) => "install-key",
            KeyOperation::Use(_) => "use-key",
            KeyOperation::Remove(_) => "remove-key",
            KeyOperation::List => "list-keys",
        }
    }

    /// Returns the name and payload of the query for this operation.
    pub fn query(&self) -> (String, Bytes) {
        let key = match self {
            KeyOperation::Install(key) | KeyOperation::Use(key) | KeyOperation::Remove(key) => key.clone(),
            KeyOperation::List => Bytes::new(),
        };
        let payload = message::encode(MessageKind::KeyRequest, &KeyRequest { key });
        (format!("{INTERNAL_PREFIX}{}", self.name()), payload)
    }

    /// Applies the operation and saves the keyring if it changed. Does blocking I/O.
    pub fn apply(&self, keyring: Option<&Keyring>, file: Option<&Path>) -> KeyResponse {
        let failed = |message: String| KeyResponse { message, ..KeyResponse::default() };
        let Some(keyring) = keyring else {
            return failed(if *self == KeyOperation::List {
                "Keyring is empty (encryption not enabled)".into()
            } else {
                "No keyring to modify (encryption not enabled)".into()
            });
        };
        let result = match self {
            KeyOperation::Install(key) => keyring.install(key),
            KeyOperation::Use(key) => keyring.use_key(key),
            KeyOperation::Remove(key) => keyring.remove(key),
            KeyOperation::List => {
                let keys = keyring.base64();
                let primary_key = keys.first().cloned().unwrap_or_default();
                return KeyResponse { result: true, keys: Some(keys), primary_key, ..KeyResponse::default() };
            }
        };
        match result.and_then(|()| file.map_or(Ok(()), |file| keyring.save(file))) {
            Ok(()) => KeyResponse { result: true, ..KeyResponse::default() },
            Err(error) => failed(error.to_string()),
        }
    }
}

/// Encodes a key response, truncating the key list until it fits the size limit.
///
/// # Errors
/// Returns an error if the response is too large even without keys.
pub fn encode_response(query: &ReceivedQuery, mut response: KeyResponse) -> Result<Bytes, EncodeError> {
    let total = response.keys.as_ref().map_or(0, Vec::len);
    loop {
        let encoded = query.encode(message::encode(MessageKind::KeyResponse, &response));
        let Some(keys) = response.keys.as_mut().filter(|keys| encoded.is_err() && !keys.is_empty()) else {
            return encoded;
        };
        keys.pop();
        let shown = keys.len();
        response.message = format!("truncated key list response, showing first {shown} of {total} keys");
    }
}
