//! Futures that hand work to each other, as one task.

use crate::repolled;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, PipeWriter, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::AcqRel};
use std::task::{Context, Poll, Wake, Waker};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::unix::pipe;
use tokio::runtime::Handle;
use tokio::task::coop::has_budget_remaining;

/// How the task is woken: by threads of the runtime as any other, by other threads as if a socket had something for it.
struct Bell {
    task: AtomicWaker,
    /// Never full: a future is woken once until it is polled, and the pipe is emptied before that.
    pipe: PipeWriter,
}

impl Bell {
    fn ring(&self) {
        if Handle::try_current().is_ok() || (&self.pipe).write_all(&[0]).is_err() {
            self.task.wake();
        }
    }

    fn listen(&self, rings: &mut pipe::Receiver, cx: &mut Context<'_>) {
        self.task.register(cx.waker());
        while let Poll::Ready(Ok(())) = Pin::new(&mut *rings).poll_read(cx, &mut ReadBuf::new(&mut [0; 64])) {}
    }
}

/// Whether one of the futures has been woken.
struct Flag {
    woken: AtomicBool,
    bell: Arc<Bell>,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.woken.swap(true, AcqRel) {
            self.bell.ring();
        }
    }
}

struct Member {
    future: BoxFuture<'static, ()>,
    flag: Arc<Flag>,
    waker: Waker,
}

impl Member {
    fn poll_if_woken(&mut self) -> Poll<()> {
        match self.flag.woken.swap(false, AcqRel) {
            true => self.future.as_mut().poll(&mut Context::from_waker(&self.waker)),
            false => Poll::Pending,
        }
    }
}

/// Runs a few futures in turn until all have ended. One that keeps the thread keeps them all waiting, and a panic ends them all.
///
/// # Errors
/// The process cannot open a pipe.
pub fn together(futures: Vec<BoxFuture<'static, ()>>) -> io::Result<impl Future<Output = ()>> {
    let (rings, pipe) = io::pipe()?;
    let mut rings = pipe::Receiver::from_owned_fd(rings.into())?;
    let bell = Arc::new(Bell { task: AtomicWaker::new(), pipe });
    let member = |future| {
        let flag = Arc::new(Flag { woken: true.into(), bell: bell.clone() });
        Member { future, waker: flag.clone().into(), flag }
    };
    let mut members: VecDeque<Member> = futures.into_iter().map(member).collect();
    Ok(repolled(poll_fn(move |cx| {
        bell.listen(&mut rings, cx);
        for _ in 0..members.len() {
            // they share what tokio lets a task do at a time: who has got none of it is first the next time
            if !has_budget_remaining() {
                cx.waker().wake_by_ref();
                break;
            }
            if let Some(mut member) = members.pop_front()
                && member.poll_if_woken().is_pending()
            {
                members.push_back(member);
            }
        }
        if members.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })))
}
