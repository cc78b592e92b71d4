//! The runtime state of an upstream instance: its load, outlier detection state and connection
//! pool.

use crate::http::pool::Pool;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tribune_mesh::proxy_state::{Address, Ejection};

/// An upstream instance.
#[derive(Debug)]
pub struct Instance {
    /// Address to connect to.
    pub address: Address,
    /// Pooled HTTP connections.
    pub pool: Pool,
    /// Number of active connections and requests.
    active: AtomicUsize,
    outlier: Mutex<OutlierState>,
}

/// The outlier detection state of an instance.
#[derive(Debug, Default)]
struct OutlierState {
    /// Failures since the last success.
    failures: u32,
    /// Number of ejections. It decreases by one for each minute that the instance then stays
    /// healthy.
    ejections: u32,
    /// End of the current or last ejection.
    ejected_until: Option<Instant>,
}

impl Instance {
    /// Creates an instance without load or failures.
    pub fn new(address: Address) -> Instance {
        Instance { address, pool: Pool::default(), active: AtomicUsize::new(0), outlier: Mutex::default() }
    }

    /// Returns the number of active connections and requests.
    pub fn active(&self) -> usize {
        self.active.load(Relaxed)
    }

    /// Increments the load until the guard is dropped.
    pub fn occupy(self: &Arc<Instance>) -> LoadGuard {
        self.active.fetch_add(1, Relaxed);
        LoadGuard(self.clone())
    }

    /// Returns whether the instance is currently ejected.
    pub fn is_ejected(&self, now: Instant) -> bool {
        self.outlier.lock().ejected_until.is_some_and(|until| now < until)
    }

    /// Records a success.
    pub fn record_success(&self) {
        let mut outlier = self.outlier.lock();
        outlier.failures = 0;
        let Some(until) = outlier.ejected_until else { return };
        let now = Instant::now();
        if now > until + Duration::from_secs(60) && outlier.ejections > 0 {
            outlier.ejections -= 1;
            outlier.ejected_until = (outlier.ejections > 0).then_some(now);
        }
    }

    /// Records a failure and returns whether the instance should be ejected.
    pub fn record_failure(&self, rule: &Ejection) -> bool {
        let mut outlier = self.outlier.lock();
        outlier.failures = outlier.failures.saturating_add(1);
        outlier.failures >= rule.failures.max(1) && outlier.ejected_until.is_none_or(|until| until <= Instant::now())
    }

    /// Ejects the instance and returns the duration, which grows with each ejection.
    pub fn eject(&self, rule: &Ejection) -> Duration {
        let mut outlier = self.outlier.lock();
        outlier.ejections = outlier.ejections.saturating_add(1);
        let time = (rule.time * outlier.ejections).min(MAX_EJECTION_TIME.max(rule.time));
        (outlier.failures, outlier.ejected_until) = (0, Some(Instant::now() + time));
        time
    }
}

/// Maximum ejection time, unless the base ejection time is longer.
const MAX_EJECTION_TIME: Duration = Duration::from_secs(300);

/// Counts one connection or request toward an instance's load until dropped.
#[derive(Debug)]
pub struct LoadGuard(Arc<Instance>);

impl LoadGuard {
    /// Returns the instance.
    pub fn instance(&self) -> &Arc<Instance> {
        &self.0
    }
}

impl Drop for LoadGuard {
    fn drop(&mut self) {
        self.0.active.fetch_sub(1, Relaxed);
    }
}
