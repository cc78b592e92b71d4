//! Helpers that build proxy states for the xDS tests.

mod customization;
mod delta;
mod extensions;
mod mesh;
mod messages;
mod rbac;
mod secrets;
mod translator;

use std::sync::Arc;
use std::time::Duration;
use tribune_mesh::proxy_state::*;

/// Builds a mesh cluster with one instance.
fn cluster(service: &str, healthy: bool) -> Arc<Cluster> {
    let peer = Peer {
        sni: format!("{service}.default.dc1.internal.td"),
        ids: vec![format!("spiffe://td/ns/default/dc/dc1/svc/{service}")],
    };
    let address = Address::Tcp(([10, 0, 0, 1], 21000).into());
    let target = Target {
        name: format!("{service}.default.dc1"),
        peer: Some(peer),
        endpoints: vec![Endpoint { address, weight: 1, healthy }],
        ..Target::default()
    };
    Arc::new(Cluster {
        targets: vec![Arc::new(target)],
        protocol: Protocol::Tcp,
        connect_timeout: Duration::from_secs(5),
        balance: Balance::default(),
        limits: Limits::default(),
        ejection: None,
    })
}

fn listener(name: &str, port: u16, cluster: &str, protocol: Protocol) -> Arc<Listener> {
    let split = Split { cluster: cluster.to_owned(), weight: 1, ..Split::default() };
    Arc::new(Listener {
        name: name.to_owned(),
        bind: Bind::Tcp(([127, 0, 0, 1], port).into()),
        identity: None,
        accept: Accept::Plain,
        protocol,
        routes: vec![Route { splits: vec![split], ..Route::default() }],
        max_connections: 0,
        handshake_timeout: Duration::from_secs(10),
    })
}

/// Builds a proxy with these upstreams on ports from 9000 upward.
fn with_upstreams(services: &[&str], protocol: Protocol) -> ProxyState {
    let ports = (9000..).zip(services);
    ProxyState {
        kind: tribune_types::service::CONNECT_PROXY.to_owned(),
        identity: Some(Arc::new(Identity { chain: "C".into(), key: "K".into(), ..Identity::default() })),
        listeners: ports.map(|(port, service)| listener(service, port, service, protocol)).collect(),
        clusters: services.iter().map(|service| ((*service).to_owned(), cluster(service, true))).collect(),
        ..ProxyState::default()
    }
}
