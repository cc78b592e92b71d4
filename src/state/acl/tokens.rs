//! State store for ACL tokens and the ACL bootstrap.

use super::{BOOTSTRAP, PolicyError, RoleError, create_index_for, ids, link_row, refresh_links, unlink_row};
use crate::storage::index::Table;
use crate::storage::key::{Key, join};
use crate::storage::radix::Slot;
use crate::storage::tables::{Tables, Writer};
use crate::storage::watch::Space;
use crate::{Outcome, Snapshot, WatchSet};
use std::sync::Arc;
use tribune_messages::acl::AclTokenListRequest;
use tribune_types::acl::{
    ANONYMOUS_ACCESSOR, AclBootstrapEntry, AclLink, AclRole, AclToken, AclTokenBatchDelete, AclTokenBatchSet,
};
use tribune_types::{Index, Result, Timestamp};

/// Returns the key prefix that separates local from global tokens.
const fn locality(local: bool) -> &'static str {
    if local { "local" } else { "global" }
}

/// Returns a token's key in the expiration index. Times before year 1 do not occur; they would sort
/// last.
fn expiration_key(token: &AclToken) -> Option<Key> {
    let end = token.expiration_time.filter(|end| !end.is_zero())?;
    let mut key = join(&[locality(token.local)]);
    key.extend_from_slice(&end.sort_key());
    key.extend_from_slice(&join(&[&token.accessor_id]));
    Some(key)
}

fn services(token: &AclToken) -> impl Iterator<Item = &str> {
    token.service_identities.iter().map(|identity| identity.service_name.as_str())
}

fn method(token: &AclToken) -> Option<&str> {
    Some(token.auth_method.as_str()).filter(|name| !name.is_empty())
}

impl Tables {
    fn token(&self, accessor: &str) -> Option<&Arc<AclToken>> {
        self.acl.tokens.get(&join(&[accessor])).map(|slot| &slot.value)
    }
}

impl Writer {
    /// Creates the bootstrap token. Bootstrapping again requires the reset index.
    pub fn bootstrap_acl(&mut self, request: &AclBootstrapEntry) -> Result<Outcome, TokenError> {
        if let Some(index) = self.tables.indexes.named(BOOTSTRAP).filter(|index| *index > 0) {
            let reset = request.reset_index;
            if reset == 0 {
                return Err(TokenError::AlreadyBootstrapped(index));
            }
            if reset != index {
                return Err(TokenError::WrongResetIndex { given: reset, expected: index });
            }
        }
        self.set_token(&request.token, &AclTokenBatchSet::default())?;
        self.tables.indexes.set_named(BOOTSTRAP, self.index);
        Ok(Outcome::Done)
    }

    /// Stores tokens atomically.
    pub fn set_tokens(&mut self, request: &AclTokenBatchSet) -> Result<Outcome, TokenError> {
        request.tokens.iter().try_for_each(|token| self.set_token(token, request))?;
        Ok(Outcome::Done)
    }

    fn set_token(&mut self, token: &AclToken, options: &AclTokenBatchSet) -> Result<(), TokenError> {
        if token.secret_id.is_empty() {
            return Err(TokenError::MissingSecret);
        }
        if token.accessor_id.is_empty() {
            return Err(TokenError::MissingAccessor);
        }
        let stored = self.tables.token(&token.accessor_id);
        if options.cas && stored.map_or(0, |stored| stored.modify_index) != token.modify_index {
            return Ok(());
        }
        if stored.is_some_and(|stored| stored.secret_id != token.secret_id) {
            return Err(TokenError::SecretChanged);
        }
        let owner = self.tables.acl.tokens_by_secret.get(token.secret_id.as_bytes());
        if owner.is_some_and(|owner| !owner.value.accessor_id.eq_ignore_ascii_case(&token.accessor_id)) {
            return Err(TokenError::AccessorChanged);
        }
        let create_index = create_index_for(stored.map(|stored| stored.create_index), self.index);
        let mut row = AclToken { create_index, modify_index: self.index, ..token.clone() };
        row.policies = self.checked_policies(&token.policies, options.allow_missing_links)?;
        row.roles = self.checked_roles(&token.roles, options.allow_missing_links)?;
        if let Some(name) = method(token)
            && !options.from_replication
            && !self.tables.acl.methods.contains(&join(&[name]))
        {
            return Err(TokenError::UnknownAuthMethod(name.to_owned()));
        }
        if options.prohibit_unprivileged && !self.is_privileged(&row) {
            return Err(TokenError::Unprivileged);
        }
        self.put_token(row);
        Ok(())
    }

    /// Returns whether a token grants anything. Dangling links and empty roles do not count.
    fn is_privileged(&self, token: &AclToken) -> bool {
        let policies = |links: &[AclLink]| ids(links).any(|id| self.tables.policy_name(id).is_some());
        let grants = |role: &AclRole| {
            policies(&role.policies)
                || !role.service_identities.is_empty()
                || !role.node_identities.is_empty()
                || !role.templated_policies.is_empty()
        };
        policies(&token.policies)
            || ids(&token.roles).any(|id| self.tables.role(id).is_some_and(|role| grants(role)))
            || !token.service_identities.is_empty()
            || !token.node_identities.is_empty()
            || !token.templated_policies.is_empty()
    }

