//! `Internal.MeshPeers` and `Peering.TrustBundles`: the peering data that local proxies need to
//! accept callers from peers and to reach peered services (`spec/mesh.md` 14, 16.7). Consul client
//! agents use the latter.

use super::exports::{callees, services_for};
use crate::endpoints::catalog::meta_at;
use crate::{ReadContext, ReadEndpoint};
use std::collections::BTreeSet;
use tribune_acl::{Access, Resource};
use tribune_messages::mesh::{IndexedMeshPeers, MeshPeer};
use tribune_messages::requests::DcRequest;
use tribune_peering::requests::{IndexedTrustBundles, TrustBundleQuery};
use tribune_rpc::method::{InternalMeshPeers, PeeringTrustBundles};
use tribune_types::Result;
use tribune_types::service::MESH_GATEWAY;

impl ReadEndpoint for InternalMeshPeers {
    /// Requires `service:write` on some service, which every proxy has. Service names are filtered
    /// by `service:read`.
    fn read(cx: &mut ReadContext<'_>, _args: &DcRequest) -> Result<IndexedMeshPeers> {
        let (mut index, bundles) = cx.state.trust_bundles(cx.watch);
        if !cx.authorizer.allows_any(Resource::Service, Access::Write) {
            cx.filtered = true;
            return Ok(IndexedMeshPeers { peers: Vec::new(), meta: meta_at(index) });
        }
        let datacenter = &cx.server.config().datacenter;
        let mut peers = Vec::with_capacity(bundles.len());
        for bundle in bundles {
            let (exports_index, mut exported) = services_for(cx.state, cx.watch, &bundle.peer_name);
            index = index.max(exports_index);
            let mut reached = BTreeSet::new();
            for service in &exported {
                let (chain_index, names) = callees(cx.state, cx.watch, datacenter, service);
                index = index.max(chain_index);
                reached.extend(names);
            }
            let mut reached: Vec<String> = reached.into_iter().collect();
            for names in [&mut exported, &mut reached] {
                names.retain(|name| cx.authorizer.allows(Resource::Service, Access::Read, name));
            }
            peers.push(MeshPeer {
                name: bundle.peer_name.clone(),
                trust_domain: bundle.trust_domain.to_lowercase(),
                root_pems: bundle.root_pems.clone(),
                exported,
                reached,
            });
        }
        Ok(IndexedMeshPeers { peers, meta: meta_at(index) })
    }
}

impl ReadEndpoint for PeeringTrustBundles {
    /// Requires `service:write`, because the service's proxy uses the bundles to verify its
    /// callers.
    fn read(cx: &mut ReadContext<'_>, args: &TrustBundleQuery) -> Result<IndexedTrustBundles> {
        cx.server.require_peering()?;
        let authorizer = cx.authorizer;
        match args.service.as_str() {
            "" => authorizer.check_any(Resource::Service, Access::Write)?,
            service => authorizer.check(Resource::Service, Access::Write, service)?,
        }
        let (mut index, stored) = cx.state.trust_bundles(cx.watch);
        let datacenter = &cx.server.config().datacenter;
        let mut bundles = Vec::new();
        for bundle in stored {
            let is_needed = match args.service.as_str() {
                "" => bundle.peer_name == args.name,
                _ if args.kind == MESH_GATEWAY => true,
                service => {
                    let (exports_index, exported) = services_for(cx.state, cx.watch, &bundle.peer_name);
                    index = index.max(exports_index);
                    exported.iter().any(|name| {
                        let (chain_index, reached) = callees(cx.state, cx.watch, datacenter, name);
                        index = index.max(chain_index);
                        name == service || reached.contains(service)
                    })
                }
            };
            if is_needed {
                bundles.push((*bundle).clone());
            }
        }
        Ok(IndexedTrustBundles { bundles, meta: meta_at(index) })
    }
}
