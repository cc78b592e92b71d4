//! Leaf certificates for services (`spec/mesh.md` 7). Requests with the same service and token
//! share one cached certificate, which is renewed at about half of its lifetime and after a root
//! rotation.

use crate::cache::{Cached, Fetch};
use crate::{Agent, Inner};
use parking_lot::Mutex;
use rand::RngExt;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tribune_acl::{Access, Resource};
use tribune_codec::go_quote;
use tribune_mesh::entries::parts::is_domain_name;
use tribune_messages::ca::{CaSignRequest, IndexedCaRoots};
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::{ConnectCaRoots, ConnectCaSign};
use tribune_server::{Body, ReadResponse};
use tribune_tls::pem;
use tribune_tls::x509::{Csr, Key, ParsedCert, Request, Usage};
use tribune_types::ca::IssuedCert;
use tribune_types::spiffe::{SpiffeId, Subject};
use tribune_types::{Error, ErrorKind, Index, QueryMeta, QueryOptions, Result, Timestamp};

/// The renewal window, in percent of the remaining lifetime.
const RENEWAL_WINDOW_PERCENT: (i64, i64) = (50, 60);

/// Minimum time between two renewals.
const MIN_RENEWAL_DELAY_SECS: i64 = 5;

/// How often to check the wall clock, which unlike timers advances while the machine is suspended.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// How long to retry a CSR while the CA is rate limiting.
const SIGN_RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Delay before retrying a failed read of the CA roots.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// After a root rotation, renewals are spread over this much time per cluster member.
const JITTER_PER_MEMBER: Duration = Duration::from_millis(50);

/// Upper bound of the jitter after a root rotation.
const MAX_ROTATION_JITTER: Duration = Duration::from_secs(30);

/// The cache key of a leaf certificate. Its token authorizes the CSR.
#[derive(Clone, PartialEq, Eq, Hash)]
struct LeafRequest {
    service: String,
    /// DNS SANs for clients outside the mesh.
    hosts: Vec<String>,
    token: String,
}

/// Renewal state of the most recently issued certificate.
#[derive(Clone)]
struct RenewalState {
    /// ID of the CA key that signed it.
    signer: String,
    /// When to renew it, in Unix seconds.
    due: i64,
}

impl RenewalState {
    fn for_cert(cert: &IssuedCert, now: i64) -> Result<RenewalState> {
        let unusable = || Error::new("unusable certificate from the servers");
        let chain = pem::certificates(cert.cert_pem.as_bytes()).map_err(|_| unusable())?;
        let leaf = ParsedCert::from_der(chain.first().ok_or_else(unusable)?)?;
        let left = (leaf.not_after - now).max(0);
        let percent = rand::rng().random_range(RENEWAL_WINDOW_PERCENT.0..RENEWAL_WINDOW_PERCENT.1);
        Ok(RenewalState {
            signer: leaf.issuer_key_id_hex(),
            due: now + (left * percent / 100).max(MIN_RENEWAL_DELAY_SECS),
        })
    }
}

/// Issues successive certificates for one [`LeafRequest`].
struct LeafIssuer {
    agent: Weak<Inner>,
    leaf_request: LeafRequest,
    renewal: Mutex<Option<RenewalState>>,
}

impl LeafIssuer {
    /// Issues the next certificate when renewal is due, or immediately if there is none or the last
    /// attempt failed.
    async fn next(&self, last_index: Index) -> Result<ReadResponse<Body>> {
        let agent = crate::cache::upgrade(&self.agent)?;
        let renewal = self.renewal.lock().clone().filter(|_| last_index > 0);
        if let Some(renewal) = renewal {
            tokio::select! {
                () = sleep_until_unix(renewal.due) => {}
                () = agent.wait_for_rotation(&renewal.signer) => sleep(agent.rotation_jitter()).await,
            }
        }
        let cert = agent.sign_leaf(&self.leaf_request).await?;
        *self.renewal.lock() = Some(RenewalState::for_cert(&cert, Timestamp::now().unix())?);
        let meta = QueryMeta { index: cert.modify_index, known_leader: true, ..QueryMeta::default() };
        Ok(ReadResponse { meta, body: Body::typed(cert), not_found: false })
    }
}

/// Sleeps until a wall-clock time in Unix seconds.
async fn sleep_until_unix(due: i64) {
    loop {
        let left = due - Timestamp::now().unix();
        let Some(left) = u64::try_from(left).ok().filter(|left| *left > 0) else { return };
        sleep(Duration::from_secs(left).min(POLL_INTERVAL)).await;
    }
}

/// Returns whether the active root has a different signing key than `signer`.
fn has_rotated(roots: &IndexedCaRoots, signer: &str) -> bool {
    roots.roots.iter().find(|root| root.active).is_some_and(|root| root.signing_key_id != signer)
}

