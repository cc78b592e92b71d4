//! `Internal.*`: queries for the web UI (`spec/http-api.md` 3.15).

use crate::endpoints::catalog::{may_see_check, meta_at};
use crate::endpoints::health::may_see_instance;
use crate::endpoints::overview::overview;
use crate::mesh::{exported, may_see_link};
use crate::peering::read_peer_catalog;
use crate::{Found, ReadContext, ReadEndpoint};
use std::collections::BTreeMap;
use tribune_acl::{Access, Resource};
use tribune_messages::mesh::{IndexedNodesWithGateways, IndexedServiceList};
use tribune_messages::overview::{IndexedCheckTimes, IndexedOverview};
use tribune_messages::requests::*;
use tribune_rpc::method::*;
use tribune_state::MetaFilter;
use tribune_types::mesh::ServiceName;
use tribune_types::node::NodeInfo;
use tribune_types::overview::{CheckTime, Overview, ServerSummary};
use tribune_types::{CheckServiceNode, Error, Result};

/// Drops nodes, instances and checks that the caller may not see.
fn filter_node_dump(cx: &mut ReadContext<'_>, dump: &mut Vec<NodeInfo>) {
    if cx.authorizer.allows_everything() {
        return;
    }
    let all = cx.reads_all(Resource::Node) && cx.reads_all(Resource::Service);
    cx.filter_by_acl(dump, all, |authorizer, info| authorizer.allows(Resource::Node, Access::Read, &info.node));
    for info in dump {
        cx.filter_by_acl(&mut info.services, all, |authorizer, service| {
            authorizer.allows(Resource::Service, Access::Read, &service.service)
        });
        cx.filter_by_acl(&mut info.checks, all, |authorizer, check| may_see_check(authorizer, check));
    }
}

impl ReadEndpoint for InternalNodeInfo {
    fn read(cx: &mut ReadContext<'_>, args: &NodeRequest) -> Result<IndexedNodeDump> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        let (index, info) = cx.state.node_info(cx.watch, &args.node);
        let mut dump: Vec<NodeInfo> = info.into_iter().collect();
        filter_node_dump(cx, &mut dump);
        if dump.is_empty() {
            cx.found = Found::Nothing;
        }
        Ok(IndexedNodeDump { dump, meta: meta_at(index), ..IndexedNodeDump::default() })
    }

    fn is_not_found(_args: &NodeRequest, reply: &IndexedNodeDump) -> bool {
        reply.dump.is_empty()
    }
}

impl ReadEndpoint for InternalNodeDump {
    fn read(cx: &mut ReadContext<'_>, args: &DcRequest) -> Result<IndexedNodeDump> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        let (mut index, mut dump) = cx.state.node_dump(cx.watch);
        filter_node_dump(cx, &mut dump);
        cx.filter::<NodeInfo, _>(&args.query.filter, &mut dump)?;
        let mut imported_dump = Vec::new();
        for peer in &cx.state.peerings(cx.watch).1 {
            let peer_args = DcRequest { peer_name: peer.name.clone(), ..args.clone() };
            if let Some(result) = read_peer_catalog::<Self>(cx, &peer_args) {
                let imported = result?;
                index = index.max(imported.meta.index);
                imported_dump.extend(imported.dump);
            }
        }
        Ok(IndexedNodeDump { dump, imported_dump, meta: meta_at(index) })
    }
}

impl ReadEndpoint for InternalOverview {
    fn read(cx: &mut ReadContext<'_>, _args: &DcRequest) -> Result<IndexedOverview> {
        let (mut index, mut dump) = cx.state.node_dump(cx.watch);
        filter_node_dump(cx, &mut dump);
        let mut servers = None;
        if cx.allows(Resource::Operator, Access::Read, "") {
            let (summary_index, summary) = cx.state.servers(cx.watch);
            index = index.max(summary_index);
            servers = summary.map(|summary| ServerSummary { modify_index: 0, voter_target: 0, ..(*summary).clone() });
            let (check_index, diverged) = crate::replica_check::faults(cx.state, cx.watch);
            index = index.max(check_index);
            if let Some(servers) = &mut servers {
                servers.faults.splice(..0, diverged);
            }
        } else {
            cx.filtered = true;
        }
        let datacenter = cx.server.config().datacenter.clone();
        Ok(IndexedOverview { overview: Overview { datacenter, servers, ..overview(&dump) }, meta: meta_at(index) })
    }
}

