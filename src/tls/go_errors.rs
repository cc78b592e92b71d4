//! Formats rustls handshake and certificate errors as Go's messages.

use rustls::{CertificateError, Error};
use std::io;

/// Returns the TLS error inside an I/O error, if any.
pub fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref().and_then(|inner| inner.downcast_ref::<Error>())
}

/// Formats a certificate error as Go does. `name` is the peer's expected name.
pub fn certificate_message(reason: &CertificateError, name: &str) -> String {
    match reason {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "x509: certificate signed by unknown authority".to_owned()
        }
        CertificateError::NotValidForName => format!("x509: certificate is not valid for {name}"),
        CertificateError::NotValidForNameContext { presented, .. } => {
            let names: Vec<_> = presented.iter().map(|debug_name| plain_name(debug_name)).collect();
            format!("x509: certificate is valid for {}, not {name}", names.join(", "))
        }
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => "x509: certificate has expired or is not yet valid".to_owned(),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "x509: certificate specifies an incompatible key usage".to_owned()
        }
        CertificateError::Other(other) if matches!(other.0.downcast_ref(), Some(webpki::Error::NameConstraintViolation)) => {
            "x509: a root or intermediate certificate is not authorized to sign for this name: a name of the certificate \
             is not permitted by any constraint"
                .to_owned()
        }
        other => format!("x509: {other}"),
    }
}

/// Formats a handshake error as Go does. `name` is the peer's expected name.
pub fn error_message(error: &Error, name: &str) -> String {
    match error {
        Error::InvalidCertificate(reason) => {
            format!("tls: failed to verify certificate: {}", certificate_message(reason, name))
        }
        Error::InvalidMessage(_) => "tls: first record does not look like a TLS handshake".to_owned(),
        Error::AlertReceived(alert) => format!("remote error: tls: {}", spaced(&format!("{alert:?}"))),
        Error::NoCertificatesPresented => "tls: client didn't provide a certificate".to_owned(),
        other => format!("tls: {}", lowercase_first(&other.to_string())),
    }
}

/// Converts `DnsName("a.test")` to `a.test`.
fn plain_name(debug_name: &str) -> &str {
    debug_name.split('"').nth(1).unwrap_or(debug_name)
}

/// Converts `HandshakeFailure` to `handshake failure`.
fn spaced(name: &str) -> String {
    let mut text = String::with_capacity(name.len() + 4);
    for c in name.chars() {
        if c.is_uppercase() && !text.is_empty() {
            text.push(' ');
        }
        text.extend(c.to_lowercase());
    }
    text
}

/// Lowercases the first character.
pub(super) fn lowercase_first(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_lowercase().chain(letters).collect()).unwrap_or_default()
}
