//! `/v1/internal/acl/authorize`, which reports the caller's permissions (`spec/acl-and-tls.md`
//! 9.2).

use super::bodies::AUTHORIZATIONS;
use super::{decode, enabled};
use crate::answer::Answer;
use crate::call::Call;
use tribune_rpc::method::AclAuthorize;
use tribune_types::acl::{AclAuthorizationRequest, AclAuthorizationResponse, AclAuthorizationsRequest};
use tribune_types::{Error, ErrorKind, Result};

/// Maximum number of authorizations in one request.
const MOST: usize = 64;

pub(super) async fn authorize(call: &mut Call<'_>) -> Result<Answer> {
    enabled(call)?;
    call.options = call.params.options(Default::default())?;
    let requests: Vec<AclAuthorizationRequest> = decode(call, &AUTHORIZATIONS, "Failed to decode request body").await?;
    if requests.len() > MOST {
        let text = format!("Refusing to process more than {MOST} authorizations at once");
        return Err(Error::bad_request(text));
    }
    if requests.is_empty() {
        return call.json::<[AclAuthorizationResponse]>(&[]);
    }
    let request = AclAuthorizationsRequest { datacenter: call.datacenter(), requests, query: call.read_options() };
    let decisions = call.agent.call::<AclAuthorize>(request).await.map_err(refusal)?;
    call.json(&decisions)
}

/// Maps the server's validation errors to 400.
fn refusal(error: Error) -> Error {
    if error.is(ErrorKind::BadRequest) { Error::bad_request(error.first_words()) } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senseless_questions_are_bad_requests() {
        let text = "rpc error making call: Invalid ACL resource requested: \"foo\"";
        assert_eq!(refusal(Error::from_text(text)), Error::bad_request("Invalid ACL resource requested: \"foo\""));
        assert_eq!(refusal(Error::no_leader()), Error::no_leader());
    }
}
