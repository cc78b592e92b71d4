//! Executes prepared queries, with failover to other datacenters and peers (`spec/semantics.md`
//! 17.5, 17.6).

use crate::endpoints::health::may_see_instance;
use crate::endpoints::near::sort_nodes;
use crate::peering::peer_authorizer;
use crate::{Endpoint, Server};
use futures::future::BoxFuture;
use rand::seq::SliceRandom;
use std::collections::{BTreeMap, HashSet};
use tokio::time::Instant;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_messages::prepared_query::{
    PreparedQueryExecuteRemoteRequest, PreparedQueryExecuteRequest, PreparedQueryExecuteResponse,
};
use tribune_rpc::method::*;
use tribune_state::{Snapshot, WatchSet};
use tribune_telemetry::metrics::Sample;
use tribune_types::prepared_query::*;
use tribune_types::{CheckServiceNode, CheckStatus, Error, HealthCheck, QueryOptions, QuerySource, Result};

static EXECUTE: Sample = Sample::new("prepared-query.execute");
static EXECUTE_REMOTE: Sample = Sample::new("prepared-query.execute_remote");

/// The source node is moved to the front only if it is among this many nearest instances.
const SOURCE_SEARCH_DEPTH: usize = 10;

impl Endpoint for PreparedQueryExecute {
    fn serve(
        server: &Server,
        args: PreparedQueryExecuteRequest,
    ) -> BoxFuture<'_, Result<PreparedQueryExecuteResponse>> {
        Box::pin(async move {
            let start = Instant::now();
            let state = server.store().snapshot();
            let query = state.resolve_query(&args.query_id_or_name, &args.agent.segment)?;
            let query = query.ok_or_else(Error::query_not_found)?;
            let mut reply = execute_local(server, &state, &query, args.connect, &args.query.token).await?;
            let source = source(&state, &query, &args);
            sort_nodes(server, &state, &source, &mut reply.nodes, |row| &row.node.node);
            if source.datacenter == reply.datacenter {
                put_first(&mut reply.nodes, &source.node);
            }
            limit(&mut reply.nodes, args.limit);
            if reply.nodes.is_empty() {
                fail_over(server, &query, &args, &mut reply).await;
            }
            EXECUTE.since(start);
            Ok(reply)
        })
    }
}

impl Endpoint for PreparedQueryExecuteRemote {
    fn serve(
        server: &Server,
        args: PreparedQueryExecuteRemoteRequest,
    ) -> BoxFuture<'_, Result<PreparedQueryExecuteResponse>> {
        Box::pin(async move {
            let start = Instant::now();
            let state = server.store().snapshot();
            let mut reply = execute_local(server, &state, &args.definition, args.connect, &args.query.token).await?;
            limit(&mut reply.nodes, args.limit);
            EXECUTE_REMOTE.since(start);
            Ok(reply)
        })
    }
}

/// Runs the query locally and returns the instances in random order. The query's token overrides
/// the caller's.
async fn execute_local(
    server: &Server,
    state: &Snapshot,
    query: &PreparedQuery,
    connect: bool,
    token: &str,
) -> Result<PreparedQueryExecuteResponse> {
    let authorizer = server.resolve(if query.token.is_empty() { token } else { &query.token }).await?;
    super::check_lists(&query.service)?;
    let authorizer = if query.service.peer.is_empty() { authorizer } else { peer_authorizer(&authorizer) };
    let mut nodes = local_instances(state, &authorizer, &query.service, connect);
    let all = |resource| authorizer.allows_all(resource, Access::Read);
    let service = authorizer.allows(Resource::Service, Access::Read, &query.service.service);
    let filtered = !(all(Resource::Node) && if connect { all(Resource::Service) } else { service });
    nodes.shuffle(&mut tribune_env::rng());
    let (datacenter, peer_name) = match query.service.peer.as_str() {
        "" => (server.config().datacenter.clone(), String::new()),
        peer => (String::new(), peer.to_owned()),
    };
    Ok(PreparedQueryExecuteResponse {
        service: query.service.service.clone(),
        nodes,
        dns: query.dns.clone(),
        datacenter,
        peer_name,
        failovers: 0,
        meta: server.meta(0, filtered, token),
    })
}

