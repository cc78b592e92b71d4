//! Replicates ACL policies, roles and global tokens from the primary datacenter
//! (`spec/acl-and-tls.md` 11, `spec/semantics.md` 23.4).
//!
//! Each round runs a blocking query for the primary's list. Objects whose hash differs from the
//! local replica are fetched and stored, and objects that the primary no longer has are deleted.

use super::super::rollback::{self, Replicated};
use super::super::{ROUND_BACKOFF, TOKEN_POLL_INTERVAL};
use crate::Server;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::sleep;
use tribune_codec::msgpack;
use tribune_messages::acl::*;
use tribune_pacing::{RateLimit, TokenBucket};
use tribune_rpc::method::*;
use tribune_state::{Command, TokenFilter, WatchSet};
use tribune_telemetry::metrics::gauge;
use tribune_types::acl::*;
use tribune_types::{Blob, Error, Index, QueryOptions, Result, Timestamp};

/// Rate limit for replication rounds.
const ROUND_RATE: RateLimit = RateLimit { per_second: 1.0, burst: 5.0 };
/// Rate limit for Raft applies.
const APPLY_RATE: RateLimit = RateLimit { per_second: 100.0, burst: 100.0 };
/// Maximum size of the objects in one Raft entry.
const BATCH_BYTES: usize = 256 << 10;
/// Maximum number of deletions in one Raft entry.
const BATCH_DELETES: usize = 4096;

/// The fields that show whether a replica is up to date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Version {
    hash: Blob,
    modify_index: Index,
}

/// Object versions by ID.
type Versions = BTreeMap<String, Version>;

/// A kind of ACL object that is replicated.
pub(super) trait ReplicatedKind {
    /// The stored type.
    type Row: Serialize + Send + Sync;

    /// Name in log messages.
    const NAME: &'static str;
    /// Name in metrics.
    const METRIC: &'static str;
    /// Kind for rollback detection.
    const KIND: Replicated;

    /// Lists the primary's objects. Returns the index, the versions, and the full objects if the
    /// list includes them.
    async fn list_remote(server: &Server, options: QueryOptions) -> Result<(Index, Versions, Vec<Arc<Self::Row>>)>;

    /// Returns the versions of the local replicas.
    fn list_local(server: &Server) -> Versions;

    /// Fetches objects from the primary by ID. Not needed if the list included them.
    async fn fetch(server: &Server, options: QueryOptions, ids: Vec<String>) -> Result<Vec<Arc<Self::Row>>>;

    /// Returns whether the local copy of an object has expired, so that losing it does not matter.
    fn is_expired(_server: &Server, _id: &str) -> bool {
        false
    }

    /// Returns an object's ID.
    fn id(row: &Self::Row) -> &str;

    /// Builds the Raft command that stores these objects.
    fn store(rows: Vec<Self::Row>) -> Command;

    /// Builds the Raft command that deletes these objects.
    fn remove(ids: Vec<String>) -> Command;

    /// Records the replicated index in the status.
    fn record_index(status: &mut AclReplicationStatus, index: Index);
}

/// Why a replication round failed.
#[derive(Debug)]
enum ReplicationError {
    /// There is no replication token.
    NoToken,
    /// An RPC or Raft apply failed.
    Failed(Error),
}

impl From<Error> for ReplicationError {
    fn from(error: Error) -> Self {
        ReplicationError::Failed(error)
    }
}

