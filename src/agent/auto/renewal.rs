//! Background task that watches the CA roots and renews the agent's certificate.

use super::certificate::{ActiveCertificate, root_certificates};
use super::client::{RETRY_BACKOFF, RETRY_JITTER};
use super::{CertificateBundle, Enrolled, EnrollmentMethod, bundle_from_response, request_certificate, request_config};
use crate::Agent;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tribune_messages::ca::{CaSignRequest, IndexedCaRoots};
use tribune_messages::requests::DcRequest;
use tribune_pacing::{Backoff, jitter};
use tribune_rpc::method::{ConnectCaRoots, ConnectCaSign};
use tribune_types::{GoDuration, Index, QueryOptions, Result, Timestamp};

/// Wait time of the blocking query for the CA roots.
const MAX_QUERY_TIME: GoDuration = GoDuration::secs(600);

/// After a root rotation, renewals are spread over this period.
const ROTATION_JITTER: Duration = Duration::from_secs(30);

impl Enrolled {
    /// Keeps the certificate and roots current for as long as the agent runs.
    pub(crate) async fn run_renewal(mut self, agent: Agent) {
        let (sender, mut roots) = watch::channel(self.certificate.roots.clone());
        crate::spawn(watch_roots(agent.clone(), sender));
        loop {
            let delay = self.certificate.renewal_delay(Timestamp::now());
            tokio::select! {
                () = sleep(delay) => self.renew(&agent).await,
                changed = roots.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let latest_roots = roots.borrow_and_update().clone();
                    self.update_roots(&agent, latest_roots).await;
                }
            }
        }
    }

    /// Installs new CA roots, and renews the certificate if the active root has changed.
    async fn update_roots(&mut self, agent: &Agent, roots: IndexedCaRoots) {
        let certificates = root_certificates(&roots);
        if certificates.is_empty() {
            return;
        }
        if let Err(error) = self.tls.update_auto(|auto| auto.connect_roots = certificates) {
            tracing::error!(target: "agent.auto_config", %error, "failed to update the CA roots");
        }
        let rotated = roots.active_root_id != self.certificate.active_root;
        self.certificate.trust_domain.clone_from(&roots.trust_domain);
        self.certificate.roots = roots;
        if rotated {
            sleep(jitter(ROTATION_JITTER, 0.0..1.0)).await;
            self.renew(agent).await;
        }
    }

    /// Renews the certificate, retrying with backoff until it succeeds.
    async fn renew(&mut self, agent: &Agent) {
        let mut backoff = RETRY_BACKOFF.with_jitter(RETRY_JITTER);
        loop {
            // Boxed because RPC futures are deeply nested.
            let renewed = match self.certificate.is_expired(Timestamp::now()) {
                false => Box::pin(self.sign(agent)).await,
                true => Box::pin(self.enroll_again(agent)).await,
            };
            let installed = renewed.and_then(|bundle| {
                self.write(&bundle);
                ActiveCertificate::install(&self.tls, bundle)
            });
            match installed {
                Ok(certificate) => {
                    self.certificate = certificate;
                    return;
                }
                Err(error) => {
                    tracing::error!(target: "agent.auto_config", error = %error, "failed to renew the certificate");
                }
            }
            backoff.wait().await;
        }
    }

    /// Requests a new certificate over the regular RPC connection.
    async fn sign(&self, agent: &Agent) -> Result<CertificateBundle> {
        let (csr, key) = self.identity.csr(&self.certificate.trust_domain)?;
        let request = CaSignRequest { datacenter: String::new(), csr, token: agent.tokens().agent() };
        let mut cert = agent.call::<ConnectCaSign>(request).await?;
        cert.private_key_pem = key;
        let roots = agent.call::<ConnectCaRoots>(DcRequest::default()).await?;
        Ok(CertificateBundle { cert, roots, manual_roots: self.manual_roots(), verify_server_hostname: None })
    }

    /// Returns the servers' manually configured CA certificates from the initial response.
    fn manual_roots(&self) -> Vec<String> {
        self.tls.received_roots().iter().map(|root| tribune_tls::x509::encode_pem("CERTIFICATE", root)).collect()
    }

    /// Repeats the initial request, because servers reject regular RPCs with an expired
    /// certificate.
    async fn enroll_again(&self, agent: &Agent) -> Result<CertificateBundle> {
        match &self.method {
            EnrollmentMethod::Encrypt(client, _) => request_certificate(client, &self.identity, agent.tokens()).await,
            EnrollmentMethod::Config(client, _) => {
                bundle_from_response(&request_config(client, &self.identity, &agent.config()).await?)
            }
        }
    }

    /// Stores the certificate on disk.
    fn write(&mut self, bundle: &CertificateBundle) {
        match &mut self.method {
            EnrollmentMethod::Config(_, stored) => stored.update(&bundle.cert, &bundle.roots),
            EnrollmentMethod::Encrypt(_, stored) => stored.write(&self.identity, bundle),
        }
    }
}

/// Watches the CA roots with a blocking query and publishes changes.
async fn watch_roots(agent: Agent, sender: watch::Sender<IndexedCaRoots>) {
    let (mut last_index, mut backoff): (Index, Backoff) = (0, RETRY_BACKOFF);
    while !sender.is_closed() {
        let max_query_time = if last_index > 0 { MAX_QUERY_TIME } else { GoDuration::ZERO };
        let token = agent.tokens().agent();
        let query = QueryOptions {
            token,
            min_query_index: last_index,
            max_query_time,
            allow_stale: true,
            ..QueryOptions::default()
        };
        match agent.call::<ConnectCaRoots>(DcRequest { query, ..DcRequest::default() }).await {
            Ok(reply) => {
                backoff.reset();
                // Reset the index if it goes backwards, since the state was replaced.
                last_index = if reply.meta.index < last_index { 0 } else { reply.meta.index.max(1) };
                sender.send_if_modified(|current| {
                    let same = current.active_root_id == reply.active_root_id && current.roots == reply.roots;
                    let changed = !same && !reply.roots.is_empty();
                    if changed {
                        *current = reply;
                    }
                    changed
                });
            }
            Err(error) => {
                tracing::debug!(target: "agent.auto_config", error = %error, "failed to fetch the CA roots");
                backoff.wait().await;
            }
        }
    }
}
