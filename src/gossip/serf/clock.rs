//! Lamport clocks (`spec/gossip.md` 4.2).

/// A logical clock that orders messages across the pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LamportClock(u64);

impl LamportClock {
    /// Returns a clock at time 1.
    pub fn started() -> Self {
        LamportClock(1)
    }

    /// Returns the current time.
    pub fn time(&self) -> u64 {
        self.0
    }

    /// Increments the clock and returns the previous time, which is the one to send.
    pub fn take(&mut self) -> u64 {
        let time = self.0;
        self.0 = time.saturating_add(1);
        time
    }

    /// Advances the clock past a time seen in a message. Saturates, so that a malicious peer cannot
    /// wrap the clock around.
    pub fn witness(&mut self, seen: u64) {
        if seen >= self.0 {
            self.0 = seen.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn witness_advances_clock_monotonically() {
        let mut clock = LamportClock::started();
        assert_eq!(clock.take(), 1);
        assert_eq!(clock.time(), 2);
        for (seen, after) in [(41, 42), (41, 42), (42, 43), (7, 43), (u64::MAX, u64::MAX), (3, u64::MAX)] {
            clock.witness(seen);
            assert_eq!(clock.time(), after, "after {seen}");
        }
        assert_eq!(clock.take(), u64::MAX);
        assert_eq!(clock.time(), u64::MAX);
    }
}
