//! Client enrollment: obtaining a certificate (`auto_encrypt`), or a certificate and the whole
//! configuration (`auto_config`), from the servers (`spec/acl-and-tls.md` 16, 17).
//!
//! Unless it has a valid certificate on disk, the agent starts nothing until a server responds.
//! Afterwards it watches the CA roots and renews the certificate before it expires.

mod certificate;
mod client;
mod configuration;
mod file;
mod renewal;
mod stored;

use crate::daemon::preflight;
use certificate::{ActiveCertificate, AgentIdentity};
use client::EnrollmentClient;
use file::StoredConfig;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use stored::StoredCertificate;
use tribune_acl::Tokens;
use tribune_config::{self as config, Load, RuntimeConfig};
use tribune_messages::ca::{CaSignRequest, IndexedCaRoots};
use tribune_rpc::auto_config::{AutoConfigRequest, AutoConfigResponse, Protobuf};
use tribune_rpc::method::{AutoConfigInitialConfiguration, AutoEncryptSign};
use tribune_telemetry::logging;
use tribune_tls::Configurator;
use tribune_types::ca::IssuedCert;
use tribune_types::{Error, Result};

pub(super) use configuration::common_client_config;

/// How long an `auto_encrypt` client that has a valid certificate on disk waits for a new one at
/// startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(3);

/// A client agent that gets its certificate from servers.
pub(super) struct Enrolled {
    identity: AgentIdentity,
    method: EnrollmentMethod,
    tls: Arc<Configurator>,
    /// The certificate currently in use.
    certificate: ActiveCertificate,
}

/// How the agent obtained its first certificate. Used again if the certificate expires.
enum EnrollmentMethod {
    /// `auto_encrypt`
    Encrypt(EnrollmentClient, StoredCertificate),
    /// `auto_config`
    Config(EnrollmentClient, Box<StoredConfig>),
}

/// An issued certificate with its trust roots and TLS settings.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CertificateBundle {
    cert: IssuedCert,
    roots: IndexedCaRoots,
    /// The servers' manually configured CA certificates, PEM-encoded.
    manual_roots: Vec<String>,
    /// `None` leaves the configured value unchanged.
    verify_server_hostname: Option<bool>,
}

/// Checks that an agent with `auto_config` can verify the servers.
///
/// # Errors
/// Returns an error if no CA is configured.
pub(super) fn check(config: &RuntimeConfig, tls: &Configurator) -> Result<()> {
    if config.auto_config.enabled && tls.is_bootstrap_unverified() {
        return Err(Error::new(
            "auto_config: servers cannot be verified without a CA; set tls.internal_rpc.ca_file or ca_path",
        ));
    }
    Ok(())
}

/// Runs `auto_config`: completes the configuration and installs the certificate. Waits indefinitely
/// for a server. Returns `None` if `auto_config` is disabled.
///
/// # Errors
/// Returns an error if the response is unusable.
pub(super) async fn configure(
    load: &mut Load,
    config: &mut RuntimeConfig,
    tls: &Arc<Configurator>,
) -> Result<Option<Enrolled>> {
    if !config.auto_config.enabled {
        return Ok(None);
    }
    // Flush buffered logs so that the operator can see why startup is waiting.
    logging::release();
    check(config, tls)?;
    let client = EnrollmentClient::for_config(config, tls);
    let identity = AgentIdentity::from_config(config, &config.auto_config.dns_sans, &config.auto_config.ip_sans);
    let mut stored = StoredConfig::from_config(config);
    let response = match stored.read() {
        Some(response) => response,
        None => request_config(&client, &identity, config).await?,
    };
    let fragment = configuration::to_config_source(response.config.as_ref());
    load.auto_config = Some(fragment);
    let loaded = config::load(load).map_err(|error| Error::new(error.to_string()))?;
    preflight::check_enum_values(&loaded.config)?;
    *config = loaded.config;
    let prepared_tls = tls.prepare(crate::security::tls::settings(config))?;
    tls.apply(prepared_tls);
    stored.write(&response);
    let bundle = bundle_from_response(&response)?;
    let certificate = ActiveCertificate::install(tls, bundle)?;
    Ok(Some(Enrolled {
        identity,
        method: EnrollmentMethod::Config(client, Box::new(stored)),
        tls: tls.clone(),
        certificate,
    }))
}

