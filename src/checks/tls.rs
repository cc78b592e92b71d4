//! TLS client configuration for checks: the system's CAs, or the agent's settings with
//! `enable_agent_tls_for_checks`.

pub use tribune_tls::Alpn;

use rustls::ClientConfig;
use std::io;
use std::sync::Arc;
use tribune_tls::{Certificate, Clients, Configurator, ProtocolError, go_errors};

/// Provides TLS client configurations for checks.
pub struct CheckTls {
    /// The agent's TLS settings, read on every run so that reloads take effect.
    agent: Option<Arc<Configurator>>,
    fallback: Clients,
}

impl CheckTls {
    /// Trusts the system CAs and presents no client certificate.
    pub fn system() -> CheckTls {
        CheckTls { agent: None, fallback: Clients::system() }
    }

    /// Trusts the given CAs and presents no client certificate.
    pub fn trusting(authorities: &[Certificate]) -> CheckTls {
        CheckTls { agent: None, fallback: Clients::trusting(authorities) }
    }

    /// Uses the agent's TLS settings if they enable it, or else the system CAs.
    pub fn agent(configurator: Arc<Configurator>) -> CheckTls {
        CheckTls { agent: Some(configurator), fallback: Clients::system() }
    }

    /// Returns the client configuration and the default server name, which is empty to use the
    /// dialed host.
    ///
    /// # Errors
    /// Returns an error if the TLS settings are incompatible.
    pub fn client(&self, skip_verify: bool, alpn: Alpn) -> Result<(Arc<ClientConfig>, String), ProtocolError> {
        let from_agent = self.agent.as_ref().and_then(|agent| agent.for_check(skip_verify, alpn));
        from_agent.unwrap_or_else(|| Ok((self.fallback.get(skip_verify, alpn)?, String::new())))
    }
}

/// Formats a failed handshake with `name` as Go does.
pub fn error_message(error: &io::Error, name: &str) -> String {
    match go_errors::tls_error(error) {
        Some(failed) => go_errors::error_message(failed, name),
        None => super::dial::errno_message(error),
    }
}