    /// Stores a token unchanged, replacing one with the same accessor.
    pub fn put_token(&mut self, row: AclToken) {
        if let Some(old) = self.tables.token(&row.accessor_id).cloned() {
            self.unlink_token(&old);
        }
        let row = Arc::new(row);
        let acl = &mut self.tables.acl;
        let id = row.accessor_id.as_str();
        acl.tokens.insert(Slot::new(&join(&[id]), row.clone()));
        acl.tokens_by_secret.insert(Slot::new(row.secret_id.as_bytes(), row.clone()));
        link_row(&mut acl.tokens_by_locality, [locality(row.local)], id, &row);
        link_row(&mut acl.tokens_by_policy, ids(&row.policies), id, &row);
        link_row(&mut acl.tokens_by_role, ids(&row.roles), id, &row);
        link_row(&mut acl.tokens_by_method, method(&row), id, &row);
        link_row(&mut acl.tokens_by_service, services(&row), id, &row);
        if let Some(key) = expiration_key(&row) {
            acl.tokens_by_expiration.insert(Slot::new(&key, row.clone()));
        }
        self.touch_token(id);
    }

    fn touch_token(&mut self, accessor: &str) {
        self.bump_table(Table::AclTokens);
        self.touch(Space::AclToken, accessor);
    }

    /// Removes a row from all tables.
    fn unlink_token(&mut self, row: &AclToken) {
        let acl = &mut self.tables.acl;
        let id = row.accessor_id.as_str();
        acl.tokens.remove(&join(&[id]));
        acl.tokens_by_secret.remove(row.secret_id.as_bytes());
        unlink_row(&mut acl.tokens_by_locality, [locality(row.local)], id);
        unlink_row(&mut acl.tokens_by_policy, ids(&row.policies), id);
        unlink_row(&mut acl.tokens_by_role, ids(&row.roles), id);
        unlink_row(&mut acl.tokens_by_method, method(row), id);
        unlink_row(&mut acl.tokens_by_service, services(row), id);
        if let Some(key) = expiration_key(row) {
            acl.tokens_by_expiration.remove(&key);
        }
    }