fn local_instances(
    state: &Snapshot,
    authorizer: &Authorizer,
    service: &ServiceQuery,
    connect: bool,
) -> Vec<CheckServiceNode> {
    if service.failover.skip_local_datacenter {
        return Vec::new();
    }
    let meta = service.node_meta.clone().unwrap_or_default();
    let mut watch = WatchSet::none();
    let peer_state = (!service.peer.is_empty()).then(|| state.peer_catalog(&mut watch, &service.peer));
    let state = peer_state.as_ref().unwrap_or(state);
    let (_, mut nodes) = if service.connect || connect {
        state.connect_check_service_nodes(&mut watch, &service.service, &[], &meta)
    } else {
        state.check_service_nodes(&mut watch, &service.service, &[], &meta)
    };
    let none = BTreeMap::new();
    let required_meta = service.service_meta.as_ref().unwrap_or(&none);
    nodes.retain(|row| {
        let meta = row.service.meta.as_ref().unwrap_or(&none);
        may_see_instance(authorizer, row)
            && (service.include_all || is_healthy(&row.checks, service))
            && required_meta.iter().all(|(key, value)| meta.get(key) == Some(value))
            && has_tags(row.service.tags.as_deref().unwrap_or_default(), service.tags.as_deref().unwrap_or_default())
    });
    nodes
}

/// Returns true if all checks that are not ignored have an acceptable status.
fn is_healthy(checks: &[impl AsRef<HealthCheck>], service: &ServiceQuery) -> bool {
    let ignored = service.ignore_check_ids.as_deref().unwrap_or_default();
    checks.iter().map(AsRef::as_ref).filter(|check| !ignored.contains(&check.check_id)).all(|check| {
        let passing = check.status == CheckStatus::Passing.as_str();
        passing || (!service.only_passing && check.status != CheckStatus::Critical.as_str())
    })
}

/// Returns true if the instance has every required tag and none that is negated with `!`.
fn has_tags(tags: &[String], required: &[String]) -> bool {
    if required.is_empty() {
        return true;
    }
    let lowercase_tags: HashSet<String> = tags.iter().map(|tag| tag.to_lowercase()).collect();
    let has = |tag: &str| lowercase_tags.contains(&tag.to_lowercase());
    required.iter().filter(|tag| !tag.is_empty()).all(|tag| match tag.strip_prefix('!') {
        Some(unwanted) => !has(unwanted),
        None => has(tag),
    })
}

/// Returns the node to sort by distance from, taken from the request or the query. Resolves
/// `_agent` and `_ip`.
fn source(state: &Snapshot, query: &PreparedQuery, args: &PreparedQueryExecuteRequest) -> QuerySource {
    let mut source = args.source.clone();
    if source.datacenter.is_empty() {
        source.datacenter.clone_from(&args.agent.datacenter);
    }
    if source.node.is_empty() {
        source.node.clone_from(&query.service.near);
    }
    match source.node.as_str() {
        "_agent" => source.node.clone_from(&args.agent.node),
        "_ip" => source.node = node_at(state, &source.ip).unwrap_or_default(),
        _ => {}
    }
    source
}

/// Name of the first node with this address.
fn node_at(state: &Snapshot, address: &str) -> Option<String> {
    if address.is_empty() {
        tracing::warn!(
            target: "agent.server",
            "Prepared Query using near=_ip requires the source IP to be set but none was provided. No distance sorting will be done."
        );
        return None;
    }
    let (_, nodes) = state.nodes(&mut WatchSet::none(), &BTreeMap::new());
    nodes.iter().find(|node| node.address == address).map(|node| node.node.clone())
}

/// Moves the source node to the front if it is among the nearest.
fn put_first(nodes: &mut [CheckServiceNode], node: &str) {
    let is_source = |row: &CheckServiceNode| !node.is_empty() && row.node.node.eq_ignore_ascii_case(node);
    if let Some(at) = nodes.iter().take(SOURCE_SEARCH_DEPTH).position(is_source) {
        nodes.swap(0, at);
    }
}

fn limit(nodes: &mut Vec<CheckServiceNode>, limit: i64) {
    if let Some(limit) = usize::try_from(limit).ok().filter(|limit| *limit > 0) {
        nodes.truncate(limit);
    }
}

/// Queries the failover targets in order until one returns instances.
async fn fail_over(
    server: &Server,
    query: &PreparedQuery,
    args: &PreparedQueryExecuteRequest,
    reply: &mut PreparedQueryExecuteResponse,
) {
    let failover = &query.service.failover;
    let has_failover = failover.nearest_n > 0
        || failover.datacenters.as_ref().is_some_and(|list| !list.is_empty())
        || failover.targets.as_ref().is_some_and(|list| !list.is_empty());
    if !has_failover {
        return;
    }
    let local_datacenter = &server.config().datacenter;
    let others = server.router().other_datacenters();
    let mut failovers = 0;
    for target in targets(failover, local_datacenter, &others) {
        failovers += 1;
        let datacenter = if target.peer.is_empty() { target.datacenter.clone() } else { local_datacenter.clone() };
        let mut definition = query.clone();
        definition.service.peer.clone_from(&target.peer);
        definition.service.failover = QueryFailover::default();
        let request = PreparedQueryExecuteRemoteRequest {
            datacenter: datacenter.clone(),
            definition,
            limit: args.limit,
            connect: args.connect,
            query: QueryOptions { min_query_index: 0, ..args.query.clone() },
        };
        match Box::pin(server.call_anywhere::<PreparedQueryExecuteRemote>(request)).await {
            Ok(remote_reply) => {
                *reply = remote_reply;
                if !reply.nodes.is_empty() {
                    break;
                }
            }
            Err(error) => {
                tracing::warn!(
                    target: "agent.server",
                    service = %query.service.service,
                    %datacenter,
                    %error,
                    "Failed querying for service in datacenter",
                )
            }
        }
    }
    reply.failovers = failovers;
}

