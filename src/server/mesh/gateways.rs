//! Services linked to gateways: `Catalog.GatewayServices`, and the related queries of the UI and of
//! gateway proxies (`spec/mesh.md` 14).

use crate::endpoints::catalog::meta_at;
use crate::endpoints::health::may_see_instance;
use crate::{ReadContext, ReadEndpoint};
use std::collections::BTreeSet;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_mesh::Kind;
use tribune_mesh::intention::{IndexedIntentions, Intention, by_destination};
use tribune_messages::mesh::{IndexedGatewayServices, IndexedServiceDump, IndexedServiceList, IntentionQueryRequest};
use tribune_messages::requests::{DcRequest, IndexedCheckServiceNodes, ServiceRequest};
use tribune_rpc::method::*;
use tribune_state::MetaFilter;
use tribune_types::mesh::*;
use tribune_types::{Error, Index, Result};

/// Returns true if the caller may read both the gateway and the linked service.
pub(crate) fn may_see_link(authorizer: &Authorizer, row: &GatewayService) -> bool {
    [&row.gateway, &row.service].iter().all(|service| authorizer.allows(Resource::Service, Access::Read, &service.name))
}

/// Returns the services linked to a gateway, filtered by ACLs.
fn linked_services(cx: &mut ReadContext<'_>, gateway: &str) -> Result<(Index, Vec<GatewayService>)> {
    if gateway.is_empty() {
        return Err(Error::new("Must provide gateway name"));
    }
    cx.authorizer.check(Resource::Service, Access::Read, gateway)?;
    let (index, mut rows) = cx.state.gateway_services(cx.watch, Some(gateway));
    let all = cx.reads_all(Resource::Service);
    cx.filter_by_acl(&mut rows, all, may_see_link);
    Ok((index, rows))
}

impl ReadEndpoint for CatalogGatewayServices {
    fn read(cx: &mut ReadContext<'_>, args: &ServiceRequest) -> Result<IndexedGatewayServices> {
        let (index, services) = linked_services(cx, &args.service_name)?;
        Ok(IndexedGatewayServices { services, meta: meta_at(index) })
    }
}

impl ReadEndpoint for InternalGatewayServiceDump {
    fn read(cx: &mut ReadContext<'_>, args: &ServiceRequest) -> Result<IndexedServiceDump> {
        let (mut index, rows) = linked_services(cx, &args.service_name)?;
        let mut dump = Vec::new();
        let all = cx.reads_all(Resource::Node);
        for row in rows {
            let name = &row.service.name;
            let (service_index, mut instances) = cx.state.check_service_nodes(cx.watch, name, &[], &MetaFilter::new());
            index = index.max(service_index);
            cx.filter_by_acl(&mut instances, all, may_see_instance);
            let info =
                |node, service, checks| ServiceInfo { node, service, checks, gateway_service: Some(row.clone()) };
            match instances.is_empty() {
                true => dump.push(info(None, None, Vec::new())),
                false => {
                    dump.extend(
                        instances
                            .into_iter()
                            .map(|instance| info(Some(instance.node), Some(instance.service), instance.checks)),
                    );
                }
            }
        }
        Ok(IndexedServiceDump { dump, meta: meta_at(index) })
    }
}

impl ReadEndpoint for InternalServiceGateways {
    fn read(cx: &mut ReadContext<'_>, args: &ServiceRequest) -> Result<IndexedCheckServiceNodes> {
        if args.service_name.is_empty() {
            return Err(Error::new("Must provide service name"));
        }
        cx.authorizer.check(Resource::Service, Access::Read, &args.service_name)?;
        let kind =
            if args.service_kind.is_empty() { Kind::TerminatingGateway } else { super::kind(&args.service_kind)? };
        let (index, mut nodes) = cx.state.gateway_nodes(cx.watch, kind, &args.service_name, &args.node_meta_filters);
        let all = cx.reads_all(Resource::Node) && cx.reads_all(Resource::Service);
        cx.filter_by_acl(&mut nodes, all, may_see_instance);
        Ok(IndexedCheckServiceNodes { nodes, meta: meta_at(index) })
    }
}

impl ReadEndpoint for InternalGatewayIntentions {
    /// Lists the intentions whose destination is linked to the gateway, without duplicates.
    fn read(cx: &mut ReadContext<'_>, args: &IntentionQueryRequest) -> Result<IndexedIntentions> {
        cx.server.ca_settings()?;
        let names = args.matching.as_ref().map(|matching| matching.entries.as_slice()).unwrap_or_default();
        let [gateway] = names else {
            return Err(Error::new(format!("Expected 1 gateway name, got {}", names.len())));
        };
        let (index, rows) = linked_services(cx, &gateway.name)?;
        let (entries_index, mut intentions) = cx.state.with_config_entries(cx.watch, |entries| {
            let mut seen = BTreeSet::new();
            let candidates = rows.iter().flat_map(|row| by_destination(entries, &row.service.name));
            let names = |intention: &Intention| {
                [&intention.source_peer, &intention.source_name, &intention.destination_name]
                    .map(|name| name.to_lowercase())
            };
            candidates.filter(|intention| seen.insert(names(intention))).collect::<Vec<_>>()
        });
        let all = cx.reads_all(Resource::Intention);
        cx.filter_by_acl(&mut intentions, all, super::intentions::may_see);
        Ok(IndexedIntentions { intentions, data_origin: String::new(), meta: meta_at(index.max(entries_index)) })
    }
}

impl ReadEndpoint for CatalogServiceList {
    fn read(cx: &mut ReadContext<'_>, _args: &DcRequest) -> Result<IndexedServiceList> {
        let (index, mut names) = cx.state.service_names(cx.watch);
        let all = cx.reads_all(Resource::Service);
        cx.filter_by_acl(&mut names, all, |authorizer, name| authorizer.allows(Resource::Service, Access::Read, name));
        let services = names.into_iter().map(|name| ServiceName { name }).collect();
        Ok(IndexedServiceList { services, meta: meta_at(index) })
    }
}
