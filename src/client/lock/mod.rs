//! Distributed locks and semaphores on the KV store. They use the same key format as Consul's
//! client libraries, so they interoperate (`spec/semantics.md` 20).

mod mutex;
mod semaphore;

pub use mutex::Mutex;
pub use semaphore::Semaphore;

use super::session::{Session, SessionOptions};
use super::{Client, Error, Params};
use std::fmt;
use std::future::Future;
use std::time::{Duration, Instant};
use tribune_types::GoDuration;

/// Time to live of the session behind a lock.
const SESSION_TTL: Duration = Duration::from_secs(15);
/// Session renewal interval. It is short so that the TTL outlasts a leader election.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum wait of one blocking query for the lock.
const MAX_QUERY_WAIT: Duration = Duration::from_secs(15);
/// Retry interval while a lock delay prevents acquiring a free lock.
const LOCK_DELAY_RETRY: Duration = Duration::from_secs(5);

/// Options of a lock or semaphore.
#[derive(Clone, Debug)]
pub struct Options {
    /// Name of the session.
    pub session_name: String,
    /// How long to try to acquire. `None` waits forever.
    pub wait_timeout: Option<Duration>,
    /// Number of consecutive monitoring failures to tolerate.
    pub monitor_retries: u32,
    /// Delay before each monitoring retry.
    pub monitor_retry_delay: Duration,
    /// Time that the holder needs to stop. If renewals are not confirmed, the lock counts as lost
    /// this long before the session can expire.
    pub grace: Duration,
}

/// An error from acquiring, releasing or destroying a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Another client holds the lock.
    InUse,
    /// Anything else.
    Other(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::InUse => f.write_str("Lock in use"),
            Failure::Other(text) => f.write_str(text),
        }
    }
}

/// Returns a function that prefixes an error with context.
fn failed(what: &str) -> impl Fn(Error) -> Failure {
    move |error| Failure::Other(format!("{what}: {error}"))
}

/// Result of an operation on a lock.
pub type Result<T> = std::result::Result<T, Failure>;

/// A held lock or semaphore slot.
#[derive(Debug)]
pub struct Held {
    session: Session,
}

impl Held {
    /// Returns how long the lock is guaranteed to be held, even if the agent fails.
    pub fn time_remaining(&self) -> Duration {
        self.session.time_remaining()
    }
}

/// The operations common to [`Mutex`] and [`Semaphore`].
pub trait Exclusion {
    /// Waits for the lock and acquires it. Returns `None` on timeout.
    fn acquire(&self) -> impl Future<Output = Result<Option<Held>>>;
    /// Completes when the lock is lost.
    fn lost(&self, held: &Held) -> impl Future<Output = ()>;
    /// Releases the lock.
    fn release(&self, held: Held) -> impl Future<Output = Result<()>>;
    /// Deletes the lock's key if it is not held.
    fn destroy(&self) -> impl Future<Output = Result<()>>;
}

/// Creates the session of a lock.
async fn session(client: &Client, options: &Options, delete: bool) -> Result<Session> {
    let session_options =
        SessionOptions { name: options.session_name.clone(), ttl: SESSION_TTL, delete, ..SessionOptions::default() };
    Session::create(client, &session_options, Some(RENEW_INTERVAL)).await.map_err(failed("failed to create session"))
}

/// Returns the held lock, or destroys the session if the attempt did not succeed.
async fn finish_attempt(session: Session, attempt: Result<bool>) -> Result<Option<Held>> {
    if let Ok(true) = attempt {
        return Ok(Some(Held { session }));
    }
    // If this fails, the session expires with its TTL.
    let _ = session.end().await;
    attempt.map(|_| None)
}

/// Tracks the time remaining to acquire a lock.
struct Deadline {
    start: Instant,
    timeout: Option<Duration>,
    attempts: u32,
}

impl Deadline {
    fn new(timeout: Option<Duration>) -> Deadline {
        Deadline { start: Instant::now(), timeout, attempts: 0 }
    }

