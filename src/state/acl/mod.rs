//! The ACL tables: tokens, policies, roles, auth methods and binding rules (`spec/semantics.md`
//! 1.2, 2.1).
//!
//! Rows link to each other by ID, and a link's target may have been deleted. Reads drop dangling
//! links and fill in current names, so a policy can be renamed or deleted without rewriting any
//! token.

mod methods;
mod policies;
mod roles;
mod tokens;

pub use methods::{AuthMethodError, BindingRuleError};
pub use policies::PolicyError;
pub use roles::RoleError;
pub use tokens::{TokenError, TokenFilter};

use crate::storage::key::{join, lower};
use crate::storage::radix::Slot;
use crate::storage::tables::{Rows, Tables};
use crate::storage::watch::Space;
use crate::{Snapshot, WatchSet};
use std::collections::HashSet;
use std::sync::Arc;
use tribune_types::Index;
use tribune_types::acl::{AclLink, AclPolicy, AclRole, AclToken, AuthMethod, BindingRule};

/// Iterates over the distinct IDs of a batch read, in order. A repeated ID would repeat its row in
/// the response.
fn distinct(ids: &[String]) -> impl Iterator<Item = &String> {
    let mut seen_ids = HashSet::new();
    ids.iter().filter(move |id| seen_ids.insert(lower(id)))
}

/// The ACL tables and their secondary indexes.
#[derive(Clone, Default)]
pub struct AclTables {
    /// Tokens by accessor.
    pub tokens: Rows<Arc<AclToken>>,
    /// Tokens by secret. The key is case-sensitive, because secrets need not be UUIDs.
    pub tokens_by_secret: Rows<Arc<AclToken>>,
    /// Tokens by `local` or `global`, accessor.
    pub tokens_by_locality: Rows<Arc<AclToken>>,
    /// Tokens by linked policy, accessor.
    pub tokens_by_policy: Rows<Arc<AclToken>>,
    /// Tokens by linked role, accessor.
    pub tokens_by_role: Rows<Arc<AclToken>>,
    /// Tokens by auth method, accessor.
    pub tokens_by_method: Rows<Arc<AclToken>>,
    /// Tokens by service of an identity, accessor.
    pub tokens_by_service: Rows<Arc<AclToken>>,
    /// Tokens by `local` or `global`, expiration time, accessor.
    pub tokens_by_expiration: Rows<Arc<AclToken>>,
    /// Policies by id.
    pub policies: Rows<Arc<AclPolicy>>,
    /// Policies by name.
    pub policies_by_name: Rows<Arc<AclPolicy>>,
    /// Roles by id.
    pub roles: Rows<Arc<AclRole>>,
    /// Roles by name.
    pub roles_by_name: Rows<Arc<AclRole>>,
    /// Roles by linked policy, id.
    pub roles_by_policy: Rows<Arc<AclRole>>,
    /// Binding rules by id.
    pub rules: Rows<Arc<BindingRule>>,
    /// Binding rules by auth method, id.
    pub rules_by_method: Rows<Arc<BindingRule>>,
    /// Auth methods by name.
    pub methods: Rows<Arc<AuthMethod>>,
}

/// Name of the index entry that records the ACL bootstrap.
pub const BOOTSTRAP: &[u8] = b"acl-token-bootstrap";

/// Returns the create index for a write: that of the stored row, or `now` for a new row.
fn create_index_for(stored: Option<Index>, now: Index) -> Index {
    stored.unwrap_or(now)
}

/// Adds a row to a secondary index, under `first` plus `id` for each of `firsts`.
fn link_row<'a, T>(rows: &mut Rows<Arc<T>>, firsts: impl IntoIterator<Item = &'a str>, id: &str, row: &Arc<T>) {
    for first in firsts {
        rows.insert(Slot::new(&join(&[first, id]), row.clone()));
    }
}

/// Undoes [`link_row`].
fn unlink_row<'a, T>(rows: &mut Rows<Arc<T>>, firsts: impl IntoIterator<Item = &'a str>, id: &str) {
    for first in firsts {
        rows.remove(&join(&[first, id]));
    }
}

/// Iterates over the IDs of links.
fn ids(links: &[AclLink]) -> impl Iterator<Item = &str> {
    links.iter().map(|link| link.id.as_str())
}

/// Returns the links with current names and without dangling ones, or `None` if nothing changes.
fn refresh_links<'a>(links: &[AclLink], name: impl Fn(&str) -> Option<&'a str>) -> Option<Vec<AclLink>> {
    if links.iter().all(|link| name(&link.id) == Some(&link.name)) {
        return None;
    }
    let live = links.iter().filter_map(|link| Some(AclLink { id: link.id.clone(), name: name(&link.id)?.to_owned() }));
    Some(live.collect())
}

impl Tables {
    fn policy_name(&self, id: &str) -> Option<&str> {
        self.acl.policies.get(&join(&[id])).map(|slot| slot.value.name.as_str())
    }

    fn role_name(&self, id: &str) -> Option<&str> {
        self.acl.roles.get(&join(&[id])).map(|slot| slot.value.name.as_str())
    }
}

impl Snapshot {
    /// Returns the index of the ACL bootstrap, or `None` if bootstrapping is still allowed.
    pub fn acl_bootstrap_index(&self) -> Option<Index> {
        self.tables().indexes.named(BOOTSTRAP).filter(|index| *index > 0)
    }
}

impl WatchSet {
    /// Watches the rows that these links point to.
    fn watch_links(&mut self, space: Space, links: &[AclLink]) {
        ids(links).for_each(|id| self.watch(space, crate::storage::key::lower(id).as_bytes()));
    }
}
