//! Batches ReadIndex requests (Raft dissertation 6.4). A read that arrives during a round waits for
//! the next one, which keeps it linearizable.

use super::{Raft, STOPPED};
use openraft::ReadPolicy;
use openraft::errors::RaftError as EngineError;
use tokio::sync::{mpsc, oneshot};
use tribune_types::{Error, Result};

/// A read that is waiting for a ReadIndex round.
pub(crate) type ReadWaiter = oneshot::Sender<Result<()>>;

impl Raft {
    /// Waits for a ReadIndex round that starts after this call, and until all entries committed
    /// before it are applied.
    pub(crate) async fn confirm_leadership(&self) -> Result<()> {
        let (waiter, confirmed) = oneshot::channel();
        self.0.read_index.send(waiter).map_err(|_| Error::new(STOPPED))?;
        confirmed.await.unwrap_or_else(|_| Err(Error::new(STOPPED)))
    }
}

/// Runs ReadIndex rounds until the server stops.
pub(crate) async fn run(raft: Raft, mut queue: mpsc::UnboundedReceiver<ReadWaiter>) {
    let mut waiters = Vec::new();
    loop {
        tokio::select! {
            biased;
            1.. = queue.recv_many(&mut waiters, usize::MAX) => {}
            () = raft.stopped() => return,
        }
        let confirmed = tokio::select! {
            biased;
            confirmed = raft.0.engine.ensure_linearizable(ReadPolicy::ReadIndex) => match confirmed {
                Ok(_) => Ok(()),
                Err(EngineError::APIError(_)) => Err(Error::no_leader()),
                Err(EngineError::Fatal(error)) => Err(Error::new(error.to_string())),
            },
            // Abandon a round whose waiters are all gone, so that it cannot block the next one.
            () = all_gone(&mut waiters) => Err(Error::no_leader()),
        };
        waiters.drain(..).for_each(|waiter| drop(waiter.send(confirmed.clone())));
    }
}

async fn all_gone(waiters: &mut [ReadWaiter]) {
    for waiter in waiters {
        waiter.closed().await;
    }
}
