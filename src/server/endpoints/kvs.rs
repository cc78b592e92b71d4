//! `KVS.*`: keys and locks (`spec/semantics.md` 6).

use crate::endpoints::catalog::meta_at;
use crate::{Endpoint, Found, ReadContext, ReadEndpoint, Server};
use futures::future::BoxFuture;
use tokio::time::Instant;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_messages::requests::*;
use tribune_rpc::method::*;
use tribune_state::{Command, Outcome};
use tribune_telemetry::metrics::Sample;
use tribune_types::name::folded;
use tribune_types::{DirEntry, Error, Index, KvOp, KvRequest, Result};

static APPLY: Sample = Sample::new("kvs.apply");

/// Prefix for Raft apply errors (`spec/http-api.md` 1.3).
pub(crate) const RAFT_APPLY: &str = "raft apply failed: ";

/// The result of checking a KV operation before it is proposed to Raft.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Precheck {
    /// The operation may proceed.
    Pass,
    /// The key cannot be locked until its lock delay ends (`spec/semantics.md` 6.4).
    LockDelay,
}

/// Checks key, permission and, for locks, the lock delay.
///
/// # Errors
/// Returns an error if the key is missing or permission is denied.
pub(crate) fn precheck(server: &Server, authorizer: &Authorizer, op: KvOp, entry: &DirEntry) -> Result<Precheck> {
    if entry.key.is_empty() && op != KvOp::DeleteTree {
        return Err(Error::new("Must provide key"));
    }
    match op {
        KvOp::DeleteTree => authorizer.check_prefix_write(Resource::Key, &entry.key)?,
        KvOp::GetTree if server.acl().key_list => authorizer.check(Resource::Key, Access::List, &entry.key)?,
        KvOp::Get | KvOp::GetTree | KvOp::GetOrEmpty => {}
        KvOp::CheckIndex | KvOp::CheckSession => authorizer.check(Resource::Key, Access::Read, &entry.key)?,
        _ => authorizer.check(Resource::Key, Access::Write, &entry.key)?,
    }
    if op == KvOp::Lock
        && let Some(remaining) = server.store().lock_delay(&entry.key)
    {
        tracing::warn!(
            target: "agent.server.kvs",
            key = %entry.key,
            expire_in = ?remaining,
            "Rejecting lock of key due to lock-delay",
        );
        return Ok(Precheck::LockDelay);
    }
    Ok(Precheck::Pass)
}

impl Endpoint for KvsApply {
    fn serve(server: &Server, mut args: KvRequest) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let start = Instant::now();
            let authorizer = server.resolve(&args.token).await?;
            if precheck(server, &authorizer, args.op, &args.dir_ent)? == Precheck::LockDelay {
                return Ok(false);
            }
            args.token.clear();
            let outcome = server.apply(Command::Kvs(args), RAFT_APPLY).await;
            APPLY.since(start);
            Ok(matches!(outcome?, Outcome::Bool(true)))
        })
    }
}

impl ReadEndpoint for KvsGet {
    fn read(cx: &mut ReadContext<'_>, args: &KeyRequest) -> Result<IndexedDirEntries> {
        cx.authorizer.check(Resource::Key, Access::Read, &args.key)?;
        let (index, entry) = cx.state.kv_get(cx.watch, &args.key);
        if entry.is_none() {
            cx.found = Found::Absent;
        }
        Ok(IndexedDirEntries { entries: entry.map(|entry| vec![entry]), meta: meta_at(index) })
    }

    /// Reading one key is cheaper than a cache lookup, so only blocking queries share results.
    fn shareable(args: &KeyRequest) -> bool {
        args.query.min_query_index > 0
    }

    fn is_not_found(_args: &KeyRequest, reply: &IndexedDirEntries) -> bool {
        reply.entries.iter().flatten().next().is_none()
    }
}

/// Checks the `list` permission if `enable_key_list_policy` is set.
fn check_list(cx: &ReadContext<'_>, prefix: &str) -> Result<()> {
    match cx.server.acl().key_list {
        true => cx.authorizer.check(Resource::Key, Access::List, prefix),
        false => Ok(()),
    }
}

/// Returns `index` if the caller may read `all` keys under the prefix, and the index of the whole
/// KV store otherwise. The prefix's own index would reveal whether it has keys.
fn list_index(cx: &mut ReadContext<'_>, all: bool, index: Index) -> Index {
    if all { index } else { cx.state.keys_index(cx.watch) }
}

