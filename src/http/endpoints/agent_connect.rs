//! `/v1/agent/connect`: leaf certificates and connection authorization for proxies and mesh-native
//! applications (`spec/mesh.md` 7).

use crate::call::Call;
use crate::decode::bodies::CONNECT_AUTHORIZE;
use crate::decode::shape::FieldType;
use crate::openapi::operation::{ALWAYS_CACHED, BLOCKING, Operation, Param, SERVICE};
use crate::response::ApiResponse;
use crate::routes::{NS, READ, SIDE_EFFECTS, routes};
use hyper::header::HeaderName;
use serde::{Deserialize, Serialize};
use tribune_acl::{Access, Resource};
use tribune_types::ca::IssuedCert;
use tribune_types::spiffe::{SpiffeId, Subject};
use tribune_types::{Error, Index, Result, Timestamp};

routes! {
    "/v1/agent/connect/ca/leaf/" "GET" leaf, READ | NS | SIDE_EFFECTS;
    "/v1/agent/connect/authorize" "POST" authorize, NS;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/agent/connect/ca/leaf/{service}", "Get a leaf certificate")
        .description(
            "The agent generates the key, has the servers sign it, and renews the certificate. A \
             blocking query returns after a renewal.",
        )
        .acls("`service:write` on the service")
        .supports(BLOCKING | ALWAYS_CACHED)
        .params(&[
            SERVICE,
            Param::flag("ingress", "Adds the DNS names of an ingress gateway to the certificate."),
            Param::list("host", "With `ingress`, another DNS name to add."),
        ])
        .returns(
            "An object with `SerialNumber`, `CertPEM`, `PrivateKeyPEM`, `Service`, `ServiceURI`, \
             `ValidAfter` and `ValidBefore`.",
        ),
    Operation::post("/v1/agent/connect/authorize", "Authorize a mesh connection")
        .description(
            "Evaluates intentions for a connection. The caller must already have verified the \
             client certificate.",
        )
        .acls("`service:write` on the target")
        .json(
            "ConnectAuthorizeRequest",
            &CONNECT_AUTHORIZE,
            "`Target` is the destination service and `ClientCertURI` the client's SPIFFE ID. Both \
             are required.",
        )
        .returns(
            "An object with `Authorized` and `Reason`. The `X-Consul-Default-Intention-Policy` \
             header is `allow` or `deny`.",
        ),
];

/// Reports the policy that applies when no intention matches. Consul does not send this header.
static DEFAULT_POLICY: HeaderName = HeaderName::from_static("x-consul-default-intention-policy");

/// The certificate of a service, with its key.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LeafView<'a> {
    serial_number: &'a str,
    #[serde(rename = "CertPEM")]
    cert_pem: &'a str,
    #[serde(rename = "PrivateKeyPEM")]
    private_key_pem: &'a str,
    service: &'a str,
    #[serde(rename = "ServiceURI")]
    service_uri: &'a str,
    valid_after: Timestamp,
    valid_before: Timestamp,
    create_index: Index,
    modify_index: Index,
}

impl<'a> LeafView<'a> {
    fn new(cert: &'a IssuedCert) -> LeafView<'a> {
        LeafView {
            serial_number: &cert.serial_number,
            cert_pem: &cert.cert_pem,
            private_key_pem: &cert.private_key_pem,
            service: &cert.service,
            service_uri: &cert.service_uri,
            valid_after: cert.valid_after,
            valid_before: cert.valid_before,
            create_index: cert.create_index,
            modify_index: cert.modify_index,
        }
    }
}

/// Returns a service's leaf certificate, whose key this agent generates and which the servers sign.
/// With `?ingress`, it also covers the ingress DNS names and each `host=`.
async fn leaf(call: &mut Call<'_>) -> Result<ApiResponse> {
    let service = call.argument("Missing service name")?;
    if !call.datacenter().is_empty() {
        return Err(Error::bad_request("Leaf certificates are only available for the agent's own datacenter"));
    }
    let hosts: Option<Vec<String>> =
        call.params.has("ingress").then(|| call.params.all("host").map(str::to_owned).collect());
    let (cached, hit) = call.agent.leaf(service, hosts.as_deref(), call.read_options()).await?;
    let cert = cached.shared();
    call.set_cache(hit);
    call.set_meta(&cert.meta);
    call.json(&LeafView::new(&cert.body))
}

/// The body of an authorize request.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct AuthorizeRequest {
    target: String,
    #[serde(rename = "ClientCertURI")]
    client_cert_uri: String,
}

/// The body of an authorize response.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AuthorizeResponse {
    authorized: bool,
    reason: String,
}

/// Authorizes a connection by the client's SPIFFE ID. The proxy has already verified its
/// certificate.
async fn authorize(call: &mut Call<'_>) -> Result<ApiResponse> {
    let connection: AuthorizeRequest = call.decode(&FieldType::Object(&CONNECT_AUTHORIZE)).await?;
    if connection.target.is_empty() {
        return Err(Error::bad_request("Target service must be specified"));
    }
    let id = SpiffeId::parse(&connection.client_cert_uri)
        .map_err(|_| Error::bad_request("ClientCertURI not a valid Connect identifier"))?;
    let Subject::Service(source) = id.subject else {
        return Err(Error::bad_request("ClientCertURI not a valid Service identifier"));
    };
    call.require(Resource::Service, Access::Write, &connection.target).await?;
    let (authorized, reason) = call.agent.may_connect(&id.host, &source, &connection.target, call.token()).await?;
    // Proxies need the default policy itself: a decision about local clients does not apply to
    // peered ones.
    let policy = if call.agent.is_open_by_default().0 { "allow" } else { "deny" };
    call.set_header(&DEFAULT_POLICY, policy);
    call.json(&AuthorizeResponse { authorized, reason })
}
