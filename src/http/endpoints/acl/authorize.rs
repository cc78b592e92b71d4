//! `/v1/internal/acl/authorize`, which reports the caller's permissions (`spec/acl-and-tls.md`
//! 9.2).

use super::bodies::AUTHORIZATIONS;
use super::{decode, require_acls_enabled};
use crate::call::Call;
use crate::response::ApiResponse;
use tribune_messages::acl::{AclAuthorizationRequest, AclAuthorizationResponse, AclAuthorizationsRequest};
use tribune_rpc::method::AclAuthorize;
use tribune_types::{Error, ErrorKind, Result};

/// Maximum number of authorizations in one request.
const MAX_AUTHORIZATIONS: usize = 64;

pub(super) async fn authorize(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    call.options = call.params.options(Default::default())?;
    let requests: Vec<AclAuthorizationRequest> = decode(call, &AUTHORIZATIONS, "Failed to decode request body").await?;
    if requests.len() > MAX_AUTHORIZATIONS {
        let text = format!("Refusing to process more than {MAX_AUTHORIZATIONS} authorizations at once");
        return Err(Error::bad_request(text));
    }
    if requests.is_empty() {
        return call.json::<[AclAuthorizationResponse]>(&[]);
    }
    let request = AclAuthorizationsRequest { datacenter: call.datacenter(), requests, query: call.read_options() };
    let decisions = call.agent.call::<AclAuthorize>(request).await.map_err(map_error)?;
    call.json(&decisions)
}

/// Maps the server's validation errors to 400.
fn map_error(error: Error) -> Error {
    if error.is(ErrorKind::BadRequest) { Error::bad_request(error.root_message()) } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_resource_is_a_bad_request() {
        let text = "rpc error making call: Invalid ACL resource requested: \"foo\"";
        assert_eq!(map_error(Error::from_message(text)), Error::bad_request("Invalid ACL resource requested: \"foo\""));
        assert_eq!(map_error(Error::no_leader()), Error::no_leader());
    }
}
