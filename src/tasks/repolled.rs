//! A future that wakes itself goes on at once.

use futures::FutureExt;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::{AcqRel, Acquire};
use std::task::{Context, Poll, Wake, Waker};

/// Polls in a row after which it is the turn of other tasks.
pub(crate) const POLLS: usize = 8;

const WAITING: u8 = 0;
const POLLED: u8 = 1;
const WOKEN: u8 = 2;

/// Passes on to a task the wakes that come while its future is not being polled.
struct Relay {
    state: AtomicU8,
    task: Waker,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, AcqRel) == WAITING {
            self.task.wake_by_ref();
        }
    }
}

/// The same future, polled again at once when it is woken while it is polled. Its task would go to the end of the queue for that, and often to
/// another thread. [`call_relief`](crate::call_relief) has no effect inside.
pub fn repolled<F: Future + Unpin>(mut future: F) -> impl Future<Output = F::Output> + Unpin {
    let mut relay: Option<(Arc<Relay>, Waker)> = None;
    poll_fn(move |cx| {
        relay.take_if(|(relay, _)| !relay.task.will_wake(cx.waker()));
        let (relay, waker) = relay.get_or_insert_with(|| {
            let relay = Arc::new(Relay { state: WOKEN.into(), task: cx.waker().clone() });
            (relay.clone(), relay.into())
        });
        for _ in 0..POLLS {
            // not a plain store: the poll has to see what was done before a wake
            relay.state.swap(POLLED, AcqRel);
            let polled = future.poll_unpin(&mut Context::from_waker(waker));
            if polled.is_ready() || relay.state.compare_exchange(POLLED, WAITING, AcqRel, Acquire).is_ok() {
                return polled;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}
