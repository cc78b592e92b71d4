//! `/v1/acl` (`spec/acl-and-tls.md` 9), with one module per object type. Every endpoint returns 401
//! while ACLs are disabled.

mod auth_methods;
mod authorize;
mod binding_rules;
mod bodies;
pub(crate) mod fuzzing;
mod login;
mod policies;
mod roles;
mod templates;
#[cfg(test)]
mod tests;
mod tokens;

use crate::call::Call;
use crate::decode::shape::FieldType;
use crate::encodings::Encodings;
use crate::middleware::upload::BODY_LIMIT;
use crate::params::unescape;
use crate::response::ApiResponse;
use crate::routes::{META, NS, routes};
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use tribune_messages::requests::{DcRequest, ReadRequest};
use tribune_rpc::Method;
use tribune_rpc::method::AclReplicationStatusRead;
use tribune_server::ReadEndpoint;
use tribune_types::{Error, ErrorKind, Result};

/// Route flags shared by all ACL object reads.
const OBJECT_READ: u16 = NS | META;

routes! {
    "/v1/acl/bootstrap" "PUT" tokens::bootstrap;
    "/v1/acl/replication" "GET" replication;
    "/v1/acl/login" "POST" login::login, NS;
    "/v1/acl/logout" "POST" login::logout;
    "/v1/acl/policies" "GET" policies::list, OBJECT_READ;
    "/v1/acl/policy" "PUT" policies::create, NS;
    "/v1/acl/policy/" "GET,PUT,DELETE" policies::one, OBJECT_READ;
    "/v1/acl/policy/name/" "GET" policies::by_name, OBJECT_READ;
    "/v1/acl/roles" "GET" roles::list, OBJECT_READ;
    "/v1/acl/role" "PUT" roles::create, NS;
    "/v1/acl/role/" "GET,PUT,DELETE" roles::one, OBJECT_READ;
    "/v1/acl/role/name/" "GET" roles::by_name, OBJECT_READ;
    "/v1/acl/tokens" "GET" tokens::list, OBJECT_READ;
    "/v1/acl/token" "PUT" tokens::create, NS;
    "/v1/acl/token/self" "GET" tokens::own, OBJECT_READ;
    "/v1/acl/token/" "GET,PUT,DELETE" tokens::one, OBJECT_READ;
    "/v1/acl/binding-rules" "GET" binding_rules::list, OBJECT_READ;
    "/v1/acl/binding-rule" "PUT" binding_rules::create, NS;
    "/v1/acl/binding-rule/" "GET,PUT,DELETE" binding_rules::one, OBJECT_READ;
    "/v1/acl/auth-methods" "GET" auth_methods::list, OBJECT_READ;
    "/v1/acl/auth-method" "PUT" auth_methods::create, NS;
    "/v1/acl/auth-method/" "GET,PUT,DELETE" auth_methods::one, OBJECT_READ;
    "/v1/acl/templated-policies" "GET" templates::list, NS;
    "/v1/acl/templated-policy/name/" "GET" templates::read, NS;
    "/v1/acl/templated-policy/preview/" "POST" templates::preview, NS;
    "/v1/internal/acl/authorize" "POST" authorize::authorize;
}

/// Requires ACLs to be enabled.
///
/// # Errors
/// Returns 401 `ACL support disabled` if they are not.
fn enabled(call: &Call<'_>) -> Result<()> {
    if call.settings.acl_enabled { Ok(()) } else { Err(Error { status: Some(401), ..Error::acl_disabled() }) }
}

/// Requires ACLs to be enabled, then parses the query options.
///
/// # Errors
/// Returns 401 if ACLs are disabled, or 400 for invalid options.
fn begin_read(call: &mut Call<'_>) -> Result<()> {
    enabled(call)?;
    call.options = call.params.options(Default::default())?;
    Ok(())
}

/// Reads an object. A missing one yields 404 without query metadata headers.
async fn show<M>(call: &mut Call<'_>, args: M::Args, view: &Encodings<M::Reply>, thing: &str) -> Result<ApiResponse>
where
    M: ReadEndpoint,
    <M as Method>::Args: ReadRequest,
{
    let found = call.fetch::<M>(args, view).await?;
    if !found.not_found {
        return Ok(ApiResponse::encoded(found.body));
    }
    call.clear_meta();
    let text = format!("Requested {thing} does not exist: ACL not found");
    Ok(ApiResponse::text(StatusCode::NOT_FOUND, text))
}

/// Responds with `true`, or 404 if there was nothing to delete.
fn deleted<T>(call: &Call<'_>, result: Result<T>, thing: &str) -> Result<ApiResponse> {
    match result {
        Ok(_) => call.json(&true),
        Err(error) if error.is(ErrorKind::AclNotFound) => {
            Ok(ApiResponse::text(StatusCode::NOT_FOUND, format!("Cannot find {thing} to delete")))
        }
        Err(error) => Err(error),
    }
}

/// Decodes the request body.
///
/// # Errors
/// Returns 400 `<what>: <reason>` if the body is invalid.
async fn decode<T: DeserializeOwned + Default>(call: &mut Call<'_>, kind: &FieldType, what: &str) -> Result<T> {
    let body = call.bytes(BODY_LIMIT).await?;
    parse(&body, kind).map_err(|reason| Error::bad_request(format!("{what}: {reason}")))
}

/// Decodes a body, adding a hint if the unknown field is the Enterprise-only `Namespace`.
fn parse<T: DeserializeOwned + Default>(body: &[u8], kind: &FieldType) -> Result<T, String> {
    crate::decode::decode(body, kind).map_err(|reason| {
        let namespace = reason.ends_with("unknown field \"Namespace\"");
        if namespace { reason + " - Namespaces are a Consul Enterprise feature" } else { reason }
    })
}

/// Returns the path argument, which clients percent-encode twice.
fn name<'a>(call: &Call<'a>) -> std::borrow::Cow<'a, str> {
    unescape(call.rest)
}

async fn replication(call: &mut Call<'_>) -> Result<ApiResponse> {
    begin_read(call)?;
    let request = DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() };
    let status = call.agent.call::<AclReplicationStatusRead>(request).await?;
    call.json(&status)
}
