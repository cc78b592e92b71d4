//! Snapshot save and restore (`spec/http-api.md` 3.13, `spec/rpc.md` 11). Archives are streamed,
//! including when the request is forwarded.

use crate::Server;
use crate::endpoint::ServedBy;
use crate::routing::forward::{Routing, Target};
use futures::future::BoxFuture;
use std::future::ready;
use tribune_acl::{Access, Resource};
use tribune_rpc::{Archive, SnapshotOp, SnapshotReply, SnapshotRequest};
use tribune_types::{Error, QueryMeta, QueryOptions, Result};

impl Server {
    /// Handles or forwards a snapshot request. A restore reads `archive`; a save ignores it and
    /// returns an archive.
    ///
    /// # Errors
    /// Returns an error if the datacenter is unreachable, there is no leader, permission is denied
    /// or the archive is invalid.
    pub fn snapshot(&self, request: SnapshotRequest, archive: Archive) -> BoxFuture<'_, Result<SnapshotReply>> {
        Box::pin(async move {
            match request.op {
                SnapshotOp::Save => {}
                SnapshotOp::Restore if request.allow_stale => return Err(Error::new("stale not allowed for restore")),
                SnapshotOp::Restore => {}
                SnapshotOp::Other(op) => {
                    let op = char::from_u32(op as u32).unwrap_or(char::REPLACEMENT_CHARACTER);
                    return Err(Error::new(format!("unrecognized snapshot op '{}'", op.escape_default())));
                }
            }
            if request.datacenter.is_empty() {
                return Err(Error::unknown_datacenter());
            }
            let to = match self.snapshot_target(&request).await? {
                Target::Here => return self.snapshot_here(&request, archive).await,
                Target::Leader { address, .. } => address.into(),
                Target::Elsewhere(datacenter) => self.router().route(&datacenter)?.destination(),
            };
            let archive = (request.op == SnapshotOp::Restore).then_some(archive);
            let (response, archive) = self.connections().snapshot(to, &request, archive).await?;
            Ok(SnapshotReply { meta: response.meta, archive: (request.op == SnapshotOp::Save).then_some(archive) })
        })
    }

    /// Selects the server that handles the request, waiting for a leader like any other RPC.
    async fn snapshot_target(&self, request: &SnapshotRequest) -> Result<Target> {
        let options = QueryOptions { allow_stale: request.allow_stale, ..QueryOptions::default() };
        let query = (request.op == SnapshotOp::Save).then_some(&options);
        let addressed = Routing { served_by: ServedBy::Leader, datacenter: &request.datacenter, query };
        self.with_retries(addressed, |target, _| ready(Ok(target))).await
    }

    async fn snapshot_here(&self, request: &SnapshotRequest, archive: Archive) -> Result<SnapshotReply> {
        self.resolve(&request.token).await?.check(Resource::Acl, Access::Write, "")?;
        if request.op == SnapshotOp::Save {
            let saved = self.raft().save_snapshot().await?;
            let archive: Archive = tribune_env::read_file(saved.file)?;
            return Ok(SnapshotReply { meta: self.meta(saved.index, false, &request.token), archive: Some(archive) });
        }
        // A new cluster may not have raised its version yet, and would reject an archive that it
        // can read.
        crate::cluster_version::raise(self).await;
        self.raft().restore_snapshot(archive).await?;
        self.restart_leader_tasks();
        Ok(SnapshotReply { meta: QueryMeta::default(), archive: None })
    }
}