impl ReadEndpoint for InternalCheckTimes {
    fn read(cx: &mut ReadContext<'_>, args: &CheckTimesRequest) -> Result<IndexedCheckTimes> {
        let meta = MetaFilter::new();
        let (index, mut rows) = if args.node.is_empty() {
            let (index, instances) = cx.state.check_service_nodes(cx.watch, &args.service_name, &[], &meta);
            (index, instances.into_iter().flat_map(|instance| instance.checks).collect())
        } else {
            cx.state.node_checks(cx.watch, &args.node)
        };
        let all = cx.reads_all(Resource::Node) && cx.reads_all(Resource::Service);
        cx.filter_by_acl(&mut rows, all, |authorizer, check| may_see_check(authorizer, check));
        rows.retain(|check| !check.since.is_zero());
        // Instances on the same node share the node's checks, so deduplicate.
        let times: BTreeMap<_, _> = rows.iter().map(|check| ((&check.node, &check.check_id), check.since)).collect();
        let time = |((node, check_id), since): ((&String, &String), _)| CheckTime {
            node: node.clone(),
            check_id: check_id.clone(),
            since,
        };
        Ok(IndexedCheckTimes { checks: times.into_iter().map(time).collect(), meta: meta_at(index) })
    }
}

impl ReadEndpoint for InternalServiceDump {
    fn read(cx: &mut ReadContext<'_>, args: &ServiceDumpRequest) -> Result<IndexedNodesWithGateways> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        let kind = args.use_service_kind.then_some(args.service_kind.as_str());
        let (index, mut nodes) = cx.state.service_dump(cx.watch, kind);
        let (gateway_index, mut gateways) = cx.state.gateway_services(cx.watch, None);
        let all = cx.reads_all(Resource::Node) && cx.reads_all(Resource::Service);
        cx.filter_by_acl(&mut nodes, all, may_see_instance);
        cx.filter_by_acl(&mut gateways, all, may_see_link);
        cx.filter::<CheckServiceNode, _>(&args.query.filter, &mut nodes)?;
        let mut index = index.max(gateway_index);
        // A query by kind is for routing. Only a query for all kinds is for display and includes
        // imported services.
        let peers = if kind.is_none() { cx.state.peerings(cx.watch).1 } else { Vec::new() };
        for peer in &peers {
            let peer_args = ServiceDumpRequest { peer_name: peer.name.clone(), ..args.clone() };
            if let Some(result) = read_peer_catalog::<Self>(cx, &peer_args) {
                let imported = result?;
                index = index.max(imported.meta.index);
                nodes.extend(imported.nodes);
            }
        }
        let meta = meta_at(index);
        Ok(IndexedNodesWithGateways { nodes, gateways, meta, ..IndexedNodesWithGateways::default() })
    }
}

impl ReadEndpoint for InternalExportedServicesForPeer {
    fn read(cx: &mut ReadContext<'_>, args: &ServiceDumpRequest) -> Result<IndexedServiceList> {
        if args.peer_name.is_empty() {
            return Err(Error::new("must provide PeerName"));
        }
        let (index, exports) = exported(cx.state, cx.watch);
        let to_peer = exports.into_values().filter(|(_, peers)| peers.contains(&args.peer_name));
        let mut services: Vec<ServiceName> = to_peer.map(|(name, _)| ServiceName { name }).collect();
        let all = cx.reads_all(Resource::Service);
        cx.filter_by_acl(&mut services, all, |authorizer, service| {
            authorizer.allows(Resource::Service, Access::Read, &service.name)
        });
        Ok(IndexedServiceList { services, meta: meta_at(index) })
    }
}
