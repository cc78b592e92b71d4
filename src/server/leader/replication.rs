//! The replication loop of secondary datacenters (`spec/semantics.md` 23.4). Each round runs a
//! blocking query against the primary and applies the differences.

use super::rollback::{self, Replicated};
use super::{ROUND_BACKOFF, TOKEN_POLL_INTERVAL};
use crate::Server;
use futures::future::BoxFuture;
use tokio::time::sleep;
use tribune_acl::Base;
use tribune_pacing::{RateLimit, TokenBucket};
use tribune_telemetry::metrics::Gauge;
use tribune_types::{Index, Result};

/// Rate limit for replication rounds.
const ROUND_RATE: RateLimit = RateLimit { per_second: 1.0, burst: 5.0 };
/// Rate limit for Raft applies.
const APPLY_RATE: RateLimit = RateLimit { per_second: 100.0, burst: 100.0 };

/// Runs one round, blocking until the primary passes the given index. Returns the replicated index.
type Round = for<'a> fn(&'a Server, Index, &'a mut TokenBucket) -> BoxFuture<'a, Result<Index>>;

/// Replicates one kind of data from the primary datacenter.
pub(super) struct Replicator {
    /// The kind of data.
    pub kind: Replicated,
    /// Gauge that is 1 if the last round succeeded, and 0 otherwise.
    pub status: &'static Gauge,
    /// Gauge for the replicated index.
    pub index: &'static Gauge,
    /// The function that runs one round.
    pub round: Round,
    /// Returns whether the data is in use. If not, failures are logged at debug level.
    pub is_used: fn(&Server) -> bool,
}

impl Replicator {
    /// Leader task in secondary datacenters: runs replication rounds, with backoff after failures.
    pub(super) async fn run(self, server: Server) {
        if server.acl().is_primary() {
            return std::future::pending().await;
        }
        let (mut rounds, mut apply_limiter) = (TokenBucket::new(ROUND_RATE), TokenBucket::new(APPLY_RATE));
        let (mut last_index, mut backoff) = (0, ROUND_BACKOFF);
        loop {
            if lacks_replication_token(&server) {
                last_index = 0;
                sleep(TOKEN_POLL_INTERVAL).await;
                continue;
            }
            rounds.acquire().await;
            match (self.round)(&server, last_index, &mut apply_limiter).await {
                Ok(index) => {
                    last_index = index;
                    backoff.reset();
                    self.status.set(1.0);
                    self.index.set(index as f64);
                }
                Err(error) => {
                    last_index = 0;
                    self.status.set(0.0);
                    if rollback::wait_if_paused(&server, self.kind).await {
                        continue;
                    }
                    let (what, error) = (self.kind.name(), &error.message);
                    let message = "replication error (will retry if still leader)";
                    match (self.is_used)(&server) {
                        true => tracing::warn!(target: "agent.server.replication", what, error, "{message}"),
                        false => tracing::debug!(target: "agent.server.replication", what, error, "{message}"),
                    }
                    backoff.wait().await;
                }
            }
        }
    }
}

/// Returns true if there is no replication token and the default policy is deny. The primary would
/// then return empty lists without marking them as filtered, and replication would delete
/// everything.
pub(super) fn lacks_replication_token(server: &Server) -> bool {
    let acl = server.acl();
    acl.enabled && acl.default_policy == Base::Deny && acl.tokens.replication().is_empty()
}
