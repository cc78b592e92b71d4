//! TLS with clients and services outside the mesh: termination at gateways, and origination to
//! external services. Certificate files are reloaded when they change.

use crate::credentials::{Credentials, HTTP1, HTTP2, said, sha256};
use crate::file;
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
use tribune_tls::{Alpn, Clients, Identity, Roots, pem, text};

/// The proxy's current credentials, which are swapped on rotation.
pub type Own = Arc<ArcSwapOption<Credentials>>;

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

/// A value built from PEM sources and rebuilt when one of their files changes.
struct Made<T> {
    owner: Owner,
    sources: Vec<Pem>,
    make: fn(&[Vec<u8>]) -> Result<T, String>,
    /// Digest of the sources at the last reload.
    seen: Mutex<String>,
    value: ArcSwap<Result<T, String>>,
}

impl<T> Made<T> {
    fn new(owner: Owner, sources: Vec<Pem>, make: fn(&[Vec<u8>]) -> Result<T, String>) -> Made<T> {
        let value = ArcSwap::from_pointee(Err("not loaded yet".to_owned()));
        let made = Made { owner, sources, make, seen: Mutex::default(), value };
        made.refresh();
        made
    }

    /// Reloads the sources. If they are invalid, the last valid value stays in use.
    fn refresh(&self) {
        let text = |source: &Pem| match source {
            Pem::Text(text) => Ok(text.clone().into_bytes()),
            Pem::File(path) => file::read(&path.to_string_lossy()),
        };
        let texts: Result<Vec<_>, String> = self.sources.iter().map(text).collect();
        let digest = sha256(&texts.as_ref().map_or_else(|error| error.clone().into_bytes(), |texts| texts.concat()));
        if std::mem::replace(&mut *self.seen.lock(), digest.clone()) == digest {
            return;
        }
        let new = texts.and_then(|texts| (self.make)(&texts));
        if let Err(error) = &new {
            let Owner { proxy, name } = &self.owner;
            let remedy = match self.sources.iter().any(|source| matches!(source, Pem::File(_))) {
                true => {
                    "fix the file on this host, which is reloaded automatically, or the config entry that names it"
                }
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

fn pair(texts: &[Vec<u8>]) -> Result<Identity, String> {
    let [chain, key] = texts else { return Err("expected a certificate and a key".into()) };
    pem::identity_of(chain, key)
}

/// One of the certificates of a listener.
enum Shown {
    Own,
    Made(Made<Identity>),
}

/// Selects a listener's certificate by SNI.
struct Shelf {
    own: Own,
    certificates: Vec<Shown>,
}

impl fmt::Debug for Shelf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SniResolver({})", self.certificates.len())
    }
}

/// Returns whether a certificate is valid for a host name.
fn names(identity: &CertifiedKey, name: &ServerName<'_>) -> bool {
    let parsed = identity.cert.first().and_then(|first| ParsedCertificate::try_from(first).ok());
    parsed.is_some_and(|parsed| verify_server_name(&parsed, name).is_ok())
}

impl ResolvesServerCert for Shelf {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let shown = |shown: &Shown| match shown {
            Shown::Own => self.own.load().as_ref().map(|own| own.shown.clone()),
            Shown::Made(made) => made.value.load().as_ref().as_ref().ok().cloned(),
        };
        let mut all: Vec<Arc<CertifiedKey>> = self.certificates.iter().filter_map(shown).collect();
        let wanted = hello.server_name().and_then(|name| ServerName::try_from(name).ok());
        let found = wanted.and_then(|name| all.iter().position(|identity| names(identity, &name)));
        (!all.is_empty()).then(|| all.swap_remove(found.unwrap_or(0)))
    }
}

/// Terminates TLS for clients outside the mesh.
pub struct Front {
    shelf: Arc<Shelf>,
    config: Arc<ServerConfig>,
}

impl Front {
    /// Builds the TLS server configuration.
    ///
    /// # Errors
    /// Returns an error if the TLS versions are not supported.
    pub fn new(told: &ServerTls, protocol: Protocol, own: &Own, owner: &Owner) -> Result<Front, String> {
        let shown = |certificate: &Certificate| match certificate {
            Certificate::Own => Some(Shown::Own),
            Certificate::Pem(KeyPair { chain, key }) => {
                Some(Shown::Made(Made::new(owner.clone(), vec![chain.clone(), key.clone()], pair)))
            }
            Certificate::Fetched { cluster, resource } => {
                tracing::error!(target: "proxy", cluster, resource, "only Envoy can fetch a certificate (SDS)");
                None
            }
        };
        let certificates = told.certificates.iter().filter_map(shown).collect();
        let shelf = Arc::new(Shelf { own: own.clone(), certificates });
        let mut config = ServerConfig::builder_with_provider(provider_with(&told.ciphers))
            .with_protocol_versions(versions_between(&told.oldest, &told.newest)?)
            .map_err(|error| text::error_text(&error, ""))?
            .with_no_client_auth()
            .with_cert_resolver(shelf.clone());
        let spoken: &[&[u8]] = match protocol {
            Protocol::Tcp => &[],
            Protocol::Http => &[HTTP1],
            Protocol::Http2 | Protocol::Grpc => &[HTTP2, HTTP1],
        };
        config.alpn_protocols = spoken.iter().map(|name| name.to_vec()).collect();
        Ok(Front { shelf, config: Arc::new(config) })
    }

