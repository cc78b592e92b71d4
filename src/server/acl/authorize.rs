//! `ACL.Authorize`: evaluates a batch of permission checks for a token (`spec/acl-and-tls.md` 9.2).

use crate::{Endpoint, ServedBy, Server};
use futures::future::BoxFuture;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_messages::acl::{AclAuthorizationRequest, AclAuthorizationResponse, AclAuthorizationsRequest};
use tribune_rpc::method::AclAuthorize;
use tribune_types::{Error, Result};

/// Maximum number of checks in one request.
const MAX_AUTHORIZATIONS: usize = 64;

impl Endpoint for AclAuthorize {
    /// The result is valid for the datacenter that evaluates the request.
    const SERVED_BY: ServedBy = ServedBy::Datacenter;

    fn serve(server: &Server, args: AclAuthorizationsRequest) -> BoxFuture<'_, Result<Vec<AclAuthorizationResponse>>> {
        Box::pin(async move {
            let authorizer = server.acl_caller(&args.query.token).await?;
            if args.requests.len() > MAX_AUTHORIZATIONS {
                return Err(Error::bad_request(format!(
                    "Refusing to process more than {MAX_AUTHORIZATIONS} authorizations at once"
                )));
            }
            args.requests.into_iter().map(|request| decide(&authorizer, request)).collect()
        })
    }
}

fn decide(authorizer: &Authorizer, request: AclAuthorizationRequest) -> Result<AclAuthorizationResponse> {
    let (name, access) = (&request.resource, request.access.as_str());
    let unknown = || Error::bad_request(format!("Invalid ACL resource requested: {name:?}"));
    let resource = Resource::parse(name).ok_or_else(unknown)?;
    let allow = match (resource, access) {
        (_, "read") => authorizer.allows(resource, Access::Read, &request.segment),
        (_, "write") => authorizer.allows(resource, Access::Write, &request.segment),
        (Resource::Key, "list") => authorizer.allows(resource, Access::List, &request.segment),
        (Resource::Key, "write-prefix") => authorizer.allows_prefix_write(resource, &request.segment),
        _ => return Err(Error::bad_request(format!("Invalid access level for {name} resource: {access}"))),
    };
    Ok(AclAuthorizationResponse { request, allow })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_acl::Base;

    #[test]
    fn invalid_checks_are_rejected_and_valid_ones_evaluated() {
        let decide = |resource: &str, access: &str| {
            let request =
                AclAuthorizationRequest { resource: resource.into(), access: access.into(), segment: "x".into() };
            decide(&Authorizer::from_base("", Base::Allow), request)
        };
        assert!(decide("key", "write-prefix").expect("decided").allow);
        assert!(decide("key", "list").expect("decided").allow);
        assert!(!decide("acl", "read").expect("decided").allow);
        assert!(decide("intention", "write").expect("decided").allow);
        assert_eq!(decide("foo", "read").expect_err("invalid").message, "Invalid ACL resource requested: \"foo\"");
        assert_eq!(decide("key", "foo").expect_err("invalid").message, "Invalid access level for key resource: foo");
        assert_eq!(
            decide("node", "list").expect_err("invalid").message,
            "Invalid access level for node resource: list"
        );
    }
}
