//! WAN federation through mesh gateways (`spec/rpc.md` 14): the transport of the WAN pool, and
//! tracking of gateway addresses.

use crate::Server;
use futures::future::BoxFuture;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tribune_gossip::{AnyStream, GatewayTransport, TrafficKind};
use tribune_rpc::{GatewayAddresses, Gateways};
use tribune_state::{Snapshot, WatchSet};
use tribune_tls::{GOSSIP_PACKETS, GOSSIP_STREAM};
use tribune_types::CheckServiceNode;
use tribune_types::wan::instance_endpoint;

/// Carries WAN gossip through mesh gateways. WAN members are named `<node>.<datacenter>`.
pub struct ThroughGateways(pub Arc<Gateways>);

impl GatewayTransport for ThroughGateways {
    fn routes_to(&self, member: &str) -> bool {
        member.rsplit_once('.').is_some_and(|(_, datacenter)| self.0.routes_to(datacenter))
    }

    fn connect<'a>(&'a self, member: &'a str, traffic: TrafficKind) -> BoxFuture<'a, io::Result<AnyStream>> {
        let kind = match traffic {
            TrafficKind::Packets => GOSSIP_PACKETS,
            TrafficKind::Stream => GOSSIP_STREAM,
        };
        Box::pin(async move {
            let (node, datacenter) = member
                .rsplit_once('.')
                .ok_or_else(|| io::Error::other(format!("node name does not encode a datacenter: {member}")))?;
            let stream = self.0.connect(datacenter, node, kind).await.map_err(io::Error::other)?;
            Ok(Box::new(stream) as AnyStream)
        })
    }
}

/// Keeps the gateway addresses in sync with the federation states.
pub(crate) async fn follow(server: Server, gateways: Arc<Gateways>) {
    loop {
        let (addresses, watch) = server.store().read(|state, watch| gateway_addresses(&server, state, watch));
        if gateways.update(addresses.clone()) {
            tracing::info!(
                target: "agent.server.gateway_locator",
                primary = %addresses.primary.join(","),
                local = %addresses.local.join(","),
                "new cached locations of mesh gateways",
            );
        }
        watch.changed().await;
    }
}

/// Returns the local and primary gateway addresses from the federation states.
fn gateway_addresses(server: &Server, state: &Snapshot, watch: &mut WatchSet) -> GatewayAddresses {
    let mut addresses = |datacenter: &str, use_wan: bool| {
        let federation_state = state.federation_state(watch, datacenter).1;
        federation_state
            .iter()
            .flat_map(|state| state.usable_gateways())
            .map(|gateway| address(gateway, use_wan))
            .collect()
    };
    let (local, primary) = (&server.config().datacenter, &server.acl().primary_datacenter);
    GatewayAddresses { local: addresses(local, false), primary: addresses(primary, true) }
}

/// `host:port` of a gateway.
fn address(gateway: &CheckServiceNode, use_wan: bool) -> String {
    match instance_endpoint(gateway, use_wan) {
        (host, port) if host.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()) => format!("[{host}]:{port}"),
        (host, port) => format!("{host}:{port}"),
    }
}