    /// Reloads changed certificate files.
    pub fn refresh(&self) {
        for shown in &self.shelf.certificates {
            if let Shown::Made(made) = shown {
                made.refresh();
            }
        }
    }

    /// Performs the server side of the TLS handshake.
    ///
    /// # Errors
    /// Returns an error if the handshake fails.
    pub async fn accept(&self, stream: Raw) -> Result<Stream, String> {
        let shaken = TlsAcceptor::from(self.config.clone()).accept(stream).await;
        shaken.map(|stream| Stream::tls(stream.into())).map_err(|error| said(&error))
    }
}

/// Originates TLS to a service outside the mesh.
pub struct Exit {
    name: String,
    clients: Made<Clients>,
}

impl fmt::Debug for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TlsOriginator({})", self.name)
    }
}

impl Exit {
    /// Builds the TLS client configuration.
    pub fn new(told: &ClientTls, owner: Owner) -> Exit {
        let own = told.certificate.iter().flat_map(|pair| [&pair.chain, &pair.key]);
        let sources = std::iter::once(&told.authorities).chain(own).cloned().collect();
        let clients = |texts: &[Vec<u8>]| {
            let (authorities, own) = texts.split_first().ok_or("no CA certificate is configured")?;
            let roots = Roots::Given(Arc::new(pem::store(&pem::certificates(authorities)?)));
            Ok(Clients::new(roots, if own.is_empty() { None } else { Some(pair(own)?) }))
        };
        Exit { name: told.name.clone(), clients: Made::new(owner, sources, clients) }
    }

    /// Reloads changed certificate files.
    pub fn refresh(&self) {
        self.clients.refresh();
    }

    /// Performs the client side of the TLS handshake and verifies the server's name.
    ///
    /// # Errors
    /// Returns an error if the handshake fails or the certificate files are invalid.
    pub async fn connect(&self, stream: Raw, address: &Address, protocol: Protocol) -> Result<Stream, String> {
        let alpn = match protocol {
            Protocol::Tcp => Alpn::Nothing,
            Protocol::Http => Alpn::Http1,
            Protocol::Http2 | Protocol::Grpc => Alpn::H2,
        };
        let config = self.clients.value.load().as_ref().as_ref().map_err(String::clone)?.get(false, alpn)?;
        let name = match address {
            _ if !self.name.is_empty() => ServerName::try_from(self.name.clone()),
            Address::Tcp(address) => Ok(ServerName::IpAddress(address.ip().into())),
            Address::Host(host, _) => ServerName::try_from(host.clone()),
            Address::Unix(_) => return Err("a Unix socket has no host name to verify: set SNI".into()),
        };
        let name = name.map_err(|_| "invalid TLS server name: set SNI".to_owned())?;
        let shown = name.to_str().into_owned();
        let shaken = TlsConnector::from(config).connect(name, stream).await;
        let failed = |error: std::io::Error| {
            text::tls_error(&error).map_or_else(|| error.to_string(), |error| text::error_text(error, &shown))
        };
        shaken.map(|stream| Stream::tls(stream.into())).map_err(failed)
    }
}
