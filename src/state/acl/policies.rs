//! State store for ACL policies.

use super::create_index_for;
use crate::storage::index::Table;
use crate::storage::key::{join, lower};
use crate::storage::radix::Slot;
use crate::storage::tables::{Tables, Writer};
use crate::storage::watch::Space;
use crate::{Outcome, Snapshot, WatchSet};
use std::sync::Arc;
use tribune_types::Index;
use tribune_types::acl::{
    AclLink, AclPolicy, AclPolicyBatchDelete, AclPolicyBatchSet, BuiltinPolicy, GLOBAL_MANAGEMENT_ID,
};

impl Tables {
    fn policy(&self, id: &str) -> Option<&Arc<AclPolicy>> {
        self.acl.policies.get(&join(&[id])).map(|slot| &slot.value)
    }

    fn policy_named(&self, name: &str) -> Option<&Arc<AclPolicy>> {
        self.acl.policies_by_name.get(&join(&[name])).map(|slot| &slot.value)
    }
}

impl Writer {
    /// Validates policy links before a write and fills in current names. `allow_missing` allows
    /// dangling links.
    pub(super) fn checked_policies(&self, links: &[AclLink], allow_missing: bool) -> Result<Vec<AclLink>, PolicyError> {
        let name = |link: &AclLink| match self.tables.policy_name(&link.id) {
            Some(name) => Ok(AclLink { id: link.id.clone(), name: name.to_owned() }),
            None if allow_missing && !link.id.is_empty() => Ok(link.clone()),
            None => Err(PolicyError::NotFound(link.id.clone())),
        };
        links.iter().map(name).collect()
    }

    /// Stores policies atomically. Changes to built-in policies are not checked here, because
    /// policies replicated from a primary datacenter of another version have different rules.
    pub fn set_policies(&mut self, request: &AclPolicyBatchSet) -> Result<Outcome, PolicyError> {
        request.policies.iter().try_for_each(|policy| self.set_policy(policy, &request.policies))?;
        Ok(Outcome::Done)
    }

    /// Stores one policy. It may take a name that another policy of the same batch gives up.
    fn set_policy(&mut self, policy: &AclPolicy, batch: &[AclPolicy]) -> Result<(), PolicyError> {
        if policy.id.is_empty() {
            return Err(PolicyError::MissingId);
        }
        if policy.name.is_empty() {
            return Err(PolicyError::MissingName);
        }
        let keeps_name = |other: &AclPolicy| {
            let gives_up = |next: &AclPolicy| next.id == other.id && lower(&next.name) != lower(&other.name);
            other.id != policy.id && !batch.iter().any(gives_up)
        };
        if self.tables.policy_named(&policy.name).is_some_and(|other| keeps_name(other)) {
            return Err(PolicyError::NameTaken(policy.name.clone()));
        }
        let create_index =
            create_index_for(self.tables.policy(&policy.id).map(|stored| stored.create_index), self.index);
        self.put_policy(AclPolicy { create_index, modify_index: self.index, ..policy.clone() });
        Ok(())
    }

    /// Stores a policy unchanged, replacing one with the same ID.
    pub fn put_policy(&mut self, row: AclPolicy) {
        let row = Arc::new(row);
        if let Some(old) = self.tables.policy(&row.id).cloned() {
            self.unlink_policy_name(&old);
        }
        let acl = &mut self.tables.acl;
        acl.policies.insert(Slot::new(&join(&[&row.id]), row.clone()));
        acl.policies_by_name.insert(Slot::new(&join(&[&row.name]), row.clone()));
        self.touch_policy(&row.id);
    }

    /// Removes a policy's name from the index, unless another policy has taken it.
    fn unlink_policy_name(&mut self, row: &AclPolicy) {
        let key = join(&[&row.name]);
        if self.tables.acl.policies_by_name.get(&key).is_some_and(|slot| slot.value.id == row.id) {
            self.tables.acl.policies_by_name.remove(&key);
        }
    }

    fn touch_policy(&mut self, id: &str) {
        self.bump_table(Table::AclPolicies);
        self.touch(Space::AclPolicy, id);
    }

    /// Deletes policies. Missing ones are ignored.
    pub fn delete_policies(&mut self, request: &AclPolicyBatchDelete) -> Result<Outcome, PolicyError> {
        for id in &request.policy_ids {
            if let Some(builtin) = BuiltinPolicy::with_id(id) {
                return Err(PolicyError::BuiltIn(builtin.name));
            }
            let Some(row) = self.tables.acl.policies.remove(&join(&[id])) else { continue };
            self.unlink_policy_name(&row.value);
            self.touch_policy(id);
        }
        Ok(Outcome::Done)
    }
}

impl Snapshot {
    fn policy_index(&self, ws: &mut WatchSet) -> Index {
        ws.depend_tables(&[Table::AclPolicies]);
        self.tables().indexes.table(Table::AclPolicies)
    }

    /// Returns a policy by ID.
    pub fn acl_policy(&self, ws: &mut WatchSet, id: &str) -> (Index, Option<Arc<AclPolicy>>) {
        ws.watch(Space::AclPolicy, lower(id).as_bytes());
        (self.policy_index(ws), self.tables().policy(id).cloned())
    }

    /// Returns a policy by name.
    pub fn acl_policy_by_name(&self, ws: &mut WatchSet, name: &str) -> (Index, Option<Arc<AclPolicy>>) {
        let row = self.tables().policy_named(name).cloned();
        match &row {
            Some(row) => ws.watch(Space::AclPolicy, lower(&row.id).as_bytes()),
            None => ws.watch_table(Table::AclPolicies),
        }
        (self.policy_index(ws), row)
    }

    /// Returns all policies, sorted by ID.
    pub fn acl_policies(&self, ws: &mut WatchSet) -> (Index, Vec<Arc<AclPolicy>>) {
        ws.watch_table(Table::AclPolicies);
        let rows = self.tables().acl.policies.iter().map(|slot| slot.value.clone()).collect();
        (self.policy_index(ws), rows)
    }

    /// Returns the policies with these IDs, skipping missing ones.
    pub fn acl_policies_by_ids(&self, ws: &mut WatchSet, ids: &[String]) -> (Index, Vec<Arc<AclPolicy>>) {
        let rows = super::distinct(ids).filter_map(|id| self.acl_policy(ws, id).1).collect();
        (self.policy_index(ws), rows)
    }

    /// Returns whether the global management policy exists.
    pub fn acl_has_management_policy(&self) -> bool {
        self.tables().policy(GLOBAL_MANAGEMENT_ID).is_some()
    }
}

/// An error writing, deleting or linking to a policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error("Missing ACL Policy ID")]
    MissingId,
    #[error("Missing ACL Policy Name")]
    MissingName,
    #[error("Invalid Policy: A Policy with Name {0:?} already exists")]
    NameTaken(String),
    #[error("Deletion of the builtin {0} policy is not permitted")]
    BuiltIn(&'static str),
    #[error("No such ACL policy with ID {0:?}")]
    NotFound(String),
}
