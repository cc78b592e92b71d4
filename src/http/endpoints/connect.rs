//! `/v1/connect/ca` and the agent's view of it (`spec/mesh.md` 6, 7).

use crate::call::Call;
use crate::decode::bodies::CA_CONFIGURATION;
use crate::decode::shape::FieldType;
use crate::encodings::encodings;
use crate::openapi::operation::{ALWAYS_CACHED, BLOCKING, DATACENTER, Operation, Param, SERVER_READ};
use crate::params::parse_bool;
use crate::response::ApiResponse;
use crate::routes::{READ, routes};
use bytes::Bytes;
use hyper::header::HeaderValue;
use serde::Serialize;
use tribune_messages::ca::IndexedCaRoots;
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::{ConnectCaConfigurationGet, ConnectCaConfigurationSet, ConnectCaRoots};
use tribune_types::ca::{CaConfiguration, CaOp, CaProviderConfig, CaRequest, CaRoot};
use tribune_types::{Error, Index, Result, StringMap, Timestamp};

routes! {
    "/v1/connect/ca/roots" "GET" roots, READ;
    "/v1/connect/ca/configuration" "GET,PUT" configuration, READ;
    "/v1/agent/connect/ca/roots" "GET" agent_roots, READ;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/connect/ca/roots", "List CA roots")
        .acls("None, but an unknown token is rejected")
        .supports(SERVER_READ)
        .params(&[Param::boolean(
            "pem",
            "Returns the roots and intermediates as `application/pem-certificate-chain`, without \
             an index.",
        )])
        .returns(
            "An object with `ActiveRootID`, `TrustDomain` and `Roots`, each with its `RootCert` in \
             PEM.",
        ),
    Operation::get("/v1/agent/connect/ca/roots", "List CA roots from the agent cache")
        .acls("None, but an unknown token is rejected")
        .supports(DATACENTER | BLOCKING | ALWAYS_CACHED)
        .returns(
            "An object with `ActiveRootID`, `TrustDomain` and `Roots`, each with its `RootCert` in \
             PEM.",
        ),
    Operation::get("/v1/connect/ca/configuration", "Read the CA configuration")
        .description("This read needs write access because the configuration can contain a private key.")
        .acls("`operator:write`")
        .supports(DATACENTER)
        .returns("An object with `Provider`, `Config`, `State` and `ForceWithoutCrossSigning`."),
    Operation::put("/v1/connect/ca/configuration", "Update the CA configuration")
        .description("A new key or root certificate starts a root rotation.")
        .acls("`operator:write`")
        .supports(DATACENTER)
        .json("CAConfiguration", &CA_CONFIGURATION, "The fields of `Config` depend on `Provider`."),
];

/// Content type of certificates.
const PEM: HeaderValue = HeaderValue::from_static("application/pem-certificate-chain");

encodings! {
    ROOTS: IndexedCaRoots, reply => RootsView::new(reply);
}

/// The public fields of a CA root.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RootView<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    serial_number: u64,
    #[serde(rename = "SigningKeyID")]
    signing_key_id: &'a str,
    external_trust_domain: &'a str,
    not_before: Timestamp,
    not_after: Timestamp,
    root_cert: &'a str,
    intermediate_certs: &'a Option<Vec<String>>,
    active: bool,
    private_key_type: &'a str,
    private_key_bits: i64,
    create_index: Index,
    modify_index: Index,
}

impl<'a> RootView<'a> {
    fn new(root: &'a CaRoot) -> RootView<'a> {
        RootView {
            id: &root.id,
            name: &root.name,
            serial_number: root.serial_number,
            signing_key_id: &root.signing_key_id,
            external_trust_domain: &root.external_trust_domain,
            not_before: root.not_before,
            not_after: root.not_after,
            root_cert: &root.root_cert,
            intermediate_certs: &root.intermediate_certs,
            active: root.active,
            private_key_type: &root.private_key_type,
            private_key_bits: root.private_key_bits,
            create_index: root.create_index,
            modify_index: root.modify_index,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RootsView<'a> {
    #[serde(rename = "ActiveRootID")]
    active_root_id: &'a str,
    trust_domain: &'a str,
    roots: Vec<RootView<'a>>,
}

impl<'a> RootsView<'a> {
    fn new(reply: &'a IndexedCaRoots) -> RootsView<'a> {
        RootsView {
            active_root_id: &reply.active_root_id,
            trust_domain: &reply.trust_domain,
            roots: reply.roots.iter().map(|root| RootView::new(root)).collect(),
        }
    }
}

/// The CA configuration without the cluster ID.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ConfigurationView<'a> {
    provider: &'a str,
    config: &'a CaProviderConfig,
    state: &'a StringMap,
    force_without_cross_signing: bool,
    create_index: Index,
    modify_index: Index,
}

fn request(call: &Call<'_>) -> DcRequest {
    DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() }
}

/// Concatenates the PEM certificates of all roots and their intermediates.
fn chain(reply: &IndexedCaRoots) -> String {
    let intermediates = |root: &CaRoot| root.intermediate_certs.iter().flatten().cloned().collect::<String>();
    reply.roots.iter().map(|root| root.root_cert.clone() + &intermediates(root)).collect()
}

async fn roots(call: &mut Call<'_>) -> Result<ApiResponse> {
    let pem = match call.params.get("pem") {
        None => false,
        Some(text) => {
            parse_bool(text).ok_or_else(|| Error::bad_request("The 'pem' query parameter must be a boolean value"))?
        }
    };
    if pem {
        let reply = call.agent.call::<ConnectCaRoots>(request(call)).await?;
        return Ok(ApiResponse { content_type: Some(PEM), ..ApiResponse::encoded(Bytes::from(chain(&reply))) });
    }
    let response = call.fetch::<ConnectCaRoots>(request(call), &ROOTS).await?;
    Ok(ApiResponse::encoded(response.body))
}

/// Returns the CA roots, always from the agent cache.
async fn agent_roots(call: &mut Call<'_>) -> Result<ApiResponse> {
    let (value, hit) = call.agent.cached::<ConnectCaRoots>(request(call)).await?;
    call.set_cache(hit);
    let encoded = value.encoded(ROOTS.select(call.style, call.gzip))?;
    call.set_meta(&encoded.meta);
    Ok(ApiResponse::encoded(encoded.body))
}

async fn configuration(call: &mut Call<'_>) -> Result<ApiResponse> {
    if call.method() == "GET" {
        let config = call.agent.call::<ConnectCaConfigurationGet>(request(call)).await?;
        return call.json(&ConfigurationView {
            provider: &config.provider,
            config: &config.config,
            state: &config.state,
            force_without_cross_signing: config.force_without_cross_signing,
            create_index: config.create_index,
            modify_index: config.modify_index,
        });
    }
    let config: CaConfiguration = call.decode(&FieldType::Object(&CA_CONFIGURATION)).await?;
    let request = CaRequest {
        op: CaOp::SetConfig,
        datacenter: call.datacenter(),
        config: Some(config),
        token: call.token(),
        ..CaRequest::default()
    };
    call.agent.call::<ConnectCaConfigurationSet>(request).await?;
    Ok(ApiResponse::empty_ok())
}
