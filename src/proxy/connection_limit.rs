//! Limits on concurrent connections per listener and per client address, and on pending TLS
//! handshakes.

use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tribune_pacing::{RateLimit, TokenBucket};
use tribune_telemetry::limits;

/// Maximum number of pending handshakes. Legitimate ones take milliseconds, so the oldest of this
/// many is stalled.
const MAX_HANDSHAKES: usize = 1024;

/// Tracks the connections and handshakes of a listener.
#[derive(Debug, Default)]
pub struct ConnectionLimiter {
    counts: Mutex<ConnectionCounts>,
    handshakes: Mutex<BTreeMap<u64, oneshot::Sender<()>>>,
    next: AtomicU64,
}

#[derive(Debug, Default)]
struct ConnectionCounts {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// A permit for one connection. Dropping it releases the slot.
#[derive(Debug)]
pub struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    address: Option<IpAddr>,
}

impl ConnectionLimiter {
    /// Acquires one of `limit` permits. A non-loopback address may hold at most half of them.
    pub fn try_acquire(
        self: &Arc<ConnectionLimiter>,
        address: Option<IpAddr>,
        limit: usize,
    ) -> Option<ConnectionPermit> {
        let mut counts = self.counts.lock();
        let address_count = address.map_or(0, |address| counts.by_address.get(&address).copied().unwrap_or(0));
        if counts.total >= limit
            || address_count >= limit.div_ceil(2) && address.is_some_and(|address| !address.is_loopback())
        {
            return None;
        }
        counts.total += 1;
        address.into_iter().for_each(|address| *counts.by_address.entry(address).or_default() += 1);
        Some(ConnectionPermit { limiter: self.clone(), address })
    }

    /// Registers a handshake. If too many are pending, the oldest is evicted.
    pub fn begin_handshake(&self) -> HandshakeSlot<'_> {
        let (sender, eviction) = oneshot::channel();
        let id = self.next.fetch_add(1, Relaxed);
        let mut handshakes = self.handshakes.lock();
        if handshakes.len() >= MAX_HANDSHAKES {
            limits::PROXY_HANDSHAKES.exceeded();
            handshakes.pop_first();
        }
        handshakes.insert(id, sender);
        HandshakeSlot { limiter: self, id, eviction }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts.lock();
        counts.total -= 1;
        let Some(address) = self.address else { return };
        if let Some(count) = counts.by_address.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                counts.by_address.remove(&address);
            }
        }
    }
}

/// A pending handshake.
pub struct HandshakeSlot<'a> {
    limiter: &'a ConnectionLimiter,
    id: u64,
    eviction: oneshot::Receiver<()>,
}

impl HandshakeSlot<'_> {
    /// Completes when the handshake is evicted.
    pub async fn evicted(&mut self) {
        let _ = (&mut self.eviction).await;
    }
}

impl Drop for HandshakeSlot<'_> {
    fn drop(&mut self) {
        self.limiter.handshakes.lock().remove(&self.id);
    }
}

/// Rate-limits a log message, so that a client cannot flood the log.
#[derive(Debug)]
pub struct Throttle(Mutex<TokenBucket>);

impl Default for Throttle {
    fn default() -> Throttle {
        Throttle(Mutex::new(TokenBucket::new(LOG_RATE)))
    }
}

impl Throttle {
    /// Returns whether another line may be logged.
    pub fn allow(&self) -> bool {
        self.0.lock().try_acquire(Instant::now())
    }
}

/// Rate limit for the lines of one [`Throttle`].
const LOG_RATE: RateLimit = RateLimit { per_second: 20.0, burst: 20.0 };

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_gets_half_of_the_permits() {
        let limiter = Arc::new(ConnectionLimiter::default());
        let take = |address: &str| limiter.try_acquire(address.parse().ok(), 4);
        let one = [take("10.0.0.1"), take("10.0.0.1"), take("10.0.0.1")];
        assert_eq!(one.iter().flatten().count(), 2);
        let other = [take("10.0.0.2"), take("10.0.0.3"), take("10.0.0.4")];
        assert_eq!(other.iter().flatten().count(), 2);
        drop((one, other));
        assert!(take("10.0.0.1").is_some() && limiter.counts.lock().by_address.is_empty());
    }

    #[tokio::test]
    async fn oldest_handshake_is_evicted() {
        let limiter = ConnectionLimiter::default();
        let mut first = limiter.begin_handshake();
        let rest: Vec<_> = (1..MAX_HANDSHAKES).map(|_| limiter.begin_handshake()).collect();
        assert!(first.eviction.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty));
        let _one_more = limiter.begin_handshake();
        first.evicted().await;
        drop(rest);
        assert_eq!(limiter.handshakes.lock().len(), 1);
    }
}
