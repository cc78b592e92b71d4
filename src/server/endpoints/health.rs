//! `Health.*`: checks, and service instances with the checks that decide their health.

use crate::endpoints::catalog::{
    ServiceMetrics, count_service_query, filter_tags, may_see_check, may_see_service, meta_at,
};
use crate::endpoints::near::{sort_by_distance, sorts_by_distance};
use crate::mesh::merge_central_config;
use crate::peering::read_peer_catalog;
use crate::{ReadContext, ReadEndpoint};
use std::sync::Arc;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_mesh::Kind;
use tribune_messages::requests::*;
use tribune_rpc::method::*;
use tribune_types::{CheckServiceNode, Error, HealthCheck, Index, QuerySource, Result};

const METRICS: ServiceMetrics = ServiceMetrics {
    service: [
        "health.service.query",
        "health.service.query-tag",
        "health.service.query-tags",
        "health.service.not-found",
    ],
    connect: [
        "health.connect.query",
        "health.connect.query-tag",
        "health.connect.query-tags",
        "health.connect.not-found",
    ],
};

/// Filters and sorts checks. ACLs apply first, or the filter expression could probe hidden checks.
fn checks(
    cx: &mut ReadContext<'_>,
    index: Index,
    mut rows: Vec<Arc<HealthCheck>>,
    filter: &str,
    source: &QuerySource,
) -> Result<IndexedHealthChecks> {
    let all = cx.reads_all(Resource::Node) && cx.reads_all(Resource::Service);
    cx.filter_by_acl(&mut rows, all, |authorizer, check| may_see_check(authorizer, check));
    cx.filter::<HealthCheck, _>(filter, &mut rows)?;
    sort_by_distance(cx, source, &mut rows, |check| &check.node);
    Ok(IndexedHealthChecks { health_checks: rows, meta: meta_at(index) })
}

impl ReadEndpoint for HealthChecksInState {
    fn read(cx: &mut ReadContext<'_>, args: &StateRequest) -> Result<IndexedHealthChecks> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        let (index, rows) = cx.state.checks_in_state(cx.watch, &args.state, &args.node_meta_filters);
        checks(cx, index, rows, &args.query.filter, &args.source)
    }

    fn shareable(args: &StateRequest) -> bool {
        !sorts_by_distance(&args.source)
    }
}

impl ReadEndpoint for HealthNodeChecks {
    fn read(cx: &mut ReadContext<'_>, args: &NodeRequest) -> Result<IndexedHealthChecks> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        if !cx.allows(Resource::Node, Access::Read, &args.node) {
            return Ok(IndexedHealthChecks { meta: meta_at(cx.hide()), ..IndexedHealthChecks::default() });
        }
        let (index, rows) = cx.state.node_checks(cx.watch, &args.node);
        checks(cx, index, rows, &args.query.filter, &QuerySource::default())
    }
}

impl ReadEndpoint for HealthServiceChecks {
    fn read(cx: &mut ReadContext<'_>, args: &ServiceRequest) -> Result<IndexedHealthChecks> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        if args.tag_filter {
            return Err(Error::new("Tag filtering is not supported"));
        }
        if !may_see_service(cx.authorizer, &args.service_name) {
            return Ok(IndexedHealthChecks { meta: meta_at(cx.hide()), ..IndexedHealthChecks::default() });
        }
        let (index, rows) = cx.state.service_checks(cx.watch, &args.service_name, &args.node_meta_filters);
        checks(cx, index, rows, &args.query.filter, &args.source)
    }

    fn shareable(args: &ServiceRequest) -> bool {
        !sorts_by_distance(&args.source)
    }
}

/// Returns true if the caller may read the instance's node and service.
pub(crate) fn may_see_instance(authorizer: &Authorizer, row: &CheckServiceNode) -> bool {
    authorizer.allows(Resource::Node, Access::Read, &row.node.node) && may_see_service(authorizer, &row.service.service)
}

/// Whether an instance is healthy enough for the filter of a request.
fn passes_health_filter(filter: i64, row: &CheckServiceNode) -> bool {
    let mut checks = row.checks.iter().map(|check| check.status.as_str());
    match filter {
        1 => checks.all(|status| status != "critical"),
        2 => checks.all(|status| status == "passing"),
        _ => true,
    }
}

impl ReadEndpoint for HealthServiceNodes {
    const CACHED: bool = true;

    fn read(cx: &mut ReadContext<'_>, args: &ServiceRequest) -> Result<IndexedCheckServiceNodes> {
        if let Some(reply) = read_peer_catalog::<Self>(cx, args) {
            return reply;
        }
        if args.service_name.is_empty() {
            return Err(Error::new("Must provide service name"));
        }
        if !cx.allows(Resource::Service, Access::Read, &args.service_name) {
            return Ok(IndexedCheckServiceNodes { meta: meta_at(cx.hide()), ..IndexedCheckServiceNodes::default() });
        }
        let (name, meta) = (&args.service_name, &args.node_meta_filters);
        let (mut index, mut nodes) = if args.ingress {
            cx.state.gateway_nodes(cx.watch, Kind::IngressGateway, name, meta)
        } else if args.connect {
            cx.state.connect_check_service_nodes(cx.watch, name, &[], meta)
        } else {
            cx.state.check_service_nodes(cx.watch, name, &filter_tags(args), meta)
        };
        let by_name = !args.connect && !args.ingress;
        let all = cx.reads_all(Resource::Node) && (by_name || cx.reads_all(Resource::Service));
        cx.filter_by_acl(&mut nodes, all, may_see_instance);
        nodes.retain(|row| passes_health_filter(args.health_filter_type, row));
        if args.merge_central_config {
            merge_central_config(cx, &mut index, &mut nodes)?;
        }
        cx.filter::<CheckServiceNode, _>(&args.query.filter, &mut nodes)?;
        sort_by_distance(cx, &args.source, &mut nodes, |row| &row.node.node);
        cx.empty = nodes.is_empty();
        Ok(IndexedCheckServiceNodes { nodes, meta: meta_at(index) })
    }

    fn shareable(args: &ServiceRequest) -> bool {
        !sorts_by_distance(&args.source)
    }

    fn record_metrics(args: &ServiceRequest, empty: bool) {
        count_service_query(&METRICS, args, empty);
    }
}
