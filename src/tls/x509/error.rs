//! Errors of encoding a certificate or a CSR.

/// Why a certificate or a CSR could not be created.
#[derive(Debug, thiserror::Error)]
pub(super) enum EncodeError {
    #[error("x509: {0:?} cannot be encoded as an IA5String")]
    NotAscii(String),
    #[error("x509: the validity period must be within the years 0 to 9999")]
    Validity,
    #[error("x509: {0}")]
    Rcgen(#[from] rcgen::Error),
    #[error("x509: malformed certificate")]
    Malformed,
}

impl From<yasna::ASN1Error> for EncodeError {
    fn from(_: yasna::ASN1Error) -> EncodeError {
        EncodeError::Malformed
    }
}
