//! ACL enforcement for the agent (`spec/acl-and-tls.md` 6.1): token resolution, and the permission
//! checks that several endpoints share.

use crate::local::{unknown_check, unknown_service};
use crate::mesh::sidecar;
use crate::services::registration::with_ids;
use crate::services::registration_limits;
use crate::{Agent, Client, Delegate, ServiceRegistration};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::time::Duration;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_messages::acl::{
    AclPolicyBatchGetRequest, AclPolicyBatchResponse, AclRoleBatchGetRequest, AclRoleBatchResponse, AclTokenGetRequest,
    AclTokenResponse,
};
use tribune_rpc::method::{AclPolicyResolve, AclRoleResolve, AclTokenRead};
use tribune_server::resolver::AclClient;
use tribune_types::check::SERF_CHECK;
use tribune_types::name::is_same;
use tribune_types::{HealthCheck, Result};

/// How often the token of a blocked request or a stream is resolved again.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Fetches tokens, policies and roles from the datacenter's servers.
struct Servers(Client);

impl AclClient for Servers {
    fn token(&self, args: AclTokenGetRequest) -> BoxFuture<'static, Result<AclTokenResponse>> {
        let client = self.0.clone();
        async move { client.call::<AclTokenRead>(args).await }.boxed()
    }

    fn policies(&self, args: AclPolicyBatchGetRequest) -> BoxFuture<'static, Result<AclPolicyBatchResponse>> {
        let client = self.0.clone();
        async move { client.call::<AclPolicyResolve>(args).await }.boxed()
    }

    fn roles(&self, args: AclRoleBatchGetRequest) -> BoxFuture<'static, Result<AclRoleBatchResponse>> {
        let client = self.0.clone();
        async move { client.call::<AclRoleResolve>(args).await }.boxed()
    }
}

impl Agent {
    /// Resolves a token secret to its authorizer.
    ///
    /// # Errors
    /// Returns `ACL not found` or one of the other errors in `spec/acl-and-tls.md` 2.3 and 5.2.
    pub fn resolve<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<Authorizer>> {
        Box::pin(async move {
            match self.delegate() {
                Delegate::Server(server) => server.resolve(secret).await,
                Delegate::Client(client) => self.inner.remote_resolver.resolve(secret, &Servers(client.clone())).await,
            }
        })
    }

    /// Waits until the token is rejected or `is_denied` returns true for its authorizer, so that
    /// revoking a token ends its blocking queries and streams.
    ///
    /// Polls every few seconds. Client agents cache results for `acl.token_ttl` and
    /// `acl.policy_ttl`.
    pub async fn wait_until_denied(&self, secret: &str, is_denied: impl Fn(&Authorizer) -> bool) {
        if !self.config().acl.enabled {
            // Without ACLs nothing is denied, so spare thousands of waiters the polling.
            std::future::pending::<()>().await;
        }
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            match self.resolve(secret).await {
                Ok(authorizer) if is_denied(&authorizer) => return,
                Err(error) if error.is_denial() => return,
                _ => {}
            }
        }
    }

    /// Returns whether the token can read the check's service, or the node for a node check.
    pub fn may_read_check(&self, authorizer: &Authorizer, check: &HealthCheck) -> bool {
        let (resource, name) = self.acl_resource(check);
        authorizer.allows(resource, Access::Read, &name)
    }

    /// Returns the ACL resource that guards a check: its service, or else this node.
    fn acl_resource(&self, check: &HealthCheck) -> (Resource, String) {
        match check.service_name.as_str() {
            "" => (Resource::Node, self.config().node_name.clone()),
            service => (Resource::Service, service.to_owned()),
        }
    }

    /// Returns the name of the service that a registration with this ID would replace.
    fn replaced_service(&self, id: &str) -> Option<String> {
        let services = self.local().services();
        services.values().find(|service| is_same(&service.id, id)).map(|service| service.service.clone())
    }

    /// Returns the ACL resource of the check that a registration with this ID would replace. The
    /// Serf check is a special case because it exists only in the catalog.
    fn replaced_check(&self, id: &str) -> Option<(Resource, String)> {
        if is_same(id, SERF_CHECK) {
            return Some((Resource::Node, self.config().node_name.clone()));
        }
        let checks = self.local().checks();
        checks.values().find(|check| is_same(&check.check_id, id)).map(|check| self.acl_resource(check))
    }

    /// Authorizes a service registration. It needs write access to the service, any service it
    /// replaces, the destination if it is a proxy, and the resources of any checks it replaces. The
    /// same applies to its sidecar.
    ///
    /// # Errors
    /// Returns `Permission denied...`, or an error if the sidecar is invalid.
    pub fn check_service_register(&self, authorizer: &Authorizer, registration: &ServiceRegistration) -> Result<()> {
        let mut parent = registration.clone();
        // The sidecar's port does not matter here.
        let sidecar = sidecar::take(&mut parent, 1..=1, &BTreeSet::new(), Some(1))?;
        // `with_ids` copies the ID and the name of a service into each of its checks.
        registration_limits::validate(&parent, sidecar.as_ref(), |_| 0)?;
        for ServiceRegistration { service, checks, .. } in [parent].into_iter().chain(sidecar) {
            let write = |name: &str| authorizer.check(Resource::Service, Access::Write, name);
            write(&service.service)?;
            self.replaced_service(&service.id).map_or(Ok(()), |other| write(&other))?;
            if service.kind == "connect-proxy" {
                write(&service.proxy.destination_service_name)?;
            }
            for check in with_ids(&service, checks) {
                self.check_replaced(authorizer, &check.check_id)?;
            }
        }
        Ok(())
    }

    fn check_replaced(&self, authorizer: &Authorizer, check: &str) -> Result<()> {
        let replaced = self.replaced_check(check);
        replaced.map_or(Ok(()), |(resource, name)| authorizer.check(resource, Access::Write, &name))
    }

    /// Authorizes a change to a service, which needs write access to its name.
    ///
    /// # Errors
    /// Returns `Permission denied...`, or 404 if the ID is unknown.
    pub fn check_service_update(&self, authorizer: &Authorizer, id: &str) -> Result<()> {
        let service = self.local().service(id).ok_or_else(|| unknown_service(id))?;
        authorizer.check(Resource::Service, Access::Write, &service.service)
    }

    /// Authorizes a check registration. It needs write access to the service or node of the check
    /// and of any check it replaces.
    ///
    /// # Errors
    /// Returns `Permission denied...` if access is missing.
    pub fn check_check_register(&self, authorizer: &Authorizer, check: &HealthCheck) -> Result<()> {
        self.check_replaced(authorizer, &check.check_id)?;
        let (resource, name) = self.acl_resource(check);
        authorizer.check(resource, Access::Write, &name)
    }

    /// Authorizes a change to a check, which needs write access to its service or node.
    ///
    /// # Errors
    /// Returns `Permission denied...`, or 404 if the ID is unknown.
    pub fn check_check_update(&self, authorizer: &Authorizer, id: &str) -> Result<()> {
        let check = self.local().check(id).ok_or_else(|| unknown_check(id))?;
        let (resource, name) = self.acl_resource(&check);
        authorizer.check(resource, Access::Write, &name)
    }
}
