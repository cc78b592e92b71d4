//! TLS with clients and services outside the mesh: termination at gateways, and origination to
//! external services. Certificate files are reloaded when they change.

use crate::credentials::{Credentials, HTTP1, HTTP2, sha256};
use crate::error::HandshakeError;
use crate::file::{self, FileError};
use crate::stream::{Raw, Stream};
use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::fmt;
use std::sync::Arc;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tribune_mesh::proxy_state::{Address, Certificate, ClientTls, KeyPair, Pem, Protocol, ServerTls};
use tribune_tls::settings::{provider_with, versions_between};
use tribune_tls::{Alpn, Clients, Identity, PemError, ProtocolError, Roots, pem};

/// The proxy's current credentials, which are swapped on rotation.
pub type SharedCredentials = Arc<ArcSwapOption<Credentials>>;

/// Identifies the user of a certificate in log messages.
#[derive(Clone)]
pub struct Owner {
    proxy: String,
    name: String,
}

impl Owner {
    /// Creates an owner from the names of a proxy and of a listener or target.
    pub fn new(proxy: &str, name: &str) -> Owner {
        Owner { proxy: proxy.to_owned(), name: name.to_owned() }
    }
}

/// Why the certificates of a listener or an external service are unusable.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The sources have not been read yet.
    #[error("not loaded yet")]
    NotLoaded,
    /// A file could not be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// A certificate or key is invalid.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// The sources are not one certificate chain and one key.
    #[error("expected a certificate and a key")]
    NotKeyPair,
    /// There is no CA to verify the server with.
    #[error("no CA certificate is configured")]
    NoCa,
}

/// A value built from PEM sources and rebuilt when one of their files changes.
struct Reloadable<T> {
    owner: Owner,
    sources: Vec<Pem>,
    build: fn(&[Vec<u8>]) -> Result<T, CertificateError>,
    /// Digest of the sources at the last reload.
    last_digest: Mutex<String>,
    value: ArcSwap<Result<T, Arc<CertificateError>>>,
}

impl<T> Reloadable<T> {
    fn new(owner: Owner, sources: Vec<Pem>, build: fn(&[Vec<u8>]) -> Result<T, CertificateError>) -> Reloadable<T> {
        let value = ArcSwap::from_pointee(Err(Arc::new(CertificateError::NotLoaded)));
        let reloadable = Reloadable { owner, sources, build, last_digest: Mutex::default(), value };
        reloadable.refresh();
        reloadable
    }

    /// Reloads the sources. If they are invalid, the last valid value stays in use.
    fn refresh(&self) {
        let load = |source: &Pem| match source {
            Pem::Text(text) => Ok(text.clone().into_bytes()),
            Pem::File(path) => file::read(&path.to_string_lossy()),
        };
        let pems: Result<Vec<_>, FileError> = self.sources.iter().map(load).collect();
        let digest = sha256(&pems.as_ref().map_or_else(|error| error.to_string().into_bytes(), |pems| pems.concat()));
        if std::mem::replace(&mut *self.last_digest.lock(), digest.clone()) == digest {
            return;
        }
        let new = pems.map_err(CertificateError::from).and_then(|pems| (self.build)(&pems)).map_err(Arc::new);
        if let Err(error) = &new {
            let Owner { proxy, name } = &self.owner;
            let remedy = match self.sources.iter().any(|source| matches!(source, Pem::File(_))) {
                true => "fix the file on this host, which is reloaded automatically, or the config entry that names it",
                false => "fix the config entry that contains it",
            };
            tracing::error!(target: "proxy", proxy, name, %error, remedy, "ignoring invalid certificate");
            if self.value.load().is_ok() {
                return;
            }
        }
        self.value.store(Arc::new(new));
    }
}

fn parse_key_pair(pems: &[Vec<u8>]) -> Result<Identity, CertificateError> {
    let [chain, key] = pems else { return Err(CertificateError::NotKeyPair) };
    Ok(pem::parse_identity(chain, key)?)
}

/// One of the certificates of a listener.
enum CertSource {
    Own,
    Configured(Reloadable<Identity>),
}

/// Selects a listener's certificate by SNI.
struct SniResolver {
    mesh_credentials: SharedCredentials,
    certificates: Vec<CertSource>,
}

impl fmt::Debug for SniResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SniResolver({})", self.certificates.len())
    }
}

/// Returns whether a certificate is valid for a host name.
fn is_valid_for(identity: &CertifiedKey, name: &ServerName<'_>) -> bool {
    let parsed = identity.cert.first().and_then(|first| ParsedCertificate::try_from(first).ok());
    parsed.is_some_and(|parsed| verify_server_name(&parsed, name).is_ok())
}

impl ResolvesServerCert for SniResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let source = |source: &CertSource| match source {
            CertSource::Own => self.mesh_credentials.load().as_ref().map(|credentials| credentials.certificate.clone()),
            CertSource::Configured(reloadable) => reloadable.value.load().as_ref().as_ref().ok().cloned(),
        };
        let mut identities: Vec<Arc<CertifiedKey>> = self.certificates.iter().filter_map(source).collect();
        let sni = hello.server_name().and_then(|name| ServerName::try_from(name).ok());
        let matching_index = sni.and_then(|name| identities.iter().position(|identity| is_valid_for(identity, &name)));
        (!identities.is_empty()).then(|| identities.swap_remove(matching_index.unwrap_or(0)))
    }
}

