//! Flood-joins the local servers to the WAN pool, so that joining one of them is enough
//! (`spec/gossip.md` 6.5).

use crate::Server;
use crate::membership::members::Member;
use std::collections::HashSet;
use std::net::SocketAddr;
use tokio::time::sleep;
use tribune_gossip::MemberStatus;
use tribune_gossip::pool::Pool;

/// Joins the servers that are missing from the WAN pool, on membership changes and periodically.
pub(crate) async fn flood(server: Server, wan: Pool) {
    let mut changes = server.members().changes();
    loop {
        changes.borrow_and_update();
        let missing = missing(&server, &wan);
        if !missing.is_empty() {
            tracing::debug!(target: "agent.server", servers = %missing.join(","), "flooding the WAN pool");
            if let Err(error) = wan.join(&missing).await {
                tracing::debug!(
                    target: "agent.server",
                    error = %error.message,
                    "Failed to flood-join servers at addresses",
                );
            }
        }
        tokio::select! {
            () = sleep(server.config().wan_flood_interval) => {}
            changed = changes.changed() => if changed.is_err() {
                sleep(server.config().wan_flood_interval).await;
            },
        }
    }
}

/// Returns `<node>.<dc>/<ip>:<port>` for each live server that is not in the WAN pool.
fn missing(server: &Server, wan: &Pool) -> Vec<String> {
    let datacenter = &server.config().datacenter;
    let members = wan.members();
    let known: HashSet<&str> = members.iter().map(|member| member.name.as_str()).collect();
    let address = |member: &Member| {
        let port = member.server.as_ref()?.wan_join_port?;
        let name = format!("{}.{datacenter}", member.name);
        let needs_join = member.status == MemberStatus::Alive && !known.contains(name.as_str());
        needs_join.then(|| format!("{name}/{}", SocketAddr::new(member.address, port)))
    };
    server.members().list().iter().filter_map(|member| address(member)).collect()
}
