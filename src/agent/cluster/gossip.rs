//! Configures the LAN and WAN gossip pools: tags, merge checks and encryption keys
//! (`spec/gossip.md` 6).

mod keyring;
mod tags;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tribune_config::{GossipConfig, RuntimeConfig};
use tribune_gossip::{AdmissionError, GatewayTransport, Logger, Member, MergeCheck, Pool, PoolConfig, Timing};
use tribune_rpc::{Gateways, ServerAddress};
use tribune_server::{ServerDetails, ThroughGateways};
use tribune_types::{Error, Result, version};

pub(crate) use tags::tags;

/// Capacity of a client agent's event channel. Servers use the pool's default.
const CLIENT_EVENTS: usize = 256;

/// Head start of `retry_join` over the gossip snapshot. A client agent stays in the first cluster
/// it joins, and after a migration its snapshot still lists the old one.
const RETRY_JOIN_HEAD_START: Duration = Duration::from_secs(3);

/// Returns the LAN pool's configuration.
///
/// # Errors
/// Returns an error if the keyring is unusable or the LAN port is disabled.
pub(crate) fn lan_config(config: &RuntimeConfig, node_id: &str) -> Result<PoolConfig> {
    let bind = config.serf_bind_addr_lan.ok_or_else(|| Error::new("serf-lan-port must be greater than zero"))?;
    let base = PoolConfig::new(&config.node_name, bind);
    let keys = keyring::load(config, keyring::LOCAL, "LAN")?;
    Ok(PoolConfig {
        advertise: config.serf_advertise_addr_lan.unwrap_or(base.advertise),
        tags: tags(config, node_id),
        timing: timing(Timing::lan(), &config.gossip_lan),
        snapshot_path: data_file(config, "serf/local.snapshot"),
        rejoin_delay: if config.server || config.join.retry_join.is_empty() {
            Duration::ZERO
        } else {
            RETRY_JOIN_HEAD_START
        },
        reconnect_timeout: config.reconnect_timeout.to_std(),
        allowed_cidrs: config.serf_lan_allowed_cidrs.clone(),
        merge_check: Some(lan_check(config)),
        event_channel_size: if config.server { base.event_channel_size } else { CLIENT_EVENTS },
        log: if config.server { Logger::ServerLan } else { Logger::ClientLan },
        network: "lan",
        ..with_shared_settings(config, keys, base)
    })
}

/// Returns the WAN pool's configuration, or `None` on a client agent or if the port is -1. If
/// `gateways` is set, other datacenters are reached through mesh gateways.
///
/// # Errors
/// Returns an error if the keyring is unusable.
pub(crate) fn wan_config(
    config: &RuntimeConfig,
    node_id: &str,
    gateways: Option<Arc<Gateways>>,
) -> Result<Option<PoolConfig>> {
    let Some(bind) = config.serf_bind_addr_wan.filter(|_| config.server) else { return Ok(None) };
    let base = PoolConfig::new(format!("{}.{}", config.node_name, config.datacenter), bind);
    let keys = keyring::load(config, keyring::REMOTE, "WAN")?;
    let mut tags = tags(config, node_id);
    tags.remove("wan_join_port");
    Ok(Some(PoolConfig {
        advertise: config.serf_advertise_addr_wan.unwrap_or(base.advertise),
        tags,
        timing: timing(Timing::wan(), &config.gossip_wan),
        snapshot_path: data_file(config, "serf/remote.snapshot"),
        reconnect_timeout: config.reconnect_timeout_wan.to_std(),
        allowed_cidrs: config.serf_wan_allowed_cidrs.clone(),
        merge_check: Some(Arc::new(wan_check)),
        gateway_transport: gateways.map(|gateways| Arc::new(ThroughGateways(gateways)) as Arc<dyn GatewayTransport>),
        log: Logger::ServerWan,
        network: "wan",
        ..with_shared_settings(config, keys, base)
    }))
}

/// Starts the LAN pool.
///
/// # Errors
/// Returns `Failed to start LAN Serf: ...`.
pub(crate) async fn start_lan(config: &RuntimeConfig, node_id: &str) -> Result<Pool> {
    let pool = Pool::start(lan_config(config, node_id)?).await;
    pool.map_err(|error| {
        error.prefixed(&format!("Failed to start {} Serf: ", if config.server { "LAN" } else { "lan" }))
    })
}

