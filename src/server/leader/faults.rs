//! Detects misconfiguration of the mesh and of federation. The symptoms are otherwise spread over
//! the logs of several machines, so the leader checks for it and publishes the faults with the
//! server health summary.

use crate::membership::cluster_tag;
use crate::{RemoteServer, Server};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tribune_messages::cluster::Empty;
use tribune_rpc::ANY_NODE;
use tribune_rpc::method::StatusPing;
use tribune_state::{Snapshot, UnreachableReason, UnreachableService, UpstreamUse, WatchSet};
use tribune_tls::GOSSIP_STREAM;
use tribune_types::federation::exposes_servers;
use tribune_types::name::is_same;
use tribune_types::overview::Fault;
use tribune_types::service::{MESH_GATEWAY, TERMINATING_GATEWAY, Upstream};

/// Interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Timeout for pinging a server in another datacenter.
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of faults reported.
const MAX_FAULTS: usize = 20;

/// Leader task: checks for faults periodically.
pub(super) async fn run(server: Server) {
    let read =
        || server.store().read(|state, watch| (gateways(&server, state, watch), routing_faults(&server, state, watch)));
    let ((mut gateways, mut routing_faults), mut watch) = read();
    loop {
        if !watch.is_current() {
            ((gateways, routing_faults), watch) = read();
        }
        let mut faults: Vec<Fault> = check_own_certificate(&server).into_iter().collect();
        faults.extend(crate::cluster_version::faults(&server));
        faults.extend(cluster_tag::conflicts(&server));
        faults.extend(server.replication_pauses().faults());
        faults.extend(check_primary(&server).await);
        let others = server.router().other_datacenters();
        faults.extend(
            join_all(others.iter().map(|other| check_reachability(&server, other))).await.into_iter().flatten(),
        );
        faults.extend(gateways.clone());
        let is_known =
            |datacenter: &Option<String>| datacenter.as_ref().is_some_and(|name| server.router().knows(name));
        let unreachable = routing_faults.iter().filter(|(datacenter, _)| !is_known(datacenter));
        faults.extend(unreachable.take(MAX_FAULTS).map(|(_, fault)| fault.clone()));
        faults.truncate(MAX_FAULTS);
        server.inner.health.set_faults(faults);
        sleep(CHECK_INTERVAL).await;
    }
}

fn fault(text: String, remedy: impl Into<String>) -> Fault {
    Fault { text, remedy: remedy.into(), services: Vec::new() }
}

/// Returns the remedy for untrusted server certificates in a datacenter.
fn certificate_remedy(datacenter: &str) -> String {
    format!(
        "give the servers of {datacenter} certificates with their name, signed by the shared CA: tls cert create -server \
         -dc={datacenter}"
    )
}

/// Reports a fault if this server's certificate would fail server hostname verification.
fn check_own_certificate(server: &Server) -> Option<Fault> {
    let (config, through_gateways) = (server.config(), server.config().connections.gateways.is_some());
    let error =
        config.tls.verify_own_server_cert().err().filter(|_| through_gateways || config.tls.verifies_names())?;
    let datacenter = &config.datacenter;
    let text = format!("other datacenters reject the servers of {datacenter}: {error}");
    Some(fault(text, format!("correct datacenter = {datacenter:?}, or {}", certificate_remedy(datacenter))))
}

/// Reports a fault if the primary datacenter is unknown.
async fn check_primary(server: &Server) -> Option<Fault> {
    let config = server.config();
    let primary = &config.acl.primary_datacenter;
    if server.acl().is_primary() || server.router().knows(primary) {
        return None;
    }
    let text = format!("the primary datacenter {primary} is unknown here");
    let Some(gateways) = &config.connections.gateways else {
        let remedy = "correct primary_datacenter, or join one of its servers: retry_join_wan, or join -wan ADDRESS";
        return Some(fault(text, remedy));
    };
    let error = gateways.connect(primary, ANY_NODE, GOSSIP_STREAM).await.err()?;
    Some(fault(format!("{text}: {error}"), remedy(primary, &error, true)))
}

