//! Runs CPU-heavy work, such as expensive filters and large responses, under `block_in_place`. A
//! semaphore limits it to half of the cores.

use std::sync::LazyLock;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::block_in_place;
use tribune_filter::is_costly;

/// One permit per two cores, which leaves CPU for other requests.
static PERMITS: LazyLock<Semaphore> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Semaphore::new((cores / 2).max(1))
});

/// Runs `work` inline if the filter expression is cheap, and offloads it otherwise. A request that
/// is cancelled while waiting for a permit uses no CPU.
pub async fn with_filter<R>(expression: &str, work: impl FnOnce() -> R) -> R {
    if is_costly(expression) { run_offloaded(work).await } else { work() }
}

/// Waits for a permit, then runs `work` without stalling other tasks.
pub async fn run_offloaded<R>(work: impl FnOnce() -> R) -> R {
    let _permit = PERMITS.acquire().await;
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => work(),
        _ => block_in_place(work),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn costly_filter_does_not_block_other_tasks() {
        let ((began, beginning), (release, released)) = (mpsc::channel(), mpsc::channel());
        let costly = tokio::spawn(with_filter("Node matches x", move || {
            began.send(()).expect("the test is receiving");
            released.recv_timeout(Duration::from_secs(30))
        }));
        beginning.recv().expect("it begins");
        tokio::spawn(async move { release.send(()) });
        assert_eq!(costly.await.expect("no panic"), Ok(()), "the only worker serves others");
    }
}
