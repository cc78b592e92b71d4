//! `Internal.ServiceTopology` and `Internal.IntentionUpstreams`: the upstreams and downstreams of a
//! service (`spec/http-api.md` 3.15).

use crate::endpoints::catalog::meta_at;
use crate::endpoints::health::may_see_instance;
use crate::{ReadContext, ReadEndpoint};
use tribune_acl::{Access, Resource};
use tribune_mesh::topology::{RelatedService, Source, TopologyQuery, allowed_upstreams, topology};
use tribune_messages::mesh::{IndexedServiceList, IndexedServiceTopology};
use tribune_messages::requests::ServiceRequest;
use tribune_rpc::method::{InternalIntentionUpstreams, InternalServiceTopology};
use tribune_state::MetaFilter;
use tribune_types::mesh::{ServiceName, ServiceTopology};
use tribune_types::name::is_same;
use tribune_types::service::CONNECT_PROXY;
use tribune_types::{CheckServiceNode, Error, Index, Result};

/// Gateway kinds that have a topology, as services do.
const INGRESS_KINDS: [&str; 2] = ["ingress-gateway", "api-gateway"];

/// Instances of a service and its proxies that the caller may see.
fn instances(cx: &mut ReadContext<'_>, index: &mut Index, name: &str) -> Vec<CheckServiceNode> {
    let none = MetaFilter::new();
    let (service_index, mut rows) = cx.state.check_service_nodes(cx.watch, name, &[], &none);
    let (proxy_index, connect_rows) = cx.state.connect_check_service_nodes(cx.watch, name, &[], &none);
    *index = service_index.max(proxy_index).max(*index);
    // Connect-native instances appear in both lists. Gateways that route to the service are
    // excluded.
    let is_proxy = |row: &CheckServiceNode| is_same(&row.service.proxy.destination_service_name, name);
    rows.extend(connect_rows.into_iter().filter(is_proxy));
    let all = cx.reads_all(Resource::Node) && cx.reads_all(Resource::Service);
    cx.filter_by_acl(&mut rows, all, may_see_instance);
    rows
}

/// Returns the instances of the linked services, and the services to display: those with instances
/// or a routing configuration.
fn with_instances(
    cx: &mut ReadContext<'_>,
    index: &mut Index,
    links: Vec<RelatedService>,
) -> (Vec<CheckServiceNode>, Vec<RelatedService>) {
    let (mut rows, mut visible) = (Vec::new(), Vec::new());
    for mut link in links {
        let link_rows = instances(cx, index, &link.name);
        if link_rows.is_empty() && !link.is_routed {
            continue;
        }
        if link_rows.is_empty() {
            link.source = Source::Routing;
        }
        // Proxies may use a different case, so take the service's own name.
        if let Some(instance) = link_rows.iter().find(|row| row.service.kind != CONNECT_PROXY) {
            link.name.clone_from(&instance.service.service);
        }
        rows.extend(link_rows);
        visible.push(link);
    }
    (rows, visible)
}

impl ReadEndpoint for InternalServiceTopology {
    fn read(cx: &mut ReadContext<'_>, args: &ServiceRequest) -> Result<IndexedServiceTopology> {
        let (name, kind) = (args.service_name.as_str(), args.service_kind.as_str());
        if name.is_empty() {
            return Err(Error::new("Must provide a service name"));
        }
        if !kind.is_empty() && !INGRESS_KINDS.contains(&kind) {
            return Err(Error::new(format!("unsupported kind {kind:?}")));
        }
        cx.authorizer.check(Resource::Service, Access::Read, name)?;
        let (datacenter, default_allow) = (cx.server.config().datacenter.clone(), cx.server.allows_by_default());
        let (mut index, callers) = cx.state.topology_inputs(cx.watch);
        let query = TopologyQuery { service: name, kind, datacenter: &datacenter, default_allow };
        let (entries_index, mut related) =
            cx.state.with_config_entries(cx.watch, |entries| topology(entries, &callers, &query));
        index = index.max(entries_index);
        let all = cx.reads_all(Resource::Service);
        for side in [&mut related.upstreams, &mut related.downstreams] {
            cx.filter_by_acl(side, all, |authorizer, link| {
                authorizer.allows(Resource::Service, Access::Read, &link.name)
            });
        }
        let (upstreams, upstream_links) = with_instances(cx, &mut index, related.upstreams);
        let (downstreams, downstream_links) = with_instances(cx, &mut index, related.downstreams);
        let sources = |side: &[RelatedService]| {
            side.iter().map(|link| (link.name.clone(), link.source.name().to_owned())).collect()
        };
        let decisions =
            |side: &[RelatedService]| side.iter().map(|link| (link.name.clone(), link.decision.clone())).collect();
        let topology = ServiceTopology {
            upstream_sources: sources(&upstream_links),
            downstream_sources: sources(&downstream_links),
            upstream_decisions: decisions(&upstream_links),
            downstream_decisions: decisions(&downstream_links),
            upstreams,
            downstreams,
            metrics_protocol: related.protocol,
            transparent_proxy: related.transparent,
        };
        let (filtered_by_acls, meta) = (cx.filtered, meta_at(index));
        Ok(IndexedServiceTopology { filtered_by_acls, service_topology: Some(topology), meta })
    }
}

impl ReadEndpoint for InternalIntentionUpstreams {
    /// Lists the services that a transparent proxy for this service may call.
    fn read(cx: &mut ReadContext<'_>, args: &ServiceRequest) -> Result<IndexedServiceList> {
        if args.service_name.is_empty() {
            return Err(Error::new("Must provide a service name"));
        }
        cx.authorizer.check(Resource::Service, Access::Read, &args.service_name)?;
        let (datacenter, default_allow) = (cx.server.config().datacenter.clone(), cx.server.allows_by_default());
        let (index, callers) = cx.state.topology_inputs(cx.watch);
        let query = TopologyQuery { service: &args.service_name, kind: "", datacenter: &datacenter, default_allow };
        let (entries_index, mut names) =
            cx.state.with_config_entries(cx.watch, |entries| allowed_upstreams(entries, &callers, &query));
        let all = cx.reads_all(Resource::Service);
        cx.filter_by_acl(&mut names, all, |authorizer, name| authorizer.allows(Resource::Service, Access::Read, name));
        let services = names.into_iter().map(|name| ServiceName { name }).collect();
        Ok(IndexedServiceList { services, meta: meta_at(index.max(entries_index)) })
    }
}
