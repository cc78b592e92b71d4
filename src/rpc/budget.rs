//! Hierarchical resource budgets. They limit the request and response bytes and the streams held by
//! one session, connection or client, and by a whole port. Small allocations are exempt, so
//! well-behaved clients are still served while another client exhausts the budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tribune_telemetry::limits::{self, Limit};

/// Byte budget of one port.
pub const PORT_BYTES: usize = 1 << 30;

/// Byte budget of one session.
pub const SESSION_BYTES: usize = 256 << 20;

/// Requests and responses up to this size are not counted.
pub const EXEMPT_BYTES: usize = 64 << 10;

/// Maximum number of streams across all sessions of one port.
pub const PORT_STREAMS: usize = 64 << 10;

/// Number of streams per session that are not counted.
pub const EXEMPT_STREAMS: usize = 256;

/// A limit on a resource, optionally nested in a parent budget.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    /// A share up to this size is not counted.
    exempt: usize,
    used: AtomicUsize,
    parent: Option<Arc<Budget>>,
    counter: &'static Limit,
}

impl Budget {
    /// Creates a root budget. Shares up to `exempt` are not counted. `counter` records requests
    /// that exceed the limit.
    pub fn new(limit: usize, exempt: usize, counter: &'static Limit) -> Arc<Budget> {
        Arc::new(Budget { limit, exempt, used: AtomicUsize::new(0), parent: None, counter })
    }

    /// Creates the byte budget of a port.
    pub fn for_port(limit: usize) -> Arc<Budget> {
        Budget::new(limit, EXEMPT_BYTES, &limits::RPC_SESSION_BYTES)
    }

    /// Creates a child budget whose usage also counts against `parent`.
    pub fn child(parent: &Arc<Budget>, limit: usize) -> Arc<Budget> {
        let (exempt, counter) = (parent.exempt, parent.counter);
        Arc::new(Budget { limit, exempt, used: AtomicUsize::new(0), parent: Some(parent.clone()), counter })
    }

    fn reserve(&self, bytes: usize) -> bool {
        let reserved = self.used.fetch_update(Relaxed, Relaxed, |used| {
            let more = used.checked_add(bytes)?;
            (more <= self.limit).then_some(more)
        });
        if reserved.is_err() {
            return false;
        }
        if self.parent.as_ref().is_some_and(|parent| !parent.reserve(bytes)) {
            self.used.fetch_sub(bytes, Relaxed);
            return false;
        }
        true
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Relaxed);
        if let Some(parent) = &self.parent {
            parent.release(bytes);
        }
    }
}

/// One stream's reservation in a budget, released on drop.
#[derive(Debug)]
pub struct Share {
    budget: Arc<Budget>,
    held: usize,
}

impl Share {
    /// Creates an empty reservation.
    pub fn new(budget: &Arc<Budget>) -> Share {
        Share { budget: budget.clone(), held: 0 }
    }

    /// Resizes the reservation to `bytes`. Returns `false` and leaves it unchanged if the budget is
    /// exhausted.
    pub fn resize(&mut self, bytes: usize) -> bool {
        let needed = if bytes > self.budget.exempt { bytes } else { 0 };
        if needed > self.held && !self.budget.reserve(needed - self.held) {
            self.budget.counter.exceeded();
            return false;
        }
        if needed < self.held {
            self.budget.release(self.held - needed);
        }
        self.held = needed;
        true
    }

    /// Grows the reservation by `bytes`. Returns `false` if the budget is exhausted.
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.resize(self.held + bytes)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.budget.release(self.held);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_budgets_count_against_the_port_budget() {
        let port = Budget::for_port(10 * EXEMPT_BYTES);
        let (one, two) = (Budget::child(&port, 6 * EXEMPT_BYTES), Budget::child(&port, 6 * EXEMPT_BYTES));
        let (mut a, mut b, mut c) = (Share::new(&one), Share::new(&one), Share::new(&two));
        assert!(a.resize(4 * EXEMPT_BYTES) && !b.resize(3 * EXEMPT_BYTES), "the session is full");
        assert!(b.resize(EXEMPT_BYTES), "small reservations are exempt");
        assert!(
            !c.resize(7 * EXEMPT_BYTES) && c.resize(6 * EXEMPT_BYTES) && !b.resize(2 * EXEMPT_BYTES),
            "the port is full"
        );
        assert!(a.resize(EXEMPT_BYTES) && b.resize(2 * EXEMPT_BYTES), "released bytes are available again");
        drop((a, b, c));
        assert_eq!((port.used.load(Relaxed), one.used.load(Relaxed)), (0, 0));
    }
}
