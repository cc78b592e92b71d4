//! ACL enforcement, the agent's own tokens and its TLS settings.

pub(crate) mod access;
pub(crate) mod tls;
pub(crate) mod tokens;
