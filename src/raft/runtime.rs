//! What the consensus library runs on: tokio, but that the tasks through which every write passes can be had as futures, to be
//! [one task](tribune_tasks::together).

use super::Engine;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::impls::TokioRuntime;
use openraft::{AsyncRuntime, OptionalSend};
use std::cell::RefCell;
use std::time::Duration;
use tokio::sync::oneshot;

type Task = BoxFuture<'static, ()>;

thread_local! {
    /// What the engine has spawned, while it is being started on this thread.
    static GATHERED: RefCell<Option<Vec<Task>>> = const { RefCell::new(None) };
}

/// Starts an engine, and gives those of its tasks to the caller to run that never keep a thread for long. Replication, which reads the disk, is spawned
/// later and as usual.
pub(crate) fn start(engine: &Engine) -> Vec<Task> {
    GATHERED.set(Some(Vec::new()));
    engine.run();
    let mut tasks = GATHERED.take().unwrap_or_default();
    // the first is that of the state machine, for which no heartbeat may wait; a test fails if it is another
    tokio::spawn(tasks.remove(0));
    tasks
}

/// [`TokioRuntime`] with another `spawn`.
#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = oneshot::error::RecvError;
    type JoinHandle<T: OptionalSend + 'static> = oneshot::Receiver<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future<Output: OptionalSend + 'static> + OptionalSend + 'static,
    {
        let (ended, end) = oneshot::channel();
        let task = future.map(|output| drop(ended.send(output))).boxed();
        GATHERED.with_borrow_mut(|gathered| match gathered {
            Some(tasks) => tasks.push(task),
            None => drop(tokio::spawn(task)),
        });
        end
    }

    /// Nobody aborts a task.
    fn is_panic(_: &Self::JoinError) -> bool {
        true
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Runtime(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
