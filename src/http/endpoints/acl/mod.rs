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
use crate::openapi::operation::{DATACENTER, Operation, PUBLIC, Param, SERVER_READ};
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
    "/v1/acl/policy/" "GET,PUT,DELETE" policies::read_update_delete, OBJECT_READ;
    "/v1/acl/policy/name/" "GET" policies::by_name, OBJECT_READ;
    "/v1/acl/roles" "GET" roles::list, OBJECT_READ;
    "/v1/acl/role" "PUT" roles::create, NS;
    "/v1/acl/role/" "GET,PUT,DELETE" roles::read_update_delete, OBJECT_READ;
    "/v1/acl/role/name/" "GET" roles::by_name, OBJECT_READ;
    "/v1/acl/tokens" "GET" tokens::list, OBJECT_READ;
    "/v1/acl/token" "PUT" tokens::create, NS;
    "/v1/acl/token/self" "GET" tokens::read_self, OBJECT_READ;
    "/v1/acl/token/" "GET,PUT,DELETE" tokens::read_update_delete, OBJECT_READ;
    "/v1/acl/binding-rules" "GET" binding_rules::list, OBJECT_READ;
    "/v1/acl/binding-rule" "PUT" binding_rules::create, NS;
    "/v1/acl/binding-rule/" "GET,PUT,DELETE" binding_rules::read_update_delete, OBJECT_READ;
    "/v1/acl/auth-methods" "GET" auth_methods::list, OBJECT_READ;
    "/v1/acl/auth-method" "PUT" auth_methods::create, NS;
    "/v1/acl/auth-method/" "GET,PUT,DELETE" auth_methods::read_update_delete, OBJECT_READ;
    "/v1/acl/templated-policies" "GET" templates::list, NS;
    "/v1/acl/templated-policy/name/" "GET" templates::read, NS;
    "/v1/acl/templated-policy/preview/" "POST" templates::preview, NS;
    "/v1/internal/acl/authorize" "POST" authorize::authorize;
}

