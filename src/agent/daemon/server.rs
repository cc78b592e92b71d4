//! Builds and starts the embedded server from the agent's configuration.

use crate::cluster::gossip;
use crate::{Delegate, auto};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tribune_acl::AclSettings;
use tribune_auth::jwt::{JwtConfig, Leeways};
use tribune_config::{RequestLimitsMode, RuntimeConfig};
use tribune_gossip::Pool;
use tribune_rpc::{self as rpc, ConnectionSettings, Gateways, Port, PortLimits, Security};
use tribune_server::{
    AutoConfig, CaSettings, Gossip, Mode, Reconfiguration, RequestLimits, Server, ServerConfig, SnapshotRules,
};
use tribune_tls::Configurator;
use tribune_types::operator::AutopilotConfig;
use tribune_types::{Error, Result};

/// Starts the server with its RPC listener and gossip pools.
pub async fn start(
    config: &RuntimeConfig,
    acl: AclSettings,
    node_id: &str,
    tls: &Arc<Configurator>,
    security: Arc<dyn Security>,
) -> Result<(Pool, Option<Pool>, Delegate)> {
    let auto_config = auto_config_authorizer(config)?;
    let port = bind_rpc_port(config).await?.with_security(security.clone());
    let lan = gossip::start_lan(config, node_id).await?;
    let gateways = gateways(config, tls);
    let wan = gossip::start_wan(config, node_id, gateways.clone()).await?;
    let pools = Gossip::from_pools(&config.datacenter, lan.clone(), wan.clone());
    let settings = ServerConfig {
        acl,
        connect: config.connect_enabled.then(|| CaSettings::from_connect_block(&config.connect)),
        peering: config.peering_enabled,
        grpc_tls: !config.grpc_tls_addrs.is_empty(),
        allow_without_intention: Some(&config.default_intention_policy)
            .filter(|policy| !policy.is_empty())
            .map(|policy| policy == "allow"),
        config_entries: config.config_entries.clone(),
        auto_encrypt: config.auto_encrypt.allow_tls,
        auto_config,
        tls: tls.clone(),
        ..server_config(config, node_id, security, gateways)?
    };
    let server = Server::start(settings, pools, Some(port)).await?;
    Ok((lan, wan, Delegate::Server(server)))
}

/// Returns the transport for WAN federation through mesh gateways, if enabled.
fn gateways(config: &RuntimeConfig, tls: &Arc<Configurator>) -> Option<Arc<Gateways>> {
    if !config.federates_through_gateways {
        return None;
    }
    if tls.identity().is_none() || tls.manual_roots().is_empty() {
        tracing::warn!(
            target: "agent",
            "connect.enable_mesh_gateway_wan_federation needs a CA and a server certificate (tls.internal_rpc): \
             without them other datacenters are unreachable"
        );
    }
    let gateways = Gateways::new(tls.clone(), &config.datacenter, &config.primary_datacenter);
    gateways.configure(config.join.primary_gateways.clone());
    Some(Arc::new(gateways))
}

/// Builds the authorizer for `auto_config` requests, or `None` if `auto_config.authorization` is
/// disabled.
pub fn auto_config_authorizer(config: &RuntimeConfig) -> Result<Option<Arc<AutoConfig>>> {
    if !config.auto_config.authorization.enabled {
        return Ok(None);
    }
    let rules = config.auto_config.authorization.rules.clone();
    if rules.claim_assertions.is_empty() {
        tracing::warn!(
            target: "agent",
            "auto_config.authorization.static has no claim_assertions: any client with a valid JWT can claim any node name"
        );
    }
    let jwt_config = JwtConfig {
        validation_pub_keys: rules.jwt_validation_pub_keys,
        jwks_url: rules.jwks_url,
        jwks_ca_cert: rules.jwks_ca_cert,
        oidc_discovery_url: rules.oidc_discovery_url,
        oidc_discovery_ca_cert: rules.oidc_discovery_ca_cert,
        supported_algs: rules.jwt_supported_algs,
        bound_audiences: rules.bound_audiences,
        bound_issuer: rules.bound_issuer,
        claim_mappings: rules.claim_mappings,
        list_claim_mappings: rules.list_claim_mappings,
        leeways: Leeways {
            expiration: rules.expiration_leeway,
            not_before: rules.not_before_leeway,
            clock_skew: rules.clock_skew_leeway,
        },
    };
    AutoConfig::new(jwt_config, rules.claim_assertions, auto::common_client_config(config))
        .map(|auto_config| Some(Arc::new(auto_config)))
}

