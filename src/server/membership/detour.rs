//! WAN federation through mesh gateways (`spec/rpc.md` 14): the transport of the WAN pool, and
//! tracking of gateway addresses.

use crate::Server;
use futures::future::BoxFuture;
use std::net::IpAddr;
use std::sync::Arc;
use tribune_gossip::{AnyStream, Carried, Detour};
use tribune_rpc::{GatewayAddresses, Gateways};
use tribune_state::{Snapshot, WatchSet};
use tribune_tls::{GOSSIP_PACKETS, GOSSIP_STREAM};
use tribune_types::CheckServiceNode;
use tribune_types::wan::instance_place;

/// Carries WAN gossip through mesh gateways. WAN members are named `<node>.<datacenter>`.
pub struct ThroughGateways(pub Arc<Gateways>);

impl Detour for ThroughGateways {
    fn leads_to(&self, member: &str) -> bool {
        member.rsplit_once('.').is_some_and(|(_, datacenter)| self.0.lead_to(datacenter))
    }

    fn connect<'a>(&'a self, member: &'a str, carried: Carried) -> BoxFuture<'a, Result<AnyStream, String>> {
        let kind = match carried {
            Carried::Packets => GOSSIP_PACKETS,
            Carried::Stream => GOSSIP_STREAM,
        };
        Box::pin(async move {
            let (node, datacenter) =
                member.rsplit_once('.').ok_or_else(|| format!("node name does not encode a datacenter: {member}"))?;
            self.0.connect(datacenter, node, kind).await.map(|stream| Box::new(stream) as AnyStream)
        })
    }
}

/// Keeps the gateway addresses in sync with the federation states.
pub(crate) async fn follow(server: Server, gateways: Arc<Gateways>) {
    loop {
        let (stated, watch) = server.store().read(|state, watch| stated(&server, state, watch));
        if gateways.update(stated.clone()) {
            tracing::info!(
                target: "agent.server.gateway_locator",
                primary = %stated.primary.join(","),
                local = %stated.own.join(","),
                "new cached locations of mesh gateways",
            );
        }
        watch.changed().await;
    }
}

/// Returns the local and primary gateway addresses from the federation states.
fn stated(server: &Server, state: &Snapshot, watch: &mut WatchSet) -> GatewayAddresses {
    let mut addresses = |datacenter: &str, is_far: bool| {
        let known = state.federation_state(watch, datacenter).1;
        known.iter().flat_map(|known| known.ways()).map(|gateway| address(gateway, is_far)).collect()
    };
    let (own, primary) = (&server.config().datacenter, &server.acl().primary_datacenter);
    GatewayAddresses { own: addresses(own, false), primary: addresses(primary, true) }
}

/// `host:port` of a gateway.
fn address(gateway: &CheckServiceNode, is_far: bool) -> String {
    match instance_place(gateway, is_far) {
        (host, port) if host.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()) => format!("[{host}]:{port}"),
        (host, port) => format!("{host}:{port}"),
    }
}
