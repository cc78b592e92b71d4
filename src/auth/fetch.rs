//! HTTP client for identity providers, with timeouts, a response size limit and configurable CAs.

use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject};
use rustls::{ClientConfig, RootCertStore};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// Default timeout for a whole request, from connecting to the last byte of the response.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of a response body.
pub const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Why an HTTP client could not be built.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The CA certificates are not valid PEM.
    #[error(transparent)]
    Pem(#[from] pem::Error),
    /// The PEM data contains no certificate.
    #[error("no CERTIFICATE block in the PEM text")]
    NoCertificate,
    /// A CA certificate is malformed.
    #[error("failed to parse a certificate in the PEM data")]
    MalformedCertificate,
    /// rustls rejects the configuration.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    /// reqwest rejects the configuration.
    #[error(transparent)]
    Http(#[from] reqwest::Error),
}

/// Why a request produced no usable response.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The shared client could not be built.
    #[error(transparent)]
    Client(Arc<ClientError>),
    /// The request failed or timed out.
    #[error("{}", format_error_chain(.0))]
    Request(#[from] reqwest::Error),
    /// The body exceeds [`MAX_RESPONSE_BYTES`].
    #[error("the response is larger than {MAX_RESPONSE_BYTES} bytes")]
    TooLarge,
}

/// Parses PEM certificates into a root store.
///
/// # Errors
/// Returns an error if there are no certificates or one is malformed.
pub(super) fn roots(pem: &str) -> Result<RootCertStore, ClientError> {
    let mut roots = RootCertStore::empty();
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let (added, ignored) = roots.add_parsable_certificates(certificates?);
    match (added, ignored) {
        (0, 0) => Err(ClientError::NoCertificate),
        (_, 0) => Ok(roots),
        _ => Err(ClientError::MalformedCertificate),
    }
}

/// Builds a client that trusts `ca_pem`, or the system roots if it is empty.
///
/// # Errors
/// Returns an error if the certificates cannot be parsed.
pub(super) fn client(ca_pem: &str) -> Result<reqwest::Client, ClientError> {
    client_with_timeouts(ca_pem, REQUEST_TIMEOUT, REQUEST_TIMEOUT)
}

/// Builds a [`client`] with the given connect and request timeouts.
///
/// # Errors
/// Returns an error if the certificates cannot be parsed.
pub(super) fn client_with_timeouts(
    ca_pem: &str,
    connect: Duration,
    timeout: Duration,
) -> Result<reqwest::Client, ClientError> {
    let roots = if ca_pem.is_empty() {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        roots
    } else {
        roots(ca_pem)?
    };
    let tls = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(reqwest::redirect::Policy::none())
        .timeout(timeout)
        .connect_timeout(connect)
        .build()?)
}

/// Sends a request and returns the status and body.
///
/// # Errors
/// Returns an error if the request fails or the response is too large.
pub(super) async fn send(request: reqwest::RequestBuilder) -> Result<(u16, Vec<u8>), FetchError> {
    let mut response = request.send().await.map_err(redact_error)?;
    let status = response.status().as_u16();
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(redact_error)? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(FetchError::TooLarge);
        }
        body.extend_from_slice(&chunk);
    }
    Ok((status, body))
}

/// Removes the user info and the query, which can contain credentials, from a URL.
pub(super) fn redact_url(url: &str) -> String {
    let url = url.split(['?', '#']).next().unwrap_or(url);
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let authority = rest.split('/').next().unwrap_or(rest);
    let host = authority.rfind('@').map_or(0, |at| at + 1);
    format!("{scheme}://{}", &rest[host..])
}

/// Applies [`redact_url`] to the URL in an error.
fn redact_error(error: reqwest::Error) -> reqwest::Error {
    let url = error.url().and_then(|url| reqwest::Url::parse(&redact_url(url.as_str())).ok());
    match url {
        Some(url) => error.with_url(url),
        None => error.without_url(),
    }
}

/// Shared client that trusts the system roots.
static SYSTEM_ROOTS_CLIENT: LazyLock<Result<reqwest::Client, Arc<ClientError>>> =
    LazyLock::new(|| client("").map_err(Arc::new));

