//! `Catalog.*`: registration, deregistration and queries of nodes and services (`spec/semantics.md`
//! 5).

use crate::endpoints::near::{sort_by_distance, sorts_by_distance};
use crate::endpoints::owners::CatalogAuthorizer;
use crate::mesh::merge_central_config;
use crate::peering::read_peer_catalog;
use crate::{Endpoint, ReadContext, ReadEndpoint, ServedBy, Server};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use tokio::time::Instant;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_messages::requests::*;
use tribune_rpc::method::*;
use tribune_state::Command;
use tribune_telemetry::metrics::{Sample, counter_labels, has_counter};
use tribune_types::name::{folded, is_same};
use tribune_types::service::ServiceTags;
use tribune_types::{
    DeregisterRequest, Error, ErrorKind, HealthCheck, Index, Node, NodeService, QueryMeta, RegisterRequest, Result,
    ServiceNode, StringMap, validate,
};

static REGISTER: Sample = Sample::new("catalog.register");
static DEREGISTER: Sample = Sample::new("catalog.deregister");

impl Endpoint for CatalogRegister {
    fn serve(server: &Server, mut args: RegisterRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let start = Instant::now();
            let authorizer = server.resolve(&args.token).await?;
            if !args.peer_name.is_empty() {
                return Err(Error::new("cannot register requests with PeerName in them"));
            }
            prepare(&mut args)?;
            let state = server.store().snapshot();
            authorize_register(&args, &CatalogAuthorizer { state: &state, authorizer: &authorizer })?;
            let is_empty = args.service.is_none() && args.checks.iter().flatten().next().is_none();
            if is_empty && !authorizer.allows(Resource::Node, Access::Write, &args.node) {
                // The request was authorized only because it leaves the node as it is. Consul
                // accepts that too, but it needs no log entry.
                return Ok(());
            }
            drop(state);
            check_service_meta(&args)?;
            args.token.clear();
            server.config().datacenter.clone_into(&mut args.datacenter);
            let result = server.apply(Command::Register(Box::new(args)), "").await;
            REGISTER.since(start);
            result.map(drop)
        })
    }
}

/// Validates a register request and fills in defaults.
fn prepare(args: &mut RegisterRequest) -> Result<()> {
    validate::node(&args.node, &args.id)?;
    validate::node_length(&args.node, &args.address, [&args.tagged_addresses, &args.node_meta])?;
    if args.address.is_empty() && !args.skip_node_update {
        return Err(Error::new("Must provide address if SkipNodeUpdate is not set"));
    }
    if let Some(service) = &mut args.service {
        validate::service(Arc::make_mut(service))?;
    }
    let mut checks = args.checks.take().unwrap_or_default();
    checks.extend(args.check.take());
    args.service.iter().try_for_each(|service| validate::checks_length(service, checks.len()))?;
    validate::node_checks_length(&args.node, checks.len())?;
    for check in &mut checks {
        validate::fill_check(Arc::make_mut(check), &args.node);
    }
    args.checks = Some(checks);
    Ok(())
}

/// Returns true if the check belongs to the service in the same request.
fn belongs_to_request_service(check: &HealthCheck, args: &RegisterRequest) -> bool {
    args.service.as_ref().is_some_and(|service| is_same(&service.id, &check.service_id))
}

/// Checks a complete register request against what is stored and against the caller's permissions.
fn authorize_register(args: &RegisterRequest, catalog_acl: &CatalogAuthorizer<'_>) -> Result<()> {
    let node = &args.node;
    if let Some(service) = &args.service {
        catalog_acl.authorize_service(node, service)?;
    }
    if catalog_acl.state.node_by_name(node).is_none_or(|stored| changes_node(args, &stored)) {
        catalog_acl.authorize_node(node, &args.id)?;
    }
    for check in args.checks.iter().flatten() {
        if !is_same(&check.node, node) {
            return Err(Error::new(format!(
                "Node '{}' for check '{}' doesn't match register request node '{node}'",
                check.node, check.check_id
            )));
        }
        if check.service_id.is_empty() {
            catalog_acl.authorizer.check(Resource::Node, Access::Write, node)?;
        } else if !belongs_to_request_service(check, args) && !catalog_acl.may_update_status(node, check) {
            let Some(service) = catalog_acl.state.instance(node, &check.service_id) else {
                let (service, check) = (&check.service_id, &check.check_id);
                return Err(Error::with_kind(
                    ErrorKind::NotFound,
                    format!("Unknown service ID '{service}' for check ID '{check}'"),
                ));
            };
            catalog_acl.authorize_stored(Resource::Service, &service.service)?;
        }
        catalog_acl.authorize_check(node, &check.check_id)?;
    }
    Ok(())
}

