//! DNS settings, derived from the agent's configuration on each load or reload.

use tribune_config::{DnsConfig, RuntimeConfig};

/// The active DNS settings.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Primary domain, in lower case without a trailing dot.
    pub domain: String,
    /// Alternate domain, in lower case without a trailing dot. Empty if unset.
    pub alt_domain: String,
    /// The local datacenter.
    pub datacenter: String,
    /// `dns_config`.
    pub dns: DnsConfig,
    /// Recursor addresses as `host:port`.
    pub recursors: Vec<String>,
    /// Use WAN addresses for instances of other datacenters.
    pub translate_wan_addrs: bool,
}

impl Settings {
    /// Derives the settings from a validated configuration.
    pub fn from_config(config: &RuntimeConfig) -> Settings {
        let normalize = |domain: &str| domain.trim_matches('.').to_ascii_lowercase();
        Settings {
            domain: normalize(&config.domain),
            alt_domain: normalize(&config.alt_domain),
            datacenter: config.datacenter.clone(),
            dns: config.dns_config.clone(),
            recursors: config.recursors.iter().map(|recursor| with_port(recursor)).collect(),
            translate_wan_addrs: config.translate_wan_addrs,
        }
    }

    /// Returns the TTL for node lookups in seconds.
    pub fn node_ttl(&self) -> u32 {
        u32::try_from(self.dns.node_ttl.0 / 1_000_000_000).unwrap_or(0)
    }
}

/// Adds the default port 53 to a recursor address that has none.
fn with_port(recursor: &str) -> String {
    if recursor.parse::<std::net::SocketAddr>().is_ok() {
        return recursor.to_owned();
    }
    match recursor.parse::<std::net::IpAddr>() {
        Ok(ip) => std::net::SocketAddr::new(ip, 53).to_string(),
        Err(_) if recursor.contains(':') => recursor.to_owned(),
        Err(_) => format!("{recursor}:53"),
    }
}