    /// Deletes tokens. Missing ones are ignored.
    pub fn delete_tokens(&mut self, request: &AclTokenBatchDelete) -> Result<Outcome, TokenError> {
        for accessor in &request.token_ids {
            if accessor == ANONYMOUS_ACCESSOR {
                return Err(TokenError::AnonymousDeleted);
            }
            self.delete_token(accessor);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn delete_token(&mut self, accessor: &str) {
        let Some(row) = self.tables.token(accessor).cloned() else { return };
        self.unlink_token(&row);
        self.touch_token(accessor);
    }
}

/// Filter for token lists. A request's filters are mutually exclusive, except for locality.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenFilter<'a> {
    /// All tokens.
    All,
    /// Tokens linked to this policy.
    Policy(&'a str),
    /// Tokens linked to this role.
    Role(&'a str),
    /// Tokens created by this auth method.
    Method(&'a str),
    /// Tokens with a service identity for this service.
    Service(&'a str),
}

impl<'a> TokenFilter<'a> {
    /// Extracts the filter from a request.
    ///
    /// # Errors
    /// Returns an error if the request sets more than one filter.
    pub fn from_request(request: &'a AclTokenListRequest) -> Result<TokenFilter<'a>> {
        let filters = [
            (request.policy.as_str(), TokenFilter::Policy as fn(&'a str) -> TokenFilter<'a>),
            (&request.role, TokenFilter::Role),
            (&request.auth_method, TokenFilter::Method),
            (&request.service_name, TokenFilter::Service),
        ];
        let mut set = filters.into_iter().filter(|(value, _)| !value.is_empty());
        let filter = set.next().map_or(TokenFilter::All, |(value, filter)| filter(value));
        match set.next() {
            None => Ok(filter),
            Some(_) => Err(TokenError::MultipleFilters.into()),
        }
    }
}

impl Snapshot {
    fn token_index(&self, ws: &mut WatchSet) -> Index {
        ws.depend_tables(&[Table::AclTokens]);
        self.tables().indexes.table(Table::AclTokens)
    }

    /// Returns a token with its policy and role links refreshed.
    fn refreshed_token(&self, token: &Arc<AclToken>) -> Arc<AclToken> {
        let tables = self.tables();
        let policies = refresh_links(&token.policies, |id| tables.policy_name(id));
        let roles = refresh_links(&token.roles, |id| tables.role_name(id));
        if policies.is_none() && roles.is_none() {
            return token.clone();
        }
        let mut refreshed = AclToken::clone(token);
        refreshed.policies = policies.unwrap_or(refreshed.policies);
        refreshed.roles = roles.unwrap_or(refreshed.roles);
        Arc::new(refreshed)
    }

    fn watched_token(&self, ws: &mut WatchSet, token: Option<&Arc<AclToken>>) -> Option<Arc<AclToken>> {
        let token = token?;
        ws.watch(Space::AclToken, crate::storage::key::lower(&token.accessor_id).as_bytes());
        ws.watch_links(Space::AclPolicy, &token.policies);
        ws.watch_links(Space::AclRole, &token.roles);
        Some(self.refreshed_token(token))
    }

    /// Returns a token by accessor, even if it has expired.
    pub fn acl_token(&self, ws: &mut WatchSet, accessor: &str) -> (Index, Option<Arc<AclToken>>) {
        ws.watch(Space::AclToken, crate::storage::key::lower(accessor).as_bytes());
        (self.token_index(ws), self.watched_token(ws, self.tables().token(accessor)))
    }

    /// Returns a token by secret, even if it has expired.
    pub fn acl_token_by_secret(&self, ws: &mut WatchSet, secret: &str) -> (Index, Option<Arc<AclToken>>) {
        let token = self.tables().acl.tokens_by_secret.get(secret.as_bytes()).map(|slot| &slot.value);
        if token.is_none() {
            // Any new token could have this secret.
            ws.watch_table(Table::AclTokens);
        }
        (self.token_index(ws), self.watched_token(ws, token))
    }

    /// Returns tokens sorted by accessor, including expired ones. If neither locality is set, both
    /// are returned.
    pub fn acl_tokens(
        &self,
        ws: &mut WatchSet,
        filter: TokenFilter<'_>,
        (local, global): (bool, bool),
    ) -> (Index, Vec<Arc<AclToken>>) {
        ws.watch_table(Table::AclTokens);
        ws.depend_tables(&[Table::AclPolicies, Table::AclRoles]);
        let acl = &self.tables().acl;
        let (rows, first) = match filter {
            TokenFilter::All if local != global => (&acl.tokens_by_locality, locality(local)),
            TokenFilter::All => (&acl.tokens, ""),
            TokenFilter::Policy(id) => (&acl.tokens_by_policy, id),
            TokenFilter::Role(id) => (&acl.tokens_by_role, id),
            TokenFilter::Method(name) => (&acl.tokens_by_method, name),
            TokenFilter::Service(name) => (&acl.tokens_by_service, name),
        };
        let prefix = if first.is_empty() { Key::new() } else { join(&[first]) };
        let rows = rows.iter_prefix(&prefix).map(|slot| &slot.value);
        let rows = rows.filter(|token| local == global || token.local == local);
        (self.token_index(ws), rows.map(|token| self.refreshed_token(token)).collect())
    }

    /// Returns the tokens with these accessors, skipping missing ones.
    pub fn acl_tokens_by_accessors(&self, ws: &mut WatchSet, accessors: &[String]) -> (Index, Vec<Arc<AclToken>>) {
        let rows = super::distinct(accessors).filter_map(|accessor| self.acl_token(ws, accessor).1).collect();
        (self.token_index(ws), rows)
    }

    /// Returns the accessors of up to `max` expired tokens, earliest expiration first.
    pub fn acl_expired_tokens(&self, local: bool, now: Timestamp, max: usize) -> Vec<String> {
        let expiring = self.tables().acl.tokens_by_expiration.iter_prefix(&join(&[locality(local)]));
        expiring
            .take_while(|slot| slot.value.is_expired(now))
            .take(max)
            .map(|slot| slot.value.accessor_id.clone())
            .collect()
    }

    /// Returns the earliest expiration time of any local or global token.
    pub fn acl_next_expiration(&self, ws: &mut WatchSet, local: bool) -> Option<Timestamp> {
        ws.watch_table(Table::AclTokens);
        let mut expiring = self.tables().acl.tokens_by_expiration.iter_prefix(&join(&[locality(local)]));
        expiring.next().and_then(|slot| slot.value.expiration_time)
    }
}

/// An error writing, deleting or listing tokens.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("ACL bootstrap no longer allowed (reset index: {0})")]
    AlreadyBootstrapped(Index),
    #[error("Invalid bootstrap reset index (specified {given}, reset index: {expected})")]
    WrongResetIndex { given: Index, expected: Index },
    #[error("Missing ACL Token SecretID")]
    MissingSecret,
    #[error("Missing ACL Token AccessorID")]
    MissingAccessor,
    #[error("The ACL Token SecretID field is immutable")]
    SecretChanged,
    #[error("The ACL Token AccessorID field is immutable")]
    AccessorChanged,
    #[error(transparent)]
    Policy(#[from] PolicyError),
    #[error(transparent)]
    Role(#[from] RoleError),
    #[error("No such ACL auth method with name {0:?}")]
    UnknownAuthMethod(String),
    #[error("the token would grant no privileges")]
    Unprivileged,
    #[error("Deletion of the builtin anonymous token is not permitted")]
    AnonymousDeleted,
    #[error("can only filter by one of policy, role, serviceName, or methodName at a time")]
    MultipleFilters,
}
