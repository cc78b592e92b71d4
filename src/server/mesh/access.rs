//! ACL checks for config entries (`spec/mesh.md` 1).

use tribune_acl::{Access, Authorizer, Resource};
use tribune_mesh::set::related_services;
use tribune_mesh::{ConfigEntry, Kind};
use tribune_types::{Error, Result};

/// Checks that the caller may read a config entry.
pub fn check_read(authorizer: &Authorizer, kind: Kind, name: &str) -> Result<()> {
    match kind {
        Kind::ProxyDefaults | Kind::MeshDefaults => Ok(()),
        Kind::ServiceIntentions => authorizer.check(Resource::Intention, Access::Read, name),
        // Services need the provider's settings to verify JWTs.
        Kind::JwtProvider if authorizer.allows_any(Resource::Service, Access::Write) => Ok(()),
        Kind::JwtProvider
        | Kind::ExportedServices
        | Kind::SamenessGroup
        | Kind::HttpRoute
        | Kind::TcpRoute
        | Kind::FileSystemCertificate
        | Kind::InlineCertificate => authorizer.check(Resource::Mesh, Access::Read, ""),
        Kind::ServiceDefaults
        | Kind::ServiceRouter
        | Kind::ServiceSplitter
        | Kind::ServiceResolver
        | Kind::IngressGateway
        | Kind::TerminatingGateway
        | Kind::ApiGateway
        | Kind::BoundApiGateway => authorizer.check(Resource::Service, Access::Read, name),
    }
}

/// Checks that the caller may write or delete a config entry. Routing to other services also
/// requires read access to them.
pub fn check_write(authorizer: &Authorizer, entry: &ConfigEntry) -> Result<()> {
    let name = entry.name();
    match entry.kind() {
        Kind::ServiceDefaults => authorizer.check(Resource::Service, Access::Write, name),
        Kind::ServiceRouter | Kind::ServiceSplitter | Kind::ServiceResolver => {
            authorizer.check(Resource::Service, Access::Write, name)?;
            let mut others = related_services(entry).into_iter();
            others.try_for_each(|service| authorizer.check(Resource::Service, Access::Read, service))
        }
        Kind::ServiceIntentions => authorizer.check(Resource::Intention, Access::Write, name),
        Kind::BoundApiGateway => Err(Error::denied("only writeable by controller")),
        _ => authorizer.check(Resource::Mesh, Access::Write, ""),
    }
}
