//! Background task that writes the Serf snapshot and keyring file in order, so that disk I/O does
//! not block the driver.

use super::driver::DriverHandle;
use super::snapshot::{Record, Snapshot};
use crate::keyring::Keyring;
use crate::serf::keys::{KeyOperation, encode_response};
use crate::serf::{Layer, Logger, ReceivedQuery};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tribune_env::spawn_blocking;

/// Maximum delay before clock records are flushed.
const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum delay before member records are flushed. It is short so that a node killed right after
/// joining can still rejoin.
const MEMBER_FLUSH_INTERVAL: Duration = Duration::from_millis(20);

/// A job for the disk task.
pub(super) enum Job {
    /// Append a record to the snapshot.
    Record(Record),
    /// Apply a keyring operation and respond to its query.
    Keys(KeyOperation, ReceivedQuery),
}

/// The disk task. Runs jobs until all senders are dropped.
pub(super) struct DiskWorker {
    pub jobs: mpsc::Receiver<Job>,
    pub snapshot: Option<Snapshot>,
    pub keyring: Option<Arc<Keyring>>,
    pub keyring_file: Option<PathBuf>,
    pub driver_handle: DriverHandle,
    pub log: Logger,
}

impl DiskWorker {
    pub async fn run(mut self) {
        let mut records = Vec::new();
        let mut flush_at = Instant::now();
        loop {
            let job = tokio::select! {
                job = self.jobs.recv() => job,
                () = tokio::time::sleep_until(flush_at), if !records.is_empty() => {
                    self.write(&mut records).await;
                    continue;
                }
            };
            match job {
                Some(Job::Record(record)) => {
                    if self.snapshot.is_none() {
                        continue;
                    }
                    let max_delay = match record {
                        Record::Alive(..) | Record::NotAlive(_) => MEMBER_FLUSH_INTERVAL,
                        _ => FLUSH_INTERVAL,
                    };
                    let due = Instant::now() + max_delay;
                    flush_at = if records.is_empty() { due } else { flush_at.min(due) };
                    let urgent = record == Record::Leave;
                    records.push(record);
                    if urgent {
                        self.write(&mut records).await;
                    }
                }
                Some(Job::Keys(operation, query)) => self.handle_key_query(operation, query).await,
                None => break,
            }
        }
        self.write(&mut records).await;
    }

    async fn write(&mut self, records: &mut Vec<Record>) {
        let records = std::mem::take(records);
        let Some(mut snapshot) = self.snapshot.take().filter(|_| !records.is_empty()) else { return };
        let written = spawn_blocking(move || {
            snapshot.append(&records);
            snapshot
        });
        self.snapshot = written.await.ok();
    }

    async fn handle_key_query(&self, operation: KeyOperation, query: ReceivedQuery) {
        let (keyring, file) = (self.keyring.clone(), self.keyring_file.clone());
        let applied = spawn_blocking({
            let operation = operation.clone();
            move || operation.apply(keyring.as_deref(), file.as_deref())
        });
        let Ok(response) = applied.await else { return };
        self.log.info(Layer::Serf, format_args!("Received {} query", operation.name()));
        if !response.result {
            let message = format_args!("Failed {} query: {}", operation.name(), response.message);
            self.log.error(Layer::Serf, message);
        }
        match encode_response(&query, response) {
            // No response is sent if the pool is shutting down.
            Ok(encoded) => drop(self.driver_handle.run(move |driver| driver.respond(&query, encoded)).await),
            Err(error) => self.log.error(Layer::Serf, format_args!("Failed to respond to key query: {error}")),
        }
    }
}
