//! TTL checks, which clients update and which turn critical on expiry
//! (`spec/services-and-checks.md` 4.2, ttl).

use super::CheckSink;
use super::output::truncate_output;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tribune_types::CheckStatus;

/// A check that clients keep alive.
pub struct Ttl {
    check_id: Arc<str>,
    ttl: Duration,
    output_max_size: usize,
    sink: Arc<dyn CheckSink>,
    state: Mutex<State>,
    updated: Notify,
}

struct State {
    deadline: Instant,
    last_output: String,
}

impl Ttl {
    /// Creates a check whose TTL starts now.
    pub fn new(check_id: Arc<str>, ttl: Duration, output_max_size: usize, sink: Arc<dyn CheckSink>) -> Ttl {
        let state = Mutex::new(State { deadline: Instant::now() + ttl, last_output: String::new() });
        Ttl { check_id, ttl, output_max_size, sink, state, updated: Notify::new() }
    }

    /// Applies an update, restarts the TTL and returns the output after truncation.
    pub fn set(&self, status: CheckStatus, output: &str) -> String {
        let output = truncate_output(output, self.output_max_size);
        {
            let mut state = self.state.lock();
            state.deadline = Instant::now() + self.ttl;
            state.last_output.clone_from(&output);
            // Notify under the lock so that a concurrent expiry cannot overwrite this update.
            self.sink.update(&self.check_id, status, output.clone());
        }
        self.updated.notify_one();
        output
    }

    /// Restores the remaining time and last output after an agent restart.
    pub fn resume(&self, remaining: Duration, last_output: &str) {
        let mut state = self.state.lock();
        state.deadline = Instant::now() + remaining.min(self.ttl);
        last_output.clone_into(&mut state.last_output);
        drop(state);
        self.updated.notify_one();
    }

    /// Runs the expiry timer. After an expiry, the check stays critical until the next update.
    pub async fn run(self: Arc<Self>) {
        loop {
            let deadline = self.state.lock().deadline;
            tokio::select! {
                () = sleep_until(deadline) => {}
                () = self.updated.notified() => continue,
            }
            if self.expire() {
                self.updated.notified().await;
            }
        }
    }

    /// Reports the expiry, unless an update arrived first.
    fn expire(&self) -> bool {
        let state = self.state.lock();
        if Instant::now() < state.deadline {
            return false;
        }
        tracing::warn!(target: "agent", check = %self.check_id, "Check missed TTL, is now critical");
        let output = match state.last_output.as_str() {
            "" => "TTL expired".to_owned(),
            last => format!("TTL expired (last output before timeout follows): {last}"),
        };
        self.sink.update(&self.check_id, CheckStatus::Critical, output);
        true
    }
}
