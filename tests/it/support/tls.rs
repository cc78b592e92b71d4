//! Test CAs and certificates generated with rcgen, independently of the code under test, and a
//! blocking TLS client.

use super::{Response, read_response};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, RootCertStore, SignatureScheme, StreamOwned};
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The validity period of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// Valid now.
    Valid,
    /// Already expired.
    Expired,
    /// Not yet valid.
    Future,
}

/// A CA with a temporary directory for the certificates that it issues.
pub struct TestCa {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: tempfile::TempDir,
}

/// Paths of a certificate and its key.
#[derive(Clone, Debug)]
pub struct CertFiles {
    /// Certificate.
    pub cert: String,
    /// Key.
    pub key: String,
}

impl CertFiles {
    /// Overwrites these files with another certificate and key.
    pub fn replace_by(&self, other: &CertFiles) {
        std::fs::copy(&other.cert, &self.cert).expect("the certificate is copied");
        std::fs::copy(&other.key, &self.key).expect("the key is copied");
    }

    /// Returns a TLS server configuration with this certificate and no client authentication.
    pub fn server(&self) -> Arc<rustls::ServerConfig> {
        let key = PrivateKeyDer::from_pem_file(&self.key).expect("a key");
        let builder = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
        Arc::new(builder.with_single_cert(vec![self.der()], key).expect("a server"))
    }

    /// Returns the certificate as DER.
    pub fn der(&self) -> CertificateDer<'static> {
        CertificateDer::from_pem_file(&self.cert).expect("a certificate")
    }
}

impl TestCa {
    /// Creates a self-signed CA.
    pub fn new(name: &str) -> TestCa {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name.push(DnType::CommonName, name);
        let issuer =
            CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("a CA certificate");
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("ca.pem"), issuer.pem()).expect("a file");
        TestCa { issuer, dir }
    }

    /// Returns the path of the CA certificate.
    pub fn file(&self) -> String {
        self.dir.path().join("ca.pem").to_string_lossy().into_owned()
    }

    /// Returns the CA's directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Issues a client and server certificate with these names.
    pub fn issue(&self, file: &str, names: &[&str], validity: Validity) -> CertFiles {
        let purposes = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue_for(file, names, validity, &purposes)
    }

    /// Issues a certificate with these extended key usages.
    pub fn issue_for(
        &self,
        file: &str,
        names: &[&str],
        validity: Validity,
        purposes: &[ExtendedKeyUsagePurpose],
    ) -> CertFiles {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("names");
        params.distinguished_name.push(DnType::CommonName, file);
        params.extended_key_usages = purposes.to_vec();
        params.use_authority_key_identifier_extension = true;
        match validity {
            Validity::Valid => {}
            Validity::Expired => {
                params.not_before = date_time_ymd(2019, 1, 1);
                params.not_after = date_time_ymd(2020, 1, 1);
            }
            Validity::Future => {
                params.not_before = date_time_ymd(2090, 1, 1);
                params.not_after = date_time_ymd(2091, 1, 1);
            }
        }
        let key = KeyPair::generate().expect("a key");
        let created = params.signed_by(&key, &self.issuer).expect("a certificate");
        let path = |suffix: &str| self.dir.path().join(format!("{file}{suffix}")).to_string_lossy().into_owned();
        let files = CertFiles { cert: path(".pem"), key: path("-key.pem") };
        std::fs::write(&files.cert, created.pem()).expect("a file");
        std::fs::write(&files.key, key.serialize_pem()).expect("a file");
        files
    }

    /// Returns a TLS client configuration that trusts this CA.
    pub fn client(&self, identity: Option<&CertFiles>) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.issuer.der().clone()).expect("a CA certificate");
        finish(client_builder().with_root_certificates(roots), identity)
    }
}

fn client_builder() -> rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
}

fn finish(
    builder: rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>,
    identity: Option<&CertFiles>,
) -> Arc<ClientConfig> {
    Arc::new(match identity {
        Some(files) => {
            let key = PrivateKeyDer::from_pem_file(&files.key).expect("a key");
            builder.with_client_auth_cert(vec![files.der()], key).expect("a client")
        }
        None => builder.with_no_client_auth(),
    })
}

/// Returns a TLS client configuration that trusts the CAs in a PEM file.
pub fn trusting_client(ca: &Path, identity: &CertFiles) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(ca).expect("a CA bundle") {
        roots.add(certificate.expect("a certificate")).expect("a CA certificate");
    }
    finish(client_builder().with_root_certificates(roots), Some(identity))
}

/// Returns a TLS client configuration that skips server verification.
pub fn insecure_client(identity: Option<&CertFiles>) -> Arc<ClientConfig> {
    finish(client_builder().dangerous().with_custom_certificate_verifier(Arc::new(NoVerification)), identity)
}

#[derive(Debug)]
struct NoVerification;

impl ServerCertVerifier for NoVerification {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        rustls::crypto::ring::default_provider().signature_verification_algorithms.supported_schemes()
    }
}

/// A TLS connection.
pub struct Tls(BufReader<StreamOwned<ClientConnection, TcpStream>>);

impl Tls {
    /// Connects, sends `plaintext_prefix` unencrypted and performs the handshake. A rejected client
    /// certificate may only be noticed on a later read.
    pub fn connect(
        config: &Arc<ClientConfig>,
        address: &str,
        name: &str,
        plaintext_prefix: &[u8],
    ) -> std::io::Result<Tls> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        stream.write_all(plaintext_prefix)?;
        let name = ServerName::try_from(name.to_owned()).expect("a name");
        let mut connection = ClientConnection::new(config.clone(), name).expect("a client");
        while connection.is_handshaking() {
            connection.complete_io(&mut stream)?;
        }
        Ok(Tls(BufReader::new(StreamOwned::new(connection, stream))))
    }

    /// Returns the rustls connection.
    pub fn state(&self) -> &ClientConnection {
        &self.0.get_ref().conn
    }

    /// Returns the server's leaf certificate.
    pub fn server_certificate(&self) -> CertificateDer<'static> {
        self.state().peer_certificates().expect("a completed handshake")[0].clone().into_owned()
    }

    /// Writes and flushes `bytes`.
    pub fn send(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.0.get_mut().write_all(bytes)?;
        self.0.get_mut().flush()
    }

    /// Reads available data. Returns 0 at the end of the stream.
    pub fn receive(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        self.0.read(into)
    }

    /// Half-closes the TCP connection without `close_notify`, and reads a response.
    pub fn half_close_and_read(mut self) -> std::io::Result<Response> {
        self.0.get_ref().sock.shutdown(std::net::Shutdown::Write)?;
        read_response(&mut self.0, false)
    }

    /// Sends an HTTP/1.1 GET and keeps the connection open.
    pub fn get(&mut self, target: &str) -> std::io::Result<Response> {
        self.request("GET", target, &[], b"")
    }

    /// Sends an HTTP/1.1 request and keeps the connection open.
    pub fn request(
        &mut self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> std::io::Result<Response> {
        let mut head = format!("{method} {target} HTTP/1.1\r\nHost: test\r\nContent-Length: {}\r\n", body.len());
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        self.send(format!("{head}\r\n").as_bytes())?;
        self.send(body)?;
        read_response(&mut self.0, false)
    }
}