/// Leader task: replicates one kind of object.
pub(super) async fn run<K: ReplicatedKind>(server: &Server) {
    let mut rounds = TokenBucket::new(ROUND_RATE);
    let mut apply_limiter = TokenBucket::new(APPLY_RATE);
    let (mut last_index, mut backoff) = (0, ROUND_BACKOFF);
    loop {
        rounds.acquire().await;
        match round::<K>(server, last_index, &mut apply_limiter).await {
            Ok(index) => {
                last_index = index;
                backoff.reset();
                gauge(&format!("leader.replication.{}.status", K::METRIC), 1.0);
                gauge(&format!("leader.replication.{}.index", K::METRIC), index as f64);
                server.inner.acl_replication.succeeded(|status| K::record_index(status, index));
            }
            Err(ReplicationError::NoToken) => {
                last_index = 0;
                sleep(TOKEN_POLL_INTERVAL).await;
            }
            Err(ReplicationError::Failed(error)) => {
                last_index = 0;
                server.inner.acl_replication.failed(&error.message);
                gauge(&format!("leader.replication.{}.status", K::METRIC), 0.0);
                if rollback::wait_if_paused(server, K::KIND).await {
                    continue;
                }
                tracing::warn!(
                    target: "agent.server.replication.acl",
                    r#type = %K::NAME,
                    error = %error.message,
                    "ACL replication error (will retry if still leader)",
                );
                backoff.wait().await;
            }
        }
    }
}

/// Returns the options for queries to the primary.
fn options(server: &Server, last_index: Index) -> Result<QueryOptions, ReplicationError> {
    let token = server.config().acl.tokens.replication();
    if token.is_empty() {
        return Err(ReplicationError::NoToken);
    }
    Ok(QueryOptions { token, min_query_index: last_index, ..QueryOptions::default() })
}

/// Runs one replication round and returns the replicated index.
async fn round<K: ReplicatedKind>(
    server: &Server,
    last_index: Index,
    apply_limiter: &mut TokenBucket,
) -> Result<Index, ReplicationError> {
    let (index, remote, mut rows) = K::list_remote(server, options(server, last_index)?).await?;
    let loses_data = |highest| {
        let (to_delete, to_fetch) = difference(&K::list_local(server), &remote, 0);
        let is_old = |id| remote.get(id).is_some_and(|version: &Version| version.modify_index <= highest);
        to_delete.iter().any(|id| !K::is_expired(server, id))
            || to_fetch.iter().any(|id| is_old(id) && !K::is_expired(server, id))
    };
    rollback::verify(server, K::KIND, index, loses_data).await?;
    // An operator may have accepted a rollback.
    let last_index = if index < last_index { 0 } else { last_index };
    let (to_delete, to_fetch) = difference(&K::list_local(server), &remote, last_index);
    for ids in to_delete.chunks(BATCH_DELETES) {
        apply_limiter.acquire().await;
        server.apply(K::remove(ids.to_vec()), "").await?;
    }
    if to_fetch.is_empty() {
        return Ok(index);
    }
    if rows.is_empty() {
        rows = K::fetch(server, options(server, 0)?, to_fetch).await?;
    } else {
        rows.retain(|row| to_fetch.iter().any(|id| id == K::id(row)));
    }
    let rows: Vec<K::Row> = rows.into_iter().filter_map(Arc::into_inner).collect();
    for batch in batches(rows, BATCH_BYTES) {
        apply_limiter.acquire().await;
        server.apply(K::store(batch), "").await?;
    }
    Ok(index)
}

/// Returns the IDs to delete and the IDs to fetch.
fn difference(local: &Versions, remote: &Versions, last_index: Index) -> (Vec<String>, Vec<String>) {
    let to_delete = local.keys().filter(|id| !remote.contains_key(*id));
    let needs_fetch = |(id, version): &(&String, &Version)| match local.get(*id) {
        None => true,
        Some(copy) => version.modify_index > last_index && version.hash != copy.hash,
    };
    let to_fetch = remote.iter().filter(needs_fetch).map(|(id, _)| id);
    (to_delete.cloned().collect(), to_fetch.cloned().collect())
}

