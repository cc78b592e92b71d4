//! `PreparedQuery.*`: manages prepared queries (`spec/semantics.md` 17).

mod execute;

use crate::endpoints::catalog::meta_at;
use crate::endpoints::kvs::RAFT_APPLY;
use crate::{Endpoint, ReadContext, ReadEndpoint, Server};
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_messages::prepared_query::*;
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::*;
use tribune_state::{Command, WatchSet};
use tribune_telemetry::metrics::Sample;
use tribune_types::prepared_query::*;
use tribune_types::secret::REDACTED;
use tribune_types::{Error, GoDuration, Result, validate};

/// Maximum length of each list in a query.
const MAX_LIST_ELEMENTS: usize = 256;

static APPLY: Sample = Sample::new("prepared-query.apply");
static EXPLAIN: Sample = Sample::new("prepared-query.explain");

/// Checks the `query` permission for a named query. For an unnamed one, knowing the ID is enough.
fn authorize(authorizer: &Authorizer, access: Access, query: &PreparedQuery) -> Result<()> {
    match query.acl_name() {
        Some(name) => authorizer.check(Resource::Query, access, name),
        None => Ok(()),
    }
}

/// Checks read permission without revealing which permission is missing (`spec/acl-and-tls.md`
/// 4.6).
fn authorize_read(authorizer: &Authorizer, query: &PreparedQuery) -> Result<()> {
    authorize(authorizer, Access::Read, query).map_err(|_| Error::denied(""))
}

/// Returns true if the caller has `acl:write` and so may see every query and its token.
fn has_acl_write(authorizer: &Authorizer) -> bool {
    authorizer.allows(Resource::Acl, Access::Write, "")
}

/// Redacts the query's token unless the caller has `acl:write`.
fn redacted(authorizer: &Authorizer, query: Arc<PreparedQuery>) -> Arc<PreparedQuery> {
    if query.token.is_empty() || has_acl_write(authorizer) {
        return query;
    }
    Arc::new(PreparedQuery { token: REDACTED.into(), ..PreparedQuery::clone(&query) })
}

impl Endpoint for PreparedQueryApply {
    fn serve(server: &Server, mut args: PreparedQueryRequest) -> BoxFuture<'_, Result<String>> {
        Box::pin(async move {
            let start = Instant::now();
            let authorizer = server.resolve(&args.token).await?;
            let query = args.query.get_or_insert_default();
            if args.op == PreparedQueryOp::Create {
                if !query.id.is_empty() {
                    return Err(Error::new("ID must be empty when creating a new prepared query"));
                }
                query.id = fresh_id(server);
            }
            authorize(&authorizer, Access::Write, query)?;
            if args.op != PreparedQueryOp::Create {
                let found = server.store().snapshot().prepared_query(&mut WatchSet::none(), &query.id);
                let (_, stored) = found.map_err(|error| error.prefixed("Prepared Query lookup failed: "))?;
                let unknown = || Error::new(format!("Cannot modify non-existent prepared query: '{}'", query.id));
                authorize(&authorizer, Access::Write, &*stored.ok_or_else(unknown)?)?;
            }
            if args.op != PreparedQueryOp::Delete {
                validate_query(query).map_err(|error| error.prefixed("Invalid prepared query: "))?;
                // The session is the only credential for a query without a name.
                server.store().snapshot().check_query_session(query).map_err(|error| error.prefixed(RAFT_APPLY))?;
            }
            let id = query.id.clone();
            args.token.clear();
            let outcome = server.apply(Command::PreparedQuery(Box::new(args)), RAFT_APPLY).await;
            APPLY.since(start);
            outcome.map(|_| id)
        })
    }
}

/// Generates an unused query ID. This happens before the Raft apply because the FSM must be
/// deterministic.
fn fresh_id(server: &Server) -> String {
    let state = server.store().snapshot();
    loop {
        let id = tribune_env::uuid().to_string();
        if matches!(state.prepared_query(&mut WatchSet::none(), &id), Ok((_, None))) {
            return id;
        }
    }
}

/// Performs the validation that needs no state.
fn validate_query(query: &PreparedQuery) -> Result<()> {
    if query.acl_name().is_none() && query.session.is_empty() {
        return Err(Error::new("Must be bound to a session"));
    }
    if query.token == REDACTED {
        return Err(Error::new(format!(
            "Bad Token '{REDACTED}', it looks like a query definition with a redacted token was submitted"
        )));
    }
    let service = &query.service;
    check_lists(service)?;
    if service.service.is_empty() {
        return Err(Error::new("Must provide a Service name to query"));
    }
    if !service.sameness_group.is_empty() {
        return Err(Error::new("sameness-groups are an enterprise-only feature"));
    }
    let failover = &service.failover;
    if failover.nearest_n < 0 {
        return Err(Error::new(format!("Bad NearestN '{}', must be >= 0", failover.nearest_n)));
    }
    let is_non_empty = |list: Option<usize>| list.is_some_and(|length| length > 0);
    let named = failover.nearest_n > 0 || is_non_empty(failover.datacenters.as_ref().map(Vec::len));
    if is_non_empty(failover.targets.as_ref().map(Vec::len)) && named {
        return Err(Error::new("Targets cannot be populated with NearestN or Datacenters"));
    }
    if let Some(error) = service.node_meta.as_ref().and_then(|meta| validate::meta_error(meta, true, "")) {
        return Err(Error::new(error));
    }
    check_ttl(&query.dns.ttl)
}

