//! Loads certificates and keys from PEM files, with Consul's error messages.

use super::{Certificate, Identity, PemError, provider};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::CertifiedKey;
use rustls::{InconsistentKeys, RootCertStore};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum file size. A bundle of all public CAs is about 250 KiB.
pub(super) const MAX_FILE_BYTES: u64 = 16 << 20;

/// Reads a file.
///
/// # Errors
/// Returns an error if the file cannot be read or is too large.
pub fn read(path: &str) -> Result<Vec<u8>, PemError> {
    let failed = |source| PemError::Read { path: path.to_owned(), source };
    let mut content = Vec::new();
    File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut content)).map_err(failed)?;
    match content.len() as u64 > MAX_FILE_BYTES {
        true => Err(PemError::TooLarge { path: path.to_owned() }),
        false => Ok(content),
    }
}

/// Parses the certificates in PEM data, skipping other blocks.
///
/// # Errors
/// Returns an error if a block is malformed or there are no certificates.
pub fn certificates(pem: &[u8]) -> Result<Vec<Certificate>, PemError> {
    let found: Result<Vec<Certificate>, _> = Certificate::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        _ => Err(PemError::NoCertificate),
    }
}

/// Parses the certificates in several PEM strings, skipping invalid strings.
pub fn valid_certificates<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<Certificate> {
    texts.into_iter().flat_map(|text| certificates(text.as_bytes()).unwrap_or_default()).collect()
}

/// Loads the CA certificates in a file.
///
/// # Errors
/// Returns an error that names the file if it is unreadable or has no usable CA.
pub fn load_ca_file(path: &str) -> Result<Vec<Certificate>, PemError> {
    let unparsable = || PemError::NoUsableCa { path: path.to_owned() };
    let cas = certificates(&read(path)?).map_err(|_| unparsable())?;
    let (usable, _) = RootCertStore::empty().add_parsable_certificates(cas.iter().cloned());
    if usable == 0 { Err(unparsable()) } else { Ok(cas) }
}

/// Lists all files under a directory recursively, sorted by path.
///
/// # Errors
/// Returns an error if a directory cannot be read.
pub fn files_below(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() { files.extend(files_below(&path)?) } else { files.push(path) }
    }
    files.sort();
    Ok(files)
}

/// Loads the CAs from `file` if set, otherwise from `directory`. Returns none if both are empty.
///
/// # Errors
/// Returns an error if a file is unreadable or invalid, or the directory contains no CAs.
pub fn load_cas(file: &str, directory: &str) -> Result<Vec<Certificate>, PemError> {
    if !file.is_empty() {
        return load_ca_file(file).map_err(|error| PemError::CaFile { path: file.to_owned(), source: Box::new(error) });
    }
    if directory.is_empty() {
        return Ok(Vec::new());
    }
    let files = files_below(Path::new(directory))
        .map_err(|source| PemError::CaDirectory { path: directory.to_owned(), source })?;
    let mut cas = Vec::new();
    for file in files {
        cas.extend(load_cas(&file.to_string_lossy(), "")?);
    }
    if cas.is_empty() { Err(PemError::EmptyCaDirectory) } else { Ok(cas) }
}

/// Loads a certificate chain and its private key from files.
///
/// # Errors
/// Returns an error if a file is unreadable or not PEM, or the key does not match the certificate.
pub fn identity(cert_file: &str, key_file: &str) -> Result<Identity, PemError> {
    let (chain, key) = (read(cert_file)?, read(key_file)?);
    parse_identity(&chain, &key)
}

/// Parses a certificate chain and its private key from PEM data.
///
/// # Errors
/// Returns an error if either is invalid or the key does not match the certificate.
pub fn parse_identity(chain: &[u8], key: &[u8]) -> Result<Identity, PemError> {
    let chain = certificates(chain)?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| PemError::NoKey)?;
    match CertifiedKey::from_der(chain, key, &provider()) {
        Ok(identity) => Ok(Arc::new(identity)),
        Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => Err(PemError::KeyMismatch),
        Err(error) => Err(PemError::Unusable(error)),
    }
}

/// Builds a root store from CA certificates, skipping unusable ones.
pub fn store(cas: &[Certificate]) -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(cas.iter().cloned());
    store
}

#[cfg(test)]
mod tests {
    use super::*;

    fn self_signed() -> (String, String) {
        let generated = rcgen::generate_simple_self_signed(vec!["a.test".to_owned()]).expect("a certificate");
        (generated.cert.pem(), generated.signing_key.serialize_pem())
    }

    #[test]
    fn file_errors_match_consul_messages() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| {
            let path = directory.path().join(name);
            std::fs::write(&path, text).expect("a file");
            path.to_string_lossy().into_owned()
        };
        let ((cert, key), (_, other)) = (self_signed(), self_signed());
        let (cert, key, other) = (write("cert.pem", &cert), write("key.pem", &key), write("other.pem", &other));
        assert!(identity(&cert, &key).is_ok());
        let failures = [
            (cert.as_str(), other.as_str(), "tls: private key does not match public key"),
            (key.as_str(), key.as_str(), "tls: failed to find any PEM data in certificate input"),
            (cert.as_str(), cert.as_str(), "tls: failed to find any PEM data in key input"),
            ("/nope.pem", key.as_str(), "open /nope.pem: no such file or directory"),
        ];
        for (cert, key, text) in failures {
            assert_eq!(identity(cert, key).map(drop).expect_err("not valid").to_string(), text);
        }
        assert_eq!(load_cas(&cert, "/nope").expect("the file wins").len(), 1);
        let error = load_cas(&key, "").expect_err("a key is not a CA").to_string();
        assert_eq!(error, format!("Error loading from {key}: Couldn't parse PEM in: {key}"));
        assert_eq!(load_cas("", "/nope").expect_err("absent").to_string(), "lstat /nope: no such file or directory");
    }

    #[test]
    fn ca_path_is_walked_recursively_and_must_contain_ca() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().to_string_lossy().into_owned();
        assert_eq!(load_cas("", &path).expect_err("empty").to_string(), "Error loading from CAPath: no CAs found");
        std::fs::create_dir(directory.path().join("deep")).expect("a directory");
        std::fs::write(directory.path().join("a.pem"), self_signed().0).expect("a file");
        std::fs::write(directory.path().join("deep/b.pem"), self_signed().0 + &self_signed().0).expect("a file");
        assert_eq!(load_cas("", &path).expect("three").len(), 3);
    }
}