impl ReadEndpoint for KvsList {
    /// Recursive reads are rarely repeated, and caching large ones would duplicate the stored data.
    const MAX_CACHED_BYTES: usize = 64 << 10;

    fn read(cx: &mut ReadContext<'_>, args: &KeyRequest) -> Result<IndexedDirEntries> {
        check_list(cx, &args.key)?;
        let all = cx.authorizer.allows_below(Resource::Key, Access::Read, &args.key);
        let (index, mut entries) = cx.state.kv_list(cx.watch, &args.key);
        let index = list_index(cx, all, index);
        cx.filter_by_acl(&mut entries, all, |authorizer, entry| {
            authorizer.allows(Resource::Key, Access::Read, &entry.key)
        });
        if entries.is_empty() {
            cx.found = Found::Nothing;
        }
        let entries = Some(entries).filter(|entries| !entries.is_empty());
        Ok(IndexedDirEntries { entries, meta: meta_at(index) })
    }

    fn is_not_found(_args: &KeyRequest, reply: &IndexedDirEntries) -> bool {
        reply.entries.iter().flatten().next().is_none()
    }
}

impl ReadEndpoint for KvsDescribe {
    fn read(cx: &mut ReadContext<'_>, args: &KeyDescribeRequest) -> Result<IndexedKeyDescriptions> {
        check_list(cx, &args.prefix)?;
        let authorizer = cx.authorizer;
        let all = authorizer.allows_below(Resource::Key, Access::Read, &args.prefix);
        let may_see = |key: &str| authorizer.allows(Resource::Key, Access::Read, key);
        let (index, keys) = if args.session.is_empty() {
            cx.state.kv_describe(cx.watch, &args.prefix, &args.separator, may_see)
        } else {
            let (index, mut keys) = cx.state.kv_held(cx.watch, &args.session, &args.prefix);
            keys.retain(|key| may_see(&key.key));
            (index, keys)
        };
        let index = list_index(cx, all, index);
        cx.filtered |= !all;
        Ok(IndexedKeyDescriptions { keys, meta: meta_at(index) })
    }
}

/// Lists the keys under a prefix that the caller may read and that `matches` accepts.
fn list_keys(
    cx: &mut ReadContext<'_>,
    prefix: &str,
    separator: &str,
    mut matches: impl FnMut(&str) -> bool,
) -> Result<IndexedKeyList> {
    check_list(cx, prefix)?;
    // ACLs are checked first, and against full keys rather than names cut at the separator.
    let authorizer = cx.authorizer;
    let all = authorizer.allows_below(Resource::Key, Access::Read, prefix);
    let is_shown = |key: &str| authorizer.allows(Resource::Key, Access::Read, key) && matches(key);
    let (index, keys) = cx.state.kv_keys(cx.watch, prefix, separator, is_shown);
    let index = list_index(cx, all, index);
    cx.filtered |= !all;
    if keys.is_empty() && !prefix.is_empty() {
        cx.found = Found::Nothing;
    }
    Ok(IndexedKeyList { keys, meta: meta_at(index) })
}

/// Maximum number of keys that a search returns.
const MAX_SEARCH_RESULTS: usize = 1000;

impl ReadEndpoint for KvsSearchKeys {
    fn read(cx: &mut ReadContext<'_>, args: &KeySearchRequest) -> Result<IndexedKeyList> {
        let terms = args.terms()?;
        let mut match_count = 0;
        list_keys(cx, &args.prefix, &args.separator, |key| {
            let fits = |key: &str| terms.iter().all(|word| key.contains(word));
            let is_match = match_count < MAX_SEARCH_RESULTS && fits(&folded(key));
            match_count += usize::from(is_match);
            is_match
        })
    }

    fn is_not_found(args: &KeySearchRequest, reply: &IndexedKeyList) -> bool {
        reply.keys.is_empty() && !args.prefix.is_empty()
    }
}

impl ReadEndpoint for KvsListKeys {
    fn read(cx: &mut ReadContext<'_>, args: &KeyListRequest) -> Result<IndexedKeyList> {
        list_keys(cx, &args.prefix, &args.seperator, |_| true)
    }

    fn is_not_found(args: &KeyListRequest, reply: &IndexedKeyList) -> bool {
        reply.keys.is_empty() && !args.prefix.is_empty()
    }
}
