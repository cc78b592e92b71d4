//! The `index` table: the Raft index at which each table or named object last changed
//! (`spec/semantics.md` 1.3, 2.3).

use crate::storage::radix::{Slot, Tree};
use std::collections::BTreeMap;
use tribune_types::Index;

/// A table-wide index. Each has its own watch cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Table {
    /// Node rows.
    Nodes,
    /// Service rows.
    Services,
    /// Check rows.
    Checks,
    /// Last time a service lost its last instance.
    ServiceLastExtinction,
    /// Last time a node was deleted.
    NodeLastExtinction,
    /// Names by kind.
    KindServiceNames,
    /// Keys.
    Kvs,
    /// Deleted keys.
    Tombstones,
    /// Sessions.
    Sessions,
    /// Coordinates.
    Coordinates,
    /// System metadata.
    SystemMetadata,
    /// Prepared queries.
    PreparedQueries,
    /// Tokens.
    AclTokens,
    /// Policies.
    AclPolicies,
    /// Roles.
    AclRoles,
    /// Binding rules.
    AclBindingRules,
    /// Auth methods.
    AclAuthMethods,
    /// CA roots.
    CaRoots,
    /// State of the built-in CA provider.
    CaProviderStates,
    /// Last time a leaf was signed.
    CaLeafCerts,
    /// Virtual IPs of services.
    ServiceVirtualIps,
    /// Config entries.
    ConfigEntries,
    /// Config entries of gateways.
    GatewayServices,
    /// Peerings with other clusters.
    Peerings,
    /// Trust bundles of peers.
    TrustBundles,
    /// Federation states.
    FederationStates,
}

/// All tables in discriminant order, with their key in the index table.
pub const TABLES: [(Table, &str); 26] = [
    (Table::Nodes, "nodes"),
    (Table::Services, "services"),
    (Table::Checks, "checks"),
    (Table::ServiceLastExtinction, "service_last_extinction"),
    (Table::NodeLastExtinction, "node_last_extinction"),
    (Table::KindServiceNames, "kind-service-names"),
    (Table::Kvs, "kvs"),
    (Table::Tombstones, "tombstones"),
    (Table::Sessions, "sessions"),
    (Table::Coordinates, "coordinates"),
    (Table::SystemMetadata, "system-metadata"),
    (Table::PreparedQueries, "prepared-queries"),
    (Table::AclTokens, "acl-tokens"),
    (Table::AclPolicies, "acl-policies"),
    (Table::AclRoles, "acl-roles"),
    (Table::AclBindingRules, "acl-binding-rules"),
    (Table::AclAuthMethods, "acl-auth-methods"),
    (Table::CaRoots, "connect-ca-roots"),
    (Table::CaProviderStates, "connect-ca-builtin"),
    (Table::CaLeafCerts, "connect-ca-leaf-certs"),
    (Table::ServiceVirtualIps, "service-virtual-ips"),
    (Table::ConfigEntries, "config-entries"),
    (Table::GatewayServices, "gateway-services"),
    (Table::Peerings, "peering"),
    (Table::TrustBundles, "peering-trust-bundles"),
    (Table::FederationStates, "federation-states"),
];

/// The rows of the `index` table. Table indexes are kept in an array because every write advances
/// some of them.
#[derive(Clone, Default)]
pub struct Indexes {
    fixed: [Index; TABLES.len()],
    named: Tree<Slot<Index>>,
}

impl Indexes {
    /// Returns a table's index, or 0 if it never changed.
    pub fn table(&self, table: Table) -> Index {
        self.fixed[table as usize]
    }

    /// Returns the highest index among `tables`.
    pub fn max(&self, tables: &[Table]) -> Index {
        tables.iter().map(|table| self.table(*table)).max().unwrap_or(0)
    }

    /// Returns the index of a named object such as `service.web`.
    pub fn named(&self, name: &[u8]) -> Option<Index> {
        self.named.get(name).map(|slot| slot.value)
    }

    /// Advances a table's index. Indexes never decrease, so snapshot rows can be restored in any
    /// order.
    pub fn set_table(&mut self, table: Table, index: Index) {
        let slot = &mut self.fixed[table as usize];
        *slot = index.max(*slot);
    }

