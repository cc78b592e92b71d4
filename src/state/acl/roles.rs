//! State store for ACL roles.

use super::{PolicyError, create_index_for, ids, link_row, refresh_links, unlink_row};
use crate::storage::index::Table;
use crate::storage::key::{Key, join, lower};
use crate::storage::radix::Slot;
use crate::storage::tables::{Tables, Writer};
use crate::storage::watch::Space;
use crate::{Outcome, Snapshot, WatchSet};
use std::sync::Arc;
use tribune_types::Index;
use tribune_types::acl::{AclLink, AclRole, AclRoleBatchDelete, AclRoleBatchSet};

impl Tables {
    /// Returns a role by ID.
    pub(super) fn role(&self, id: &str) -> Option<&Arc<AclRole>> {
        self.acl.roles.get(&join(&[id])).map(|slot| &slot.value)
    }

    fn role_named(&self, name: &str) -> Option<&Arc<AclRole>> {
        self.acl.roles_by_name.get(&join(&[name])).map(|slot| &slot.value)
    }
}

impl Writer {
    /// Validates role links before a write and fills in current names. `allow_missing` allows
    /// dangling links.
    pub(super) fn checked_roles(&self, links: &[AclLink], allow_missing: bool) -> Result<Vec<AclLink>, RoleError> {
        let name = |link: &AclLink| match self.tables.role_name(&link.id) {
            Some(name) => Ok(AclLink { id: link.id.clone(), name: name.to_owned() }),
            None if allow_missing && !link.id.is_empty() => Ok(link.clone()),
            None => Err(RoleError::NotFound(link.id.clone())),
        };
        links.iter().map(name).collect()
    }

    /// Stores roles atomically.
    pub fn set_roles(&mut self, request: &AclRoleBatchSet) -> Result<Outcome, RoleError> {
        request.roles.iter().try_for_each(|role| self.set_role(role, request))?;
        Ok(Outcome::Done)
    }

    /// Stores one role. It may take a name that another role of the same batch gives up.
    fn set_role(&mut self, role: &AclRole, batch: &AclRoleBatchSet) -> Result<(), RoleError> {
        if role.id.is_empty() {
            return Err(RoleError::MissingId);
        }
        if role.name.is_empty() {
            return Err(RoleError::MissingName);
        }
        let keeps_name = |other: &AclRole| {
            let gives_up = |next: &AclRole| next.id == other.id && lower(&next.name) != lower(&other.name);
            other.id != role.id && !batch.roles.iter().any(gives_up)
        };
        if self.tables.role_named(&role.name).is_some_and(|other| keeps_name(other)) {
            return Err(RoleError::NameTaken(role.name.clone()));
        }
        let policies = self.checked_policies(&role.policies, batch.allow_missing_links)?;
        let create_index = create_index_for(self.tables.role(&role.id).map(|stored| stored.create_index), self.index);
        self.put_role(AclRole { policies, create_index, modify_index: self.index, ..role.clone() });
        Ok(())
    }

    /// Stores a role unchanged, replacing one with the same ID.
    pub fn put_role(&mut self, row: AclRole) {
        let row = Arc::new(row);
        if let Some(old) = self.tables.role(&row.id).cloned() {
            self.unlink_role(&old);
        }
        let acl = &mut self.tables.acl;
        acl.roles.insert(Slot::new(&join(&[&row.id]), row.clone()));
        acl.roles_by_name.insert(Slot::new(&join(&[&row.name]), row.clone()));
        link_row(&mut acl.roles_by_policy, ids(&row.policies), &row.id, &row);
        self.touch_role(&row.id);
    }

    fn unlink_role(&mut self, row: &AclRole) {
        let acl = &mut self.tables.acl;
        acl.roles.remove(&join(&[&row.id]));
        let name = join(&[&row.name]);
        // Another role may have taken the name.
        if acl.roles_by_name.get(&name).is_some_and(|slot| slot.value.id == row.id) {
            acl.roles_by_name.remove(&name);
        }
        unlink_row(&mut acl.roles_by_policy, ids(&row.policies), &row.id);
    }

    fn touch_role(&mut self, id: &str) {
        self.bump_table(Table::AclRoles);
        self.touch(Space::AclRole, id);
    }

    /// Deletes roles. Missing ones are ignored.
    pub fn delete_roles(&mut self, request: &AclRoleBatchDelete) -> Outcome {
        for id in &request.role_ids {
            let Some(row) = self.tables.role(id).cloned() else { continue };
            self.unlink_role(&row);
            self.touch_role(id);
        }
        Outcome::Done
    }
}

impl Snapshot {
    fn role_index(&self, ws: &mut WatchSet) -> Index {
        ws.depend_tables(&[Table::AclRoles]);
        self.tables().indexes.table(Table::AclRoles)
    }

    /// Returns a role with its policy links refreshed.
    fn refreshed_role(&self, role: &Arc<AclRole>) -> Arc<AclRole> {
        match refresh_links(&role.policies, |id| self.tables().policy_name(id)) {
            None => role.clone(),
            Some(policies) => Arc::new(AclRole { policies, ..AclRole::clone(role) }),
        }
    }

    fn watched_role(&self, ws: &mut WatchSet, role: Option<&Arc<AclRole>>) -> Option<Arc<AclRole>> {
        let role = role?;
        ws.watch(Space::AclRole, lower(&role.id).as_bytes());
        ws.watch_links(Space::AclPolicy, &role.policies);
        Some(self.refreshed_role(role))
    }

    /// Returns a role by ID.
    pub fn acl_role(&self, ws: &mut WatchSet, id: &str) -> (Index, Option<Arc<AclRole>>) {
        ws.watch(Space::AclRole, lower(id).as_bytes());
        (self.role_index(ws), self.watched_role(ws, self.tables().role(id)))
    }

    /// Returns a role by name.
    pub fn acl_role_by_name(&self, ws: &mut WatchSet, name: &str) -> (Index, Option<Arc<AclRole>>) {
        let row = self.tables().role_named(name);
        if row.is_none() {
            ws.watch_table(Table::AclRoles);
        }
        (self.role_index(ws), self.watched_role(ws, row))
    }

    /// Returns roles sorted by ID, restricted to those linked to `policy` unless it is empty.
    pub fn acl_roles(&self, ws: &mut WatchSet, policy: &str) -> (Index, Vec<Arc<AclRole>>) {
        ws.watch_table(Table::AclRoles);
        ws.depend_tables(&[Table::AclPolicies]);
        let acl = &self.tables().acl;
        let (rows, prefix) = match policy {
            "" => (&acl.roles, Key::new()),
            policy => (&acl.roles_by_policy, join(&[policy])),
        };
        let rows = rows.iter_prefix(&prefix).map(|slot| self.refreshed_role(&slot.value)).collect();
        (self.role_index(ws), rows)
    }

    /// Returns the roles with these IDs, skipping missing ones.
    pub fn acl_roles_by_ids(&self, ws: &mut WatchSet, ids: &[String]) -> (Index, Vec<Arc<AclRole>>) {
        let rows = super::distinct(ids).filter_map(|id| self.acl_role(ws, id).1).collect();
        (self.role_index(ws), rows)
    }
}

/// An error writing or linking to a role.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoleError {
    #[error("Missing ACL Role ID")]
    MissingId,
    #[error("Missing ACL Role Name")]
    MissingName,
    #[error("Invalid Role: A Role with Name {0:?} already exists")]
    NameTaken(String),
    #[error("No such ACL role with ID {0:?}")]
    NotFound(String),
    #[error(transparent)]
    Policy(#[from] PolicyError),
}
