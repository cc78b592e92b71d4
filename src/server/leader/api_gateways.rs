//! API gateway controller. The primary datacenter's leader rebinds routes whenever a related config
//! entry changes (`spec/mesh.md` 2.11).

use super::ROUND_BACKOFF;
use crate::Server;
use tribune_mesh::Entries;
use tribune_mesh::api_gateways::bind;
use tribune_mesh::wire::ConfigEntryRequest;
use tribune_pacing::{RateLimit, TokenBucket};
use tribune_state::Command;
use tribune_types::Timestamp;

/// Rate limit for config entry writes.
const WRITE_RATE: RateLimit = RateLimit { per_second: 50.0, burst: 100.0 };

/// Leader task: keeps routes bound to their gateways.
pub(super) async fn run(server: Server) {
    if !server.acl().is_primary() {
        return std::future::pending().await;
    }
    let (mut limiter, mut backoff) = (TokenBucket::new(WRITE_RATE), ROUND_BACKOFF);
    loop {
        let bind_routes = |all: &dyn Entries| bind(all, Timestamp::now());
        let (changes, watch) = server.store().read(|state, watch| state.with_config_entries(watch, bind_routes).1);
        if changes.is_empty() {
            watch.changed().await;
            continue;
        }
        let mut written = Ok(());
        for (op, entry) in changes {
            limiter.acquire().await;
            // An entry that was modified concurrently is handled in the next round.
            let command = Command::ConfigEntry(Box::new(ConfigEntryRequest::new(op, entry)));
            written = server.apply(command, "").await.map(drop);
            if written.is_err() {
                break;
            }
        }
        match written {
            Ok(()) => backoff.reset(),
            Err(error) => {
                tracing::warn!(
                    target: "agent.server.api_gateway",
                    error = %error.message,
                    "failed to bind API gateway routes (will retry if still leader)",
                );
                backoff.wait().await;
            }
        }
    }
}
