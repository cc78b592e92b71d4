//! Encoding and validation of peering tokens.

use crate::TokenError;
use crate::requests::check_address;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use derive_more::Debug;
use prost::Message;
use serde::{Deserialize, Serialize};
use tribune_types::secret::hidden;

/// Maximum number of addresses, and of certificates, in a token.
pub(crate) const MAX_ENTRIES: usize = 64;

/// Maximum length of an encoded token.
pub(crate) const MAX_TOKEN_BYTES: usize = 256 << 10;

/// The partition and datacenter that a peer reports.
#[derive(Clone, PartialEq, Eq, Hash, Message, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Remote {
    /// The peer's partition; empty if it has only the default one.
    #[prost(string, tag = "1")]
    pub partition: String,
    /// The peer's datacenter.
    #[prost(string, tag = "2")]
    pub datacenter: String,
}

/// The contents of a peering token, which is encoded as base64 JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeeringToken {
    /// CA roots of the issuing cluster, as PEM.
    #[serde(rename = "CA")]
    pub ca: Option<Vec<String>>,
    /// User-supplied server addresses.
    pub manual_server_addresses: Option<Vec<String>>,
    /// Addresses of the issuing cluster's servers.
    pub server_addresses: Option<Vec<String>>,
    /// TLS server name of those servers.
    pub server_name: String,
    /// ID of the peering in the issuing cluster.
    #[serde(rename = "PeerID")]
    pub peer_id: String,
    /// Proof that the bearer was given the token.
    #[debug("{}", hidden(establishment_secret))]
    pub establishment_secret: String,
    /// Partition and datacenter of the issuing cluster.
    pub remote: Remote,
}

impl PeeringToken {
    /// Encodes the token as base64 JSON.
    pub fn encode(&self) -> String {
        STANDARD.encode(serde_json::to_vec(self).expect("strings always serialize"))
    }

    /// Decodes and validates a token.
    ///
    /// # Errors
    /// Returns an error if the token is malformed, too large or incomplete. The message is Consul's
    /// where Consul has one.
    pub fn decode(text: &str) -> Result<PeeringToken, TokenError> {
        if text.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::TooLong);
        }
        let json = STANDARD.decode(text).map_err(|error| {
            let offset = match error {
                base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol(at, _) => at,
                _ => text.len(),
            };
            TokenError::Base64 { offset }
        })?;
        let token: PeeringToken = serde_json::from_slice(&json)?;
        token.check().map(|()| token)
    }

    /// Returns the addresses to dial, user-supplied ones first.
    fn addresses(&self) -> impl Iterator<Item = &String> {
        self.manual_server_addresses.iter().chain(&self.server_addresses).flatten()
    }

    fn check(&self) -> Result<(), TokenError> {
        if self.addresses().count().max(self.ca.iter().flatten().count()) > MAX_ENTRIES {
            return Err(TokenError::TooManyEntries);
        }
        if self.addresses().next().is_none() {
            return Err(TokenError::NoAddresses);
        }
        self.addresses().try_for_each(|address| check_address(address))?;
        if self.server_name.is_empty() {
            return Err(TokenError::NoServerName);
        }
        if self.peer_id.is_empty() {
            return Err(TokenError::NoPeerId);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> PeeringToken {
        PeeringToken {
            ca: Some(vec!["-----BEGIN CERTIFICATE-----".into()]),
            server_addresses: Some(vec!["10.0.0.1:8503".into()]),
            server_name: "server.dc1.peering.x.consul".into(),
            peer_id: "p".into(),
            establishment_secret: "s3cret".into(),
            ..PeeringToken::default()
        }
    }

    #[test]
    fn token_round_trips_and_debug_hides_the_secret() {
        assert_eq!(PeeringToken::decode(&token().encode()).expect("a valid token"), token());
        assert!(!format!("{:?}", token()).contains("s3cret"));
    }

    #[test]
    fn invalid_tokens_are_rejected_with_a_reason() {
        let with = |change: fn(&mut PeeringToken)| {
            let mut token = token();
            change(&mut token);
            token.encode()
        };
        let cases = [
            ("!!".to_owned(), "failed to decode token: illegal base64 data at input byte 0"),
            ("e30=".to_owned(), "peering token server addresses value is empty"),
            (with(|token| token.server_name.clear()), "peering token server name value is empty"),
            (with(|token| token.peer_id.clear()), "peering token peer ID value is empty"),
            (with(|token| token.server_addresses = Some(vec!["x".into()])), "x is not a valid peering server address"),
            (
                with(|token| token.server_addresses = Some(vec!["a:1".into(); 65])),
                "peering token has more than 64 addresses or certificates",
            ),
        ];
        for (text, reason) in cases {
            assert_eq!(PeeringToken::decode(&text).expect_err(reason).to_string(), reason);
        }
    }
}
