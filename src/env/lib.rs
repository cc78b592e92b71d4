//! The environment of a server: wall clock, random numbers, sockets and blocking work.
//!
//! The crates that make up a server (`raft`, `rpc`, `gossip`, `server`) reach the outside world
//! only through this crate and through `tokio::time`; their `clippy.toml` bans the direct calls.
//! In production every function here forwards to the operating system. A test can [`install`] a
//! [`Simulator`] on its thread instead, and then runs unmodified servers reproducibly.
//!
//! The simulator is a thread-local value rather than a parameter because the clock and the random
//! source are used in hundreds of places, and rather than a Cargo feature because the tested code
//! should be the code that ships. Monotonic time needs no hook: tokio can pause its own clock.

pub mod net;
mod random;

pub use random::{Random, rng, uuid};

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::rc::Rc;
use std::time::SystemTime;
use tokio::io::AsyncRead;
use tokio::task::JoinError;

/// Replaces the operating system for all servers that run on one thread.
pub trait Simulator: net::Network {
    /// Returns the wall clock of the host that is running.
    fn now(&self) -> SystemTime;

    /// Returns the next value of the seeded random sequence.
    fn next_u64(&self) -> u64;
}

thread_local! {
    static SIMULATOR: RefCell<Option<Rc<dyn Simulator>>> = const { RefCell::new(None) };
}

/// Routes this thread's calls to `simulator` until the returned guard is dropped.
pub fn install(simulator: Rc<dyn Simulator>) -> Installed {
    Installed(SIMULATOR.replace(Some(simulator)))
}

/// Restores the previous environment of the thread when dropped.
#[must_use = "the simulator is removed when the guard is dropped"]
pub struct Installed(Option<Rc<dyn Simulator>>);

impl Drop for Installed {
    fn drop(&mut self) {
        SIMULATOR.set(self.0.take());
    }
}

fn simulator() -> Option<Rc<dyn Simulator>> {
    // Destructors of other thread-local values may read the clock after this one is gone.
    SIMULATOR.try_with(|simulator| simulator.borrow().clone()).ok().flatten()
}

/// Returns the wall clock time. It can jump; measure intervals with [`tokio::time::Instant`].
pub fn now() -> SystemTime {
    simulator().map_or_else(SystemTime::now, |simulator| simulator.now())
}

/// Starts `work` on a thread that may block, like [`tokio::task::spawn_blocking`].
///
/// A simulation runs it as an ordinary task, because a second thread would finish at an
/// unpredictable point. `work` must therefore not wait for another task.
///
/// # Errors
/// The future fails if `work` panicked or the runtime is shutting down.
pub fn spawn_blocking<T, F>(work: F) -> impl Future<Output = Result<T, JoinError>> + Send + Unpin
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    match simulator() {
        None => tokio::task::spawn_blocking(work),
        Some(_) => tokio::spawn(async move { work() }),
    }
}

/// Turns `file` into an asynchronous reader that starts at the file's current position.
///
/// # Errors
/// A simulation reads the whole file here, and returns the error of that read.
pub fn read_file(mut file: File) -> io::Result<Box<dyn AsyncRead + Send + Unpin>> {
    if simulator().is_none() {
        return Ok(Box::new(tokio::fs::File::from_std(file)));
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(Box::new(Cursor::new(bytes)))
}
