//! Client enrollment: obtaining a certificate (`auto_encrypt`), or a certificate and the whole
//! configuration (`auto_config`), from the servers (`spec/acl-and-tls.md` 16, 17).
//!
//! Unless it has a valid certificate on disk, the agent starts nothing until a server responds.
//! Afterwards it watches the CA roots and renews the certificate before it expires.

mod ask;
mod configuration;
mod file;
mod holder;
mod keep;
mod pauses;
mod stored;

use super::refusals;
use ask::Asker;
use file::Kept;
use holder::{Holder, Wanted};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use stored::StoredCertificate;
use tribune_acl::Tokens;
use tribune_config::{self as config, Load, RuntimeConfig};
use tribune_rpc::auto_config::{AutoConfigRequest, AutoConfigResponse, Protobuf};
use tribune_rpc::method::{AutoConfigInitialConfiguration, AutoEncryptSign};
use tribune_telemetry::logging;
use tribune_tls::Configurator;
use tribune_types::ca::{CaSignRequest, IndexedCaRoots, IssuedCert};
use tribune_types::{Error, Result};

pub(super) use configuration::common;

/// How long an `auto_encrypt` client that has a valid certificate on disk waits for a new one at startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(3);

/// A client agent that gets its certificate from servers.
pub(super) struct Enrolled {
    wanted: Wanted,
    way: Way,
    tls: Arc<Configurator>,
    /// The certificate currently in use.
    holder: Holder,
}

/// How the agent obtained its first certificate. Used again if the certificate expires.
enum Way {
    /// `auto_encrypt`
    Encrypt(Asker, StoredCertificate),
    /// `auto_config`
    Config(Asker, Box<Kept>),
}

/// An issued certificate with its trust roots and TLS settings.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Welcome {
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
    if config.auto_config.enabled && tls.asks_blindly() {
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
    let asker = Asker::for_config(config, tls);
    let wanted = Wanted::of(config, &config.auto_config.dns_sans, &config.auto_config.ip_sans);
    let mut kept = Kept::of(config);
    let response = match kept.read() {
        Some(response) => response,
        None => ask_config(&asker, &wanted, config).await?,
    };
    let fragment = configuration::fragment(response.config.as_ref());
    load.agreed = Some(fragment);
    let loaded = config::load(load).map_err(|error| Error::new(error.to_string()))?;
    refusals::words(&loaded.config)?;
    *config = loaded.config;
    let changed = tls.prepare(super::tls::settings(config)).map_err(Error::new)?;
    tls.apply(changed);
    kept.write(&response);
    let welcome = welcome_of(&response)?;
    let holder = Holder::install(tls, welcome)?;
    Ok(Some(Enrolled { wanted, way: Way::Config(asker, Box::new(kept)), tls: tls.clone(), holder }))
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
    if tls.asks_blindly() {
        tracing::warn!(
            target: "agent.auto_config",
            "no CA is configured: any server that responds to the first certificate request is trusted. Set tls.internal_rpc.ca_file"
        );
    }
    let asker = Asker::for_encrypt(config, tls)?;
    let wanted = Wanted::of(config, &config.auto_encrypt.dns_san, &config.auto_encrypt.ip_san);
    let mut stored = StoredCertificate::of(config);
    // servers come first: the cluster may have a new CA that does not accept the stored certificate
    let request = ask_certificate(&asker, &wanted, tokens);
    let welcome = match stored.read(&wanted) {
        None => request.await?,
        Some(restored) => tokio::time::timeout(STARTUP_TIMEOUT, request).await.unwrap_or_else(|_| {
            tracing::warn!(target: "agent.auto_config", "no server issued a certificate, using the stored one");
            Ok(restored)
        })?,
    };
    stored.write(&wanted, &welcome);
    let holder = Holder::install(tls, welcome)?;
    Ok(Some(Enrolled { wanted, way: Way::Encrypt(asker, stored), tls: tls.clone(), holder }))
}

/// Requests a certificate, retrying until a server responds.
async fn ask_certificate(asker: &Asker, wanted: &Wanted, tokens: &Tokens) -> Result<Welcome> {
    let (csr, key) = wanted.csr(tribune_types::spiffe::UNKNOWN_DOMAIN)?;
    let request = || {
        let (datacenter, csr) = (wanted.datacenter.clone(), csr.clone());
        Ok(CaSignRequest { datacenter, csr, token: tokens.agent() })
    };
    let answer = asker.patiently::<AutoEncryptSign>(request).await;
    let mut cert = answer.issued_cert;
    cert.private_key_pem = key;
    Ok(Welcome {
        cert,
        roots: answer.connect_ca_roots,
        manual_roots: answer.manual_ca_roots,
        verify_server_hostname: Some(answer.verify_server_hostname),
    })
}

/// Requests the configuration, retrying until a server responds.
async fn ask_config(asker: &Asker, wanted: &Wanted, config: &RuntimeConfig) -> Result<AutoConfigResponse> {
    let (csr, key) = wanted.csr(tribune_types::spiffe::UNKNOWN_DOMAIN)?;
    let request = || {
        let jwt = intro_token(config)?;
        let (datacenter, node, csr) = (wanted.datacenter.clone(), wanted.node.clone(), csr.clone());
        Ok(Protobuf::of(&AutoConfigRequest { datacenter, node, jwt, csr, ..AutoConfigRequest::default() }))
    };
    let answer = asker.patiently::<AutoConfigInitialConfiguration>(request).await;
    let mut response: AutoConfigResponse = answer.read().map_err(Error::new)?;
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
fn welcome_of(response: &AutoConfigResponse) -> Result<Welcome> {
    let missing = |what: &str| Error::new(format!("the auto_config response is missing {what}"));
    Ok(Welcome {
        cert: response.certificate.as_ref().ok_or_else(|| missing("a certificate"))?.into(),
        roots: response.ca_roots.as_ref().ok_or_else(|| missing("roots"))?.into(),
        manual_roots: response.extra_ca_certificates.clone(),
        verify_server_hostname: None,
    })
}
