//! Deletes expired ACL tokens.

use crate::Server;
use std::time::Duration;
use tokio::time::sleep;
use tribune_state::Command;
use tribune_types::acl::AclTokenBatchDelete;
use tribune_types::{Result, Timestamp};

/// Maximum number of tokens deleted in one Raft entry.
const BATCH: usize = 4096;
/// Minimum time between passes.
const REAP_INTERVAL: Duration = Duration::from_secs(1);

/// Leader task: deletes expired local tokens and, in the primary datacenter, expired global tokens.
pub(in crate::leader) async fn reap(server: Server) {
    let acl = &server.config().acl;
    if !acl.enabled {
        return std::future::pending().await;
    }
    let localities: &[bool] = if acl.is_primary() { &[true, false] } else { &[true] };
    loop {
        let (next, watch) = server
            .store()
            .read(|state, watch| localities.iter().filter_map(|local| state.acl_next_expiration(watch, *local)).min());
        match next {
            None => watch.changed().await,
            Some(next) => {
                let remaining = next.since(Timestamp::now()).to_std();
                tokio::select! {
                    () = sleep(remaining) => {}
                    () = watch.changed() => {}
                }
            }
        }
        for local in localities {
            if let Err(error) = reap_some(&server, *local).await {
                tracing::error!(target: "agent.server", local, error = %error.message, "error reaping expired tokens");
            }
        }
        sleep(REAP_INTERVAL).await;
    }
}

async fn reap_some(server: &Server, local: bool) -> Result<()> {
    let token_ids = server.store().snapshot().acl_expired_tokens(local, Timestamp::now(), BATCH);
    if token_ids.is_empty() {
        return Ok(());
    }
    tracing::info!(target: "agent.server", amount = token_ids.len(), local, "deleting expired ACL tokens");
    server.apply(Command::AclTokenDelete(AclTokenBatchDelete { token_ids }), "").await.map(drop)
}
