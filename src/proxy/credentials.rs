//! The proxy's leaf certificate and the mTLS client and server configurations built from it.
//!
//! Session resumption is disabled, so an expired certificate or one whose root was removed cannot
//! be used to reconnect.

use crate::error::HandshakeError;
use crate::stream::{Raw, Stream};
use crate::verifier::{MeshVerifier, RootsError, UntrustedPeer, spiffe_id_of};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{SigningKey, SingleCertAndKey};
use rustls::{CipherSuite, ClientConfig, Error, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tribune_mesh::entries::mesh::MeshTls;
use tribune_mesh::entries::parts::TlsBounds;
use tribune_mesh::proxy_state::{Identity, Protocol};
use tribune_tls::settings::{provider_with, versions_between};
use tribune_tls::{PemError, ProtocolError, pem};
use tribune_types::name;
use tribune_types::spiffe::{SpiffeId, Subject};

/// ALPN identifier of HTTP/1.1.
pub const HTTP1: &[u8] = b"http/1.1";

/// ALPN identifier of HTTP/2.
pub const HTTP2: &[u8] = b"h2";

static GENERATIONS: AtomicU64 = AtomicU64::new(1);

/// Why an identity is unusable.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The certificate or the key cannot be loaded.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// The certificate chain is empty.
    #[error("no certificate")]
    NoCertificate,
    /// The certificate has no usable SPIFFE ID.
    #[error(transparent)]
    SpiffeId(#[from] UntrustedPeer),
    /// The roots are unusable.
    #[error(transparent)]
    Roots(#[from] RootsError),
}

/// The TLS settings of the `mesh` entry allow no connection in one direction.
#[derive(Clone, Debug, thiserror::Error)]
#[error("TLS.{direction} of the mesh entry: {source}")]
pub struct MeshTlsError {
    /// `Incoming` or `Outgoing`.
    direction: &'static str,
    source: ProtocolError,
}

/// The mTLS configurations for one identity.
pub struct Credentials {
    /// SPIFFE ID in the proxy's certificate.
    pub id: SpiffeId,
    /// Unique number of these credentials; never 0.
    pub generation: u64,
    /// The certificate and its key.
    pub certificate: tribune_tls::Identity,
    /// TLS settings from the `mesh` entry.
    pub tls: MeshTls,
    /// Server configurations for TCP, HTTP/1.1 and HTTP/2, or an error if the TLS settings allow no
    /// connection.
    servers: Result<[Arc<ServerConfig>; 3], MeshTlsError>,
    client: Result<TlsConnector, MeshTlsError>,
}

/// The authenticated client of an mTLS connection.
#[derive(Debug)]
pub struct Caller {
    /// SPIFFE ID in its certificate.
    pub id: SpiffeId,
    /// SHA-256 of the certificate in hexadecimal.
    pub fingerprint: String,
}

impl Credentials {
    /// Builds the mTLS configurations from an identity and the mesh TLS settings.
    ///
    /// # Errors
    /// Returns an error if the certificate or key cannot be parsed, or if there is no trusted root.
    pub fn new(identity: &Identity, tls: MeshTls) -> Result<Credentials, CredentialsError> {
        let certificate = pem::parse_identity(identity.chain.as_bytes(), identity.key.as_bytes())?;
        let id = certificate.cert.first().map(spiffe_id_of).ok_or(CredentialsError::NoCertificate)??;
        let verifier = Arc::new(MeshVerifier::new(&identity.roots)?);
        let resolver = Arc::new(SingleCertAndKey::from(certificate.clone()));
        let key = &*certificate.key;
        let server = build_tls_config("Incoming", tls.incoming.as_ref(), key, |provider, versions| {
            let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(versions)?;
            let mut server = server.with_client_cert_verifier(verifier.clone()).with_cert_resolver(resolver.clone());
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
            Ok(server)
        });
        let client = build_tls_config("Outgoing", tls.outgoing.as_ref(), key, |provider, versions| {
            let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(versions)?;
            let client = client.dangerous().with_custom_certificate_verifier(verifier.clone());
            let mut client = client.with_client_cert_resolver(resolver.clone());
            client.resumption = rustls::client::Resumption::disabled();
            Ok(client)
        });
        let with_alpn = |server: &ServerConfig, protocols: &[&[u8]]| {
            let mut server = server.clone();
            server.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
            Arc::new(server)
        };
        let by_protocol = |server| [&[][..], &[HTTP1], &[HTTP2, HTTP1]].map(|protocols| with_alpn(&server, protocols));
        Ok(Credentials {
            id,
            generation: GENERATIONS.fetch_add(1, Relaxed),
            certificate,
            tls,
            servers: server.map(by_protocol),
            client: client.map(|client| TlsConnector::from(Arc::new(client))),
        })
    }

    /// Performs the server side of the mTLS handshake and returns the client's identity.
    ///
    /// # Errors
    /// Returns an error if the handshake fails, or if the client's certificate is missing or
    /// untrusted.
    pub async fn accept(&self, stream: Raw, protocol: Protocol) -> Result<(Stream, Caller), HandshakeError> {
        let servers = self.servers.as_ref().map_err(MeshTlsError::clone)?;
        let config = match protocol {
            Protocol::Tcp => &servers[0],
            Protocol::Http => &servers[1],
            Protocol::Http2 | Protocol::Grpc => &servers[2],
        };
        let stream = TlsAcceptor::from(config.clone()).accept(stream).await.map_err(HandshakeError::failed)?;
        let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let leaf = leaf.ok_or(HandshakeError::NoClientCertificate)?;
        let caller = Caller { id: spiffe_id_of(leaf)?, fingerprint: sha256(leaf) };
        Ok((Stream::tls(stream.into()), caller))
    }

    /// Performs the client side of the mTLS handshake and checks that the server is one of
    /// `expected`. ALPN offers HTTP/2 or HTTP/1.1 according to `protocol`, and nothing for TCP.
    ///
    /// # Errors
    /// Returns an error if the handshake fails or the server has another identity.
    pub async fn connect(
        &self,
        stream: Raw,
        sni: ServerName<'static>,
        expected: &[SpiffeId],
        protocol: Protocol,
    ) -> Result<Stream, HandshakeError> {
        let client = self.client.as_ref().map_err(MeshTlsError::clone)?;
        let connecting = match protocol {
            Protocol::Tcp => client.connect(sni, stream),
            Protocol::Http => client.with_alpn(vec![HTTP1.to_vec()]).connect(sni, stream),
            Protocol::Http2 | Protocol::Grpc => client.with_alpn(vec![HTTP2.to_vec()]).connect(sni, stream),
        };
        let stream = connecting.await.map_err(HandshakeError::failed)?;
        let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let id = spiffe_id_of(leaf.ok_or(HandshakeError::NoServerCertificate)?)?;
        if !expected.iter().any(|expected| is_same(expected, &id)) {
            return Err(HandshakeError::UnexpectedIdentity(id.uri()));
        }
        Ok(Stream::tls(stream.into()))
    }
}

/// Returns a provider with the named cipher suites, or with all if the list is empty. Named suites
/// that need another key type than the leaf certificate's are dropped, because every handshake with
/// them would fail. As in Envoy, the cheapest suite comes first.
fn provider_for_key(suites: &[String], key: &dyn SigningKey) -> Arc<CryptoProvider> {
    let mut provider = provider_with(suites).as_ref().clone();
    provider.cipher_suites.retain(|suite| match suite {
        SupportedCipherSuite::Tls12(suite) => suites.is_empty() || key.choose_scheme(suite.sign).is_some(),
        SupportedCipherSuite::Tls13(_) => true,
    });
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// Builds the TLS configuration for one direction from the `mesh` entry (`spec/mesh.md` 2.9).
/// Versions before 1.2 and insecure cipher suites are never enabled. If that leaves nothing, it
/// logs and returns an error.
fn build_tls_config<T>(
    direction: &'static str,
    bounds: Option<&TlsBounds>,
    key: &dyn SigningKey,
    make: impl FnOnce(Arc<CryptoProvider>, &[&'static SupportedProtocolVersion]) -> Result<T, Error>,
) -> Result<T, MeshTlsError> {
    let unbound = TlsBounds::default();
    let TlsBounds { tls_min_version: min_version, tls_max_version: max_version, cipher_suites } =
        bounds.unwrap_or(&unbound);
    if ["TLSv1_0", "TLSv1_1"].contains(&min_version.as_str()) {
        tracing::warn!(target: "proxy", direction, min_version, "the mesh entry allows TLS versions that this proxy does not support; its minimum is 1.2");
    }
    let config = versions_between(min_version, max_version)
        .and_then(|versions| Ok(make(provider_for_key(cipher_suites, key), versions)?));
    config.map_err(|source| {
        let error = source.to_string();
        tracing::error!(target: "proxy", direction, error, "the TLS settings of the mesh entry allow no connection");
        MeshTlsError { direction, source }
    })
}

/// Returns the SHA-256 digest in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Compares SPIFFE IDs, ignoring case in trust domains and service names.
fn is_same(one: &SpiffeId, other: &SpiffeId) -> bool {
    let same_subject = match (&one.subject, &other.subject) {
        (Subject::Service(one), Subject::Service(other)) => name::is_same(one, other),
        (one, other) => one == other,
    };
    one.host.eq_ignore_ascii_case(&other.host) && one.datacenter == other.datacenter && same_subject
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{DOMAIN, TestCa, mesh};

    #[test]
    fn unusable_cipher_suites_are_an_error() {
        let identity = TestCa::new(DOMAIN).identity("db");
        // Mesh certificates have ECDSA keys.
        for (suite, is_usable) in
            [("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", true), ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", false)]
        {
            let bounds = serde_json::json!({ "TLSMaxVersion": "TLSv1_2", "CipherSuites": [suite] });
            let entry = mesh(serde_json::json!({ "Kind": "mesh", "TLS": { "Incoming": bounds, "Outgoing": bounds } }));
            let credentials = Credentials::new(&identity, entry.tls.clone().unwrap_or_default()).expect("credentials");
            assert_eq!((credentials.servers.is_ok(), credentials.client.is_ok()), (is_usable, is_usable), "{suite}");
        }
    }
}
