//! Decides whether a server that was offline for longer than `server_rejoin_age_max` may start.
//!
//! Its age alone proves nothing: it may be the only server, or all servers may have been off. It is
//! rejected only if a running cluster has removed it.

use super::server::server_address;
use futures::future::join_all;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tribune_config::RuntimeConfig;
use tribune_gossip::JoinAddress;
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::{StatusLeader, StatusPeers};
use tribune_rpc::{ConnectionSettings, Connections};
use tribune_tls::Configurator;
use tribune_types::{Error, Result};

/// Timeout of each query to another server.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Queries the `retry_join` hosts on this server's RPC port, before this server has joined
/// anything.
///
/// # Errors
/// Returns an error if one of them has a leader and its Raft configuration omits this server.
pub(super) async fn check_membership(config: &RuntimeConfig, tls: &Arc<Configurator>) -> Result<()> {
    let (local_address, max_age) = (server_address(config)?, config.server_rejoin_age_max);
    let connections = Connections::new(ConnectionSettings {
        source: config.bind_addr.filter(|address| !address.is_unspecified()),
        security: crate::security::tls::security(tls),
        ..ConnectionSettings::default()
    });
    let hosts = config.join.retry_join.iter().filter_map(|host| JoinAddress::parse(host, local_address.port()).ok());
    let resolved = join_all(hosts.map(|host| async move { host.resolve().await.unwrap_or_default() })).await;
    let servers = resolved.into_iter().flatten().map(|address| SocketAddr::new(address.ip(), local_address.port()));
    let clusters = join_all(servers.map(|server| running_cluster(&connections, &config.datacenter, server))).await;
    connections.close();
    if let Some((leader, _)) =
        clusters.into_iter().flatten().find(|(_, peers)| !peers.contains(&local_address.to_string()))
    {
        return Err(Error::new(format!(
            "refusing to rejoin cluster because server has been offline for more than the configured \
             server_rejoin_age_max ({max_age}) and the cluster led by {leader} runs without it. If that cluster has \
             your data, move this server's data_dir away and start it again to join as a new server. To start with \
             this data_dir, raise server_rejoin_age_max"
        )));
    }
    tracing::warn!(
        target: "agent", %max_age,
        "server was offline for longer than server_rejoin_age_max; starting, because no cluster was found that runs without it"
    );
    Ok(())
}

/// Returns the leader and the Raft peers that a server reports, if it responds and has a leader.
async fn running_cluster(
    connections: &Connections,
    datacenter: &str,
    server: SocketAddr,
) -> Option<(String, Vec<String>)> {
    let request = DcRequest { datacenter: datacenter.to_owned(), ..DcRequest::default() };
    let leader = connections.call::<StatusLeader>(server, &request, QUERY_TIMEOUT).await.ok()?;
    let peers = connections.call::<StatusPeers>(server, &request, QUERY_TIMEOUT).await.ok()?;
    (!leader.is_empty() && !peers.is_empty()).then_some((leader, peers))
}
