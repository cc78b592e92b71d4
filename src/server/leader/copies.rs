//! Copies of what the primary datacenter has (`spec/semantics.md` 23.4): a round asks it, and waits there until something has
//! changed.

use super::pace::{Backoff, NO_TOKEN, Pace};
use super::rollback::{self, Replicated};
use crate::Server;
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::time::sleep;
use tribune_acl::Base;
use tribune_telemetry::metrics::Gauge;
use tribune_types::{Index, Result};

/// Rounds a second, and how many may follow each other at once.
const ROUND: (Duration, u32) = (Duration::from_secs(1), 5);
/// Rows a second that are stored or removed, and how many at once.
const APPLY: (Duration, u32) = (Duration::from_millis(10), 100);

/// One comparison with the primary, which has changed since that index; the index that the copies are good for.
type Round = for<'a> fn(&'a Server, Index, &'a mut Pace) -> BoxFuture<'a, Result<Index>>;

/// What is copied.
pub(super) struct Copies {
    /// The kind of data.
    pub kind: Replicated,
    /// Whether it goes well.
    pub status: &'static Gauge,
    /// How far it is.
    pub index: &'static Gauge,
    /// How it is done.
    pub round: Round,
    /// Somebody needs them: then people hear of failures.
    pub matters: fn(&Server) -> bool,
}

impl Copies {
    /// Keeps the copies; runs in all datacenters but the primary.
    pub(super) async fn keep(self, server: Server) {
        if server.acl().is_primary() {
            return std::future::pending().await;
        }
        let (mut rounds, mut apply) = (Pace::new(ROUND.0, ROUND.1), Pace::new(APPLY.0, APPLY.1));
        let (mut last, mut failures) = (0, Backoff::default());
        loop {
            if sees_nothing(&server) {
                last = 0;
                sleep(NO_TOKEN).await;
                continue;
            }
            rounds.wait(1).await;
            match (self.round)(&server, last, &mut apply).await {
                Ok(index) => {
                    (last, failures) = (index, Backoff::default());
                    self.status.set(1.0);
                    self.index.set(index as f64);
                }
                Err(error) => {
                    last = 0;
                    self.status.set(0.0);
                    if rollback::wait_if_paused(&server, self.kind).await {
                        continue;
                    }
                    let (what, error) = (self.kind.name(), &error.text);
                    let text = "replication error (will retry if still leader)";
                    match (self.matters)(&server) {
                        true => tracing::warn!(target: "agent.server.replication", what, error, "{text}"),
                        false => tracing::debug!(target: "agent.server.replication", what, error, "{text}"),
                    }
                    failures.wait().await;
                }
            }
        }
    }
}

/// Without a replication token the primary shows nothing where access control refuses by default, and does not say that it hides
/// something: all copies would go.
pub(super) fn sees_nothing(server: &Server) -> bool {
    let acl = server.acl();
    acl.enabled && acl.default_policy == Base::Deny && acl.tokens.replication().is_empty()
}
