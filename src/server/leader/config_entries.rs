//! Bootstraps the configured config entries in the primary datacenter, and replicates config
//! entries to secondaries (`spec/mesh.md` 1).

use super::copies::Copies;
use super::pace::Pace;
use super::rollback::{self, Replicated};
use crate::Server;
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_mesh::wire::{ConfigEntryOp, ConfigEntryRequest};
use tribune_mesh::{ConfigEntry, Kind};
use tribune_rpc::Method;
use tribune_rpc::method::ConfigEntryListAll;
use tribune_state::{Command, WatchSet};
use tribune_telemetry::metrics::Gauge;
use tribune_types::mesh::ConfigEntryListAllRequest;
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
                error = %error.text,
                "Failed to apply configuration entry"
            );
        }
    }
}

/// Replicates config entries from the primary datacenter.
pub(super) const COPIES: Copies = Copies {
    kind: Replicated::ConfigEntries,
    status: &STATUS,
    index: &INDEX,
    round: |server, last, apply| Box::pin(round(server, last, apply)),
    matters: |_| true,
};

/// Returns the primary's entries.
pub(super) async fn list(server: &Server, query: QueryOptions) -> Result<<ConfigEntryListAll as Method>::Reply> {
    let kinds = Kind::ALL.iter().map(|kind| kind.name().to_owned()).collect();
    let datacenter = server.acl().primary_datacenter.clone();
    server.ask_primary::<ConfigEntryListAll>(ConfigEntryListAllRequest { datacenter, kinds, query }).await
}

/// Runs one replication round and returns the replicated index.
async fn round(server: &Server, last: Index, apply: &mut Pace) -> Result<Index> {
    let token = server.acl().tokens.replication();
    let theirs = list(server, QueryOptions { token, min_query_index: last, ..QueryOptions::default() }).await?;
    if theirs.meta.results_filtered_by_acls {
        return Err(Error::new("the replication token may not read all config entries"));
    }
    let ours = server.store().snapshot().config_entries(&mut WatchSet::none(), None).1;
    let loses_data = |highest| loses_data(&ours, &theirs.entries, highest);
    rollback::verify(server, Replicated::ConfigEntries, theirs.meta.index, loses_data).await?;
    make(server, difference(&ours, &theirs.entries), apply).await?;
    Ok(theirs.meta.index)
}

/// Returns whether replication would delete an entry, or store one that was last written at or before `highest`.
fn loses_data(ours: &[Arc<ConfigEntry>], theirs: &[Arc<ConfigEntry>], highest: Index) -> bool {
    let (ours, theirs) = (by_name(ours), by_name(theirs));
    ours.keys().any(|name| !theirs.contains_key(name))
        || theirs.iter().filter(|(_, entry)| entry.modify_index() <= highest).any(|(name, entry)| {
            let mut entry = ConfigEntry::clone(entry);
            entry.seal();
            !ours.get(name).is_some_and(|copy| copy.is_same(&entry))
        })
}

/// Indexes entries by kind and name, without the kinds that are local to each datacenter.
fn by_name(entries: &[Arc<ConfigEntry>]) -> BTreeMap<(Kind, String), &Arc<ConfigEntry>> {
    let shared = entries.iter().filter(|entry| entry.kind() != Kind::ExportedServices);
    shared.map(|entry| ((entry.kind(), entry.name().to_lowercase()), entry)).collect()
}

/// Returns the writes that bring the local entries in line with the primary's.
fn difference(ours: &[Arc<ConfigEntry>], theirs: &[Arc<ConfigEntry>]) -> Vec<ConfigEntryRequest> {
    let (ours, theirs) = (by_name(ours), by_name(theirs));
    let gone = ours.iter().filter(|(name, _)| !theirs.contains_key(*name));
    let gone = gone.map(|(_, entry)| ConfigEntryRequest::new(ConfigEntryOp::Delete, ConfigEntry::clone(entry)));
    let changed = theirs.iter().filter_map(|(name, entry)| {
        let copy = ours.get(name).map(|copy| copy.as_ref());
        let mut entry = ConfigEntry::clone(entry);
        entry.seal();
        if copy.is_some_and(|copy| copy.is_same(&entry)) {
            return None;
        }
        // The status computed by the primary's leader is replicated with the entry.
        let op = if entry.status().is_some() { ConfigEntryOp::UpsertWithStatusCas } else { ConfigEntryOp::Upsert };
        entry.set_indexes(0, copy.map_or(0, ConfigEntry::modify_index));
        Some(ConfigEntryRequest::new(op, entry))
    });
    gone.chain(changed).collect()
}

/// Applies the changes. One may depend on another, so rejected changes are retried as long as any
/// succeeds.
async fn make(server: &Server, mut changes: Vec<ConfigEntryRequest>, apply: &mut Pace) -> Result<()> {
    while !changes.is_empty() {
        let (before, mut refused, mut why) = (changes.len(), Vec::new(), None);
        for change in changes {
            apply.wait(1).await;
            if let Err(error) = server.apply(Command::ConfigEntry(Box::new(change.clone())), "").await {
                refused.push(change);
                why = Some(error);
            }
        }
        match why {
            Some(error) if refused.len() == before => return Err(error),
            _ => changes = refused,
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
        entry.settle();
        Arc::new(entry)
    }

    #[test]
    fn only_what_is_new_changed_or_gone_is_touched() {
        let ours = [
            entry("service-defaults", "same", "http"),
            entry("service-defaults", "changed", "http"),
            entry("service-resolver", "gone", ""),
            entry("exported-services", "default", ""),
        ];
        let mut indexed = ConfigEntry::clone(&ours[0]);
        indexed.set_indexes(5, 6);
        let theirs =
            [Arc::new(indexed), entry("service-defaults", "changed", "grpc"), entry("service-resolver", "new", "")];
        let changes = difference(&ours, &theirs);
        let told: Vec<_> = changes.iter().map(|change| (change.op, change.entry.name())).collect();
        use ConfigEntryOp::{Delete, Upsert};
        assert_eq!(told, [(Delete, "gone"), (Upsert, "changed"), (Upsert, "new")]);
    }
}