/// Returns true if the request would change the stored node (`spec/semantics.md` 2.2).
fn changes_node(args: &RegisterRequest, node: &Node) -> bool {
    let differ = |a: &StringMap, b: &StringMap| !a.iter().flatten().eq(b.iter().flatten());
    !args.skip_node_update
        && (args.id != node.id
            || !is_same(&args.node, &node.node)
            || args.address != node.address
            || args.locality != node.locality
            || differ(&args.tagged_addresses, &node.tagged_addresses)
            || differ(&args.node_meta, &node.meta))
}

fn check_service_meta(args: &RegisterRequest) -> Result<()> {
    let Some(service) = &args.service else { return Ok(()) };
    let Some(meta) = &service.meta else { return Ok(()) };
    match validate::service_meta_error(&service.kind, meta) {
        None => Ok(()),
        Some(reason) => Err(Error::new(format!(
            "failed inserting service: Invalid Service Meta for node {} and serviceID {}: {reason}",
            args.node, service.id
        ))),
    }
}

impl Endpoint for CatalogDeregister {
    fn serve(server: &Server, mut args: DeregisterRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let start = Instant::now();
            if args.node.is_empty() {
                return Err(Error::new("Must provide node"));
            }
            let authorizer = server.resolve(&args.token).await?;
            authorize_deregister(
                &args,
                &CatalogAuthorizer { state: &server.store().snapshot(), authorizer: &authorizer },
            )?;
            args.token.clear();
            let result = server.apply(Command::Deregister(args), "").await;
            DEREGISTER.since(start);
            result.map(drop)
        })
    }
}

/// Requires `node:write`, or else `service:write` on the service of the instance or check.
fn authorize_deregister(args: &DeregisterRequest, catalog_acl: &CatalogAuthorizer<'_>) -> Result<()> {
    if catalog_acl.authorizer.allows(Resource::Node, Access::Write, &args.node) {
        return Ok(());
    }
    if !args.service_id.is_empty() {
        let service = catalog_acl.state.instance(&args.node, &args.service_id);
        let service = service.ok_or_else(|| {
            Error::with_kind(ErrorKind::NotFound, format!("Unknown service ID '{}'", args.service_id))
        })?;
        return catalog_acl.authorize_stored(Resource::Service, &service.service);
    }
    if !args.check_id.is_empty() {
        let check = catalog_acl.state.check(&args.node, &args.check_id);
        let check = check
            .ok_or_else(|| Error::with_kind(ErrorKind::NotFound, format!("Unknown check ID '{}'", args.check_id)))?;
        if !check.service_id.is_empty() {
            return catalog_acl.authorize_stored(Resource::Service, &check.service_name);
        }
    }
    catalog_acl.authorizer.check(Resource::Node, Access::Write, &args.node)
}

impl Endpoint for CatalogListDatacenters {
    const SERVED_BY: ServedBy = ServedBy::Here;

    fn serve(server: &Server, _args: DcRequest) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move { Ok(server.router().datacenters()) })
    }
}

impl ReadEndpoint for CatalogListNodes {
    fn read(cx: &mut ReadContext<'_>, args: &DcRequest) -> Result<IndexedNodes> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        let (index, mut nodes) = cx.state.nodes(cx.watch, &args.node_meta_filters);
        let all = cx.reads_all(Resource::Node);
        cx.filter_by_acl(&mut nodes, all, |authorizer, node| {
            authorizer.allows(Resource::Node, Access::Read, &node.node)
        });
        cx.filter::<Node, _>(&args.query.filter, &mut nodes)?;
        sort_by_distance(cx, &args.source, &mut nodes, |node| &node.node);
        Ok(IndexedNodes { nodes, meta: meta_at(index) })
    }

    fn shareable(args: &DcRequest) -> bool {
        !sorts_by_distance(&args.source)
    }
}

impl ReadEndpoint for CatalogListServices {
    const CACHED: bool = true;

