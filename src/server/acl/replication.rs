//! ACL replication status (`spec/acl-and-tls.md` 11). Replication itself runs as a leader task.

use crate::leader::rollback::Pauses;
use crate::{Endpoint, ServedBy, Server};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::AclReplicationStatusRead;
use tribune_types::acl::AclReplicationStatus;
use tribune_types::{Result, Timestamp};

/// The replication status that the leader reports.
#[derive(Default)]
pub(crate) struct Replication {
    status: Mutex<AclReplicationStatus>,
    /// Covers all replicated data, not only ACLs.
    pub(crate) pauses: Pauses,
}

impl Replication {
    /// Marks replication as running, with or without token replication.
    pub(crate) fn start(&self, source: &str, tokens: bool) {
        *self.status.lock() = AclReplicationStatus {
            enabled: true,
            running: true,
            source_datacenter: source.to_owned(),
            replication_type: if tokens { "tokens" } else { "policies" }.to_owned(),
            ..AclReplicationStatus::default()
        };
    }

    /// Marks replication as stopped after a loss of leadership.
    pub(crate) fn stop(&self) {
        self.status.lock().running = false;
    }

    /// Records a successful round. `update` sets the status of the replicated kind.
    pub(crate) fn succeeded(&self, update: impl FnOnce(&mut AclReplicationStatus)) {
        let mut status = self.status.lock();
        status.last_success = Timestamp::now();
        update(&mut status);
    }

    /// Records a failed round.
    pub(crate) fn failed(&self, reason: &str) {
        let mut status = self.status.lock();
        status.last_error = Timestamp::now();
        reason.clone_into(&mut status.last_error_message);
    }

    fn get(&self) -> AclReplicationStatus {
        let status = self.status.lock().clone();
        match self.pauses.acl_message() {
            Some(last_error_message) => AclReplicationStatus { running: false, last_error_message, ..status },
            None => status,
        }
    }
}

impl Endpoint for AclReplicationStatusRead {
    const SERVED_BY: ServedBy = ServedBy::LeaderAlways;

    fn serve(server: &Server, _args: DcRequest) -> BoxFuture<'_, Result<AclReplicationStatus>> {
        Box::pin(async move { Ok(server.inner.acl_replication.get()) })
    }
}
