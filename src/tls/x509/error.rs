//! Errors of creating and parsing keys, certificates and CSRs.

use super::csr::MAX_CSR;

/// A certificate is not valid DER, or has a malformed extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("x509: malformed certificate")]
pub struct MalformedCertificate;

/// Why a private key could not be generated or loaded.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The system's random number generator failed.
    #[error("failed to generate a key: {0}")]
    Generate(#[source] rcgen::Error),
    /// A generated key could not be converted to SEC 1.
    #[error("failed to encode the key: {0}")]
    Encode(#[source] yasna::ASN1Error),
    /// The data contains no private key.
    #[error("no PEM-encoded data found")]
    NoPem,
    /// The first PEM block is a certificate.
    #[error("unknown PEM block type for signing key: CERTIFICATE")]
    IsCertificate,
    /// rustls cannot load the key.
    #[error("unsupported signing key: {0}")]
    Load(#[source] rustls::Error),
    /// The key supports none of the signature schemes used for certificates.
    #[error("unsupported signing key")]
    Unsupported,
    /// The public half of the key cannot be parsed.
    #[error("unsupported signing key: {0}")]
    PublicKey(#[source] rcgen::Error),
}

/// Why a CSR was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CsrError {
    /// The PEM data exceeds the size limit.
    #[error("CSR is longer than {MAX_CSR} bytes")]
    TooLong,
    /// The data contains no PEM block.
    #[error("no PEM-encoded data found")]
    NoPem,
    /// The first PEM block is of another type.
    #[error("first PEM-block should be CERTIFICATE REQUEST type")]
    WrongBlockType,
    /// The request is not valid DER, or its alternative names are ambiguous.
    #[error("x509: malformed certificate request")]
    Malformed,
    /// The signature is invalid or uses an algorithm that is not accepted.
    #[error("x509: the certificate request is not signed by its key")]
    BadSignature,
}

/// Why a certificate and a key cannot act as a CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssuerError {
    /// The certificate cannot be parsed.
    #[error(transparent)]
    Certificate(#[from] MalformedCertificate),
    /// The key belongs to another certificate.
    #[error("x509: provided PrivateKey doesn't match parent's PublicKey")]
    KeyMismatch,
}

/// Why a certificate or a CSR could not be created.
#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    /// This DNS name or URI is not ASCII.
    #[error("x509: {0:?} cannot be encoded as an IA5String")]
    NotAscii(String),
    /// A date of the validity period is out of range.
    #[error("x509: the validity period must be within the years 0 to 9999")]
    Validity,
    /// The public key is unsupported, or encoding or signing failed.
    #[error("x509: {0}")]
    Rcgen(#[from] rcgen::Error),
    /// The encoded certificate does not have the expected structure.
    #[error("x509: malformed certificate")]
    Malformed(#[from] yasna::ASN1Error),
}
