//! Global RPC rate limits (`limits.request_limits`, `spec/acl-and-tls.md` 19). A request counts
//! once on each server that it reaches, so a forwarded one also counts on the leader.

use crate::{Server, port::wire};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::time::Instant;
use tribune_pacing::{RateLimit, TokenBucket};
use tribune_telemetry::metrics::counter_labels;
use tribune_types::{Error, Result};

/// The rate limit class of a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Counts against the read rate.
    Read,
    /// Counts against the write rate.
    Write,
    /// Never limited, because it keeps the cluster running or repairs it.
    Exempt,
}

/// Prefixes of the exempt methods: whole services, and methods that servers call on each other.
const EXEMPT: [&str; 3] = ["Status.", "Operator.", "Internal.KeyringOperation"];

impl Class {
    /// Classifies a method. `read` is true if the method changes nothing.
    pub fn for_method(method: &str, read: bool) -> Class {
        match read {
            _ if EXEMPT.iter().any(|exempt| method.starts_with(exempt)) => Class::Exempt,
            true => Class::Read,
            false => Class::Write,
        }
    }
}

/// How requests over the limit are handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Rate limiting is off.
    #[default]
    Disabled,
    /// They are counted and logged, but allowed.
    Permissive,
    /// They are rejected.
    Enforcing,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Mode::Disabled => "disabled",
            Mode::Permissive => "permissive",
            Mode::Enforcing => "enforcing",
        }
    }
}

/// `limits.request_limits`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RequestLimits {
    /// How requests over the limit are handled.
    pub mode: Mode,
    /// Reads per second; negative for no limit.
    pub read_rate: f64,
    /// Writes per second; negative for no limit.
    pub write_rate: f64,
}

impl Default for RequestLimits {
    fn default() -> Self {
        RequestLimits { mode: Mode::Disabled, read_rate: -1.0, write_rate: -1.0 }
    }
}

/// Returns a bucket whose burst equals `rate`, or `None` for a negative rate, which is unlimited.
fn bucket(rate: f64) -> Option<TokenBucket> {
    // The burst is at least one, so that rates below one per second still admit requests.
    (rate >= 0.0).then(|| TokenBucket::with_tokens(RateLimit { per_second: rate, burst: rate.max(1.0) }, rate))
}

fn try_acquire(bucket: &mut Option<TokenBucket>, now: Instant) -> bool {
    bucket.as_mut().is_none_or(|bucket| bucket.try_acquire(now))
}

struct State {
    limits: RequestLimits,
    read: Option<TokenBucket>,
    write: Option<TokenBucket>,
}

/// A server's rate limits and their token buckets.
pub(crate) struct Limiter {
    /// Whether the mode is other than [`Mode::Disabled`].
    active: AtomicBool,
    state: Mutex<State>,
}

impl Limiter {
    pub fn new(limits: RequestLimits) -> Limiter {
        Limiter { active: AtomicBool::new(limits.mode != Mode::Disabled), state: Mutex::new(State::new(limits)) }
    }

    /// Applies new limits. Unchanged limits do not reset the buckets.
    pub fn configure(&self, limits: RequestLimits) {
        let mut state = self.state.lock();
        if state.limits != limits {
            *state = State::new(limits);
        }
        self.active.store(limits.mode != Mode::Disabled, Relaxed);
    }

    /// Counts a request and returns the mode if it exceeds the limit.
    fn exceeded(&self, class: Class, now: Instant) -> Option<Mode> {
        let mut state = self.state.lock();
        let State { limits, read, write } = &mut *state;
        if limits.mode == Mode::Disabled {
            return None;
        }
        let passes = match class {
            Class::Exempt => true,
            Class::Read => try_acquire(read, now),
            Class::Write => try_acquire(write, now),
        };
        (!passes).then_some(limits.mode)
    }
}

impl State {
    fn new(limits: RequestLimits) -> State {
        State { limits, read: bucket(limits.read_rate), write: bucket(limits.write_rate) }
    }
}

impl Server {
    /// Applies the rate limit to a request. `from` is the client address, or `None` for the local
    /// agent.
    ///
    /// # Errors
    /// Returns an error if the limit is enforced and exceeded. The error indicates whether the
    /// caller may retry on another server.
    pub(crate) fn limit(&self, method: &str, from: Option<SocketAddr>) -> Result<()> {
        if !self.inner.limiter.active.load(Relaxed) {
            return Ok(());
        }
        let class = Class::for_method(method, wire::is_read(method));
        let Some(mode) = self.inner.limiter.exceeded(class, Instant::now()) else { return Ok(()) };
        let limit_type = if class == Class::Write { "global/write" } else { "global/read" };
        let from = from.unwrap_or(self.config().address);
        let enforced = mode == Mode::Enforcing;
        tracing::debug!(
            target: "agent.server.rpc-rate-limit",
            rpc = %method,
            source_addr = %from,
            %limit_type,
            limit_enforced = %enforced,
            "RPC exceeded allowed rate limit",
        );
        let labels = [("limit_type", limit_type), ("op", method), ("mode", mode.name())];
        counter_labels("rpc.rate_limit.exceeded", 1, &labels);
        match (enforced, class) {
            (false, _) => Ok(()),
            (true, Class::Write) if self.raft().is_leader() => Err(Error::leader_busy()),
            (true, _) => Err(Error::server_busy()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn burst_equals_the_rate() {
        let start = Instant::now();
        // Rate, how many of 20 pass immediately, and how many after two seconds.
        for (rate, burst, later) in [(10.0, 10, 10), (-1.0, 20, 20), (0.0, 0, 0), (0.5, 0, 1)] {
            let mut bucket = bucket(rate);
            let mut passed = |now| (0..20).filter(|_| try_acquire(&mut bucket, now)).count();
            assert_eq!((passed(start), passed(start + Duration::from_secs(2))), (burst, later), "{rate}");
        }
    }

    #[test]
    fn classes_have_separate_buckets_and_some_are_exempt() {
        let limits = RequestLimits { mode: Mode::Enforcing, read_rate: 1.0, write_rate: 2.0 };
        let limiter = Limiter::new(limits);
        let now = Instant::now();
        let rejected = |class, count: usize| (0..count).filter(|_| limiter.exceeded(class, now).is_some()).count();
        assert_eq!((rejected(Class::Read, 3), rejected(Class::Write, 3), rejected(Class::Exempt, 3)), (2, 1, 0));
        limiter.configure(limits);
        assert!(limiter.exceeded(Class::Read, now).is_some(), "unchanged limits do not refill the bucket");
        limiter.configure(RequestLimits { mode: Mode::Disabled, ..limits });
        assert!(limiter.exceeded(Class::Read, now).is_none());
        let classes = ["Status.Leader", "Operator.RaftRemovePeerByID", "KVS.Get", "KVS.Apply"]
            .map(|method| Class::for_method(method, method == "KVS.Get"));
        assert_eq!(classes, [Class::Exempt, Class::Exempt, Class::Read, Class::Write]);
    }
}