/// Returns the remedy for unreachable servers in a datacenter.
fn remedy(datacenter: &str, error: &str, through_gateways: bool) -> String {
    match (error.contains("tls: ") || error.contains("x509: "), through_gateways) {
        (true, _) => certificate_remedy(datacenter),
        (_, true) => format!(
            "{datacenter} needs a running mesh gateway that is registered with -expose-servers and reachable at its -wan-address; \
             primary_gateways names those of the primary datacenter"
        ),
        _ => format!(
            "the servers of {datacenter} must be reachable at the address that they advertise: advertise_addr_wan, port 8300"
        ),
    }
}

/// Reports a fault if servers that are alive in gossip do not respond to RPC. Failed servers are
/// not a misconfiguration.
async fn check_reachability(server: &Server, datacenter: &str) -> Option<Fault> {
    let mut servers = server.router().servers(datacenter);
    servers.retain(|server| server.alive);
    // Sort so that the message is stable between checks.
    servers.sort_by(|a, b| a.name.cmp(&b.name));
    let ping = async |other: &Arc<RemoteServer>| {
        let result = server.connections().call::<StatusPing>(other.destination(), &Empty {}, PING_TIMEOUT).await;
        // Strip the prefix that all connection failures share.
        let reason = |text: String| text.rsplit("failed to get conn: ").next().unwrap_or_default().to_owned();
        result.err().map(|error| (other.name.clone(), reason(error.to_string())))
    };
    let failures: Vec<_> = join_all(servers.iter().map(ping)).await.into_iter().flatten().collect();
    let (name, error) = failures.first()?;
    let text = format!(
        "{} of {} servers of the datacenter {datacenter} are unreachable: {name}: {error}",
        failures.len(),
        servers.len()
    );
    Some(fault(text, remedy(datacenter, error, server.config().connections.gateways.is_some())))
}

/// Reports a fault if WAN federation uses mesh gateways but no local gateway exposes the servers.
fn gateways(server: &Server, state: &Snapshot, watch: &mut WatchSet) -> Option<Fault> {
    server.config().connections.gateways.as_ref()?;
    let gateways = state.service_dump(watch, Some(MESH_GATEWAY)).1;
    let reason = match gateways.first() {
        None => "there is no mesh gateway".to_owned(),
        Some(_) if gateways.iter().any(|gateway| exposes_servers(&gateway.service)) => return None,
        Some(gateway) => {
            format!("the mesh gateway {} on {} does not expose the servers", gateway.service.service, gateway.node.node)
        }
    };
    let remedy = "register a mesh gateway with -expose-servers, or with consul-wan-federation = \"1\" in its meta";
    Some(fault(format!("servers of other datacenters cannot reach this one: {reason}"), remedy))
}

/// Finds upstreams and gateway services that cannot be reached. A fault paired with a datacenter
/// applies only while that datacenter is unknown.
fn routing_faults(server: &Server, state: &Snapshot, watch: &mut WatchSet) -> Vec<(Option<String>, Fault)> {
    let local_datacenter = &server.config().datacenter;
    let to_fault = |usage: &UpstreamUse| {
        let (datacenter, fault) = check_upstream(state, local_datacenter, usage)?;
        Some((datacenter, Fault { services: affected_services(usage), ..fault }))
    };
    let broken =
        state.upstreams(watch).into_iter().filter(|usage| check_upstream(state, local_datacenter, usage).is_some());
    let mut faults: Vec<_> = broken
        .flat_map(|usage| state.users_by_service(&usage, MAX_FAULTS))
        .filter_map(|usage| to_fault(&usage))
        .collect();
    faults.extend(state.unreachable_gateway_services(local_datacenter).into_iter().map(
        |UnreachableService { kind, gateway, service, reason }| {
            let subject = format!("the {kind} {gateway} routes to {service}");
            let is_terminating = kind == TERMINATING_GATEWAY;
            let remedy =
                || format!("correct the entry of the gateway, or register {service} with its address and port");
            let base = unreachable_service(&subject, &service, &reason);
            let remedy = if is_terminating { remedy() } else { base.remedy };
            (None, Fault { remedy, services: vec![gateway, service], ..base })
        },
    ));
    faults
}

