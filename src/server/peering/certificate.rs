//! The certificate by which other clusters know the servers of this one: the built-in authority signs it, and the token names that
//! authority. Every server has the key of the authority and signs its own.

use crate::{Server, ca};
use std::time::Duration;
use tokio::time::timeout;
use tribune_tls::x509::Parsed;
use tribune_tls::{Identity, pem};
use tribune_types::{Error, Timestamp};

/// Pause after a failure, such as an authority that is not there yet.
const RETRY: Duration = Duration::from_secs(1);

/// The part of its life after which a certificate is replaced.
const RENEWAL: u32 = 3;

/// Keeps the certificate in the TLS configuration; runs as long as the server.
pub async fn keep(server: Server) {
    loop {
        let (made, watch) = server.store().read(|state, watch| {
            state.ca_roots(watch);
            server.own_name(state)
        });
        let installed = made.and_then(|name| {
            let (chain, key) = ca::server_certificate(&server, &name)?;
            let identity = pem::identity_of(chain.as_bytes(), key.as_bytes()).map_err(Error::new)?;
            let life = life(&identity);
            let tls = &server.config().tls;
            tls.serve_peers(&name, identity).map_err(Error::new)?;
            Ok(life)
        });
        match installed {
            // another root counts at once
            Ok(life) => drop(timeout(life / RENEWAL, watch.changed()).await),
            Err(error) => {
                tracing::debug!(target: "agent.server.peering", error = %error.text, "no certificate for other clusters yet");
                let _ = timeout(RETRY, watch.changed()).await;
            }
        }
    }
}

/// How long a certificate is still good.
fn life(identity: &Identity) -> Duration {
    let end = identity.cert.first().and_then(|cert| Parsed::of(cert).ok()).map_or(0, |cert| cert.not_after);
    Duration::from_secs(u64::try_from(end - Timestamp::now().unix()).unwrap_or(0)).max(RETRY)
}
