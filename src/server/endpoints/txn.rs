//! `Txn.*`: atomic transactions (`spec/semantics.md` 8).

use crate::endpoints::kvs::{Precheck, RAFT_APPLY, precheck as precheck_kv};
use crate::endpoints::owners::CatalogAuthorizer;
use crate::port::wire;
use crate::routing::consistency::Consistency;
use crate::{Endpoint, Server};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use tokio::time::Instant;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_codec::msgpack;
use tribune_messages::requests::reported_index;
use tribune_rpc::method::*;
use tribune_state::{Command, Outcome, Snapshot, WatchSet, is_write, not_found_message};
use tribune_telemetry::limits;
use tribune_telemetry::metrics::Sample;
use tribune_types::txn::{
    CatalogVerb, TxnError, TxnOp, TxnReadRequest, TxnReadResponse, TxnRequest, TxnResponse, TxnResult, check_op_count,
};
use tribune_types::{Error, HealthCheck, KvOp, Result, validate};

/// Maximum number of `get-tree` operations in a transaction that cover the same key.
const MAX_OVERLAP: usize = 4;

/// Maximum memory of the results that repeat an earlier result of the same transaction, in bytes.
const MAX_REPEATED_BYTES: usize = 4 << 20;

static APPLY: Sample = Sample::new("txn.apply");
static READ: Sample = Sample::new("txn.read");

impl Endpoint for TxnApply {
    fn serve(server: &Server, mut args: TxnRequest) -> BoxFuture<'_, Result<TxnResponse>> {
        Box::pin(async move {
            let start = Instant::now();
            check_size(&args.ops)?;
            let authorizer = server.resolve(&args.token).await?;
            let catalog_acl = CatalogAuthorizer { state: &server.store().snapshot(), authorizer: &authorizer };
            let errors = precheck(server, &catalog_acl, &mut args.ops);
            if !errors.is_empty() {
                return Ok(TxnResponse { results: None, errors: Some(errors) });
            }
            if let Some(failed) = fail_hidden(&catalog_acl, &args.ops) {
                return Ok(failed);
            }
            if !args.ops.iter().any(|op| changes_state(catalog_acl.state, op)) {
                // No write permission has been checked, so nothing may enter the log.
                server.admit(Consistency::Quorum).await?;
                let state = server.store().snapshot();
                return evaluate(
                    &CatalogAuthorizer { state: &state, authorizer: &authorizer },
                    &args.ops,
                    Snapshot::txn_try,
                );
            }
            if args.ops.iter().filter(|op| returns_rows(op)).count() > MAX_OVERLAP {
                evaluate(&catalog_acl, &args.ops, Snapshot::txn_try)?;
            }
            args.token.clear();
            let outcome = server.apply(Command::Txn(args), RAFT_APPLY).await;
            APPLY.since(start);
            match outcome? {
                Outcome::Txn(mut response) => {
                    filter_results(&authorizer, &mut response.results);
                    Ok(response)
                }
                other => Err(Error::new(format!("unexpected return type {other:?}"))),
            }
        })
    }
}

impl Endpoint for TxnRead {
    fn serve(server: &Server, mut args: TxnReadRequest) -> BoxFuture<'_, Result<TxnReadResponse>> {
        Box::pin(async move {
            let start = Instant::now();
            check_size(&args.ops)?;
            let authorizer = server.resolve(&args.query.token).await?;
            let catalog_acl = CatalogAuthorizer { state: &server.store().snapshot(), authorizer: &authorizer };
            let errors = precheck(server, &catalog_acl, &mut args.ops);
            let response = match errors.is_empty() {
                true => evaluate(&catalog_acl, &args.ops, Snapshot::txn_read)?,
                false => TxnResponse { results: None, errors: Some(errors) },
            };
            READ.since(start);
            let filtered = !args.ops.iter().all(|op| may_read_all(&authorizer, op));
            let meta = server.meta(reported_index(0), filtered, &args.query.token);
            Ok(TxnReadResponse { results: response.results, errors: response.errors, meta })
        })
    }
}

/// Rejects a transaction with too many operations, or one that lists the same keys repeatedly.
fn check_size(ops: &[TxnOp]) -> Result<()> {
    check_op_count(ops.len()).inspect_err(|_| limits::TXN_OPERATIONS.exceeded())?;
    let trees = ops.iter().filter_map(|op| op.kv.as_ref()).filter(|op| op.verb == KvOp::GetTree);
    let prefixes: Vec<&str> = trees.map(|op| op.dir_ent.key.as_str()).collect();
    if prefixes.iter().any(|inner| prefixes.iter().filter(|outer| inner.starts_with(**outer)).count() > MAX_OVERLAP) {
        let message = format!("Transaction contains more than {MAX_OVERLAP} get-tree operations for the same keys");
        return Err(Error::with_status(413, message));
    }
    Ok(())
}

