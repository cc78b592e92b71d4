//! The Connect CA: `ConnectCA.*`, `AutoEncrypt.Sign` and `AutoConfig.InitialConfiguration`. The
//! leader manages the CA and signs certificates for services and agents (`spec/mesh.md` 4 to 6,
//! `spec/acl-and-tls.md` 16, 17).
//!
//! The private key is part of the replicated state and leaves it only in snapshots sent to other
//! servers. A secondary datacenter signs with an intermediate certificate issued by the primary.

mod authority;
mod auto_config;
mod auto_encrypt;
mod configuration;
mod expiry;
mod limiter;
mod provider;
mod roots;
mod secondary;
mod settings;
mod sign;
mod trust;

pub(super) use authority::{ensure, prune};
pub(super) use expiry::{report, rotate_if_due, warn};
pub(super) use limiter::SigningLimiter;
pub(super) use provider::trust_domain;
pub(super) use secondary::{adopted_trust_domain, follow_primary};
pub(super) use sign::server_certificate;
pub(super) use trust::follow;

pub use auto_config::AutoConfig;
pub use settings::CaSettings;

use crate::Server;
use tribune_types::{Error, Result};

/// The built-in provider.
const BUILT_IN: &str = "consul";

impl Server {
    /// Returns the CA settings.
    ///
    /// # Errors
    /// Returns an error if Connect is disabled.
    pub(super) fn ca_settings(&self) -> Result<&CaSettings> {
        let settings = self.config().connect.as_ref();
        settings.ok_or_else(|| Error::new("Connect must be enabled in order to use this endpoint"))
    }

    /// Returns true if auto-encrypt issues certificates to agents that have none.
    fn allows_auto_encrypt(&self) -> bool {
        self.config().auto_encrypt
    }
}
