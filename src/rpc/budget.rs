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
pub const FREE: usize = 64 << 10;

/// Maximum number of streams across all sessions of one port.
pub const PORT_STREAMS: usize = 64 << 10;

/// Number of streams per session that are not counted.
pub const FREE_STREAMS: usize = 256;

/// A limit on a resource, optionally nested in a parent budget.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    /// A share up to this size is not counted.
    free: usize,
    used: AtomicUsize,
    whole: Option<Arc<Budget>>,
    counter: &'static Limit,
}

impl Budget {
    /// Creates a root budget. Shares up to `free` are not counted. `counter` records requests that
    /// exceed the limit.
    pub fn new(limit: usize, free: usize, counter: &'static Limit) -> Arc<Budget> {
        Arc::new(Budget { limit, free, used: AtomicUsize::new(0), whole: None, counter })
    }

    /// Creates the byte budget of a port.
    pub fn of_port(limit: usize) -> Arc<Budget> {
        Budget::new(limit, FREE, &limits::RPC_SESSION_BYTES)
    }

    /// Creates a child budget whose usage also counts against `parent`.
    pub fn part(whole: &Arc<Budget>, limit: usize) -> Arc<Budget> {
        let (free, counter) = (whole.free, whole.counter);
        Arc::new(Budget { limit, free, used: AtomicUsize::new(0), whole: Some(whole.clone()), counter })
    }

    fn take(&self, bytes: usize) -> bool {
        let taken = self.used.fetch_update(Relaxed, Relaxed, |used| {
            let more = used.checked_add(bytes)?;
            (more <= self.limit).then_some(more)
        });
        if taken.is_err() {
            return false;
        }
        if self.whole.as_ref().is_some_and(|whole| !whole.take(bytes)) {
            self.used.fetch_sub(bytes, Relaxed);
            return false;
        }
        true
    }

    fn give(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Relaxed);
        if let Some(whole) = &self.whole {
            whole.give(bytes);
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
    pub fn of(budget: &Arc<Budget>) -> Share {
        Share { budget: budget.clone(), held: 0 }
    }

    /// Resizes the reservation to `bytes`. Returns `false` and leaves it unchanged if the budget is
    /// exhausted.
    pub fn resize(&mut self, bytes: usize) -> bool {
        let wanted = if bytes > self.budget.free { bytes } else { 0 };
        if wanted > self.held && !self.budget.take(wanted - self.held) {
            self.budget.counter.exceeded();
            return false;
        }
        if wanted < self.held {
            self.budget.give(self.held - wanted);
        }
        self.held = wanted;
        true
    }

    /// Grows the reservation by `bytes`. Returns `false` if the budget is exhausted.
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.resize(self.held + bytes)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.budget.give(self.held);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_has_its_own_bytes_and_all_have_those_of_the_port() {
        let port = Budget::of_port(10 * FREE);
        let (one, two) = (Budget::part(&port, 6 * FREE), Budget::part(&port, 6 * FREE));
        let (mut a, mut b, mut c) = (Share::of(&one), Share::of(&one), Share::of(&two));
        assert!(a.resize(4 * FREE) && !b.resize(3 * FREE), "the session is full");
        assert!(b.resize(FREE), "small reservations are exempt");
        assert!(!c.resize(7 * FREE) && c.resize(6 * FREE) && !b.resize(2 * FREE), "the port is full");
        assert!(a.resize(FREE) && b.resize(2 * FREE), "released bytes are available again");
        drop((a, b, c));
        assert_eq!((port.used.load(Relaxed), one.used.load(Relaxed)), (0, 0));
    }
}