const ACCESSOR_ID: Param = Param::path("accessor_id", "The token's accessor ID.");
const TEMPLATE_NAME: Param = Param::path("name", "The template name, such as `builtin/service`.");

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::put("/v1/acl/bootstrap", "Bootstrap the ACL system")
        .description("Creates the first management token.")
        .acls(PUBLIC)
        .supports(DATACENTER)
        .json(
            "ACLBootstrapRequest",
            &bodies::BOOTSTRAP,
            "`BootstrapSecret` is a UUID to use as the secret. By default, one is generated.",
        )
        .body_is_optional()
        .returns("The token, including its `SecretID`.")
        .statuses(&[(403, "The ACL system is already bootstrapped.")]),
    Operation::get("/v1/acl/replication", "Read the ACL replication status").acls(PUBLIC).supports(DATACENTER).returns(
        "An object with `Enabled`, `Running`, `SourceDatacenter`, `ReplicationType`, the \
         replicated indexes, and the times of the last success and error.",
    ),
    Operation::post("/v1/acl/login", "Log in with an auth method")
        .description("Exchanges a credential from an identity provider for an ACL token.")
        .acls(PUBLIC)
        .supports(DATACENTER)
        .json("ACLLoginRequest", &bodies::LOGIN, "`AuthMethod` and `BearerToken` are required.")
        .returns("The new token, including its `SecretID`.")
        .statuses(&[(403, "The credential is invalid or matches no binding rule.")]),
    Operation::post("/v1/acl/logout", "Log out")
        .description("Deletes the token of the request.")
        .acls("Any token that an auth method issued")
        .supports(DATACENTER)
        .returns("`true`.")
        .statuses(&[(401, "The request has no token.")]),
    Operation::get("/v1/acl/tokens", "List tokens")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .params(&[
            Param::string("policy", "Returns only tokens linked to the policy with this ID."),
            Param::string("role", "Returns only tokens linked to the role with this ID."),
            Param::string("authmethod", "Returns only tokens that this auth method issued."),
            Param::string("servicename", "Returns only tokens with this service identity."),
        ])
        .returns("An array of tokens. Secrets are redacted unless the caller has `acl:write`."),
    Operation::put("/v1/acl/token", "Create a token")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .json(
            "ACLToken",
            &bodies::TOKEN,
            "`AccessorID` and `SecretID` are generated if omitted. Policies and roles are linked \
             by `ID` or `Name`.",
        )
        .returns("The token, including its `SecretID`."),
    Operation::get("/v1/acl/token/self", "Read the token of the request")
        .acls("Any token")
        .supports(SERVER_READ)
        .returns("The token, including its `SecretID`.")
        .statuses(&[(403, "The request has no token, or the token does not exist.")]),
    Operation::get("/v1/acl/token/{accessor_id}", "Read a token")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .params(&[ACCESSOR_ID, Param::flag("expanded", "Adds the contents of its policies and roles.")])
        .returns("The token. Its secret is redacted unless the caller has `acl:write`.")
        .statuses(&[(403, "The token does not exist, or the caller may not read it.")]),
    Operation::put("/v1/acl/token/{accessor_id}", "Update a token")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[ACCESSOR_ID])
        .json(
            "ACLToken",
            &bodies::TOKEN,
            "Replaces the description, links and identities. The IDs, `Local`, `AuthMethod` and \
             the expiration cannot change.",
        )
        .returns("The token, including its `SecretID`."),
    Operation::put("/v1/acl/token/{accessor_id}/clone", "Clone a token")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[ACCESSOR_ID])
        .json("ACLToken", &bodies::TOKEN, "Only `Description` is used.")
        .body_is_optional()
        .returns("The new token, including its `SecretID`."),
    Operation::delete("/v1/acl/token/{accessor_id}", "Delete a token")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[ACCESSOR_ID])
        .returns("`true`.")
        .statuses(&[(404, "The token does not exist.")]),
    Operation::get("/v1/acl/policies", "List policies")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .returns("An array of policies without their rules."),
    Operation::put("/v1/acl/policy", "Create a policy")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .json("ACLPolicy", &bodies::POLICY, "`Name` is required. `Rules` is a string of HCL or JSON.")
        .returns("The policy, including its `ID`."),
    Operation::get("/v1/acl/policy/{id}", "Read a policy")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .params(&[Param::path("id", "The policy's ID.")])
        .returns("The policy.")
        .statuses(&[(404, "The policy does not exist.")]),
    Operation::get("/v1/acl/policy/name/{name}", "Read a policy by name")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .params(&[Param::path("name", "The policy's name.")])
        .returns("The policy.")
        .statuses(&[(404, "The policy does not exist.")]),
    Operation::put("/v1/acl/policy/{id}", "Update a policy")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[Param::path("id", "The policy's ID.")])
        .json("ACLPolicy", &bodies::POLICY, "Replaces the whole policy.")
        .returns("The updated policy."),
    Operation::delete("/v1/acl/policy/{id}", "Delete a policy")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[Param::path("id", "The policy's ID.")])
        .returns("`true`.")
        .statuses(&[(404, "The policy does not exist.")]),
    Operation::get("/v1/acl/roles", "List roles")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .params(&[Param::string("policy", "Returns only roles linked to the policy with this ID.")])
        .returns("An array of roles."),
    Operation::put("/v1/acl/role", "Create a role")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .json("ACLRole", &bodies::ROLE, "`Name` is required. Policies are linked by `ID` or `Name`.")
        .returns("The role, including its `ID`."),
    Operation::get("/v1/acl/role/{id}", "Read a role")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .params(&[Param::path("id", "The role's ID.")])
        .returns("The role.")
        .statuses(&[(404, "The role does not exist.")]),
    Operation::get("/v1/acl/role/name/{name}", "Read a role by name")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .params(&[Param::path("name", "The role's name.")])
        .returns("The role.")
        .statuses(&[(404, "The role does not exist.")]),
    Operation::put("/v1/acl/role/{id}", "Update a role")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[Param::path("id", "The role's ID.")])
        .json("ACLRole", &bodies::ROLE, "Replaces the whole role.")
        .returns("The updated role."),
    Operation::delete("/v1/acl/role/{id}", "Delete a role")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[Param::path("id", "The role's ID.")])
        .returns("`true`.")
        .statuses(&[(404, "The role does not exist.")]),
    Operation::get("/v1/acl/auth-methods", "List auth methods")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .returns("An array of auth methods without their `Config`."),
    Operation::put("/v1/acl/auth-method", "Create an auth method")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .json(
            "ACLAuthMethod",
            &bodies::AUTH_METHOD,
            "`Name` and `Type` are required. The fields of `Config` depend on the type: \
             `kubernetes`, `jwt` or `aws-iam`.",
        )
        .returns("The auth method."),
    Operation::get("/v1/acl/auth-method/{name}", "Read an auth method")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .params(&[Param::path("name", "The auth method's name.")])
        .returns("The auth method.")
        .statuses(&[(404, "The auth method does not exist.")]),
    Operation::put("/v1/acl/auth-method/{name}", "Update an auth method")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[Param::path("name", "The auth method's name.")])
        .json("ACLAuthMethod", &bodies::AUTH_METHOD, "Replaces the whole auth method.")
        .returns("The updated auth method."),
    Operation::delete("/v1/acl/auth-method/{name}", "Delete an auth method")
        .description("Also deletes its binding rules and the tokens that it issued.")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[Param::path("name", "The auth method's name.")])
        .returns("`true`.")
        .statuses(&[(404, "The auth method does not exist.")]),
    Operation::get("/v1/acl/binding-rules", "List binding rules")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .params(&[Param::string("authmethod", "Returns only the rules of this auth method.")])
        .returns("An array of binding rules."),
    Operation::put("/v1/acl/binding-rule", "Create a binding rule")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .json(
            "ACLBindingRule",
            &bodies::BINDING_RULE,
            "`AuthMethod`, `BindType` and `BindName` are required. `Selector` is a filter \
             expression over the attributes of the identity.",
        )
        .returns("The binding rule, including its `ID`."),
    Operation::get("/v1/acl/binding-rule/{id}", "Read a binding rule")
        .acls("`acl:read`")
        .supports(SERVER_READ)
        .params(&[Param::path("id", "The binding rule's ID.")])
        .returns("The binding rule.")
        .statuses(&[(404, "The binding rule does not exist.")]),
    Operation::put("/v1/acl/binding-rule/{id}", "Update a binding rule")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[Param::path("id", "The binding rule's ID.")])
        .json("ACLBindingRule", &bodies::BINDING_RULE, "Replaces the whole binding rule.")
        .returns("The updated binding rule."),
    Operation::delete("/v1/acl/binding-rule/{id}", "Delete a binding rule")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[Param::path("id", "The binding rule's ID.")])
        .returns("`true`.")
        .statuses(&[(404, "The binding rule does not exist.")]),
    Operation::get("/v1/acl/templated-policies", "List templated policies")
        .acls("`acl:read`")
        .returns("An object that maps template names to templates."),
    Operation::get("/v1/acl/templated-policy/name/{name}", "Read a templated policy")
        .acls("`acl:read`")
        .params(&[TEMPLATE_NAME])
        .returns("An object with `TemplateName`, `Schema`, `Template` and `Description`.")
        .statuses(&[(400, "The template does not exist.")]),
    Operation::post("/v1/acl/templated-policy/preview/{name}", "Preview a templated policy")
        .acls("`acl:read`")
        .params(&[TEMPLATE_NAME])
        .json("ACLTemplatedPolicyVariables", &bodies::VARIABLES, "Required if the template has variables.")
        .body_is_optional()
        .returns("The policy that the template produces.")
        .statuses(&[(400, "The template does not exist, or the variables are invalid.")]),
    Operation::post("/v1/internal/acl/authorize", "Check the permissions of a token")
        .description("Reports what the request's own token may do. The web UI uses this internal endpoint.")
        .acls("None, but an unknown token is rejected")
        .supports(DATACENTER)
        .json_array(&bodies::AUTHORIZATIONS, "At most 64 permissions. `Segment` is the name of the resource.")
        .returns("The array of the request, with `Allow` added to each element."),
];