    fn read(cx: &mut ReadContext<'_>, args: &DcRequest) -> Result<IndexedServices> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        let readable = |authorizer: &Authorizer, name: &str| authorizer.allows(Resource::Service, Access::Read, name);
        let all = cx.reads_all(Resource::Service);
        if args.query.filter.is_empty() {
            let (index, mut services) = cx.state.services(cx.watch, &args.node_meta_filters);
            if !all {
                services.retain(|name, _| readable(cx.authorizer, name));
                cx.filtered = true;
            }
            return Ok(IndexedServices { services, meta: meta_at(index) });
        }
        let (index, mut rows) = cx.state.all_service_nodes(cx.watch, &args.node_meta_filters);
        cx.filter_by_acl(&mut rows, all, |authorizer, row| readable(authorizer, &row.service_name));
        cx.filter::<ServiceNode, _>(&args.query.filter, &mut rows)?;
        let mut services = ServiceTags::new();
        let mut seen = HashSet::new();
        for row in &rows {
            let new = row.service_tags.iter().filter(|tag| seen.insert((&row.service_name, *tag)));
            services.entry(row.service_name.clone()).or_default().extend(new.cloned());
        }
        Ok(IndexedServices { services, meta: meta_at(index) })
    }
}

/// Returns the tags to filter by: the list, or the single tag that old clients send.
pub(crate) fn filter_tags(args: &ServiceRequest) -> Vec<String> {
    match (args.tag_filter, args.service_tags.is_empty(), args.service_tag.is_empty()) {
        (false, _, _) | (true, true, true) => Vec::new(),
        (true, true, false) => vec![args.service_tag.clone()],
        // Without duplicates, matching an instance ends after as many tags as it has.
        (true, false, _) => {
            let distinct: BTreeSet<_> = args.service_tags.iter().map(|tag| folded(tag)).collect();
            distinct.into_iter().map(String::from).collect()
        }
    }
}

/// Returns true if `meta` contains every pair in `required`.
fn meta_matches(meta: &StringMap, required: &BTreeMap<String, String>) -> bool {
    required.iter().all(|(key, value)| meta.as_ref().and_then(|meta| meta.get(key)) == Some(value))
}

/// Returns true if `address` is the instance's address or one of its tagged addresses.
fn has_address(row: &ServiceNode, address: &str) -> bool {
    let mut tagged = row.service_tagged_addresses.iter().flatten();
    row.service_address == address || tagged.any(|(_, tagged)| tagged.address == address)
}

/// Records metrics for a service lookup as Consul does, except that unknown names and tags get no
/// labels of their own. Any DNS client could otherwise cause unbounded label cardinality.
pub(crate) fn count_service_query(metrics: &ServiceMetrics, args: &ServiceRequest, empty: bool) {
    let names = if args.connect { &metrics.connect } else { &metrics.service };
    let service = ("service", args.service_name.as_str());
    let known = !empty || has_counter(names[0], &[service]);
    let labels = if known { &[service][..] } else { &[] };
    counter_labels(names[0], 1, labels);
    if empty {
        counter_labels(names[3], 1, labels);
        return;
    }
    if !args.service_tag.is_empty() {
        counter_labels(names[1], 1, &[service, ("tag", args.service_tag.as_str())]);
    }
    if !args.service_tags.is_empty() {
        let mut tags: Vec<&str> = args.service_tags.iter().map(String::as_str).collect();
        tags.sort_unstable();
        let mut labels = vec![service];
        labels.extend(tags.into_iter().map(|tag| ("tag", tag)));
        counter_labels(names[2], 1, &labels);
    }
}