/// Rejects lists that would make each execution expensive: they are searched for every instance, or
/// cause a call per element.
fn check_lists(service: &ServiceQuery) -> Result<()> {
    let lengths = [
        ("Tags", service.tags.as_ref().map(Vec::len)),
        ("IgnoreCheckIDs", service.ignore_check_ids.as_ref().map(Vec::len)),
        ("Failover.Datacenters", service.failover.datacenters.as_ref().map(Vec::len)),
        ("Failover.Targets", service.failover.targets.as_ref().map(Vec::len)),
    ];
    match lengths.into_iter().find(|(_, length)| *length > Some(MAX_LIST_ELEMENTS)) {
        Some((name, _)) => Err(Error::new(format!("{name} has more than {MAX_LIST_ELEMENTS} elements"))),
        None => Ok(()),
    }
}

fn check_ttl(ttl: &str) -> Result<()> {
    if ttl.is_empty() {
        return Ok(());
    }
    let parsed: GoDuration = ttl.parse().map_err(|reason| Error::new(format!("Bad DNS TTL '{ttl}': {reason}")))?;
    if parsed.0 < 0 {
        return Err(Error::new(format!("DNS TTL '{}', must be >=0", parsed.0)));
    }
    Ok(())
}

impl ReadEndpoint for PreparedQueryGet {
    fn read(cx: &mut ReadContext<'_>, args: &PreparedQuerySpecificRequest) -> Result<IndexedPreparedQueries> {
        let (index, query) = cx.state.prepared_query(cx.watch, &args.query_id)?;
        let query = query.ok_or_else(Error::query_not_found)?;
        authorize_read(cx.authorizer, &query)?;
        Ok(IndexedPreparedQueries { queries: vec![redacted(cx.authorizer, query)], meta: meta_at(index) })
    }
}

impl ReadEndpoint for PreparedQueryList {
    fn read(cx: &mut ReadContext<'_>, _args: &DcRequest) -> Result<IndexedPreparedQueries> {
        let (index, mut queries) = cx.state.prepared_queries(cx.watch);
        let all = cx.reads_all(Resource::Query) && has_acl_write(cx.authorizer);
        cx.filter_by_acl(&mut queries, all, |authorizer, query| match query.acl_name() {
            Some(name) => authorizer.allows(Resource::Query, Access::Read, name),
            None => has_acl_write(authorizer),
        });
        let queries = queries.into_iter().map(|query| redacted(cx.authorizer, query)).collect();
        Ok(IndexedPreparedQueries { queries, meta: meta_at(index) })
    }
}

impl Endpoint for PreparedQueryExplain {
    fn serve(
        server: &Server,
        args: PreparedQueryExecuteRequest,
    ) -> BoxFuture<'_, Result<PreparedQueryExplainResponse>> {
        Box::pin(async move {
            let start = Instant::now();
            let authorizer = server.resolve(&args.query.token).await?;
            let query = server.store().snapshot().resolve_query(&args.query_id_or_name, &args.agent.segment)?;
            let query = query.ok_or_else(Error::query_not_found)?;
            authorize_read(&authorizer, &query)?;
            let query = Arc::unwrap_or_clone(redacted(&authorizer, query));
            EXPLAIN.since(start);
            Ok(PreparedQueryExplainResponse { query, meta: server.meta(0, false, &args.query.token) })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_queries_fail_with_consul_error_messages() {
        let named = PreparedQuery {
            name: "q".into(),
            service: ServiceQuery { service: "web".into(), ..Default::default() },
            ..Default::default()
        };
        validate_query(&named).expect("valid");
        type Change = fn(&mut PreparedQuery);
        let cases: [(Change, &str); 10] = [
            (|query| query.name.clear(), "Must be bound to a session"),
            (|query| query.service.service.clear(), "Must provide a Service name to query"),
            (
                |query| query.token = "<hidden>".into(),
                "Bad Token '<hidden>', it looks like a query definition with a redacted token was submitted",
            ),
            (|query| query.service.failover.nearest_n = -1, "Bad NearestN '-1', must be >= 0"),
            (
                |query| {
                    query.service.failover.nearest_n = 1;
                    query.service.failover.targets = Some(vec![QueryTarget::default()]);
                },
                "Targets cannot be populated with NearestN or Datacenters",
            ),
            (|query| query.service.sameness_group = "x".into(), "sameness-groups are an enterprise-only feature"),
            (|query| query.dns.ttl = "x".into(), "Bad DNS TTL 'x': time: invalid duration \"x\""),
            (|query| query.dns.ttl = "-1s".into(), "DNS TTL '-1000000000', must be >=0"),
            (
                |query| query.service.node_meta = Some([(String::new(), "b".to_owned())].into()),
                "Couldn't load metadata pair ('', 'b'): Key cannot be blank",
            ),
            (|query| query.dns.ttl = "3".into(), "Bad DNS TTL '3': time: missing unit in duration \"3\""),
        ];
        for (change, message) in cases {
            let mut query = named.clone();
            change(&mut query);
            assert_eq!(validate_query(&query).expect_err(message).message, message);
        }
    }
}