/// Sends a GET request and returns the status and body. Redirects are not followed.
///
/// # Errors
/// Returns an error if the request fails or the response is too large.
pub async fn get(url: &str, headers: &[(String, String)]) -> Result<(u16, Vec<u8>), FetchError> {
    let client = SYSTEM_ROOTS_CLIENT.as_ref().map_err(|error| FetchError::Client(error.clone()))?;
    send(headers.iter().fold(client.get(url), |request, (name, value)| request.header(name, value))).await
}

/// Formats an error with its chain of causes. The outermost error includes the URL.
fn format_error_chain(error: &reqwest::Error) -> String {
    let mut message = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        message.push_str(&format!(": {inner}"));
        cause = inner.source();
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Generates a CA and a leaf certificate for the loopback address.
    fn certificates() -> (String, CertificateDer<'static>, PrivateKeyDer<'static>) {
        let ca_key = rcgen::KeyPair::generate().expect("a key");
        let mut params = rcgen::CertificateParams::new(Vec::new()).expect("parameters");
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let ca = params.self_signed(&ca_key).expect("a CA").pem();
        let issuer = rcgen::Issuer::new(params, ca_key);
        let key = rcgen::KeyPair::generate().expect("a key");
        let leaf = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("parameters");
        let leaf = leaf.signed_by(&key, &issuer).expect("a certificate");
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
        (ca, leaf.der().clone(), key)
    }

    /// Starts a TLS server that responds with `head` followed by `bytes` bytes.
    async fn serve(
        certificate: CertificateDer<'static>,
        key: PrivateKeyDer<'static>,
        head: String,
        bytes: usize,
    ) -> String {
        let config = rustls::ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)
            .expect("a configuration");
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("https://{}/", listener.local_addr().expect("an address"));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let _ = stream.read(&mut [0; 4096]).await;
                let _ = stream.write_all(head.as_bytes()).await;
                let _ = stream.write_all(&vec![b'x'; bytes]).await;
                let _ = stream.shutdown().await;
            }
        });
        url
    }

    #[tokio::test]
    async fn only_servers_signed_by_configured_ca_are_trusted() {
        let (ca, certificate, key) = certificates();
        let url = serve(certificate, key, "HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n".into(), 1).await;
        let request_with_ca = async |ca: &str| send(client(ca).expect("a client").get(&url)).await;
        assert_eq!(request_with_ca(&ca).await.expect("a response"), (200, b"x".to_vec()));
        let error = request_with_ca(&certificates().0).await.expect_err("untrusted CA");
        assert!(error.to_string().contains("invalid peer certificate"), "{error}");
    }

    #[tokio::test]
    async fn oversized_responses_fail_and_redirects_are_not_followed() {
        let (ca, certificate, key) = certificates();
        let big =
            serve(certificate, key, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n".into(), MAX_RESPONSE_BYTES + 1)
                .await;
        let error = send(client(&ca).expect("a client").get(big)).await.expect_err("too large");
        assert_eq!(error.to_string(), format!("the response is larger than {MAX_RESPONSE_BYTES} bytes"));
        let (ca, certificate, key) = certificates();
        let head = "HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n".to_owned();
        let moved = serve(certificate, key, head, 0).await;
        assert_eq!(send(client(&ca).expect("a client").get(moved)).await.expect("a response"), (302, Vec::new()));
    }

    #[test]
    fn invalid_ca_pem_is_rejected() {
        for bad in ["x", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
            assert!(client(bad).is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn errors_contain_no_credentials_from_the_url() {
        assert_eq!(redact_url("https://joe:secret@host/a@b?key=secret"), "https://host/a@b");
        assert_eq!(redact_url("https://host"), "https://host");
        let error = get("http://joe:secret@127.0.0.1:1/keys?key=secret", &[]).await.expect_err("a closed port");
        let message = error.to_string();
        assert!(message.contains("127.0.0.1:1/keys") && !message.contains("secret"), "{message}");
    }
}
