//! Graceful leave (`spec/semantics.md` 12.5) and shutdown of a server.

use crate::Server;
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::StatusPeers;
use tribune_types::Result;

/// Timeout and poll interval for a leaving server's removal from the Raft configuration.
const REMOVAL: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(100));

/// How long shutdown waits for RPC connections to close.
const PORT_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Server {
    /// Leaves the cluster gracefully: transfers leadership, leaves both gossip pools, drains RPC
    /// traffic, and waits to be removed from Raft.
    ///
    /// # Errors
    /// Returns an error if the leave fails. The caller shuts down regardless.
    pub fn leave(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            tracing::info!(target: "agent.server", "server starting leave");
            self.hand_over().await;
            let gossip = self.gossip();
            for (pool, name) in [(&gossip.wan, "WAN"), (&gossip.lan, "LAN")] {
                if let Some(pool) = pool
                    && let Err(error) = pool.leave().await
                {
                    tracing::error!(target: "agent.server", error = %error.message, "failed to leave {name} Serf cluster");
                }
            }
            self.inner.leaving.send_replace(true);
            self.inner.stopping.send_replace(true);
            if gossip.lan.is_none() {
                return Ok(());
            }
            let drain = self.config().leave_drain_time;
            tracing::info!(target: "agent.server", drain_time = ?drain, "Waiting to drain RPC traffic");
            sleep(drain).await;
            if !self.raft().is_leader() {
                self.await_removal().await;
            }
            Ok(())
        })
    }

    /// If this server leads a cluster with other voters, transfers leadership or else removes
    /// itself from Raft. The leave continues even if both fail.
    async fn hand_over(&self) {
        let voters = self.raft().configuration().1.iter().filter(|peer| peer.voter).count();
        if voters < 2 || !self.raft().is_leader() {
            return;
        }
        let Err(error) = self.transfer_leader(None).await else {
            tracing::info!(target: "agent.server", "successfully transferred leadership");
            return;
        };
        if !self.raft().is_leader() {
            tracing::info!(target: "agent.server", error = %error.message, "another server took the leadership");
            return;
        }
        tracing::error!(
            target: "agent.server",
            error = %error.message,
            "failed to transfer leadership, removing the server",
        );
        if let Err(error) = self.raft().remove_peer(&self.config().node_id).await {
            tracing::error!(target: "agent.server", error = %error.message, "failed to remove ourself as raft peer");
        }
    }

    /// Waits until this server is removed from the Raft configuration. It may never receive the
    /// entry that removes it, so it also queries the other servers.
    async fn await_removal(&self) {
        let (limit, poll_interval) = REMOVAL;
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            let (_, peers) = self.raft().configuration();
            if !peers.iter().any(|peer| peer.id == self.config().node_id) || self.is_removed().await {
                return;
            }
            sleep(poll_interval).await;
        }
        tracing::warn!(target: "agent.server", "failed to leave Raft configuration gracefully, timeout");
    }

    /// Returns true if another server's Raft configuration lacks this server.
    async fn is_removed(&self) -> bool {
        let local_address = self.config().address.to_string();
        let servers = self.inner.directory.servers();
        let others = servers.values().filter(|member| member.id != self.config().node_id && member.status.is_active());
        let calls = others.filter_map(|member| member.server_address()).map(|address| async move {
            self.connections().call::<StatusPeers>(address, &DcRequest::default(), Duration::from_secs(1)).await
        });
        let lists_others = |peers: &Vec<String>| !peers.is_empty() && !peers.contains(&local_address);
        futures::future::join_all(calls).await.into_iter().flatten().any(|peers| lists_others(&peers))
    }

    /// Stops all tasks and Raft. The state on disk is complete when this returns.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Close the RPC port first, so that callers see a broken connection and retry elsewhere
            // where that is safe. An error caused by the shutdown would look like a real response.
            self.inner.stop_port.send_replace(true);
            if timeout(PORT_CLOSE_TIMEOUT, self.inner.stop_port.closed()).await.is_err() {
                tracing::warn!(target: "agent.server", "RPC connections are still open at shutdown");
            }
            self.inner.leaving.send_replace(true);
            self.inner.stopping.send_replace(true);
            for task in self.inner.tasks.lock().drain(..) {
                task.abort();
            }
            self.inner.ready.send_replace(false);
            self.connections().close();
            self.raft().shutdown().await;
        })
    }
}
