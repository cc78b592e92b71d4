//! Batches proposals: writes that arrive while one batch is in flight form the next batch.
//!
//! A Raft round costs about the same for one entry as for a hundred: one openraft iteration, one
//! flush, one message per follower and one new state root. openraft would start a round for each
//! write. There is no batching delay: if no batch is in flight, a write is proposed immediately.

use super::engine::Proposal;
use super::{LEADERSHIP_LOST, Raft, STOPPED, write_error};
use futures::StreamExt;
use openraft::errors::RaftError as EngineError;
use std::collections::VecDeque;
use std::pin::pin;
use tokio::sync::{mpsc, oneshot};
use tribune_state::Outcome;
use tribune_types::{Error, Result};

/// Maximum number of writes in one batch.
const MAX_BATCH: usize = 1024;

/// The channel on which a proposer receives the outcome of its write.
type Proposer = oneshot::Sender<Result<Outcome>>;

/// A write that is waiting to be batched.
pub(crate) type PendingWrite = (Proposal, Proposer);

impl Raft {
    /// Writes an entry and returns the result of applying it.
    pub(crate) async fn write(&self, proposal: Proposal) -> Result<Outcome> {
        let (proposer, outcome) = oneshot::channel();
        self.0.proposals.send((proposal, proposer)).map_err(|_| Error::new(STOPPED))?;
        outcome.await.unwrap_or_else(|_| Err(Error::new(STOPPED)))
    }

    /// Proposes a batch and sends each outcome to its proposer, in order.
    ///
    /// # Errors
    /// Returns an error if openraft has stopped. Proposers without an outcome remain in
    /// `proposers`.
    async fn write_group(&self, group: Vec<Proposal>, proposers: &mut VecDeque<Proposer>) -> Result<()> {
        let ended = |fatal| write_error(EngineError::Fatal(fatal));
        let mut results = self.0.engine.client_write_many(group).await.map_err(ended)?;
        while let Some(result) = results.next().await {
            let written = result.map_err(ended)?.map_err(|error| write_error(EngineError::APIError(error)));
            if let Some(proposer) = proposers.pop_front() {
                // The proposer may be gone, which does not affect its write.
                let _ = proposer.send(written.map(|written| written.response));
            }
        }
        Ok(())
    }
}

/// Proposes queued writes until the server stops.
pub(crate) async fn run(raft: Raft, mut queue: mpsc::UnboundedReceiver<PendingWrite>) {
    let (mut stopped, mut read_only) = (pin!(raft.stopped()), raft.0.log.read_only_reason());
    let mut waiting = Vec::new();
    loop {
        tokio::select! {
            biased;
            1.. = queue.recv_many(&mut waiting, MAX_BATCH) => {}
            () = &mut stopped => return,
        }
        let (group, mut proposers): (Vec<_>, VecDeque<_>) = waiting.drain(..).unzip();
        if let Some(reason) = &*read_only.borrow() {
            fail_all(proposers, &Error::new(reason.clone()));
            continue;
        }
        let written = tokio::select! {
            biased;
            written = raft.write_group(group, &mut proposers) => written,
            changed = read_only.wait_for(Option::is_some) => {
                let reason = changed.ok().and_then(|reason| reason.clone()).unwrap_or_else(|| STOPPED.into());
                Err(Error::new(format!("{reason} (this write may still take effect)")))
            }
            // A leader without a quorum cannot know whether its entries will commit. Fail the
            // writes instead of blocking until the quorum is back.
            () = raft.deposed() => {
                // The queued writes are not in any log, so they can be retried safely.
                let queued = std::iter::from_fn(|| queue.try_recv().ok()).map(|(_, proposer)| proposer);
                fail_all(queued, &Error::no_leader());
                Err(Error::new(LEADERSHIP_LOST))
            }
        };
        if let Err(error) = written {
            fail_all(proposers, &error);
        }
    }
}

fn fail_all(proposers: impl IntoIterator<Item = Proposer>, error: &Error) {
    proposers.into_iter().for_each(|proposer| drop(proposer.send(Err(error.clone()))));
}