/// Starts the WAN pool, if this agent takes part in it.
///
/// # Errors
/// Returns `Failed to start WAN Serf: ...`.
pub(crate) async fn start_wan(
    config: &RuntimeConfig,
    node_id: &str,
    gateways: Option<Arc<Gateways>>,
) -> Result<Option<Pool>> {
    let Some(settings) = wan_config(config, node_id, gateways)? else { return Ok(None) };
    Pool::start(settings).await.map(Some).map_err(|error| error.prefixed("Failed to start WAN Serf: "))
}

/// Applies the settings that both pools share.
fn with_shared_settings(config: &RuntimeConfig, keys: keyring::LoadedKeyring, base: PoolConfig) -> PoolConfig {
    PoolConfig {
        keys: keys.keys,
        keyring_file: keys.file,
        verify_incoming: config.encrypt_verify_incoming,
        verify_outgoing: config.encrypt_verify_outgoing,
        rejoin_after_leave: config.join.rejoin_after_leave,
        disable_coordinates: config.disable_coordinates,
        ..base
    }
}

/// Returns a path in the data directory, or `None` if nothing is persisted.
fn data_file(config: &RuntimeConfig, name: &str) -> Option<PathBuf> {
    config.data_dir.as_ref().filter(|_| !config.dev_mode).map(|directory| directory.join(name))
}

fn timing(profile: Timing, settings: &GossipConfig) -> Timing {
    Timing {
        gossip_nodes: settings.gossip_nodes,
        gossip_interval: settings.gossip_interval.to_std(),
        probe_interval: settings.probe_interval.to_std(),
        probe_timeout: settings.probe_timeout.to_std(),
        suspicion_mult: settings.suspicion_mult,
        retransmit_mult: settings.retransmit_mult,
        ..profile
    }
}

/// Returns whether the member's `role` tag marks it as a client or server agent.
fn is_agent(member: &Member) -> bool {
    matches!(member.tag("role"), "node" | "consul")
}

/// Returns the LAN merge check (`spec/gossip.md` 6.4). The pool itself rejects conflicting node
/// IDs.
fn lan_check(config: &RuntimeConfig) -> MergeCheck {
    let datacenter = config.datacenter.clone();
    Arc::new(move |members: &[Member]| {
        for member in members {
            let (name, member_dc) = (|| member.name.clone(), member.tag("dc"));
            if is_agent(member) && member_dc != datacenter {
                return Err(AdmissionError::WrongDatacenter { member: name(), datacenter: member_dc.to_owned() });
            }
            let non_default = |tag| Some(member.tag(tag)).filter(|value| !matches!(*value, "" | "default"));
            if let Some(segment) = non_default("segment") {
                return Err(AdmissionError::Segment { member: name(), segment: segment.to_owned() });
            }
            if let Some(partition) = non_default("ap") {
                return Err(AdmissionError::Partition { member: name(), partition: partition.to_owned() });
            }
        }
        Ok(())
    })
}

/// The WAN merge check, which admits only servers (`spec/gossip.md` 6.4).
fn wan_check(members: &[Member]) -> Result<(), AdmissionError> {
    match members.iter().find(|member| ServerDetails::from_gossip(member).is_none()) {
        Some(member) => Err(AdmissionError::NotAServer { member: member.name.clone() }),
        None => Ok(()),
    }
}

/// Returns the RPC address of a member that is a server in this datacenter.
pub(crate) fn server_address(member: &Member, datacenter: &str) -> Option<ServerAddress> {
    let server = tribune_server::Member::from_gossip(member).filter(|server| server.datacenter == datacenter)?;
    let address = server.server_address()?;
    Some(ServerAddress { name: server.name, id: server.id, datacenter: server.datacenter, address })
}

/// Returns the current, minimum and maximum protocol versions as tag values.
pub(crate) fn protocol_versions() -> (String, String, String) {
    let (min, max) = version::PROTOCOL_RANGE;
    (version::PROTOCOL.to_string(), min.to_string(), max.to_string())
}
