//! Tests for the translator's cache.

use super::mesh::state_with_mesh;
use super::*;
use crate::Translator;
use serde_json::json;
use tribune_types::service::ConnectProxyConfig;

/// Reusing cached parts must give the same result as a fresh translation.
#[test]
fn cached_translation_equals_a_fresh_one() {
    let first = with_upstreams(&["db", "web"], Protocol::Http);
    let changed = |change: fn(&mut ProxyState)| {
        let mut state = first.clone();
        change(&mut state);
        state
    };
    let with_db_changed = |change: fn(&mut Cluster)| {
        let mut state = first.clone();
        state.clusters.entry("db".to_owned()).and_modify(|cluster| change(Arc::make_mut(cluster)));
        state
    };
    let states = [
        with_db_changed(|db| Arc::make_mut(&mut db.targets[0]).endpoints.clear()),
        with_db_changed(|db| db.balance = Balance::Hash(Vec::new())),
        with_db_changed(|db| {
            Arc::make_mut(&mut db.targets[0]).peer.as_mut().expect("in the mesh").sni = "db.elsewhere".into()
        }),
        changed(|state| {
            state.settings = Arc::new(ConnectProxyConfig {
                access_logs: Some(Box::new(json!({ "Enabled": true }))),
                ..Default::default()
            })
        }),
        changed(|state| drop(state.listeners.pop())),
        changed(|state| {
            state.outbound = Some(Outbound { bind: ([127, 0, 0, 1], 15001).into(), passthrough: true });
        }),
        changed(|state| {
            state.mesh = state_with_mesh(
                json!({ "HTTP": { "Incoming": { "RequestNormalization": { "MergeSlashes": true } } } }),
            )
            .mesh;
        }),
    ];
    let mut translator = Translator::new("dc1");
    for (index, state) in states.iter().flat_map(|state| [&first, state]).enumerate() {
        assert!(translator.translate(state) == Translator::new("dc1").translate(state), "state {index}");
    }
}