/// Returns the services that a fault affects: the proxy's service, the proxy, and the upstream if
/// it is local.
fn affected_services(usage: &UpstreamUse) -> Vec<String> {
    let Upstream { destination_name, destination_peer, datacenter, .. } = &usage.upstream;
    let is_local = usage.upstream.is_service() && destination_peer.is_empty() && datacenter.is_empty();
    let proxy_names = [&usage.proxy.proxy.destination_service_name, &usage.proxy.service];
    proxy_names.into_iter().chain(is_local.then_some(destination_name)).cloned().collect()
}

/// Returns the fault of a proxy's upstream, if it has one.
fn check_upstream(state: &Snapshot, local_datacenter: &str, usage: &UpstreamUse) -> Option<(Option<String>, Fault)> {
    let Upstream { destination_name: name, destination_peer: peer, datacenter, .. } = &usage.upstream;
    let subject = format!("{} on {} uses", usage.proxy.id, usage.node.node);
    if !datacenter.is_empty() && datacenter != local_datacenter {
        let text = format!("{subject} {name} in the datacenter {datacenter}, which is unknown here");
        let remedy = "correct the datacenter of the upstream, or join one of its servers: join -wan ADDRESS";
        return Some((Some(datacenter.clone()), fault(text, remedy)));
    }
    let upstream_fault = if !peer.is_empty() {
        if state.is_imported(peer, name) {
            return None;
        }
        if state.peering(&mut WatchSet::none(), peer).1.is_some() {
            let remedy = format!(
                "check that 'peering list' shows {peer} as ACTIVE; in the peer, register {name} with connect {{ sidecar_service {{}} }}, name it in \
                 exported-services, and run a mesh gateway"
            );
            fault(format!("{subject} {name} of the peer {peer}, which has exported no endpoints for it"), remedy)
        } else {
            let remedy = format!(
                "correct destination_peer of the upstream, or establish the peering: peering establish -name={peer}"
            );
            fault(format!("{subject} {name} of the peer {peer}, which is unknown here"), remedy)
        }
    } else if usage.upstream.is_service() {
        unreachable_service(&format!("{subject} {name}"), name, &state.unreachable_reason(name, local_datacenter)?)
    } else if matches!(state.resolve_query(name, ""), Ok(None)) {
        let remedy = "correct destination_name of the upstream, or create the query: PUT /v1/query";
        fault(format!("{subject} the prepared query {name}, which does not exist"), remedy)
    } else {
        return None;
    };
    Some((None, upstream_fault))
}

/// Builds the fault for a service, or the target that config entries redirect it to, that is
/// unregistered or has no proxy.
fn unreachable_service(subject: &str, service: &str, reason: &UnreachableReason) -> Fault {
    let (UnreachableReason::Unknown(end) | UnreachableReason::NotInMesh(end)) = reason;
    let via = if is_same(end, service) { String::new() } else { format!(", and from there to {end}") };
    match reason {
        UnreachableReason::Unknown(_) => fault(
            format!("{subject}{via}, which is not registered"),
            format!("correct the name, or register {end} with connect {{ sidecar_service {{}} }}"),
        ),
        UnreachableReason::NotInMesh(_) => fault(
            format!("{subject}{via}, which has no proxy"),
            format!(
                "register {end} with connect {{ sidecar_service {{}} }}, or run a terminating gateway whose entry names it"
            ),
        ),
    }
}