/// Runs `auto_encrypt`: obtains and installs the first certificate. Without a stored certificate,
/// waits indefinitely for a server. Returns `None` if `auto_encrypt` is disabled.
///
/// # Errors
/// Returns an error if the response is unusable.
pub(super) async fn encrypt(
    config: &RuntimeConfig,
    tokens: &Arc<Tokens>,
    tls: &Arc<Configurator>,
) -> Result<Option<Enrolled>> {
    if !config.auto_encrypt.tls {
        return Ok(None);
    }
    if tls.is_bootstrap_unverified() {
        tracing::warn!(
            target: "agent.auto_config",
            "no CA is configured: any server that responds to the first certificate request is trusted. Set tls.internal_rpc.ca_file"
        );
    }
    let client = EnrollmentClient::for_encrypt(config, tls)?;
    let identity = AgentIdentity::from_config(config, &config.auto_encrypt.dns_san, &config.auto_encrypt.ip_san);
    let mut stored = StoredCertificate::from_config(config);
    // Prefer a new certificate: the cluster may have a new CA that does not accept the stored one.
    let request = request_certificate(&client, &identity, tokens);
    let bundle = match stored.read(&identity) {
        None => request.await?,
        Some(restored) => tokio::time::timeout(STARTUP_TIMEOUT, request).await.unwrap_or_else(|_| {
            tracing::warn!(target: "agent.auto_config", "no server issued a certificate, using the stored one");
            Ok(restored)
        })?,
    };
    stored.write(&identity, &bundle);
    let certificate = ActiveCertificate::install(tls, bundle)?;
    Ok(Some(Enrolled { identity, method: EnrollmentMethod::Encrypt(client, stored), tls: tls.clone(), certificate }))
}

/// Requests a certificate, retrying until a server responds.
async fn request_certificate(
    client: &EnrollmentClient,
    identity: &AgentIdentity,
    tokens: &Tokens,
) -> Result<CertificateBundle> {
    let (csr, key) = identity.csr(tribune_types::spiffe::UNKNOWN_DOMAIN)?;
    let request = || {
        let (datacenter, csr) = (identity.datacenter.clone(), csr.clone());
        Ok(CaSignRequest { datacenter, csr, token: tokens.agent() })
    };
    let reply = client.call_with_retry::<AutoEncryptSign>(request).await;
    let mut cert = reply.issued_cert;
    cert.private_key_pem = key;
    Ok(CertificateBundle {
        cert,
        roots: reply.connect_ca_roots,
        manual_roots: reply.manual_ca_roots,
        verify_server_hostname: Some(reply.verify_server_hostname),
    })
}

/// Requests the configuration, retrying until a server responds.
async fn request_config(
    client: &EnrollmentClient,
    identity: &AgentIdentity,
    config: &RuntimeConfig,
) -> Result<AutoConfigResponse> {
    let (csr, key) = identity.csr(tribune_types::spiffe::UNKNOWN_DOMAIN)?;
    let request = || {
        let jwt = intro_token(config)?;
        let (datacenter, node, csr) = (identity.datacenter.clone(), identity.node.clone(), csr.clone());
        Ok(Protobuf::from_message(&AutoConfigRequest { datacenter, node, jwt, csr, ..AutoConfigRequest::default() }))
    };
    let reply = client.call_with_retry::<AutoConfigInitialConfiguration>(request).await;
    let mut response: AutoConfigResponse = reply.decode().map_err(Error::new)?;
    if let Some(certificate) = &mut response.certificate {
        certificate.private_key_pem = key;
    }
    Ok(response)
}

/// Returns the JWT that authenticates the agent. The token file is read on every call.
fn intro_token(config: &RuntimeConfig) -> Result<String> {
    let settings = &config.auto_config;
    if !settings.intro_token.is_empty() {
        return Ok(settings.intro_token.clone());
    }
    let path = &settings.intro_token_file;
    let text = std::fs::read_to_string(path);
    let text = text.map_err(|error| Error::new(format!("Failed to read intro token from file {path}: {error}")))?;
    match text.trim() {
        "" => Err(Error::new(format!("intro_token_file {path} does not contain a token"))),
        token => Ok(token.to_owned()),
    }
}

/// Extracts the certificate bundle from an `auto_config` response.
fn bundle_from_response(response: &AutoConfigResponse) -> Result<CertificateBundle> {
    let missing = |what: &str| Error::new(format!("the auto_config response is missing {what}"));
    Ok(CertificateBundle {
        cert: response.certificate.as_ref().ok_or_else(|| missing("a certificate"))?.into(),
        roots: response.ca_roots.as_ref().ok_or_else(|| missing("roots"))?.into(),
        manual_roots: response.extra_ca_certificates.clone(),
        verify_server_hostname: None,
    })
}
