//! Session TTL timers (`spec/semantics.md` 7.4). They exist only in the leader's memory, so a
//! renewal needs no Raft write.

use crate::Server;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tribune_pacing::Backoff;
use tribune_state::{Command, Snapshot, WatchSet};
use tribune_telemetry::metrics::{Gauge, Sample};
use tribune_types::session::SessionOp;
use tribune_types::{GoDuration, Session, SessionRequest};

static INVALIDATE: Sample = Sample::new("session_ttl.invalidate");
static ACTIVE: Gauge = Gauge::new("session_ttl.active");

/// A session expires after this multiple of its TTL, to allow for slow client clocks and networks.
const TTL_FACTOR: u32 = 2;
/// Maximum number of attempts to destroy an expired session.
const ATTEMPTS: u32 = 6;
/// Backoff after a failed attempt.
const RETRY_BACKOFF: Backoff = Backoff::exponential(Duration::from_secs(10), Duration::MAX);
/// Sleep while there is no timer at all.
const IDLE: Duration = Duration::from_secs(3600);

/// Returns how long a session lives without renewal, or `None` if it has no TTL.
fn lifetime(session: &Session) -> Option<Duration> {
    let ttl = session.ttl.parse::<GoDuration>().ok()?.to_std();
    (!ttl.is_zero()).then(|| ttl * TTL_FACTOR)
}

/// Session deadlines. A renewal updates only the map, so a session's single heap entry may be
/// earlier than its deadline.
#[derive(Default)]
struct Timers {
    deadlines: HashMap<String, Instant>,
    heap: BinaryHeap<Reverse<(Instant, String)>>,
}

impl Timers {
    /// Sets a deadline and returns true if it is now the earliest.
    fn set(&mut self, id: &str, deadline: Instant) -> bool {
        if let Some(existing) = self.deadlines.get_mut(id) {
            *existing = deadline;
            return false;
        }
        self.deadlines.insert(id.to_owned(), deadline);
        self.heap.push(Reverse((deadline, id.to_owned())));
        self.heap.peek().is_some_and(|Reverse((_, first))| first == id)
    }

    fn clear(&mut self, id: &str) {
        self.deadlines.remove(id);
    }

    /// Removes and returns the expired sessions, along with the time of the next check.
    fn due(&mut self, now: Instant) -> (Vec<String>, Option<Instant>) {
        let mut due = Vec::new();
        while let Some(Reverse((at, _))) = self.heap.peek() {
            if *at > now {
                return (due, Some(*at));
            }
            let Reverse((_, id)) = self.heap.pop().expect("just seen");
            match self.deadlines.get(&id) {
                Some(deadline) if *deadline > now => self.heap.push(Reverse((*deadline, id))),
                Some(_) => {
                    self.deadlines.remove(&id);
                    due.push(id);
                }
                None => {}
            }
        }
        (due, None)
    }
}

/// The session timers, which run only on the leader.
#[derive(Default)]
pub(crate) struct SessionTimers {
    timers: Mutex<Option<Timers>>,
    earlier_deadline: Notify,
}

impl SessionTimers {
    /// Starts a full timer for every session that has a TTL.
    pub(super) fn start(&self, state: &Snapshot) {
        *self.timers.lock() = Some(Timers::default());
        for session in state.sessions(&mut WatchSet::none()).1 {
            self.reset(&session);
        }
    }

    /// Drops all timers.
    pub(super) fn stop(&self) {
        *self.timers.lock() = None;
        ACTIVE.set(0.0);
    }

    /// Restarts a session's timer.
    pub(crate) fn reset(&self, session: &Session) {
        let Some(lifetime) = lifetime(session) else { return };
        if let Some(timers) = &mut *self.timers.lock()
            && timers.set(&session.id, Instant::now() + lifetime)
        {
            self.earlier_deadline.notify_one();
        }
    }

    /// Removes a session's timer.
    pub(crate) fn clear(&self, id: &str) {
        if let Some(timers) = &mut *self.timers.lock() {
            timers.clear(id);
        }
    }

    fn due(&self) -> (Vec<String>, Option<Instant>) {
        let mut timers = self.timers.lock();
        let Some(timers) = &mut *timers else { return (Vec::new(), None) };
        let due = timers.due(Instant::now());
        ACTIVE.set(timers.deadlines.len() as f64);
        due
    }
}

/// Leader task: destroys sessions when they expire.
pub(super) async fn expire(server: Server) {
    let timers = &server.inner.session_timers;
    let mut destroy_tasks = JoinSet::new();
    loop {
        let (due, next) = timers.due();
        for id in due {
            destroy_tasks.spawn(destroy_session(server.clone(), id));
        }
        while destroy_tasks.try_join_next().is_some() {}
        tokio::select! {
            () = sleep_until(next.unwrap_or_else(|| Instant::now() + IDLE)) => {}
            () = timers.earlier_deadline.notified() => {}
        }
    }
}

/// Destroys an expired session, retrying with exponential backoff.
async fn destroy_session(server: Server, id: String) {
    for attempt in 0..ATTEMPTS {
        if server.store().snapshot().session(&mut WatchSet::none(), &id).1.is_none() {
            return;
        }
        let start = Instant::now();
        let session = Session { id: id.clone(), ..Session::default() };
        let datacenter = server.config().datacenter.clone();
        let request = SessionRequest { datacenter, op: SessionOp::Destroy, session, ..SessionRequest::default() };
        let result = server.apply(Command::Session(request), "").await;
        INVALIDATE.since(start);
        match result {
            Ok(_) => {
                tracing::debug!(target: "agent.server", session = %id, "Session TTL expired");
                return;
            }
            Err(error) => {
                tracing::error!(target: "agent.server", error = %error.message, session = %id, "Invalidation failed");
                sleep(RETRY_BACKOFF.delay(attempt)).await;
            }
        }
    }
    tracing::error!(target: "agent.server", session = %id, "maximum revoke attempts reached for session");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(start: Instant, seconds: u64) -> Instant {
        start + Duration::from_secs(seconds)
    }

    #[test]
    fn a_renewed_session_is_due_at_its_new_deadline_only() {
        let start = Instant::now();
        let mut timers = Timers::default();
        assert!(timers.set("a", after(start, 20)));
        assert!(!timers.set("b", after(start, 40)));
        assert!(!timers.set("a", after(start, 30)), "renewed");
        assert_eq!(timers.due(after(start, 20)), (vec![], Some(after(start, 30))));
        assert_eq!(timers.due(after(start, 30)), (vec!["a".to_owned()], Some(after(start, 40))));
        timers.clear("b");
        assert_eq!(timers.due(after(start, 50)), (vec![], None));
    }

    #[test]
    fn the_lifetime_is_twice_the_ttl_and_zero_means_none() {
        let session = |ttl: &str| Session { ttl: ttl.into(), ..Session::default() };
        assert_eq!(lifetime(&session("10s")), Some(Duration::from_secs(20)));
        for none in ["", "0", "0s", "0m", "0h"] {
            assert_eq!(lifetime(&session(none)), None, "{none:?}");
        }
    }
}