/// Returns the failover targets without duplicates: the nearest datacenters, then the known named
/// datacenters or explicit targets.
fn targets(failover: &QueryFailover, local_datacenter: &str, others: &[String]) -> Vec<QueryTarget> {
    let nearest = usize::try_from(failover.nearest_n).unwrap_or(0);
    let datacenter = |name: &String| QueryTarget { datacenter: name.clone(), ..QueryTarget::default() };
    let mut list: Vec<QueryTarget> = others.iter().take(nearest).map(datacenter).collect();
    let named = failover.datacenters.iter().flatten().map(datacenter);
    for target in named.chain(failover.targets.iter().flatten().cloned()) {
        let known = !target.peer.is_empty()
            || others.contains(&target.datacenter)
            || (failover.skip_local_datacenter && target.datacenter == local_datacenter);
        if !known {
            tracing::debug!(
                target: "agent.server",
                datacenter = %target.datacenter,
                "Skipping unknown datacenter in prepared query",
            );
        } else if !list.contains(&target) {
            list.push(target);
        }
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn health_depends_on_checks_that_are_not_ignored() {
        let check = |id: &str, status: &str| {
            Arc::new(HealthCheck { check_id: id.into(), status: status.into(), ..HealthCheck::default() })
        };
        // Status of the only check, only passing, ignored checks, healthy.
        let cases: [(&str, bool, &[&str], bool); 6] = [
            ("passing", true, &[], true),
            ("warning", false, &[], true),
            ("warning", true, &[], false),
            ("critical", false, &[], false),
            ("critical", false, &["c"], true),
            ("critical", false, &["other"], false),
        ];
        for (status, only_passing, ignored, expected) in cases {
            let service =
                ServiceQuery { only_passing, ignore_check_ids: Some(names(ignored)), ..ServiceQuery::default() };
            assert_eq!(is_healthy(&[check("c", status)], &service), expected, "{status} {only_passing} {ignored:?}");
        }
        assert!(is_healthy(&[] as &[Arc<HealthCheck>], &ServiceQuery::default()));
    }

    #[test]
    fn tags_are_case_insensitive_and_can_be_negated() {
        let tags = names(&["Primary", "v1"]);
        for (required, expected) in [
            (&[][..], true),
            (&["primary"], true),
            (&["PRIMARY", "v1"], true),
            (&["primary", "v2"], false),
            (&["!V1"], false),
            (&["!v2", "v1"], true),
            (&[""], true),
        ] {
            assert_eq!(has_tags(&tags, &names(required)), expected, "{required:?}");
        }
    }

    #[test]
    fn failover_targets_are_nearest_first_and_unique() {
        let others = names(&["dc3", "dc2", "dc4"]);
        let list = |nearest_n, datacenters: &[&str]| -> Vec<String> {
            let failover =
                QueryFailover { nearest_n, datacenters: Some(names(datacenters)), ..QueryFailover::default() };
            targets(&failover, "dc1", &others).into_iter().map(|target| target.datacenter).collect()
        };
        assert_eq!(list(2, &[]), ["dc3", "dc2"]);
        assert_eq!(list(1, &["dc4", "dc3", "dc9", "dc4", "dc1"]), ["dc3", "dc4"]);
        assert_eq!(list(9, &["dc2"]), ["dc3", "dc2", "dc4"]);
        let peer = QueryTarget { peer: "east".into(), ..QueryTarget::default() };
        let failover = QueryFailover { targets: Some(vec![peer.clone()]), ..QueryFailover::default() };
        assert_eq!(targets(&failover, "dc1", &others), [peer]);
    }

    #[test]
    fn source_node_moves_to_the_front_if_near() {
        let row = |number: usize| CheckServiceNode {
            node: Arc::new(tribune_types::Node { node: format!("n{number}"), ..Default::default() }),
            ..CheckServiceNode::default()
        };
        let first = |node: &str| {
            let mut rows: Vec<_> = (0..12).map(row).collect();
            put_first(&mut rows, node);
            rows[0].node.node.clone()
        };
        assert_eq!((first("N9").as_str(), first("n10").as_str(), first("").as_str()), ("n9", "n0", "n0"));
    }
}
