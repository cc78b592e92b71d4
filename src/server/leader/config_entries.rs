//! Bootstraps the configured config entries in the primary datacenter, and replicates config
//! entries to secondaries (`spec/mesh.md` 1).

use super::replication::Replicator;
use super::rollback::{self, Replicated};
use crate::Server;
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_mesh::wire::{ConfigEntryOp, ConfigEntryRequest};
use tribune_mesh::{ConfigEntry, Kind};
use tribune_messages::mesh::ConfigEntryListAllRequest;
use tribune_pacing::TokenBucket;
use tribune_rpc::Method;
use tribune_rpc::method::ConfigEntryListAll;
use tribune_state::{Command, WatchSet};
use tribune_telemetry::metrics::Gauge;
use tribune_types::{Error, Index, QueryOptions, Result};

static STATUS: Gauge = Gauge::new("leader.replication.config-entries.status");
static INDEX: Gauge = Gauge::new("leader.replication.config-entries.index");

/// Creates the missing entries of `config_entries.bootstrap`. An entry that conflicts with the
/// stored ones is skipped, because it must not keep the cluster from having a leader.
pub(super) async fn bootstrap(server: &Server) {
    if !server.acl().is_primary() {
        return;
    }
    for entry in &server.config().config_entries {
        let (kind, name) = (entry.kind(), entry.name());
        if server.store().snapshot().config_entry(&mut WatchSet::none(), kind, name).1.is_some() {
            continue;
        }
        let request = ConfigEntryRequest::new(ConfigEntryOp::UpsertCas, entry.clone());
        if let Err(error) = server.apply(Command::ConfigEntry(Box::new(request)), "").await {
            tracing::error!(
                target: "agent.server",
                kind = kind.name(),
                name,
                error = %error.message,
                "Failed to apply configuration entry"
            );
        }
    }
}

/// Replicates config entries from the primary datacenter.
pub(super) const REPLICATOR: Replicator = Replicator {
    kind: Replicated::ConfigEntries,
    status: &STATUS,
    index: &INDEX,
    round: |server, last_index, apply_limiter| Box::pin(round(server, last_index, apply_limiter)),
    is_used: |_| true,
};

/// Returns the primary's entries.
pub(super) async fn list(server: &Server, query: QueryOptions) -> Result<<ConfigEntryListAll as Method>::Reply> {
    let kinds = Kind::ALL.iter().map(|kind| kind.name().to_owned()).collect();
    let datacenter = server.acl().primary_datacenter.clone();
    server.call_primary::<ConfigEntryListAll>(ConfigEntryListAllRequest { datacenter, kinds, query }).await
}

/// Runs one replication round and returns the replicated index.
async fn round(server: &Server, last_index: Index, apply_limiter: &mut TokenBucket) -> Result<Index> {
    let token = server.acl().tokens.replication();
    let remote = list(server, QueryOptions { token, min_query_index: last_index, ..QueryOptions::default() }).await?;
    if remote.meta.results_filtered_by_acls {
        return Err(Error::new("the replication token may not read all config entries"));
    }
    let local = server.store().snapshot().config_entries(&mut WatchSet::none(), None).1;
    let loses_data = |highest| loses_data(&local, &remote.entries, highest);
    rollback::verify(server, Replicated::ConfigEntries, remote.meta.index, loses_data).await?;
    apply_changes(server, difference(&local, &remote.entries), apply_limiter).await?;
    Ok(remote.meta.index)
}

/// Returns whether replication would delete an entry, or store one that was last written at or
/// before `highest`.
fn loses_data(local: &[Arc<ConfigEntry>], remote: &[Arc<ConfigEntry>], highest: Index) -> bool {
    let (local, remote) = (by_name(local), by_name(remote));
    local.keys().any(|name| !remote.contains_key(name))
        || remote.iter().filter(|(_, entry)| entry.modify_index() <= highest).any(|(name, entry)| {
            let mut entry = ConfigEntry::clone(entry);
            entry.update_hash();
            !local.get(name).is_some_and(|copy| copy.is_same(&entry))
        })
}

/// Indexes entries by kind and name, without the kinds that are local to each datacenter.
fn by_name(entries: &[Arc<ConfigEntry>]) -> BTreeMap<(Kind, String), &Arc<ConfigEntry>> {
    let shared = entries.iter().filter(|entry| entry.kind() != Kind::ExportedServices);
    shared.map(|entry| ((entry.kind(), entry.name().to_lowercase()), entry)).collect()
}

/// Returns the writes that bring the local entries in line with the primary's.
fn difference(local: &[Arc<ConfigEntry>], remote: &[Arc<ConfigEntry>]) -> Vec<ConfigEntryRequest> {
    let (local, remote) = (by_name(local), by_name(remote));
    let deletes = local.iter().filter(|(name, _)| !remote.contains_key(*name));
    let deletes = deletes.map(|(_, entry)| ConfigEntryRequest::new(ConfigEntryOp::Delete, ConfigEntry::clone(entry)));
    let upserts = remote.iter().filter_map(|(name, entry)| {
        let copy = local.get(name).map(|copy| copy.as_ref());
        let mut entry = ConfigEntry::clone(entry);
        entry.update_hash();
        if copy.is_some_and(|copy| copy.is_same(&entry)) {
            return None;
        }
        // The status computed by the primary's leader is replicated with the entry.
        let op = if entry.status().is_some() { ConfigEntryOp::UpsertWithStatusCas } else { ConfigEntryOp::Upsert };
        entry.set_indexes(0, copy.map_or(0, ConfigEntry::modify_index));
        Some(ConfigEntryRequest::new(op, entry))
    });
    deletes.chain(upserts).collect()
}

/// Applies the changes. One may depend on another, so rejected changes are retried as long as any
/// succeeds.
async fn apply_changes(
    server: &Server,
    mut changes: Vec<ConfigEntryRequest>,
    apply_limiter: &mut TokenBucket,
) -> Result<()> {
    while !changes.is_empty() {
        let (before, mut rejected, mut last_error) = (changes.len(), Vec::new(), None);
        for change in changes {
            apply_limiter.acquire().await;
            if let Err(error) = server.apply(Command::ConfigEntry(Box::new(change.clone())), "").await {
                rejected.push(change);
                last_error = Some(error);
            }
        }
        match last_error {
            Some(error) if rejected.len() == before => return Err(error),
            _ => changes = rejected,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn entry(kind: &str, name: &str, protocol: &str) -> Arc<ConfigEntry> {
        let mut entry = ConfigEntry::read(json!({"Kind": kind, "Name": name, "Meta": {"protocol": protocol}})).unwrap();
        entry.normalize();
        Arc::new(entry)
    }

    #[test]
    fn diff_contains_only_new_changed_and_deleted_entries() {
        let local = [
            entry("service-defaults", "same", "http"),
            entry("service-defaults", "changed", "http"),
            entry("service-resolver", "gone", ""),
            entry("exported-services", "default", ""),
        ];
        let mut indexed = ConfigEntry::clone(&local[0]);
        indexed.set_indexes(5, 6);
        let remote =
            [Arc::new(indexed), entry("service-defaults", "changed", "grpc"), entry("service-resolver", "new", "")];
        let changes = difference(&local, &remote);
        let ops: Vec<_> = changes.iter().map(|change| (change.op, change.entry.name())).collect();
        use ConfigEntryOp::{Delete, Upsert};
        assert_eq!(ops, [(Delete, "gone"), (Upsert, "changed"), (Upsert, "new")]);
    }
}
