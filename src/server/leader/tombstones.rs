//! Tombstone garbage collection (`spec/semantics.md` 9). A tombstone keeps the index of its prefix
//! from going backwards, and is reaped after 15 minutes.

use crate::Server;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, interval};
use tribune_state::{Command, WatchSet};
use tribune_telemetry::metrics::Sample;
use tribune_types::Index;

static REAP: Sample = Sample::new("leader.reapTombstones");

/// Pending reaps. All deletes within one granularity interval are reaped together.
struct Schedule {
    ttl: Duration,
    slots: VecDeque<(Instant, Index)>,
    last_index: Index,
}

impl Schedule {
    fn new(ttl: Duration) -> Self {
        Schedule { ttl, slots: VecDeque::new(), last_index: 0 }
    }

    /// Records that keys were deleted up to index `deleted`. Returns the index to reap up to, if
    /// one is due.
    fn tick(&mut self, now: Instant, deleted: Index) -> Option<Index> {
        if deleted > self.last_index {
            self.last_index = deleted;
            self.slots.push_back((now + self.ttl, deleted));
        }
        let mut due = None;
        while let Some(&(_, index)) = self.slots.front().filter(|(at, _)| *at <= now) {
            self.slots.pop_front();
            due = Some(index);
        }
        due
    }
}

/// Leader task: reaps expired tombstones.
pub(super) async fn collect(server: Server) {
    let config = server.config();
    let mut schedule = Schedule::new(config.tombstone_ttl);
    let mut ticks = interval(config.tombstone_granularity);
    loop {
        let now = ticks.tick().await;
        let deleted = server.store().snapshot().tombstone_index(&mut WatchSet::none());
        let Some(index) = schedule.tick(now, deleted) else { continue };
        let start = Instant::now();
        let result = server.apply(Command::TombstoneReap(index), "").await;
        REAP.since(start);
        if let Err(error) = result {
            tracing::error!(
                target: "agent.server",
                index,
                error = %error.message,
                "failed to reap tombstones up to index",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletes_in_one_interval_are_reaped_together() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut schedule = Schedule::new(Duration::from_secs(900));
        assert_eq!(schedule.tick(at(0), 0), None);
        assert_eq!(schedule.tick(at(30), 17), None);
        assert_eq!(schedule.tick(at(60), 25), None);
        assert_eq!(schedule.tick(at(900), 25), None);
        assert_eq!(schedule.tick(at(930), 25), Some(17));
        assert_eq!(schedule.tick(at(960), 25), Some(25));
        assert_eq!(schedule.tick(at(990), 25), None);
    }
}
