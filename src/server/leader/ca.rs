//! CA leader task: initializes the CA, rotates its root before expiry and prunes old roots
//! (`spec/mesh.md` 4.2).

use super::rollback::{self, Replicated};
use crate::{Server, ca};
use std::time::Duration;
use tokio::time::sleep;

/// Interval between root expiry checks.
const LOOK: Duration = Duration::from_secs(3600);

/// Backoff schedule. The last delay repeats.
const RETRY: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(30)];

/// Counts consecutive failures to select a delay from `RETRY_DELAYS`.
struct Pauses(usize);

impl Pauses {
    async fn wait(&mut self) {
        sleep(RETRY[self.0.min(RETRY.len() - 1)]).await;
        self.0 += 1;
    }
}

/// Leader task: maintains the CA and warns about expiry.
pub(super) async fn run(server: Server) {
    if server.config().connect.is_none() {
        return std::future::pending().await;
    }
    let keep = async {
        match server.acl().is_primary() {
            true => primary(&server).await,
            false => secondary(&server).await,
        }
    };
    tokio::join!(keep, ca::warn(&server));
}

async fn primary(server: &Server) {
    let mut pauses = Pauses(0);
    while let Err(error) = ca::ensure(server).await {
        tracing::error!(target: "agent.server.connect", error = %error.text, "Failed to initialize Connect CA");
        pauses.wait().await;
    }
    loop {
        if let Err(error) = ca::rotate_in_time(server).await {
            tracing::error!(target: "agent.server.connect", error = %error.text, "error replacing the CA root");
        }
        sleep(LOOK).await;
        if let Err(error) = ca::prune(server).await {
            tracing::error!(target: "agent.server.connect", error = %error.text, "error pruning CA roots");
        }
    }
}

async fn secondary(server: &Server) {
    let (mut pauses, mut seen) = (Pauses(0), 0);
    loop {
        match ca::follow_primary(server, &mut seen).await {
            Ok(()) => pauses = Pauses(0),
            Err(error) => {
                // the index may belong to a state that the primary has lost
                seen = 0;
                if rollback::wait_if_paused(server, Replicated::CaRoots).await {
                    continue;
                }
                tracing::error!(target: "agent.server.connect", error = %error.text, "Failed to initialize Connect CA");
                pauses.wait().await;
            }
        }
    }
}
