//! The global allocator, [`MiMalloc`], and two measures that keep a long-running process small.
//!
//! mimalloc has a heap per thread. It reclaims a heap's free pages, and returns them to the
//! operating system, only while that thread allocates. An idle runtime worker never does, so the
//! memory of thousands of disconnected watchers would stay resident. [`collect_periodically`] wakes
//! each worker to collect its heap. tokio's `on_thread_park` hook is not enough for that: it does
//! not run for a worker that is already parked when another thread frees its memory.
//!
//! The `mimalloc` crate has no safe wrapper for `mi_collect`. That call is the only `unsafe` code
//! in the workspace, and the reason why this is a separate crate.
//!
//! Transparent huge pages (THP) more than double the memory of an idle agent. mimalloc is built
//! with `no_thp`, so it never requests them, and [`disable_huge_pages`] covers kernels that use
//! them unrequested.

pub use mimalloc::MiMalloc;

use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// Interval between collections.
const COLLECT_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum time that workers wait for a busy one, which is then skipped until the next collection.
const RENDEZVOUS_TIMEOUT: Duration = Duration::from_millis(5);

/// Disables transparent huge pages for this process and its children. Does nothing except on Linux.
///
/// mimalloc's `allow_thp` option makes the same system call, but is read before `main` and so
/// cannot be set from Rust. With `MIMALLOC_ALLOW_THP=0` in the environment, the few pages that were
/// touched before this call are small too.
pub fn disable_huge_pages() {
    // A failure only costs memory.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_thp_disable(true);
}

/// Returns the free memory of the current runtime's workers to the operating system at a fixed
/// interval. Never completes.
pub async fn collect_periodically() {
    loop {
        tokio::time::sleep(COLLECT_INTERVAL).await;
        run_on_each_worker(RENDEZVOUS_TIMEOUT, collect).await;
    }
}

/// Frees the empty pages of this thread's heap, and purges the free pages of the process.
#[expect(unsafe_code, reason = "the mimalloc crate does not wrap mi_collect")]
fn collect() {
    // SAFETY: `mi_collect` has no preconditions. It takes no pointer, may be called on any thread
    // and leaves allocated blocks untouched.
    unsafe { libmimalloc_sys::mi_collect(true) }
}

/// Runs `job` on each worker of the current runtime that becomes available within `timeout`.
///
/// tokio cannot send a task to a specific worker. So there is one task per worker, and each blocks
/// its thread until all have started.
async fn run_on_each_worker<T: Send + 'static>(timeout: Duration, job: fn() -> T) -> Vec<T> {
    let workers = Handle::current().metrics().num_workers();
    let rendezvous = Arc::new((Mutex::new(0), Condvar::new()));
    let mut tasks = JoinSet::new();
    for _ in 0..workers {
        let rendezvous = rendezvous.clone();
        tasks.spawn(async move {
            let (started, all_started) = &*rendezvous;
            let mut started = started.lock();
            *started += 1;
            if *started == workers {
                all_started.notify_all();
            }
            all_started.wait_while_for(&mut started, |started| *started < workers, timeout);
            drop(started);
            job()
        });
    }
    tasks.join_all().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use std::sync::mpsc;
    use std::thread;

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn job_runs_on_every_worker() {
        let threads = tokio::spawn(run_on_each_worker(Duration::from_secs(30), || thread::current().id()));
        assert_eq!(HashSet::<_>::from_iter(threads.await.expect("no panic")).len(), 4);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn busy_worker_is_skipped() {
        let (release, released) = mpsc::channel::<()>();
        let (report, busy) = mpsc::channel();
        tokio::spawn(async move {
            report.send(thread::current().id()).expect("the test waits");
            let _ = released.recv();
        });
        let busy = busy.recv().expect("the task starts");
        assert!(!run_on_each_worker(RENDEZVOUS_TIMEOUT, || thread::current().id()).await.contains(&busy));
        drop(release);
    }
}