    /// Returns the next wait time, or `None` once the deadline has passed. The first attempt is
    /// always made.
    fn next(&mut self) -> Option<Duration> {
        self.attempts += 1;
        let Some(timeout) = self.timeout else { return Some(MAX_QUERY_WAIT) };
        if self.attempts == 1 {
            return Some(timeout);
        }
        timeout.checked_sub(self.start.elapsed()).filter(|left| !left.is_zero())
    }

    /// Sleeps for `delay`, but not past the deadline.
    async fn sleep(&self, delay: Duration) {
        let left = self.timeout.map_or(delay, |timeout| timeout.saturating_sub(self.start.elapsed()));
        tokio::time::sleep(delay.min(left)).await;
    }
}

/// Returns the parameters of a blocking query.
fn blocking(index: u64, wait: Option<Duration>) -> Params {
    let wait_text = wait.map(|wait| GoDuration(wait.as_millis().max(1) as i64 * 1_000_000).to_string());
    Params::new().with_if(index > 0, "index", index).with_if(wait.is_some(), "wait", wait_text.unwrap_or_default())
}

/// Completes when the lock is lost: a read shows it, too many consecutive reads fail, or the
/// session is close to expiry without a confirmed renewal. The last case covers a frozen agent,
/// which responds to neither reads nor renewals.
async fn monitor<T>(
    options: &Options,
    held: &Held,
    read: impl AsyncFn(Params) -> super::Result<(u64, T)>,
    still_held: impl Fn(T) -> bool,
) {
    tokio::select! {
        () = held.session.wait_until_expiring(options.grace) => {}
        () = watch_lock(options, read, still_held) => {}
    }
}

/// Watches the lock with consistent blocking queries, until it is lost or the retries run out.
async fn watch_lock<T>(
    options: &Options,
    read: impl AsyncFn(Params) -> super::Result<(u64, T)>,
    still_held: impl Fn(T) -> bool,
) {
    let (mut index, mut retries) = (0, options.monitor_retries);
    loop {
        match read(blocking(index, None).with("consistent", "")).await {
            Ok((next_index, state)) => {
                if !still_held(state) {
                    return;
                }
                (index, retries) = (next_index, options.monitor_retries);
            }
            Err(error) => {
                let retryable = error.status().is_none_or(|status| status >= 500);
                if retries == 0 || !retryable {
                    return;
                }
                retries -= 1;
                index = 0;
                tokio::time::sleep(options.monitor_retry_delay).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[test]
    fn first_attempt_is_made_even_with_zero_timeout() {
        let mut none = Deadline::new(Some(Duration::ZERO));
        assert_eq!(none.next(), Some(Duration::ZERO));
        assert_eq!(none.next(), None);
        let mut forever = Deadline::new(None);
        assert_eq!((forever.next(), forever.next()), (Some(MAX_QUERY_WAIT), Some(MAX_QUERY_WAIT)));
    }

    #[tokio::test]
    async fn a_held_lock_survives_as_many_failures_in_a_row_as_are_allowed() {
        let options = |retries| Options {
            session_name: String::new(),
            wait_timeout: None,
            monitor_retries: retries,
            monitor_retry_delay: Duration::ZERO,
            grace: Duration::ZERO,
        };
        let broken = || Err(Error::Status { code: 500, body: String::new() });
        let reads = AtomicU32::new(0);
        // The read fails twice, succeeds once, and then always fails.
        let read = async |_: Params| match reads.fetch_add(1, Ordering::Relaxed) {
            2 => Ok((7, true)),
            _ => broken(),
        };
        watch_lock(&options(2), read, |held| held).await;
        assert_eq!(reads.load(Ordering::Relaxed), 6);
        let reads = AtomicU32::new(0);
        let forbidden = async |_: Params| {
            reads.fetch_add(1, Ordering::Relaxed);
            Err::<(u64, bool), _>(Error::Status { code: 403, body: String::new() })
        };
        watch_lock(&options(2), forbidden, |held| held).await;
        assert_eq!(reads.load(Ordering::Relaxed), 1);
    }
}
