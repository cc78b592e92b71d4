//! Keeps the Connect CA roots in the server's TLS configuration, so that it accepts the
//! certificates it issued to agents.

use crate::Server;
use std::time::Duration;
use tribune_tls::{Certificate, pem};

/// Delay before retrying after a failure, such as a file that is being replaced.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Watches the CA roots and applies them to the server's TLS configuration.
pub(crate) async fn follow(server: Server) {
    let mut installed: Vec<Certificate> = Vec::new();
    loop {
        let ((_, roots), watch) = server.store().read(|state, watch| state.ca_roots(watch));
        let current = pem::valid_certificates(roots.iter().map(|root| &root.root_cert));
        if current != installed {
            let updated = server.config().tls.update_auto(|auto| auto.connect_roots.clone_from(&current));
            match updated {
                Ok(()) => installed = current,
                Err(error) => {
                    tracing::error!(target: "agent.server.connect", ?error, "failed to update CA roots");
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
            }
        }
        watch.changed().await;
    }
}
