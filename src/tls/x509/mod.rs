//! Keys, certificates (RFC 5280) and certificate signing requests (RFC 2986), with the extensions
//! that Consul uses.
//!
//! `rcgen` encodes, `x509-parser` decodes and `rustls-webpki` verifies. A peer's identity is read
//! with [`peer_uri`].

mod csr;
mod error;
mod issue;
mod key;
mod names;
mod parse;
mod sequence;
#[cfg(test)]
mod tests;

pub use csr::Csr;
pub use error::{CsrError, EncodeError, IssuerError, KeyError, MalformedCertificate};
pub use issue::{Issuer, Request, Usage};
pub use key::{Key, encode_pem, sha1_id};
pub use names::Names;
pub use parse::{ParsedCert, PeerUriError, peer_uri};