/// Binds the RPC port.
async fn bind_rpc_port(config: &RuntimeConfig) -> Result<Port> {
    let Some(address) = config.rpc_bind_addr else { return Err(Error::new("server-port must be greater than zero")) };
    let limits = PortLimits {
        handshake_timeout: config.limits.rpc_handshake_timeout.to_std(),
        max_conns_per_client: config.limits.rpc_max_conns_per_client,
        streaming: config.rpc_enable_streaming,
    };
    let failed = |error: std::io::Error| {
        let reason = match error.kind() {
            std::io::ErrorKind::AddrInUse => "address already in use".to_owned(),
            std::io::ErrorKind::AddrNotAvailable => "cannot assign requested address".to_owned(),
            std::io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
            _ => error.to_string(),
        };
        Error::new(format!("Failed to start RPC layer: listen tcp {address}: bind: {reason}"))
    };
    rpc::listen(address, limits).await.map_err(failed)
}

/// Returns the server's advertised RPC address.
pub(super) fn server_address(config: &RuntimeConfig) -> Result<SocketAddr> {
    let advertised = config.advertise_addr.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let port = u16::try_from(config.ports.server).map_err(|_| Error::new("server-port must be greater than zero"))?;
    Ok(config.rpc_advertise_addr.unwrap_or(SocketAddr::new(advertised, port)))
}

fn server_config(
    config: &RuntimeConfig,
    node_id: &str,
    security: Arc<dyn Security>,
    gateways: Option<Arc<Gateways>>,
) -> Result<ServerConfig> {
    let base = ServerConfig::new(&config.datacenter, &config.node_name, node_id, server_address(config)?);
    let autopilot = AutopilotConfig {
        cleanup_dead_servers: config.autopilot.cleanup_dead_servers,
        last_contact_threshold: config.autopilot.last_contact_threshold,
        max_trailing_logs: config.autopilot.max_trailing_logs,
        min_quorum: config.autopilot.min_quorum.into(),
        server_stabilization_time: config.autopilot.server_stabilization_time,
        ..AutopilotConfig::default()
    };
    Ok(ServerConfig {
        data_dir: config.data_dir.clone().filter(|_| !config.dev_mode),
        dev: config.dev_mode,
        bootstrap: config.bootstrap || config.dev_mode,
        has_join_addresses: has_join_addresses(config),
        bootstrap_expect: config.bootstrap_expect,
        rpc_client_timeout: config.limits.rpc_client_timeout.to_std(),
        request_limits: request_limits(config),
        leave_drain_time: config.performance.leave_drain_time.to_std(),
        raft_multiplier: config.performance.raft_multiplier,
        snapshots: snapshots(config),
        replica_check_interval: config.raft.raft_verify_interval.to_std(),
        default_query_time: config.default_query_time.to_std(),
        max_query_time: config.max_query_time.to_std(),
        rpc_hold_timeout: config.performance.rpc_hold_timeout.to_std(),
        session_ttl_min: match config.session_ttl_min.is_zero() {
            true => base.session_ttl_min,
            false => config.session_ttl_min.to_std(),
        },
        server_health_interval: config.server_health_interval.to_std().max(Duration::from_millis(10)),
        dead_server_timeout: config.autopilot.dead_server_timeout.to_std(),
        autopilot,
        connections: ConnectionSettings { security, gateways, ..base.connections.clone() },
        ..base
    })
}

/// Returns whether the agent will try to join another member, from `retry_join` or from the gossip
/// snapshot of its last run.
fn has_join_addresses(config: &RuntimeConfig) -> bool {
    if config.dev_mode {
        return false;
    }
    let is_local = |address: &String| config.advertise_addr.is_some_and(|local| address.parse() == Ok(local));
    let snapshot_has_peers = |dir: &PathBuf| {
        let snapshot = std::fs::read_to_string(dir.join("serf/local.snapshot")).unwrap_or_default();
        let mut members = snapshot.lines().filter_map(|line| line.strip_prefix("alive: ")?.rsplit_once(' '));
        members.any(|(name, _)| name != config.node_name)
    };
    !config.join.retry_join.iter().all(is_local) || config.data_dir.as_ref().is_some_and(snapshot_has_peers)
}

/// Returns the server's request rate limits.
fn request_limits(config: &RuntimeConfig) -> RequestLimits {
    let limits = &config.limits.request_limits;
    let mode = match limits.mode {
        RequestLimitsMode::Disabled => Mode::Disabled,
        RequestLimitsMode::Permissive => Mode::Permissive,
        RequestLimitsMode::Enforcing => Mode::Enforcing,
    };
    RequestLimits { mode, read_rate: limits.read_rate, write_rate: limits.write_rate }
}

/// Returns the Raft snapshot settings.
fn snapshots(config: &RuntimeConfig) -> SnapshotRules {
    SnapshotRules {
        interval: config.raft.raft_snapshot_interval.to_std(),
        threshold: config.raft.raft_snapshot_threshold,
        trailing_logs: config.raft.raft_trailing_logs,
    }
}

/// Returns the server settings that a reload can change.
pub fn reconfiguration(config: &RuntimeConfig) -> Reconfiguration {
    Reconfiguration {
        requests: request_limits(config),
        max_conns_per_client: config.limits.rpc_max_conns_per_client,
        call_timeout: config.limits.rpc_client_timeout.to_std(),
        snapshots: snapshots(config),
    }
}