/// Returns whether an operation can change the state. Deleting an unknown session cannot, and needs
/// no permission.
fn changes_state(state: &Snapshot, op: &TxnOp) -> bool {
    match op {
        TxnOp { kv: None, node: None, service: None, check: None, session: Some(op), .. } => {
            state.session(&mut WatchSet::none(), &op.session.id).1.is_some()
        }
        _ => is_write(op),
    }
}

/// Returns whether an operation's result contains stored data that the request does not.
fn returns_rows(op: &TxnOp) -> bool {
    match &op.kv {
        Some(op) => matches!(op.verb, KvOp::Get | KvOp::GetOrEmpty | KvOp::GetTree),
        None => !is_write(op),
    }
}

/// Runs a transaction on a snapshot, without changing the state, and returns the results that the
/// caller may read.
///
/// # Errors
/// Returns an error with status 413 if the results repeat more than [`MAX_REPEATED_BYTES`].
fn evaluate(
    catalog_acl: &CatalogAuthorizer<'_>,
    ops: &[TxnOp],
    run: fn(&Snapshot, &[TxnOp]) -> TxnResponse,
) -> Result<TxnResponse> {
    let mut response = fail_hidden(catalog_acl, ops).unwrap_or_else(|| run(catalog_acl.state, ops));
    filter_results(catalog_acl.authorizer, &mut response.results);
    fn address<T>(row: &Option<Arc<T>>) -> Option<usize> {
        row.as_ref().map(|row| Arc::as_ptr(row).addr())
    }
    let (mut seen, mut repeated_bytes) = (HashSet::new(), 0);
    for result in response.results.iter().flatten() {
        let row = address(&result.kv).or(address(&result.node)).or(address(&result.service)).or(address(&result.check));
        if !seen.insert(row) {
            // The HTTP API turns each result into a tree of JSON values.
            let encoded = wire::encode(result)?;
            let values = msgpack::value_count(&encoded).map_err(|error| Error::new(error.to_string()))?;
            repeated_bytes += encoded.len() + values * size_of::<serde_json::Value>();
        }
        if repeated_bytes > MAX_REPEATED_BYTES {
            let message = format!("Transaction reads the same data repeatedly (more than {MAX_REPEATED_BYTES} bytes)");
            return Err(Error::with_status(413, message));
        }
    }
    Ok(response)
}

/// Validates and authorizes the operations before the Raft apply. Returns every error with its
/// operation index.
fn precheck(server: &Server, catalog_acl: &CatalogAuthorizer<'_>, ops: &mut [TxnOp]) -> Vec<TxnError> {
    let rejection = |(op_index, op)| {
        let error = precheck_op(server, catalog_acl, op).err()?;
        Some(TxnError { op_index, what: error.message })
    };
    ops.iter_mut().enumerate().filter_map(rejection).collect()
}

fn precheck_op(server: &Server, catalog_acl: &CatalogAuthorizer<'_>, op: &mut TxnOp) -> Result<()> {
    if let Some(rejection) = &op.unknown {
        return Err(Error::new(rejection.clone()));
    }
    if let TxnOp { kv: None, node: None, service: None, check: None, session: None, .. } = op {
        return Err(Error::new("no operation specified"));
    }
    if let Some(op) = &op.kv {
        return match precheck_kv(server, catalog_acl.authorizer, op.verb, &op.dir_ent)? {
            Precheck::Pass => Ok(()),
            Precheck::LockDelay => {
                Err(Error::new(format!("failed to lock key {:?} due to lock delay", op.dir_ent.key)))
            }
        };
    }
    if let Some(op) = op.node.as_ref().filter(|op| op.verb != CatalogVerb::Get) {
        validate::node(&op.node.node, &op.node.id)?;
        validate::node_length(&op.node.node, &op.node.address, [&op.node.tagged_addresses, &op.node.meta])?;
        catalog_acl.authorize_node(&op.node.node, &op.node.id)?;
    }
    if let Some(op) = op.service.as_mut().filter(|op| op.verb != CatalogVerb::Get) {
        validate::service(&mut op.service)?;
        catalog_acl.authorize_service(&op.node, &op.service)?;
    }
    if let Some(op) = op.check.as_mut().filter(|op| op.verb != CatalogVerb::Get) {
        let node = op.check.node.clone();
        validate::fill_check(&mut op.check, &node);
        precheck_check(catalog_acl, &op.check)?;
    }
    // Deleting a session releases its locks, so it needs write permission.
    if let Some(op) = &op.session
        && let (_, Some(session)) = catalog_acl.state.session(&mut WatchSet::none(), &op.session.id)
    {
        catalog_acl.authorize_stored(Resource::Session, &session.node)?;
    }
    Ok(())
}