/// Splits rows into batches of about `max` bytes.
fn batches<T: Serialize>(rows: Vec<T>, max: usize) -> Vec<Vec<T>> {
    let (mut batches, mut bytes) = (Vec::new(), max);
    for row in rows {
        let size = msgpack::to_vec(&row).map_or(0, |encoded| encoded.len());
        if bytes + size > max {
            batches.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        batches.last_mut().expect("a batch was pushed above").push(row);
    }
    batches
}

fn primary(server: &Server) -> String {
    server.config().acl.primary_datacenter.clone()
}

/// Policies.
pub(super) struct Policies;

impl ReplicatedKind for Policies {
    type Row = AclPolicy;
    const NAME: &'static str = "policy";
    const METRIC: &'static str = "acl-policies";
    const KIND: Replicated = Replicated::Policies;

    async fn list_remote(server: &Server, query: QueryOptions) -> Result<(Index, Versions, Vec<Arc<AclPolicy>>)> {
        let args = AclPolicyListRequest { datacenter: primary(server), query };
        let list = server.call_datacenter::<AclPolicyList>(primary(server), &args).await?;
        let version = |stub: AclPolicyListStub| (stub.id, Version { hash: stub.hash, modify_index: stub.modify_index });
        Ok((list.meta.index, list.policies.into_iter().map(version).collect(), Vec::new()))
    }

    fn list_local(server: &Server) -> Versions {
        let rows = server.store().snapshot().acl_policies(&mut WatchSet::none()).1;
        let version = |row: &Arc<AclPolicy>| Version { hash: row.hash.clone(), modify_index: row.modify_index };
        rows.iter().map(|row| (row.id.clone(), version(row))).collect()
    }

    async fn fetch(server: &Server, query: QueryOptions, policy_ids: Vec<String>) -> Result<Vec<Arc<AclPolicy>>> {
        let args = AclPolicyBatchGetRequest { datacenter: primary(server), policy_ids, query };
        Ok(server.call_datacenter::<AclPolicyBatchRead>(primary(server), &args).await?.policies)
    }

    fn id(row: &AclPolicy) -> &str {
        &row.id
    }

    fn store(policies: Vec<AclPolicy>) -> Command {
        Command::AclPolicySet(AclPolicyBatchSet { policies })
    }

    fn remove(policy_ids: Vec<String>) -> Command {
        Command::AclPolicyDelete(AclPolicyBatchDelete { policy_ids })
    }

    fn record_index(status: &mut AclReplicationStatus, index: Index) {
        status.replicated_index = index;
    }
}

/// Roles.
pub(super) struct Roles;

impl ReplicatedKind for Roles {
    type Row = AclRole;
    const NAME: &'static str = "role";
    const METRIC: &'static str = "acl-roles";
    const KIND: Replicated = Replicated::Roles;

    async fn list_remote(server: &Server, query: QueryOptions) -> Result<(Index, Versions, Vec<Arc<AclRole>>)> {
        let args = AclRoleListRequest { datacenter: primary(server), query, ..AclRoleListRequest::default() };
        let list = server.call_datacenter::<AclRoleList>(primary(server), &args).await?;
        Ok((list.meta.index, list.roles.iter().map(role_version).collect(), list.roles))
    }

    fn list_local(server: &Server) -> Versions {
        let rows = server.store().snapshot().acl_roles(&mut WatchSet::none(), "").1;
        rows.iter().map(role_version).collect()
    }

    async fn fetch(server: &Server, query: QueryOptions, role_ids: Vec<String>) -> Result<Vec<Arc<AclRole>>> {
        let args = AclRoleBatchGetRequest { datacenter: primary(server), role_ids, query };
        Ok(server.call_datacenter::<AclRoleBatchRead>(primary(server), &args).await?.roles)
    }

    fn id(row: &AclRole) -> &str {
        &row.id
    }

    fn store(roles: Vec<AclRole>) -> Command {
        Command::AclRoleSet(AclRoleBatchSet { roles, allow_missing_links: true })
    }

    fn remove(role_ids: Vec<String>) -> Command {
        Command::AclRoleDelete(AclRoleBatchDelete { role_ids })
    }

    fn record_index(status: &mut AclReplicationStatus, index: Index) {
        status.replicated_role_index = index;
    }
}

fn role_version(row: &Arc<AclRole>) -> (String, Version) {
    (row.id.clone(), Version { hash: row.hash.clone(), modify_index: row.modify_index })
}

/// Global tokens.
pub(super) struct Tokens;

impl ReplicatedKind for Tokens {
    type Row = AclToken;
    const NAME: &'static str = "token";
    const METRIC: &'static str = "acl-tokens";
    const KIND: Replicated = Replicated::Tokens;

    async fn list_remote(server: &Server, query: QueryOptions) -> Result<(Index, Versions, Vec<Arc<AclToken>>)> {
        let args = AclTokenListRequest {
            datacenter: primary(server),
            include_global: true,
            query,
            ..AclTokenListRequest::default()
        };
        let list = server.call_datacenter::<AclTokenList>(primary(server), &args).await?;
        let version =
            |stub: AclTokenListStub| (stub.accessor_id, Version { hash: stub.hash, modify_index: stub.modify_index });
        Ok((list.meta.index, list.tokens.into_iter().map(version).collect(), Vec::new()))
    }

    fn list_local(server: &Server) -> Versions {
        let rows = server.store().snapshot().acl_tokens(&mut WatchSet::none(), TokenFilter::All, (false, true)).1;
        let version = |row: &Arc<AclToken>| Version { hash: row.hash.clone(), modify_index: row.modify_index };
        rows.iter().map(|row| (row.accessor_id.clone(), version(row))).collect()
    }

    async fn fetch(server: &Server, query: QueryOptions, accessor_ids: Vec<String>) -> Result<Vec<Arc<AclToken>>> {
        let args = AclTokenBatchGetRequest { datacenter: primary(server), accessor_ids, query };
        let batch = server.call_datacenter::<AclTokenBatchRead>(primary(server), &args).await?;
        if batch.redacted {
            return Err(Error::new(
                "failed to retrieve unredacted tokens - replication token in use does not grant acl:write",
            ));
        }
        Ok(batch.tokens)
    }

    fn is_expired(server: &Server, id: &str) -> bool {
        let (_, token) = server.store().snapshot().acl_token(&mut WatchSet::none(), id);
        token.is_some_and(|token| token.is_expired(Timestamp::now()))
    }

    fn id(row: &AclToken) -> &str {
        &row.accessor_id
    }

    fn store(tokens: Vec<AclToken>) -> Command {
        Command::AclTokenSet(AclTokenBatchSet {
            tokens,
            allow_missing_links: true,
            from_replication: true,
            ..AclTokenBatchSet::default()
        })
    }

    fn remove(token_ids: Vec<String>) -> Command {
        // The anonymous token is never deleted.
        let token_ids = token_ids.into_iter().filter(|accessor| accessor != ANONYMOUS_ACCESSOR).collect();
        Command::AclTokenDelete(AclTokenBatchDelete { token_ids })
    }

    fn record_index(status: &mut AclReplicationStatus, index: Index) {
        status.replicated_token_index = index;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions(rows: &[(&str, &str, Index)]) -> Versions {
        let version = |(id, hash, modify_index): &(&str, &str, Index)| {
            ((*id).to_owned(), Version { hash: Blob::from(*hash), modify_index: *modify_index })
        };
        rows.iter().map(version).collect()
    }

    #[test]
    fn diff_contains_only_new_changed_and_deleted_objects() {
        let local = versions(&[("gone", "x", 1), ("same", "a", 2), ("changed", "b", 3), ("old news", "c", 4)]);
        let remote = versions(&[("same", "a", 20), ("changed", "B", 21), ("old news", "C", 5), ("new", "d", 6)]);
        let (to_delete, to_fetch) = difference(&local, &remote, 10);
        assert_eq!((to_delete, to_fetch), (vec!["gone".to_owned()], vec!["changed".to_owned(), "new".to_owned()]));
        let (_, to_fetch) = difference(&local, &remote, 0);
        assert_eq!(to_fetch, ["changed", "new", "old news"]);
    }

    #[test]
    fn batches_are_cut_by_size_and_lose_nothing() {
        let rows: Vec<String> = (0..10).map(|at| "x".repeat(at * 10)).collect();
        let cut = batches(rows.clone(), 100);
        assert!(cut.len() > 3 && cut.iter().all(|batch| !batch.is_empty()));
        assert!(cut.iter().all(|batch| batch.len() == 1 || batch.iter().map(String::len).sum::<usize>() <= 100));
        assert_eq!(cut.concat(), rows);
        assert!(batches(Vec::<String>::new(), 100).is_empty());
    }
}
