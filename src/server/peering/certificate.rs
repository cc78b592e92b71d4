//! The server certificate presented to peers. The built-in CA signs it, and the peering token
//! carries that CA's roots. Every server has the CA key and signs its own certificate.

use crate::{Server, ca};
use std::time::Duration;
use tokio::time::timeout;
use tribune_tls::x509::ParsedCert;
use tribune_tls::{Identity, pem};
use tribune_types::Timestamp;

/// Delay before retrying after a failure, such as an uninitialized CA.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A certificate is renewed after its remaining lifetime divided by this.
const RENEWAL_DIVISOR: u32 = 3;

/// Issues and renews the certificate in the TLS configuration until the server stops.
pub async fn keep(server: Server) {
    loop {
        let (server_name, watch) = server.store().read(|state, watch| {
            state.ca_roots(watch);
            server.peering_server_name(state)
        });
        let installed = server_name.and_then(|name| {
            let (chain, key) = ca::server_certificate(&server, &name)?;
            let identity = pem::parse_identity(chain.as_bytes(), key.as_bytes())?;
            let ttl = remaining_lifetime(&identity);
            let tls = &server.config().tls;
            tls.serve_peers(&name, identity)?;
            Ok(ttl)
        });
        match installed {
            // A root change triggers immediate renewal.
            Ok(ttl) => drop(timeout(ttl / RENEWAL_DIVISOR, watch.changed()).await),
            Err(error) => {
                tracing::debug!(target: "agent.server.peering", error = %error.message, "failed to issue the peering server certificate");
                let _ = timeout(RETRY_DELAY, watch.changed()).await;
            }
        }
    }
}

/// Returns the remaining lifetime of a certificate.
fn remaining_lifetime(identity: &Identity) -> Duration {
    let end = identity.cert.first().and_then(|cert| ParsedCert::from_der(cert).ok()).map_or(0, |cert| cert.not_after);
    Duration::from_secs(u64::try_from(end - Timestamp::now().unix()).unwrap_or(0)).max(RETRY_DELAY)
}