/// Requires ACLs to be enabled.
///
/// # Errors
/// Returns 401 `ACL support disabled` if they are not.
fn require_acls_enabled(call: &Call<'_>) -> Result<()> {
    if call.settings.acl_enabled { Ok(()) } else { Err(Error { status: Some(401), ..Error::acl_disabled() }) }
}

/// Requires ACLs to be enabled, then parses the query options.
///
/// # Errors
/// Returns 401 if ACLs are disabled, or 400 for invalid options.
fn begin_read(call: &mut Call<'_>) -> Result<()> {
    require_acls_enabled(call)?;
    call.options = call.params.options(Default::default())?;
    Ok(())
}

/// Reads an object. A missing one yields 404 without query metadata headers.
async fn read_object<M>(
    call: &mut Call<'_>,
    args: M::Args,
    view: &Encodings<M::Reply>,
    object_type: &str,
) -> Result<ApiResponse>
where
    M: ReadEndpoint,
    <M as Method>::Args: ReadRequest,
{
    let response = call.fetch::<M>(args, view).await?;
    if !response.not_found {
        return Ok(ApiResponse::encoded(response.body));
    }
    call.clear_meta();
    let text = format!("Requested {object_type} does not exist: ACL not found");
    Ok(ApiResponse::text(StatusCode::NOT_FOUND, text))
}

/// Responds with `true`, or 404 if there was nothing to delete.
fn delete_response<T>(call: &Call<'_>, result: Result<T>, object_type: &str) -> Result<ApiResponse> {
    match result {
        Ok(_) => call.json(&true),
        Err(error) if error.is(ErrorKind::AclNotFound) => {
            Ok(ApiResponse::text(StatusCode::NOT_FOUND, format!("Cannot find {object_type} to delete")))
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
fn name_argument<'a>(call: &Call<'a>) -> std::borrow::Cow<'a, str> {
    unescape(call.rest)
}

async fn replication(call: &mut Call<'_>) -> Result<ApiResponse> {
    begin_read(call)?;
    let request = DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() };
    let status = call.agent.call::<AclReplicationStatusRead>(request).await?;
    call.json(&status)
}
