//! The agent's own certificate: building the CSR, installing the result and scheduling renewal.

use super::CertificateBundle;
use rand::RngExt;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use tribune_config::RuntimeConfig;
use tribune_messages::ca::IndexedCaRoots;
use tribune_tls::x509::{Csr, Key, Request, Usage};
use tribune_tls::{Certificate, Configurator, pem};
use tribune_types::spiffe::{SpiffeId, Subject};
use tribune_types::{Error, Result, Timestamp};

/// The renewal window, in percent of the certificate's lifetime.
const RENEWAL_WINDOW_PERCENT: (i64, i64) = (60, 90);

/// Minimum time between two renewals.
const MIN_RENEWAL_DELAY: Duration = Duration::from_secs(1);

/// The identity and SANs that the agent requests a certificate for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct AgentIdentity {
    pub datacenter: String,
    pub node: String,
    dns: Vec<String>,
    ips: Vec<IpAddr>,
}

impl AgentIdentity {
    /// Builds the agent's identity with additional DNS and IP SANs.
    pub fn from_config(config: &RuntimeConfig, dns: &[String], ips: &[IpAddr]) -> AgentIdentity {
        let loopback = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
        AgentIdentity {
            datacenter: config.datacenter.clone(),
            node: config.node_name.clone(),
            dns: std::iter::once("localhost".to_owned()).chain(dns.iter().cloned()).collect(),
            ips: loopback.into_iter().chain(ips.iter().copied()).collect(),
        }
    }

    /// Generates a key and returns the CSR and the private key, both PEM-encoded.
    pub fn csr(&self, trust_domain: &str) -> Result<(String, String)> {
        let (key, key_pem) = Key::generate()?;
        let (host, datacenter) = (trust_domain.to_owned(), self.datacenter.clone());
        let id = SpiffeId { host, datacenter, subject: Subject::Agent(self.node.clone()) };
        let names = Request {
            dns: self.dns.clone(),
            ips: self.ips.clone(),
            uris: vec![id.uri()],
            ..Request::new(Usage::Mesh, 0, 0)
        };
        Ok((Csr::make(&key, &names)?, key_pem))
    }
}

/// The certificate currently in use.
#[derive(Clone, Debug)]
pub(super) struct ActiveCertificate {
    pub trust_domain: String,
    /// ID of the root that signed the certificate, as far as it is known.
    pub active_root: String,
    pub roots: IndexedCaRoots,
    valid_after: i64,
    valid_before: i64,
}

/// Parses the certificates of the CA roots.
pub(super) fn root_certificates(roots: &IndexedCaRoots) -> Vec<Certificate> {
    pem::valid_certificates(roots.roots.iter().map(|root| &root.root_cert))
}

impl ActiveCertificate {
    /// Installs a certificate and its trust roots. Open connections are not affected.
    ///
    /// # Errors
    /// Returns an error if the certificate does not match the key or a configured TLS file cannot
    /// be read.
    pub fn install(tls: &Configurator, bundle: CertificateBundle) -> Result<ActiveCertificate> {
        let CertificateBundle { cert, roots, manual_roots, verify_server_hostname } = bundle;
        let identity = pem::parse_identity(cert.cert_pem.as_bytes(), cert.private_key_pem.as_bytes());
        let identity =
            identity.map_err(|error| Error::new(format!("unusable certificate from the servers: {error}")))?;
        let (connect, manual) = (root_certificates(&roots), pem::valid_certificates(&manual_roots));
        tls.update_auto(|auto| {
            auto.identity = Some(identity);
            auto.connect_roots = connect;
            auto.manual_roots = manual;
            auto.verify_server_hostname = verify_server_hostname.unwrap_or(auto.verify_server_hostname);
        })?;
        tracing::info!(
            target: "agent.auto_config", valid_before = %cert.valid_before, serial = cert.serial_number, "installed a new certificate"
        );
        Ok(ActiveCertificate {
            trust_domain: roots.trust_domain.clone(),
            active_root: roots.active_root_id.clone(),
            valid_after: cert.valid_after.unix(),
            valid_before: cert.valid_before.unix(),
            roots,
        })
    }

    /// Returns the time until renewal, with jitter so that agents do not all renew together.
    pub fn renewal_delay(&self, now: Timestamp) -> Duration {
        let life = (self.valid_before - self.valid_after).max(0);
        let (from, to) = (life * RENEWAL_WINDOW_PERCENT.0 / 100, (life * RENEWAL_WINDOW_PERCENT.1 / 100).max(1));
        let (from, to) = (self.valid_after + from, self.valid_after + to);
        let now = now.unix();
        let from = from.max(now);
        let at = if from < to { rand::rng().random_range(from..to) } else { now };
        Duration::from_secs(u64::try_from(at - now).unwrap_or(0)).max(MIN_RENEWAL_DELAY)
    }

    /// Returns whether the certificate has expired.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.valid_before <= now.unix()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(valid_after: i64, valid_before: i64) -> ActiveCertificate {
        ActiveCertificate {
            trust_domain: String::new(),
            active_root: String::new(),
            roots: IndexedCaRoots::default(),
            valid_after,
            valid_before,
        }
    }

    #[test]
    fn a_certificate_is_renewed_in_the_last_part_of_its_life() {
        let day = 86_400;
        for _ in 0..100 {
            let delay = certificate(0, 100 * day).renewal_delay(Timestamp::from_unix(0)).as_secs() as i64;
            assert!((60 * day..90 * day).contains(&delay), "{delay}");
            let delay = certificate(0, 100 * day).renewal_delay(Timestamp::from_unix(80 * day)).as_secs() as i64;
            assert!((0..=10 * day).contains(&delay), "{delay}");
        }
        for (after, before, now) in [(0, 100, 95), (0, 100, 1000), (0, 0, 0)] {
            assert_eq!(
                certificate(after, before).renewal_delay(Timestamp::from_unix(now)),
                MIN_RENEWAL_DELAY,
                "{after} {before} {now}"
            );
        }
        assert!(
            certificate(0, 100).is_expired(Timestamp::from_unix(100))
                && !certificate(0, 100).is_expired(Timestamp::from_unix(99))
        );
    }

    #[test]
    fn csr_contains_agent_identity_and_loopback_addresses() {
        let config = RuntimeConfig { datacenter: "dc1".into(), node_name: "web-1".into(), ..RuntimeConfig::default() };
        let identity = AgentIdentity::from_config(&config, &["web.example".into()], &[IpAddr::from([10, 0, 0, 7])]);
        let (csr, key) = identity.csr("unknown").expect("a request");
        let csr = Csr::from_pem(&csr).expect("readable");
        assert_eq!(csr.names().uris(), ["spiffe://unknown/agent/client/dc/dc1/id/web-1"]);
        assert_eq!(csr.names().dns(), ["localhost", "web.example"]);
        assert_eq!(csr.names().ips().len(), 3);
        assert_eq!(Key::from_pem(key.as_bytes()).expect("a key").public(), csr.public());
    }
}
