//! API gateway controller. The primary datacenter's leader rebinds routes whenever a related config
//! entry changes (`spec/mesh.md` 2.11).

use super::rate_limit::{Backoff, RateLimiter};
use crate::Server;
use std::time::Duration;
use tribune_mesh::Entries;
use tribune_mesh::api_gateways::bind;
use tribune_mesh::wire::ConfigEntryRequest;
use tribune_state::Command;
use tribune_types::Timestamp;

/// Rate limit for config entry writes: interval and burst.
const WRITE_RATE: (Duration, u32) = (Duration::from_millis(20), 100);

/// Leader task: keeps routes bound to their gateways.
pub(super) async fn run(server: Server) {
    if !server.acl().is_primary() {
        return std::future::pending().await;
    }
    let (mut limiter, mut failures) = (RateLimiter::new(WRITE_RATE.0, WRITE_RATE.1), Backoff::default());
    loop {
        let bind_routes = |all: &dyn Entries| bind(all, Timestamp::now());
        let (changes, watch) = server.store().read(|state, watch| state.with_config_entries(watch, bind_routes).1);
        if changes.is_empty() {
            watch.changed().await;
            continue;
        }
        let mut written = Ok(());
        for (op, entry) in changes {
            limiter.wait(1).await;
            // An entry that was modified concurrently is handled in the next round.
            let command = Command::ConfigEntry(Box::new(ConfigEntryRequest::new(op, entry)));
            written = server.apply(command, "").await.map(drop);
            if written.is_err() {
                break;
            }
        }
        match written {
            Ok(()) => failures = Backoff::default(),
            Err(error) => {
                tracing::warn!(
                    target: "agent.server.api_gateway",
                    error = %error.message,
                    "failed to bind API gateway routes (will retry if still leader)",
                );
                failures.wait().await;
            }
        }
    }
}
