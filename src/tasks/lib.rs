//! When a task wakes a second thread, and when it does not.
//!
//! tokio wakes a sleeping thread whenever it supposes that there is work for two: when a task wakes itself, when it wakes more than one other, when
//! more than three wake each other in a row, and when one is woken from outside. A write does all of that, with work for one. Each such wake
//! costs as much as a whole read, and what goes on in the other thread finds cold caches.

mod repolled;
mod together;

pub use repolled::repolled;
pub use together::together;

use std::future::poll_fn;
use std::task::Poll;

/// The opposite, before work that may keep a thread for long: the thread that a socket or a timer has woken was the one that watched them, and
/// no other takes that over unless it is woken too.
pub async fn call_relief() {
    let mut called = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut called, true) {
            return Poll::Ready(());
        }
        // `yield_now` wakes nobody
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests;
