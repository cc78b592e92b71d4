//! Who may use this agent (`spec/acl-and-tls.md` 6.1): the permissions of a secret, and the checks that more than one
//! endpoint makes.

use super::local::{unknown_check, unknown_service};
use super::registration::with_ids;
use super::{Agent, Client, Delegate, ServiceRegistration, registration_limits, sidecar};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::time::Duration;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_rpc::method::{AclPolicyResolve, AclRoleResolve, AclTokenRead};
use tribune_server::resolver::Ask;
use tribune_types::acl::{
    AclPolicyBatchGetRequest, AclPolicyBatchResponse, AclRoleBatchGetRequest, AclRoleBatchResponse, AclTokenGetRequest,
    AclTokenResponse,
};
use tribune_types::check::SERF_CHECK;
use tribune_types::name::is_same;
use tribune_types::{HealthCheck, Result};

/// Time between two looks at the permissions of one who waits.
const LOOK: Duration = Duration::from_secs(2);

/// Asks the servers of the datacenter.
struct Servers(Client);

impl Ask for Servers {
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
    /// The permissions of a secret on this agent.
    ///
    /// # Errors
    /// `ACL not found`, and the other refusals of `spec/acl-and-tls.md` 2.3 and 5.2.
    pub fn resolve<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<Authorizer>> {
        Box::pin(async move {
            match self.delegate() {
                Delegate::Server(server) => server.resolve(secret).await,
                Delegate::Client(client) => self.inner.remote.resolve(secret, &Servers(client.clone())).await,
            }
        })
    }

    /// Waits until a secret is refused, or `lost` says so of its permissions: who waits for something, or reads a stream, gets no
    /// further with a token that was taken away. Looks every few seconds; client agents believe what servers have told them for
    /// as long as `acl.token_ttl` and `acl.policy_ttl` say.
    pub async fn until_refused(&self, secret: &str, lost: impl Fn(&Authorizer) -> bool) {
        if !self.config().acl.enabled {
            // nobody is refused, and thousands who wait need not look
            std::future::pending::<()>().await;
        }
        loop {
            tokio::time::sleep(LOOK).await;
            match self.resolve(secret).await {
                Ok(who) if lost(&who) => return,
                Err(error) if error.is_denial() => return,
                _ => {}
            }
        }
    }

    /// A check of a service is visible with the service, one of the node with the node.
    pub fn may_see_check(&self, who: &Authorizer, check: &HealthCheck) -> bool {
        let (resource, name) = self.subject(check);
        who.allows(resource, Access::Read, &name)
    }

    /// What a check is about.
    fn subject(&self, check: &HealthCheck) -> (Resource, String) {
        match check.service_name.as_str() {
            "" => (Resource::Node, self.config().node_name.clone()),
            service => (Resource::Service, service.to_owned()),
        }
    }

    /// The name of the service in whose place one with this id comes.
    fn replaced_service(&self, id: &str) -> Option<String> {
        let services = self.local().services();
        services.values().find(|service| is_same(&service.id, id)).map(|service| service.service.clone())
    }

    /// What the check is about in whose place one with this id comes. That of gossip is in the catalog alone.
    fn replaced_check(&self, id: &str) -> Option<(Resource, String)> {
        if is_same(id, SERF_CHECK) {
            return Some((Resource::Node, self.config().node_name.clone()));
        }
        let checks = self.local().checks();
        checks.values().find(|check| is_same(&check.check_id, id)).map(|check| self.subject(check))
    }

    /// A service may be registered by who may write its name, the name of the service that it replaces, that of the service
    /// it stands in for, what the checks are about that its checks replace, and the same of its sidecar.
    ///
    /// # Errors
    /// `Permission denied...`, and what is wrong with the sidecar.
    pub fn check_service_register(&self, who: &Authorizer, registration: &ServiceRegistration) -> Result<()> {
        let mut parent = registration.clone();
        // whatever port it gets
        let sidecar = sidecar::take(&mut parent, 1..=1, &BTreeSet::new(), Some(1))?;
        // `with_ids` copies the ID and the name of a service into each of its checks.
        registration_limits::validate(&parent, sidecar.as_ref(), |_| 0)?;
        for ServiceRegistration { service, checks, .. } in [parent].into_iter().chain(sidecar) {
            let write = |name: &str| who.check(Resource::Service, Access::Write, name);
            write(&service.service)?;
            self.replaced_service(&service.id).map_or(Ok(()), |other| write(&other))?;
            if service.kind == "connect-proxy" {
                write(&service.proxy.destination_service_name)?;
            }
            for check in with_ids(&service, checks) {
                self.check_replaced(who, &check.check_id)?;
            }
        }
        Ok(())
    }

    fn check_replaced(&self, who: &Authorizer, check: &str) -> Result<()> {
        let replaced = self.replaced_check(check);
        replaced.map_or(Ok(()), |(resource, name)| who.check(resource, Access::Write, &name))
    }

    /// A service may be changed by who may write its name.
    ///
    /// # Errors
    /// `Permission denied...`; 404 for an unknown id.
    pub fn check_service_update(&self, who: &Authorizer, id: &str) -> Result<()> {
        let service = self.local().service(id).ok_or_else(|| unknown_service(id))?;
        who.check(Resource::Service, Access::Write, &service.service)
    }

    /// A check may be registered by who may write what it is about, and what the check is about that it replaces.
    ///
    /// # Errors
    /// `Permission denied...`.
    pub fn check_check_register(&self, who: &Authorizer, check: &HealthCheck) -> Result<()> {
        self.check_replaced(who, &check.check_id)?;
        let (resource, name) = self.subject(check);
        who.check(resource, Access::Write, &name)
    }

    /// A check may be changed by who may write what it is about.
    ///
    /// # Errors
    /// `Permission denied...`; 404 for an unknown id.
    pub fn check_check_update(&self, who: &Authorizer, id: &str) -> Result<()> {
        let check = self.local().check(id).ok_or_else(|| unknown_check(id))?;
        let (resource, name) = self.subject(&check);
        who.check(resource, Access::Write, &name)
    }
}