/// Terminates TLS for clients outside the mesh.
pub struct TlsTerminator {
    resolver: Arc<SniResolver>,
    config: Arc<ServerConfig>,
}

impl TlsTerminator {
    /// Builds the TLS server configuration.
    ///
    /// # Errors
    /// Returns an error if the TLS versions are not supported.
    pub fn new(
        settings: &ServerTls,
        protocol: Protocol,
        mesh_credentials: &SharedCredentials,
        owner: &Owner,
    ) -> Result<TlsTerminator, ProtocolError> {
        let source = |certificate: &Certificate| match certificate {
            Certificate::Own => Some(CertSource::Own),
            Certificate::Pem(KeyPair { chain, key }) => Some(CertSource::Configured(Reloadable::new(
                owner.clone(),
                vec![chain.clone(), key.clone()],
                parse_key_pair,
            ))),
            Certificate::Sds { cluster, resource } => {
                tracing::error!(target: "proxy", cluster, resource, "only Envoy can fetch a certificate (SDS)");
                None
            }
        };
        let certificates = settings.certificates.iter().filter_map(source).collect();
        let resolver = Arc::new(SniResolver { mesh_credentials: mesh_credentials.clone(), certificates });
        let mut config = ServerConfig::builder_with_provider(provider_with(&settings.ciphers))
            .with_protocol_versions(versions_between(&settings.min_version, &settings.max_version)?)?
            .with_no_client_auth()
            .with_cert_resolver(resolver.clone());
        let alpn: &[&[u8]] = match protocol {
            Protocol::Tcp => &[],
            Protocol::Http => &[HTTP1],
            Protocol::Http2 | Protocol::Grpc => &[HTTP2, HTTP1],
        };
        config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
        Ok(TlsTerminator { resolver, config: Arc::new(config) })
    }

    /// Reloads changed certificate files.
    pub fn refresh(&self) {
        for source in &self.resolver.certificates {
            if let CertSource::Configured(reloadable) = source {
                reloadable.refresh();
            }
        }
    }

    /// Performs the server side of the TLS handshake.
    ///
    /// # Errors
    /// Returns an error if the handshake fails.
    pub async fn accept(&self, stream: Raw) -> Result<Stream, HandshakeError> {
        let handshake = TlsAcceptor::from(self.config.clone()).accept(stream).await;
        handshake.map(|stream| Stream::tls(stream.into())).map_err(HandshakeError::failed)
    }
}

/// Originates TLS to a service outside the mesh.
pub struct TlsOriginator {
    name: String,
    clients: Reloadable<Clients>,
}

impl fmt::Debug for TlsOriginator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TlsOriginator({})", self.name)
    }
}

impl TlsOriginator {
    /// Builds the TLS client configuration.
    pub fn new(settings: &ClientTls, owner: Owner) -> TlsOriginator {
        let client_pair = settings.certificate.iter().flat_map(|pair| [&pair.chain, &pair.key]);
        let sources = std::iter::once(&settings.ca_certs).chain(client_pair).cloned().collect();
        let clients = |pems: &[Vec<u8>]| {
            let (ca_certs, client_pair) = pems.split_first().ok_or(CertificateError::NoCa)?;
            let roots = Roots::Custom(Arc::new(pem::store(&pem::certificates(ca_certs)?)));
            Ok(Clients::new(roots, if client_pair.is_empty() { None } else { Some(parse_key_pair(client_pair)?) }))
        };
        TlsOriginator { name: settings.name.clone(), clients: Reloadable::new(owner, sources, clients) }
    }

    /// Reloads changed certificate files.
    pub fn refresh(&self) {
        self.clients.refresh();
    }

    /// Performs the client side of the TLS handshake and verifies the server's name.
    ///
    /// # Errors
    /// Returns an error if the handshake fails or the certificate files are invalid.
    pub async fn connect(&self, stream: Raw, address: &Address, protocol: Protocol) -> Result<Stream, HandshakeError> {
        let alpn = match protocol {
            Protocol::Tcp => Alpn::Nothing,
            Protocol::Http => Alpn::Http1,
            Protocol::Http2 | Protocol::Grpc => Alpn::H2,
        };
        let config = match &**self.clients.value.load() {
            Ok(clients) => clients.get(false, alpn)?,
            Err(error) => return Err(HandshakeError::Certificates(error.clone())),
        };
        let name = match address {
            _ if !self.name.is_empty() => ServerName::try_from(self.name.clone()),
            Address::Tcp(address) => Ok(ServerName::IpAddress(address.ip().into())),
            Address::Host(host, _) => ServerName::try_from(host.clone()),
            Address::Unix(_) => return Err(HandshakeError::NoServerName),
        };
        let name = name.map_err(|_| HandshakeError::InvalidServerName)?;
        let server_name = name.to_str().into_owned();
        let handshake = TlsConnector::from(config).connect(name, stream).await;
        let failed = |source| HandshakeError::Failed { name: server_name.into(), source };
        handshake.map(|stream| Stream::tls(stream.into())).map_err(failed)
    }
}
