//! The `ACL.*` endpoints for tokens, policies, roles, auth methods and binding rules
//! (`spec/acl-and-tls.md` 1, 2, 9, 10).
//!
//! Writes of policies, roles and global tokens go to the primary datacenter, and secondary
//! datacenters replicate them. Reads use the local replica if there is one.

mod auth_methods;
mod authorize;
mod bootstrap;
mod identities;
mod methods;
mod policies;
mod read;
mod replication;
mod roles;
mod rules;
mod tokens;
mod write;

pub(super) use auth_methods::Validators;
pub(super) use bootstrap::management_token;
pub(super) use replication::Replication;

use crate::Server;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_state::{Snapshot, WatchSet};
use tribune_types::acl::is_reserved_id;
use tribune_types::{Error, Result};

impl Server {
    /// Returns an error if ACLs are disabled.
    fn acl_enabled(&self) -> Result<()> {
        if self.config().acl.enabled { Ok(()) } else { Err(Error::acl_disabled()) }
    }

    /// Checks that ACLs are enabled and resolves the caller's token.
    async fn acl_caller(&self, secret: &str) -> Result<Authorizer> {
        self.acl_enabled()?;
        self.resolve(secret).await
    }

    /// Checks that the caller has `acl:write`.
    async fn acl_writer(&self, secret: &str) -> Result<()> {
        self.acl_caller(secret).await?.check(Resource::Acl, Access::Write, "")
    }

    /// Returns true if this datacenter stores tokens: it is the primary, or token replication is
    /// on.
    pub(super) fn has_tokens(&self) -> bool {
        let acl = &self.config().acl;
        acl.is_primary() || (acl.token_replication && !acl.tokens.replication().is_empty())
    }
}

/// Builds the error for an ACL object that does not exist.
fn not_found(thing: &str) -> Error {
    Error::acl_not_found(&format!("{thing} does not exist"))
}

/// Checks that ACLs are enabled and the caller has `acl:read`.
fn check_read(server: &Server, authorizer: &Authorizer) -> Result<()> {
    server.acl_enabled()?;
    authorizer.check(Resource::Acl, Access::Read, "")
}

/// Generates an unused ID. This happens before the Raft apply because the FSM must be
/// deterministic.
fn fresh_id(server: &Server, taken: impl Fn(&Snapshot, &str) -> bool) -> String {
    let state = server.store().snapshot();
    loop {
        let id = tribune_env::uuid().to_string();
        if !is_reserved_id(&id) && !taken(&state, &id) {
            return id;
        }
    }
}

/// Returns true if `id` is the accessor ID or secret ID of a token.
fn is_token_id(state: &Snapshot, id: &str) -> bool {
    let ws = &mut WatchSet::none();
    state.acl_token(ws, id).1.is_some() || state.acl_token_by_secret(ws, id).1.is_some()
}
