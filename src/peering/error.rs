//! Validation errors of peer names, addresses and peering tokens.

use crate::token::{MAX_ENTRIES, MAX_TOKEN_BYTES};

/// A peer name is not a lowercase DNS label.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{name} is not a valid peer name: a valid peering name must consist of lower case alphanumeric characters or \
     '-', and must start and end with an alphanumeric character"
)]
pub struct InvalidName {
    /// The name.
    pub name: String,
}

/// The address of a peer's server is not a host and port.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{address} is not a valid peering server address")]
pub struct InvalidAddress {
    /// The address.
    pub address: String,
}

/// Why a peering token is invalid.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The encoded token exceeds the size limit.
    #[error("peering token is longer than {MAX_TOKEN_BYTES} bytes")]
    TooLong,
    /// The token is not base64.
    #[error("failed to decode token: illegal base64 data at input byte {offset}")]
    Base64 {
        /// The position of the first invalid byte.
        offset: usize,
    },
    /// The decoded token is not the expected JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The token has too many addresses or certificates.
    #[error("peering token has more than {MAX_ENTRIES} addresses or certificates")]
    TooManyEntries,
    /// The token has no server address.
    #[error("peering token server addresses value is empty")]
    NoAddresses,
    /// A server address is invalid.
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    /// The token has no TLS server name.
    #[error("peering token server name value is empty")]
    NoServerName,
    /// The token has no peering ID.
    #[error("peering token peer ID value is empty")]
    NoPeerId,
}

impl From<InvalidName> for tribune_types::Error {
    fn from(error: InvalidName) -> Self {
        Self::new(error.to_string())
    }
}

impl From<InvalidAddress> for tribune_types::Error {
    fn from(error: InvalidAddress) -> Self {
        Self::new(error.to_string())
    }
}

impl From<TokenError> for tribune_types::Error {
    fn from(error: TokenError) -> Self {
        Self::new(error.to_string())
    }
}
