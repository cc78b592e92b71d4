//! The outgoing side of the cluster ID check.
//!
//! [`Peers`] wraps the [`Transport`]. It stamps every request, repeats it without the stamp for a
//! server of an older version, and records which peers are empty, belong to another cluster or have
//! lost entries. openraft sees such a peer as unreachable until [`super::admission`] has dealt with
//! it.

use super::codec::{self, Malformed, Request, Response};
use super::engine::LogId;
use super::identity::{LocalIdentity, LogTopic, display_id};
use super::restores::NOT_AVAILABLE;
use super::{LentArchive, Peer, Transport};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// Timeout of a probe, a reservation or an admission.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a server of an older version is sent unstamped requests before a stamp is tried again.
const UNSTAMPED_INTERVAL: Duration = Duration::from_secs(5);

/// Why a peer cannot take part in replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("the server has no Raft state and has not been admitted")]
    Empty,
    #[error("the server belongs to another cluster")]
    Foreign,
    #[error("the server has lost entries that it had acknowledged")]
    Reverted,
}

#[derive(Default)]
struct Record {
    /// When the peer last failed to decode a stamp.
    stamp_rejected_at: Option<Instant>,
    fault: Option<Fault>,
    /// A term in which this server was the leader, and the last entry that the peer acknowledged in
    /// it.
    acknowledged: Option<(u64, LogId)>,
}

/// The transport to other servers, and what their responses have shown about them.
pub(crate) struct Peers {
    transport: Arc<dyn Transport>,
    local: Arc<LocalIdentity>,
    records: Mutex<BTreeMap<String, Record>>,
}

impl Peers {
    pub fn new(transport: Arc<dyn Transport>, local: Arc<LocalIdentity>) -> Peers {
        Peers { transport, local, records: Mutex::default() }
    }

    fn update<T>(&self, id: &str, change: impl FnOnce(&mut Record) -> T) -> T {
        let mut records = self.records.lock();
        match records.get_mut(id) {
            Some(record) => change(record),
            None => change(records.entry(id.to_owned()).or_default()),
        }
    }

    pub fn fault(&self, id: &str) -> Option<Fault> {
        self.records.lock().get(id)?.fault
    }

    pub fn set_fault(&self, id: &str, fault: Option<Fault>) {
        self.update(id, |record| record.fault = fault);
        // Notify even if the fault is unchanged: the first rejection by a new learner can arrive
        // before the metrics list that learner.
        if fault.is_some() {
            self.local.wake.notify_one();
        }
    }

    /// Returns the last entry that the peer has acknowledged to this leader in `term`.
    pub fn acknowledged(&self, id: &str, term: u64) -> Option<LogId> {
        self.records.lock().get(id)?.acknowledged.filter(|(at, _)| *at == term).map(|(_, last)| last)
    }

    /// Records that the peer has accepted a request of this leader and has the log up to `last`.
    pub fn acknowledge(&self, id: &str, term: u64, last: Option<LogId>) {
        self.update(id, |record| {
            record.acknowledged = record.acknowledged.max(last.map(|last| (term, last)));
            record.fault = None;
        });
    }

    /// Drops the record of a peer whose replication progress openraft has dropped.
    pub fn remove(&self, id: &str) {
        self.records.lock().remove(id);
    }

    /// Sends a probe, a reservation or an admission. Returns `None` if the server's version does
    /// not have them.
    pub async fn control(&self, to: &Peer, request: Request) -> io::Result<Option<Response>> {
        let call = self.transport.call(to, codec::stamped(self.local.stamp(), &request.encode()));
        let response = timeout(CONTROL_TIMEOUT, call).await??;
        if is_version_error(&response) {
            return Ok(None);
        }
        match Response::decode(response)? {
            Response::Failed(message) => Err(io::Error::other(message)),
            response => Ok(Some(response)),
        }
    }

    /// Turns a rejection by an empty or foreign server into an error, and records it.
    fn check_rejection(&self, to: &Peer, response: Bytes) -> io::Result<Bytes> {
        let fault = match Response::decode(response.clone()) {
            Ok(Response::Empty { .. }) => Fault::Empty,
            Ok(Response::Foreign { cluster }) => {
                self.log_foreign(to, cluster);
                Fault::Foreign
            }
            _ => return Ok(response),
        };
        self.set_fault(&to.id, Some(fault));
        Err(io::Error::other(fault))
    }

    pub fn log_foreign(&self, peer: &Peer, cluster: Uuid) {
        if self.local.should_log(LogTopic::RejectedBy(Uuid::parse_str(&peer.id).unwrap_or_default())) {
            tracing::error!(
                target: "agent.server.raft",
                server = %peer.id,
                address = %peer.address,
                server_cluster_id = %cluster,
                cluster_id = %display_id(self.local.get().cluster),
                "server belongs to another cluster; to add it to this one, restart it with an empty data directory",
            );
        }
    }
}

/// Returns whether this is how a version without cluster IDs responds to a stamp.
fn is_version_error(response: &Bytes) -> bool {
    let expected = || Malformed(codec::TOO_NEW).to_string();
    matches!(Response::decode(response.clone()), Ok(Response::Failed(message)) if message == expected())
}

#[async_trait]
impl Transport for Peers {
    async fn call(&self, to: &Peer, request: Bytes) -> io::Result<Bytes> {
        let outdated_at = self.records.lock().get(&to.id).and_then(|record| record.stamp_rejected_at);
        if outdated_at.is_none_or(|at| at.elapsed() >= UNSTAMPED_INTERVAL) {
            let response = self.transport.call(to, codec::stamped(self.local.stamp(), &request)).await?;
            if !is_version_error(&response) {
                return self.check_rejection(to, response);
            }
            self.update(&to.id, |record| record.stamp_rejected_at = Some(Instant::now()));
        }
        let response = self.transport.call(to, request).await.and_then(|response| self.check_rejection(to, response));
        if response.is_err() {
            // The peer may be restarting for its upgrade.
            self.update(&to.id, |record| record.stamp_rejected_at = None);
        }
        response
    }

    async fn send_snapshot(&self, to: &Peer, header: Bytes, archive: File) -> io::Result<Bytes> {
        // Older versions ignore what follows the header, so the stamp goes last here.
        let header = [&header[..], &codec::stamped(self.local.stamp(), &[])].concat();
        self.check_rejection(to, self.transport.send_snapshot(to, header.into(), archive).await?)
    }

    async fn fetch_archive(&self, from: &Peer, request: Bytes) -> io::Result<(Bytes, LentArchive)> {
        let stamped = [&request[..], &codec::stamped(self.local.stamp(), &[])].concat();
        let (response, archive) = self.transport.fetch_archive(from, stamped.into()).await?;
        // Older versions respond with this to a request that they cannot decode.
        if response.first() == Some(&NOT_AVAILABLE) {
            return self.transport.fetch_archive(from, request).await;
        }
        Ok((response, archive))
    }
}