impl Agent {
    /// Returns the leaf certificate and private key of a service in this datacenter. Honors the
    /// index and wait time in `options`. With `hosts`, it is an ingress gateway certificate that
    /// covers those names and the ingress DNS wildcards.
    ///
    /// # Errors
    /// Returns an error if the token lacks `service:write`, a host is invalid, or no valid
    /// certificate is available.
    pub async fn leaf(
        &self,
        service: &str,
        hosts: Option<&[String]>,
        mut options: QueryOptions,
    ) -> Result<Cached<IssuedCert>> {
        let is_host = |host: &&String| host.is_ascii() && is_domain_name(host);
        if let Some(invalid) = hosts.into_iter().flatten().find(|host| !is_host(host)) {
            return Err(Error::bad_request(format!("Host {} must be a valid DNS hostname", go_quote(invalid))));
        }
        let hosts = hosts.map_or_else(Vec::new, |hosts| [hosts, &self.ingress_names()].concat());
        let leaf_request = LeafRequest { service: service.to_owned(), hosts, token: options.token.clone() };
        loop {
            self.resolve(&leaf_request.token).await?.check(Resource::Service, Access::Write, service)?;
            let cached = self.cached_with(leaf_request.clone(), &options, |leaf_request| {
                let leaf = LeafIssuer {
                    agent: Arc::downgrade(&self.inner),
                    leaf_request: leaf_request.clone(),
                    renewal: Mutex::default(),
                };
                let leaf = Arc::new(leaf);
                let fetch: Fetch = Box::new(move |last_index| {
                    let leaf = leaf.clone();
                    Box::pin(async move { leaf.next(last_index).await })
                });
                fetch
            });
            let denied = self.wait_until_denied(&leaf_request.token, |authorizer| {
                !authorizer.allows(Resource::Service, Access::Write, service)
            });
            tokio::select! {
                result = cached => return result.and_then(reject_expired),
                () = denied => options.min_query_index = 0,
            }
        }
    }

    /// Returns the wildcard DNS names of services behind ingress gateways.
    fn ingress_names(&self) -> [String; 2] {
        let config = self.config();
        let domain = config.domain.trim_end_matches('.');
        [format!("*.ingress.{domain}"), format!("*.ingress.{}.{domain}", config.datacenter)]
    }

    /// Generates a key and has the servers sign a certificate for it.
    async fn sign_leaf(&self, leaf_request: &LeafRequest) -> Result<IssuedCert> {
        let (roots, _) = self.cached::<ConnectCaRoots>(DcRequest::default()).await?;
        let host = roots.shared().body.trust_domain.clone();
        if host.is_empty() {
            return Err(Error::with_kind(ErrorKind::Unavailable, "cluster has no CA bootstrapped yet"));
        }
        let subject = Subject::Service(leaf_request.service.clone());
        let id = SpiffeId { host, datacenter: self.config().datacenter.clone(), subject };
        let (key, private_key_pem) = Key::generate()?;
        let names =
            Request { uris: vec![id.uri()], dns: leaf_request.hosts.clone(), ..Request::new(Usage::Mesh, 0, 0) };
        let csr = Csr::make(&key, &names)?;
        let request = CaSignRequest { csr, token: leaf_request.token.clone(), ..CaSignRequest::default() };
        let start = Instant::now();
        loop {
            match self.call::<ConnectCaSign>(request.clone()).await {
                Err(error) if error.is(ErrorKind::Overloaded) && start.elapsed() < SIGN_RETRY_TIMEOUT => {
                    let delay = rand::rng().random_range(500..2000);
                    sleep(Duration::from_millis(delay)).await;
                }
                signed => return signed.map(|cert| IssuedCert { private_key_pem, ..cert }),
            }
        }
    }

    /// Waits until the CA no longer signs with the key `signer`.
    async fn wait_for_rotation(&self, signer: &str) {
        let mut last_index = 0;
        loop {
            let query = QueryOptions { min_query_index: last_index, ..QueryOptions::default() };
            match self.cached::<ConnectCaRoots>(DcRequest { query, ..DcRequest::default() }).await {
                Ok((roots, _)) => {
                    let roots = roots.shared();
                    if has_rotated(&roots.body, signer) {
                        return;
                    }
                    last_index = roots.meta.index.max(1);
                }
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Returns a random delay that grows with the cluster, to avoid a thundering herd.
    fn rotation_jitter(&self) -> Duration {
        let members = u32::try_from(self.lan().members().len()).unwrap_or(u32::MAX);
        let spread = JITTER_PER_MEMBER.saturating_mul(members.max(1)).min(MAX_ROTATION_JITTER);
        rand::rng().random_range(Duration::ZERO..spread)
    }
}

/// Turns an expired cached certificate into an error.
fn reject_expired(cached: Cached<IssuedCert>) -> Result<Cached<IssuedCert>> {
    let cert = cached.0.shared().body;
    if cert.valid_before > Timestamp::now() {
        return Ok(cached);
    }
    let text = format!("the certificate of {} has expired and the servers have not issued a new one", cert.service);
    Err(Error::with_kind(ErrorKind::Unavailable, text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_types::ca::CaRoot;

    #[test]
    fn certificate_is_renewed_at_half_of_its_lifetime() {
        let (key, _) = Key::generate().expect("a key");
        for (left, due) in [(100_000, 50_000..60_000), (4, 5..6), (-10, 5..6)] {
            let request = Request::new(Usage::Mesh, 0, 1_000_000 + left);
            let cert = request.self_signed(&key).expect("a certificate");
            let cert_pem = tribune_tls::x509::encode_pem("CERTIFICATE", &cert);
            let renewal =
                RenewalState::for_cert(&IssuedCert { cert_pem, ..IssuedCert::default() }, 1_000_000).expect("readable");
            assert!(due.contains(&(renewal.due - 1_000_000)), "{left}: {}", renewal.due);
        }
        assert!(RenewalState::for_cert(&IssuedCert::default(), 0).is_err());
    }

    #[test]
    fn only_a_new_active_root_triggers_renewal() {
        let root = |key: &str, active| Arc::new(CaRoot { signing_key_id: key.into(), active, ..CaRoot::default() });
        let indexed_roots = |roots| IndexedCaRoots { roots, ..IndexedCaRoots::default() };
        assert!(!has_rotated(&indexed_roots(vec![root("old", true)]), "old"));
        assert!(has_rotated(&indexed_roots(vec![root("old", false), root("new", true)]), "old"));
        assert!(!has_rotated(&indexed_roots(Vec::new()), "old"), "an empty root list is not a rotation");
    }
}