/// Counter names for plain and Connect lookups: query, query-tag, query-tags, not-found.
pub(crate) struct ServiceMetrics {
    pub(crate) service: [&'static str; 4],
    pub(crate) connect: [&'static str; 4],
}

const METRICS: ServiceMetrics = ServiceMetrics {
    service: [
        "catalog.service.query",
        "catalog.service.query-tag",
        "catalog.service.query-tags",
        "catalog.service.not-found",
    ],
    connect: [
        "catalog.connect.query",
        "catalog.connect.query-tag",
        "catalog.connect.query-tags",
        "catalog.connect.not-found",
    ],
};

impl ReadEndpoint for CatalogServiceNodes {
    const CACHED: bool = true;

    fn read(cx: &mut ReadContext<'_>, args: &ServiceRequest) -> Result<IndexedServiceNodes> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        if args.service_name.is_empty() && args.service_address.is_empty() {
            return Err(Error::new("Must provide service name"));
        }
        let meta = &args.node_meta_filters;
        let by_address = !args.connect && !args.service_address.is_empty();
        if !by_address && !cx.allows(Resource::Service, Access::Read, &args.service_name) {
            return Ok(IndexedServiceNodes { meta: meta_at(cx.hide()), ..IndexedServiceNodes::default() });
        }
        let (mut index, mut rows) = if args.connect {
            cx.state.connect_service_nodes(cx.watch, &args.service_name)
        } else if !args.service_address.is_empty() {
            cx.state.all_service_nodes(cx.watch, meta)
        } else {
            cx.state.service_nodes(cx.watch, &args.service_name, &filter_tags(args), meta)
        };
        if !args.service_address.is_empty() {
            rows.retain(|row| has_address(row, &args.service_address));
        }
        if args.connect {
            rows.retain(|row| meta_matches(&row.node_meta, meta));
        }
        let all = cx.reads_all(Resource::Node) && (!(by_address || args.connect) || cx.reads_all(Resource::Service));
        cx.filter_by_acl(&mut rows, all, |authorizer, row| {
            authorizer.allows(Resource::Node, Access::Read, &row.node) && may_see_service(authorizer, &row.service_name)
        });
        if args.merge_central_config {
            merge_central_config(cx, &mut index, &mut rows)?;
        }
        cx.filter::<ServiceNode, _>(&args.query.filter, &mut rows)?;
        sort_by_distance(cx, &args.source, &mut rows, |row| &row.node);
        cx.empty = rows.is_empty();
        Ok(IndexedServiceNodes { service_nodes: rows, meta: meta_at(index) })
    }

    fn shareable(args: &ServiceRequest) -> bool {
        !sorts_by_distance(&args.source)
    }

    fn record_metrics(args: &ServiceRequest, empty: bool) {
        count_service_query(&METRICS, args, empty);
    }
}

/// A node with its instances.
type NodeWithServices = (Arc<Node>, Vec<Arc<NodeService>>);

/// Returns a node and its instances, filtered by ACLs.
fn visible_node_services(cx: &mut ReadContext<'_>, args: &NodeRequest) -> Result<(Index, Option<NodeWithServices>)> {
    if args.node.is_empty() {
        return Err(Error::new("Must provide node"));
    }
    let (mut index, row) = cx.state.node_services(cx.watch, &args.node);
    let visible = row.filter(|(node, _)| cx.allows(Resource::Node, Access::Read, &node.node));
    let Some((node, mut services)) = visible else {
        // A hidden node must be indistinguishable from an absent one.
        return Ok((if cx.reads_all(Resource::Node) { index } else { cx.hide() }, None));
    };
    let all = cx.reads_all(Resource::Service);
    cx.filter_by_acl(&mut services, all, |authorizer, service| {
        authorizer.allows(Resource::Service, Access::Read, &service.service)
    });
    if args.merge_central_config {
        merge_central_config(cx, &mut index, &mut services)?;
    }
    cx.filter::<NodeService, _>(&args.query.filter, &mut services)?;
    Ok((index, Some((node, services))))
}

impl ReadEndpoint for CatalogNodeServices {
    fn read(cx: &mut ReadContext<'_>, args: &NodeRequest) -> Result<IndexedNodeServices> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        let (index, visible) = visible_node_services(cx, args)?;
        let node_services = visible.map(|(node, services)| NodeServices {
            node: Some(node),
            services: Some(services.into_iter().map(|service| (service.id.clone(), service)).collect()),
        });
        Ok(IndexedNodeServices { node_services, meta: meta_at(index) })
    }
}

impl ReadEndpoint for CatalogNodeServiceList {
    fn read(cx: &mut ReadContext<'_>, args: &NodeRequest) -> Result<IndexedNodeServiceList> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        let (index, visible) = visible_node_services(cx, args)?;
        let node_services = match visible {
            Some((node, services)) => NodeServiceList { node: Some(node), services: Some(services) },
            None if args.query.filter.is_empty() => NodeServiceList::default(),
            None => NodeServiceList { node: None, services: Some(Vec::new()) },
        };
        Ok(IndexedNodeServiceList { node_services, meta: meta_at(index) })
    }
}

/// Returns query metadata with this index.
pub(crate) fn meta_at(index: Index) -> QueryMeta {
    QueryMeta { index, ..QueryMeta::default() }
}

/// Returns true if the caller may read the check's node and, if it has one, its service.
pub(crate) fn may_see_check(authorizer: &Authorizer, check: &HealthCheck) -> bool {
    authorizer.allows(Resource::Node, Access::Read, &check.node) && may_see_service(authorizer, &check.service_name)
}

/// Returns true if the caller may read the service. An empty name means no service and is allowed.
pub(crate) fn may_see_service(authorizer: &Authorizer, name: &str) -> bool {
    name.is_empty() || authorizer.allows(Resource::Service, Access::Read, name)
}