    /// Advances the index of a named object.
    pub fn set_named(&mut self, name: &[u8], index: Index) {
        if self.named(name).is_none_or(|known| known < index) {
            self.named.insert(Slot::new(name, index));
        }
    }

    /// Removes the index of a named object.
    pub fn remove_named(&mut self, name: &[u8]) {
        self.named.remove(name);
    }

    /// Overwrites indexes with a snapshot's rows; others keep the values derived from the restored
    /// tables. Rows with the local peer's prefix are merged with their unprefixed counterparts.
    pub fn restore(&mut self, rows: impl IntoIterator<Item = (String, Index)>) {
        let mut exact: BTreeMap<String, Index> = BTreeMap::new();
        for (name, index) in rows {
            let name = name.to_lowercase();
            let slot = exact.entry(name.strip_prefix(LOCAL_PEER).unwrap_or(&name).into()).or_default();
            *slot = index.max(*slot);
        }
        // An index of 0 means unset.
        for (name, index) in exact.into_iter().filter(|(_, index)| *index > 0) {
            match TABLES.iter().find(|(_, known)| *known == name) {
                Some((table, _)) => self.fixed[*table as usize] = index,
                None => drop(self.named.insert(Slot::new(name.as_bytes(), index))),
            }
        }
    }

    /// Returns all rows sorted by name. Catalog rows appear twice, because newer Consul versions
    /// store them under the local peer's prefix.
    pub fn rows(&self) -> Vec<(String, Index)> {
        let fixed = TABLES.iter().map(|(table, name)| (name.to_string(), self.table(*table)));
        let named = self
            .named
            .iter()
            .map(|slot| (String::from_utf8_lossy(crate::storage::radix::Entry::key(slot)).into_owned(), slot.value));
        let mut rows: Vec<_> = fixed.filter(|(_, index)| *index > 0).chain(named).collect();
        let catalog: Vec<_> = rows.iter().filter(|(name, _)| is_catalog(name)).cloned().collect();
        rows.extend(catalog.into_iter().map(|(name, index)| (format!("{LOCAL_PEER}{name}"), index)));
        rows.sort();
        rows
    }

    /// Returns the catalog rows under a peer's prefix.
    pub fn rows_of_peer(&self, peer: &str) -> impl Iterator<Item = (String, Index)> {
        let rows = self.rows().into_iter().filter(|(name, _)| is_catalog(name));
        rows.map(move |(name, index)| (format!("peer.{peer}:{name}"), index))
    }
}

/// Prefix under which newer Consul versions store the indexes of local catalog objects.
const LOCAL_PEER: &str = "peer.~:";

/// Splits an index row's name into the peer and the name within its catalog. Returns `None` for
/// local rows.
pub fn split_peer_prefix(name: &str) -> Option<(&str, &str)> {
    if name.starts_with(LOCAL_PEER) {
        return None;
    }
    name.strip_prefix("peer.")?.split_once(':')
}

fn is_catalog(name: &str) -> bool {
    const EXACT_NAMES: [&str; 5] = ["nodes", "services", "checks", "service_last_extinction", "node_last_extinction"];
    const PREFIXES: [&str; 3] = ["node.", "service.", "service_kind."];
    EXACT_NAMES.contains(&name) || PREFIXES.iter().any(|start| name.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_listed_in_discriminant_order() {
        for (position, (table, _)) in TABLES.iter().enumerate() {
            assert_eq!(*table as usize, position);
        }
    }

    #[test]
    fn restore_overwrites_indexes_and_merges_local_peer_rows() {
        let mut indexes = Indexes::default();
        indexes.set_table(Table::Nodes, 12);
        indexes.set_table(Table::Nodes, 11);
        let rows = [("peer.~:service.web", 7), ("service.web", 5), ("Nodes", 9), ("config-entries", 3)];
        indexes.restore(rows.map(|(name, index)| (name.to_string(), index)));
        assert_eq!(indexes.named(b"service.web"), Some(7));
        assert_eq!(indexes.table(Table::Nodes), 9);
        let names: Vec<_> = indexes.rows().into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["config-entries", "nodes", "peer.~:nodes", "peer.~:service.web", "service.web"]);
    }
}
