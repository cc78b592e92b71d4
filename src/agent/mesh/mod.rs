//! The agent's part in the service mesh: leaf certificates, authorization and built-in proxies.

pub(crate) mod connections;
pub(crate) mod leaf_certs;
pub(crate) mod proxies;
pub(crate) mod proxy_cache;
pub(crate) mod sidecar;
