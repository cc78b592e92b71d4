//! Parser for the JWS compact serialization (RFC 7515, section 7.1).

use super::ParseError;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

/// A parsed but unverified JWT.
pub(super) struct Token<'a> {
    /// The `alg` header.
    pub(super) algorithm: String,
    /// The `kid` header, or empty if absent.
    pub(super) key_id: String,
    pub(super) claims: Map<String, Value>,
    /// The signing input: the encoded header and payload.
    pub(super) signed: &'a str,
    pub(super) signature: Vec<u8>,
}

impl Token<'_> {
    /// Returns a SHA-256 digest of the signing input and signature, which uniquely identifies the
    /// token.
    pub(super) fn id(&self) -> [u8; 32] {
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        [self.signed.as_bytes(), b".", &self.signature].into_iter().for_each(|part| digest.update(part));
        let mut id = [0; 32];
        id.copy_from_slice(digest.finish().as_ref());
        id
    }

    /// Parses a token without verifying it.
    ///
    /// # Errors
    /// Returns an error if the token is malformed.
    pub(super) fn parse(text: &str) -> Result<Token<'_>, ParseError> {
        let (signed, signature) = text.rsplit_once('.').ok_or(ParseError::PartCount)?;
        let (header, payload) = signed.split_once('.').ok_or(ParseError::PartCount)?;
        if payload.contains('.') {
            return Err(ParseError::PartCount);
        }
        let object = |part: &str, part_name: &'static str| -> Result<Map<String, Value>, ParseError> {
            let bytes = URL_SAFE_NO_PAD.decode(part).map_err(|_| ParseError::Base64(part_name))?;
            serde_json::from_slice(&bytes).map_err(|_| ParseError::Json(part_name))
        };
        let header = object(header, "header")?;
        let claims = object(payload, "payload")?;
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| ParseError::Base64("signature"))?;
        let header_string = |name: &str| header.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        if header.contains_key("crit") {
            return Err(ParseError::CriticalHeader);
        }
        Ok(Token { algorithm: header_string("alg"), key_id: header_string("kid"), claims, signed, signature })
    }
}

/// Checks that `text` is a well-formed JWT.
///
/// # Errors
/// Returns an error if the token is malformed.
pub fn check_token_format(text: &str) -> Result<(), ParseError> {
    Token::parse(text).map(drop)
}
