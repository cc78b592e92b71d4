//! ACL authorization for one caller, with Consul's permission-denied messages
//! (`spec/acl-and-tls.md` 4.6).

use super::permissions::{Base, Permissions};
use super::resource::{Access, Resource};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};
use tribune_types::{Error, Result};

/// Accessor of the anonymous token.
pub const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";

/// A caller's permissions. Cheap to clone. Equality compares permissions only and ignores the
/// token.
#[derive(Clone, Debug)]
pub struct Authorizer(Arc<Caller>);

#[derive(Debug)]
struct Caller {
    /// Accessor ID of the token; empty if unknown.
    accessor: Box<str>,
    permissions: Arc<Permissions>,
}

impl PartialEq for Authorizer {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
            || Arc::ptr_eq(&self.0.permissions, &other.0.permissions)
            || self.0.permissions == other.0.permissions
    }
}

impl Eq for Authorizer {}

impl Hash for Authorizer {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.permissions.hash(state);
    }
}

impl Authorizer {
    /// Creates an authorizer for the token with this accessor ID.
    pub fn new(accessor: &str, permissions: Arc<Permissions>) -> Authorizer {
        Authorizer(Arc::new(Caller { accessor: accessor.into(), permissions }))
    }

    /// Returns an authorizer that allows everything, for use when ACLs are disabled.
    pub fn manage() -> Authorizer {
        static MANAGE: LazyLock<Authorizer> = LazyLock::new(|| Authorizer::from_base("", Base::Manage));
        MANAGE.clone()
    }

    /// Creates an authorizer that has no rules and applies only the default policy.
    pub fn from_base(accessor: &str, base: Base) -> Authorizer {
        Authorizer::new(accessor, Arc::new(Permissions::from_base(base)))
    }

    /// Returns the token's accessor ID, or an empty string if it is unknown.
    pub fn accessor(&self) -> &str {
        &self.0.accessor
    }

    /// Returns the compiled permissions.
    pub fn permissions(&self) -> &Arc<Permissions> {
        &self.0.permissions
    }

    /// Whether `access` to the named resource is granted. For intentions the name `*` means all
    /// services.
    pub fn allows(&self, resource: Resource, access: Access, name: &str) -> bool {
        self.0.permissions.allows(resource, access, name)
    }

    /// Whether all names with this prefix may be written (recursive deletes).
    pub fn allows_prefix_write(&self, resource: Resource, prefix: &str) -> bool {
        self.allows_below(resource, Access::Write, prefix)
    }

    /// Whether `access` is granted to all names with this prefix.
    pub fn allows_below(&self, resource: Resource, access: Access, prefix: &str) -> bool {
        self.0.permissions.allows_below(resource, access, prefix)
    }

    /// Whether `access` is granted to at least one name.
    pub fn allows_any(&self, resource: Resource, access: Access) -> bool {
        self.0.permissions.any(resource, access)
    }

    /// Whether `access` is granted to each name.
    pub fn allows_all(&self, resource: Resource, access: Access) -> bool {
        self.0.permissions.all(resource, access)
    }

    /// Returns true if nothing is ever denied, so ACL filtering can be skipped.
    pub fn allows_everything(&self) -> bool {
        self.0.permissions.everything()
    }

    /// Checks that `access` to the named resource is granted.
    ///
    /// # Errors
    /// Returns a permission-denied error (HTTP 403) otherwise, such as `Permission denied: token
    /// with AccessorID '...' lacks permission 'key:write' on "foo"`.
    pub fn check(&self, resource: Resource, access: Access, name: &str) -> Result<()> {
        if self.allows(resource, access, name) { Ok(()) } else { Err(self.permission_denied(resource, access, name)) }
    }

    /// Checks that all names with this prefix may be written.
    ///
    /// # Errors
    /// Returns a permission-denied error otherwise.
    pub fn check_prefix_write(&self, resource: Resource, prefix: &str) -> Result<()> {
        match self.allows_prefix_write(resource, prefix) {
            true => Ok(()),
            false => Err(self.permission_denied(resource, Access::Write, prefix)),
        }
    }

    /// Checks that `access` is granted to at least one name.
    ///
    /// # Errors
    /// Returns a permission-denied error otherwise, for example on `any service`.
    pub fn check_any(&self, resource: Resource, access: Access) -> Result<()> {
        match self.allows_any(resource, access) {
            true => Ok(()),
            false => Err(self.permission_denied(resource, access, &format!("any {}", resource.name()))),
        }
    }

    /// Checks that `access` is granted to every name.
    ///
    /// # Errors
    /// Returns a permission-denied error otherwise, for example on `all services`.
    pub fn check_all(&self, resource: Resource, access: Access) -> Result<()> {
        match self.allows_all(resource, access) {
            true => Ok(()),
            false => Err(self.permission_denied(resource, access, &format!("all {}s", resource.name()))),
        }
    }

    /// Builds the permission-denied error for this access.
    pub fn permission_denied(&self, resource: Resource, access: Access, name: &str) -> Error {
        let accessor = self.accessor();
        let subject = match accessor {
            "" => "provided token".to_owned(),
            ANONYMOUS => "anonymous token".to_owned(),
            accessor => format!("token with AccessorID '{accessor}'"),
        };
        let (what, level) = (resource.name(), access.name());
        let mut reason = format!("{subject} lacks permission '{what}:{level}'");
        if !name.is_empty() {
            reason.push_str(&format!(" on \"{name}\""));
        }
        if accessor == ANONYMOUS {
            reason.push_str(". The anonymous token is used implicitly when a request does not specify a token.");
        }
        Error::denied(&reason)
    }
}
