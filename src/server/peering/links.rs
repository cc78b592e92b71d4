//! Status of the peering streams, which only the leader tracks.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::watch;
use tribune_peering::requests::{PeeringInfo, StreamStatus};
use tribune_peering::{Peering, PeeringState};
use tribune_types::Timestamp;

/// Stream status by peering ID.
#[derive(Default)]
pub struct Links(Mutex<HashMap<String, Arc<Link>>>);

/// The connection status of one peering. It outlives individual streams.
#[derive(Default)]
pub struct Link {
    activity: Mutex<Activity>,
    streams: watch::Sender<Streams>,
}

#[derive(Clone, Copy, Default)]
struct Streams {
    /// Number of the newest stream, which supersedes earlier ones.
    newest: u64,
    /// Number of the open stream.
    open: Option<u64>,
}

#[derive(Clone, Default)]
struct Activity {
    /// Whether a stream was ever opened or attempted.
    tried: bool,
    exported: Vec<String>,
    heartbeat: Option<Timestamp>,
    received: Option<Timestamp>,
    sent: Option<Timestamp>,
}

impl Links {
    /// Returns the link of a peering, creating it if necessary.
    pub fn for_peering(&self, id: &str) -> Arc<Link> {
        self.0.lock().entry(id.to_owned()).or_default().clone()
    }

    /// Removes the links of peerings that are not in `peerings`.
    pub fn retain(&self, peerings: &[Arc<Peering>]) {
        self.0.lock().retain(|id, _| peerings.iter().any(|row| row.id == *id));
    }

    /// Removes all links after a loss of leadership.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// Returns a peering with its live state and stream status.
    pub fn describe(&self, row: &Arc<Peering>, imported_services: Vec<String>) -> PeeringInfo {
        let link = self.0.lock().get(&row.id).cloned();
        let is_open = link.as_ref().is_some_and(|link| link.streams.borrow().open.is_some());
        let activity = link.map(|link| link.activity.lock().clone()).unwrap_or_default();
        let state = match (row.is_active(), is_open, activity.tried) {
            (true, true, _) => PeeringState::Active,
            (true, false, true) => PeeringState::Failing,
            _ => row.state(),
        };
        let mut peering = row.clone();
        if state != row.state() {
            Arc::make_mut(&mut peering).set_state(state);
        }
        PeeringInfo {
            peering,
            stream: StreamStatus {
                imported_services,
                exported_services: activity.exported,
                last_heartbeat: activity.heartbeat,
                last_receive: activity.received,
                last_send: activity.sent,
            },
        }
    }
}

impl Link {
    /// Registers a new stream, which supersedes the previous one.
    pub fn begin(&self) -> StreamGuard<'_> {
        let mut number = 0;
        self.streams.send_modify(|streams| {
            streams.newest += 1;
            number = streams.newest;
            streams.open = Some(number);
        });
        self.activity.lock().tried = true;
        StreamGuard { link: self, number }
    }

    /// Returns when no stream is open.
    pub async fn closed(&self) {
        let _ = self.streams.subscribe().wait_for(|streams| streams.open.is_none()).await;
    }

    /// Records a failed connection attempt.
    pub fn record_failure(&self) {
        self.activity.lock().tried = true;
    }

    /// Records that a message was received.
    pub fn record_received(&self, heartbeat: bool) {
        let (mut activity, now) = (self.activity.lock(), Some(Timestamp::now()));
        activity.received = now;
        if heartbeat {
            activity.heartbeat = now;
        }
    }

    /// Records that a message was sent.
    pub fn record_sent(&self) {
        self.activity.lock().sent = Some(Timestamp::now());
    }

    /// Records the services exported to the peer.
    pub fn record_exports(&self, services: &[String]) {
        self.activity.lock().exported = services.to_vec();
    }
}

/// Marks a stream as open until dropped.
pub struct StreamGuard<'a> {
    link: &'a Link,
    number: u64,
}

impl StreamGuard<'_> {
    /// Waits until a newer stream supersedes this one.
    pub async fn superseded(&self) {
        let _ = self.link.streams.subscribe().wait_for(|streams| streams.newest > self.number).await;
    }
}

impl Drop for StreamGuard<'_> {
    fn drop(&mut self) {
        self.link.streams.send_if_modified(|streams| {
            let is_open_stream = streams.open == Some(self.number);
            if is_open_stream {
                streams.open = None;
            }
            is_open_stream
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peering_state_follows_the_newest_stream() {
        let mut row = Peering { id: "p".into(), ..Peering::default() };
        row.set_state(PeeringState::Establishing);
        let (row, links) = (Arc::new(row), Links::default());
        let state = || links.describe(&row, Vec::new()).peering.state();
        assert_eq!(state(), PeeringState::Establishing);
        let link = links.for_peering("p");
        let first = link.begin();
        let second = link.begin();
        drop(first);
        assert_eq!(state(), PeeringState::Active);
        drop(second);
        assert_eq!(state(), PeeringState::Failing);
        let mut ended = Peering::clone(&row);
        ended.set_state(PeeringState::Terminated);
        assert_eq!(links.describe(&Arc::new(ended), Vec::new()).peering.state(), PeeringState::Terminated);
        links.retain(&[]);
        assert_eq!(state(), PeeringState::Establishing);
    }
}
