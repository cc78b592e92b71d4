//! CA leader task: initializes the CA, rotates its root before expiry and prunes old roots
//! (`spec/mesh.md` 4.2).

use super::rollback::{self, Replicated};
use crate::{Server, ca};
use std::time::Duration;
use tokio::time::sleep;
use tribune_pacing::Backoff;

/// Interval between root expiry checks.
const POLL_INTERVAL: Duration = Duration::from_secs(3600);

/// Backoff after a failure to initialize the CA.
const RETRY_BACKOFF: Backoff =
    Backoff::steps(&[Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(30)]);

/// Leader task: maintains the CA and warns about expiry.
pub(super) async fn run(server: Server) {
    if server.config().connect.is_none() {
        return std::future::pending().await;
    }
    let maintain = async {
        match server.acl().is_primary() {
            true => primary(&server).await,
            false => secondary(&server).await,
        }
    };
    tokio::join!(maintain, ca::warn(&server));
}

async fn primary(server: &Server) {
    let mut backoff = RETRY_BACKOFF;
    while let Err(error) = ca::ensure(server).await {
        tracing::error!(target: "agent.server.connect", error = %error.message, "Failed to initialize Connect CA");
        backoff.wait().await;
    }
    loop {
        if let Err(error) = ca::rotate_if_due(server).await {
            tracing::error!(target: "agent.server.connect", error = %error.message, "error replacing the CA root");
        }
        sleep(POLL_INTERVAL).await;
        if let Err(error) = ca::prune(server).await {
            tracing::error!(target: "agent.server.connect", error = %error.message, "error pruning CA roots");
        }
    }
}

async fn secondary(server: &Server) {
    let (mut backoff, mut last_index) = (RETRY_BACKOFF, 0);
    loop {
        match ca::follow_primary(server, &mut last_index).await {
            Ok(()) => backoff.reset(),
            Err(error) => {
                // The index may belong to a state that the primary has lost.
                last_index = 0;
                if rollback::wait_if_paused(server, Replicated::CaRoots).await {
                    continue;
                }
                tracing::error!(target: "agent.server.connect", error = %error.message, "Failed to initialize Connect CA");
                backoff.wait().await;
            }
        }
    }
}
