use super::repolled::POLLS;
use super::*;
use futures::FutureExt;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::task::{Context, Wake, Waker};
use std::time::Duration;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::coop::consume_budget;
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(60);

/// A task that counts how often it is woken.
#[derive(Default)]
struct Task(AtomicUsize);

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, SeqCst);
    }
}

impl Task {
    fn poll(self: &Arc<Self>, future: &mut (impl Future<Output = ()> + Unpin)) -> Poll<()> {
        future.poll_unpin(&mut Context::from_waker(&self.clone().into()))
    }

    fn wakes(&self) -> usize {
        self.0.load(SeqCst)
    }
}

#[test]
fn a_future_that_wakes_itself_goes_on_at_once_but_not_for_ever() {
    for (own_wakes, polled, wakes) in [(POLLS - 1, Poll::Ready(()), 0), (POLLS, Poll::Pending, 1)] {
        let mut future = repolled(Box::pin(async move {
            for _ in 0..own_wakes {
                call_relief().await;
            }
        }));
        let task = Arc::<Task>::default();
        assert_eq!((task.poll(&mut future), task.wakes()), (polled, wakes));
    }
}

#[test]
fn a_later_wake_reaches_the_task_that_polled_last() {
    let left = RefCell::new(Waker::noop().clone());
    let mut future = repolled(poll_fn(|cx| {
        left.replace(cx.waker().clone());
        Poll::Pending
    }));
    let [first, last]: [Arc<Task>; 2] = Default::default();
    assert!(first.poll(&mut future).is_pending() && last.poll(&mut future).is_pending());
    left.borrow().wake_by_ref();
    assert_eq!((first.wakes(), last.wakes()), (0, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_wake_is_lost_between_members_a_task_and_a_thread() {
    let [(to_first, mut first), (to_second, mut second), (to_task, mut task), (to_thread, mut thread)] =
        [(); 4].map(|()| unbounded_channel());
    let thread =
        std::thread::spawn(move || while thread.blocking_recv().is_some_and(|()| to_first.send(()).is_ok()) {});
    tokio::spawn(async move { while task.recv().await.is_some_and(|()| to_thread.send(()).is_ok()) {} });
    let passes_on = async move { while second.recv().await.is_some_and(|()| to_task.send(()).is_ok()) {} };
    let begins = async move {
        for _ in 0..2000 {
            to_second.send(()).expect("the ring is whole");
            first.recv().await.expect("it comes back");
        }
    };
    let both = tokio::spawn(together(vec![passes_on.boxed(), begins.boxed()]).expect("a file"));
    timeout(PATIENCE, both).await.expect("nobody waits in vain").expect("no panic");
    thread.join().expect("no panic");
}

#[tokio::test]
async fn a_member_that_always_has_work_leaves_the_others_their_turn() {
    static ENOUGH: AtomicBool = AtomicBool::new(false);
    let busy = async {
        while !ENOUGH.load(SeqCst) {
            consume_budget().await;
        }
    };
    let ticks = sleep(Duration::from_millis(1)).map(|()| ENOUGH.store(true, SeqCst));
    let both = tokio::spawn(together(vec![busy.boxed(), ticks.boxed()]).expect("a file"));
    timeout(PATIENCE, both).await.expect("the timer is looked at").expect("no panic");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timers_go_on_while_a_relieved_thread_is_kept() {
    let (rang, rung) = std::sync::mpsc::channel();
    tokio::spawn(sleep(Duration::from_millis(100)).map(move |()| rang.send(())));
    let keeps = tokio::spawn(async move {
        // so it runs on the thread that watched the timers
        sleep(Duration::from_millis(50)).await;
        call_relief().await;
        rung.recv_timeout(PATIENCE)
    });
    assert_eq!(keeps.await.expect("no panic"), Ok(()));
}
