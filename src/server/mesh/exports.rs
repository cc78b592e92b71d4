//! `ConfigEntry.ResolvedExportedServices`: the services exported to peers (`spec/mesh.md` 16.6).

use crate::endpoints::catalog::meta_at;
use crate::{ReadContext, ReadEndpoint};
use std::collections::{BTreeMap, BTreeSet};
use tribune_acl::{Access, Resource};
use tribune_mesh::Kind;
use tribune_mesh::entries::ExportedServices;
use tribune_mesh::entries::parts::WILDCARD;
use tribune_messages::mesh::{ExportConsumers, ResolvedExport, ResolvedExports};
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::ConfigEntryResolvedExports;
use tribune_state::{Snapshot, WatchSet};
use tribune_types::name::folded;
use tribune_types::service::CONSUL_SERVICE;
use tribune_types::{Index, Result};

/// The only valid name of an `exported-services` entry.
const DEFAULT: &str = "default";

/// Returns the name and consuming peers of each exported service, keyed by case-folded name. A
/// wildcard expands to all registered services, and explicit exports add to it.
pub(crate) fn exported(
    state: &Snapshot,
    watch: &mut WatchSet,
) -> (Index, BTreeMap<String, (String, BTreeSet<String>)>) {
    let (mut index, entry) = state.config_entry(watch, Kind::ExportedServices, DEFAULT);
    let exports = entry.as_deref().and_then(ExportedServices::of).map(|entry| entry.services.as_slice());
    let mut by_name: BTreeMap<String, (String, BTreeSet<String>)> = BTreeMap::new();
    for export in exports.unwrap_or_default() {
        let mut names = vec![export.name.clone()];
        if export.name == WILDCARD {
            let (names_index, all) = state.names_of_kind(watch, "");
            index = index.max(names_index);
            names = all.into_iter().filter(|name| name != CONSUL_SERVICE).collect();
        }
        let peers = export.consumers.iter().map(|consumer| &consumer.peer_name).filter(|peer| !peer.is_empty());
        for name in names {
            let (_, consumers) = by_name.entry(folded(&name).into_owned()).or_insert((name, BTreeSet::new()));
            consumers.extend(peers.clone().cloned());
        }
    }
    (index, by_name)
}

impl ReadEndpoint for ConfigEntryResolvedExports {
    fn read(cx: &mut ReadContext<'_>, _args: &DcRequest) -> Result<ResolvedExports> {
        cx.authorizer.check(Resource::Mesh, Access::Read, "")?;
        let (index, exports) = exported(cx.state, cx.watch);
        let export = |(service, peers): (String, BTreeSet<String>)| ResolvedExport {
            service,
            consumers: ExportConsumers { peers: peers.into_iter().collect() },
        };
        Ok(ResolvedExports { services: exports.into_values().map(export).collect(), meta: meta_at(index) })
    }
}
