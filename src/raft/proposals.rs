//! Writes go through the consensus in groups: those that come while one group is under way are the next one.
//!
//! A round costs much the same for one entry as for a hundred: a turn of the engine, a flush, a message to each follower, a new root of the
//! state. The engine would begin one for each write as it comes. Nobody waits for company: a write that finds nothing under way goes at once.

use super::engine::Proposal;
use super::{LEADERSHIP_LOST, Raft, STOPPED, write_error};
use futures::StreamExt;
use openraft::errors::RaftError as EngineError;
use std::collections::VecDeque;
use std::pin::pin;
use tokio::sync::{mpsc, oneshot};
use tribune_state::Outcome;
use tribune_types::{Error, Result};

/// Most writes of a group.
const GROUP: usize = 1024;

/// Who waits for what becomes of a write.
type Proposer = oneshot::Sender<Result<Outcome>>;

/// A write that waits for its group.
pub(crate) type Waiting = (Proposal, Proposer);

impl Raft {
    /// Writes an entry and returns the result of applying it.
    pub(crate) async fn write(&self, proposal: Proposal) -> Result<Outcome> {
        let (proposer, outcome) = oneshot::channel();
        self.0.proposals.send((proposal, proposer)).map_err(|_| Error::new(STOPPED))?;
        outcome.await.unwrap_or_else(|_| Err(Error::new(STOPPED)))
    }

    /// Hands a group to the engine and tells its proposers, one after the other.
    ///
    /// # Errors
    /// The engine has ended; who has not been told is still in `proposers`.
    async fn write_group(&self, group: Vec<Proposal>, proposers: &mut VecDeque<Proposer>) -> Result<()> {
        let ended = |fatal| write_error(EngineError::Fatal(fatal));
        let mut results = self.0.engine.client_write_many(group).await.map_err(ended)?;
        while let Some(result) = results.next().await {
            let written = result.map_err(ended)?.map_err(|error| write_error(EngineError::APIError(error)));
            if let Some(proposer) = proposers.pop_front() {
                // it may have gone away, which changes nothing about its write
                let _ = proposer.send(written.map(|written| written.response));
            }
        }
        Ok(())
    }
}

/// Writes what is proposed until the server stops.
pub(crate) async fn run(raft: Raft, mut queue: mpsc::UnboundedReceiver<Waiting>) {
    let (mut stopped, mut refusal) = (pin!(raft.stopped()), raft.0.log.refusal());
    let mut waiting = Vec::new();
    loop {
        tokio::select! {
            biased;
            1.. = queue.recv_many(&mut waiting, GROUP) => {}
            () = &mut stopped => return,
        }
        let (group, mut proposers): (Vec<_>, VecDeque<_>) = waiting.drain(..).unzip();
        if let Some(reason) = &*refusal.borrow() {
            refuse(proposers, &Error::new(reason.clone()));
            continue;
        }
        let written = tokio::select! {
            biased;
            written = raft.write_group(group, &mut proposers) => written,
            refused = refusal.wait_for(Option::is_some) => {
                let reason = refused.ok().and_then(|reason| reason.clone()).unwrap_or_else(|| STOPPED.into());
                Err(Error::new(format!("{reason} (this write may still take effect)")))
            }
            // A leader that has lost its quorum cannot tell what becomes of its entries, and keeps nobody waiting until the quorum is back.
            () = raft.deposed() => {
                // these are in no log, and may be tried again
                let behind = std::iter::from_fn(|| queue.try_recv().ok()).map(|(_, proposer)| proposer);
                refuse(behind, &Error::no_leader());
                Err(Error::new(LEADERSHIP_LOST))
            }
        };
        if let Err(error) = written {
            refuse(proposers, &error);
        }
    }
}

fn refuse(proposers: impl IntoIterator<Item = Proposer>, error: &Error) {
    proposers.into_iter().for_each(|proposer| drop(proposer.send(Err(error.clone()))));
}
