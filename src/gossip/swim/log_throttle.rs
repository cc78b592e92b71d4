//! Throttles repeated log messages about the same problem.

use super::Time;
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};
use std::time::Duration;

/// Minimum time between log messages for the same problem and source.
const THROTTLE_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum number of problems tracked. Further problems are not logged.
const MAX_PROBLEMS: usize = 1024;

/// Kinds of problems that peers can trigger at will.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Problem {
    /// A packet that cannot be decoded.
    Packet,
    /// A packet that is not encrypted.
    Plaintext,
    /// A packet or stream that no installed key decrypts.
    WrongKey,
    /// A ping addressed to another node.
    WrongNode,
    /// A source or member outside of the allowed networks.
    Network,
    /// A member that the delegate rejected.
    Rejected,
    /// A name used twice.
    Conflict,
    /// An invalid incoming stream.
    Stream,
    /// A rejected push/pull.
    Merge,
    /// A failed outgoing stream.
    Exchange,
}

/// Tracks when each problem was last logged and how often it was suppressed.
#[derive(Debug, Default)]
pub(super) struct LogThrottle {
    hasher: std::hash::RandomState,
    problems: HashMap<u64, (Time, u64)>,
}

impl LogThrottle {
    /// Returns the number of tracked problems.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.problems.len()
    }

    /// Returns `Some(n)` if the problem should be logged now, where `n` is the number of suppressed
    /// occurrences.
    pub fn check(&mut self, now: Time, problem: Problem, source: impl Hash) -> Option<u64> {
        let key = self.hasher.hash_one((problem, source));
        if let Some((logged_at, suppressed)) = self.problems.get_mut(&key) {
            if now < *logged_at + THROTTLE_INTERVAL {
                *suppressed += 1;
                return None;
            }
            *logged_at = now;
            return Some(std::mem::take(suppressed));
        }
        if self.problems.len() >= MAX_PROBLEMS {
            self.problems.retain(|_, (logged_at, _)| now < *logged_at + THROTTLE_INTERVAL);
            if self.problems.len() >= MAX_PROBLEMS {
                return None;
            }
        }
        self.problems.insert(key, (now, 0));
        Some(0)
    }
}