/// Authorizes a check write against the service of its instance, or else against its node. An
/// instance that is not stored can only be created by this transaction, where its name is
/// authorized separately.
fn precheck_check(catalog_acl: &CatalogAuthorizer<'_>, check: &HealthCheck) -> Result<()> {
    if check.service_id.is_empty() {
        catalog_acl.authorizer.check(Resource::Node, Access::Write, &check.node)?;
    } else if let Some(service) = catalog_acl.state.instance(&check.node, &check.service_id) {
        catalog_acl.authorize_stored(Resource::Service, &service.service)?;
    } else {
        catalog_acl.authorizer.check(Resource::Service, Access::Write, &check.service_name)?;
    }
    catalog_acl.authorize_check(&check.node, &check.check_id)
}

/// Fails a transaction that reads rows hidden by ACLs, with the same errors as if those rows did
/// not exist.
fn fail_hidden(catalog_acl: &CatalogAuthorizer<'_>, ops: &[TxnOp]) -> Option<TxnResponse> {
    let is_hidden =
        |op: &TxnOp| row_read_by(catalog_acl.state, op).is_some_and(|row| !may_see(catalog_acl.authorizer, &row));
    let hidden = ops.iter().enumerate().filter(|(_, op)| is_hidden(op));
    let mut errors: BTreeMap<usize, String> = hidden.map(|(at, op)| (at, not_found_message(op))).collect();
    if errors.is_empty() {
        return None;
    }
    let others = catalog_acl.state.txn_try(ops).errors;
    errors.extend(others.into_iter().flatten().map(|error| (error.op_index, error.what)));
    let errors = errors.into_iter().map(|(op_index, what)| TxnError { op_index, what }).collect();
    Some(TxnResponse { results: None, errors: Some(errors) })
}

/// Returns the row that a `get` operation reads.
fn row_read_by(state: &Snapshot, op: &TxnOp) -> Option<TxnResult> {
    let mut row = TxnResult::default();
    match op {
        TxnOp { kv: Some(op), .. } if op.verb == KvOp::Get => {
            row.kv = Some(state.kv_get(&mut WatchSet::none(), &op.dir_ent.key).1?);
        }
        TxnOp { node: Some(op), .. } if op.verb == CatalogVerb::Get => {
            let by_name = || state.node_by_name(&op.node.node);
            row.node = Some(if op.node.id.is_empty() { by_name() } else { state.node_with_id(&op.node.id) }?);
        }
        TxnOp { service: Some(op), .. } if op.verb == CatalogVerb::Get => {
            row.service = Some(state.instance(&op.node, &op.service.id)?);
        }
        TxnOp { check: Some(op), .. } if op.verb == CatalogVerb::Get => {
            row.check = Some(state.check(&op.check.node, &op.check.check_id)?);
        }
        _ => return None,
    }
    Some(row)
}

/// Returns true if the caller may read everything that the operation could return.
fn may_read_all(authorizer: &Authorizer, op: &TxnOp) -> bool {
    let all = |resource| authorizer.allows_all(resource, Access::Read);
    match op {
        TxnOp { kv: Some(op), .. } if op.verb == KvOp::GetTree => {
            authorizer.allows_below(Resource::Key, Access::Read, &op.dir_ent.key)
        }
        TxnOp { kv: Some(op), .. } => authorizer.allows(Resource::Key, Access::Read, &op.dir_ent.key),
        TxnOp { node: Some(_), .. } => all(Resource::Node),
        _ => all(Resource::Node) && all(Resource::Service),
    }
}

fn may_see(authorizer: &Authorizer, result: &TxnResult) -> bool {
    let read = |resource, name: &str| authorizer.allows(resource, Access::Read, name);
    if let Some(entry) = &result.kv {
        read(Resource::Key, &entry.key)
    } else if let Some(node) = &result.node {
        read(Resource::Node, &node.node)
    } else if let Some(service) = &result.service {
        read(Resource::Service, &service.service)
    } else if let Some(check) = &result.check {
        match check.service_name.as_str() {
            "" => read(Resource::Node, &check.node),
            service => read(Resource::Service, service),
        }
    } else {
        true
    }
}

/// Drops results that the caller may not see.
fn filter_results(authorizer: &Authorizer, results: &mut Option<Vec<TxnResult>>) {
    if let Some(results) = results.as_mut().filter(|_| !authorizer.allows_everything()) {
        results.retain(|result| may_see(authorizer, result));
    }
}
