//! Fuzz entry points for certificates and CSRs, used by `tribune_fuzzing`.

use super::x509::{Csr, Names, ParsedCert, peer_uri};

fn names(names: &Names) {
    let count = names.dns().len() + names.uris().len() + names.emails().len() + names.ips().len();
    assert!(count <= 1 << 20, "more names than there are bytes");
}

/// Parses `data` as a CSR (`pem` or `der`) or as a certificate (`certificate`).
pub fn read(what: &str, data: &[u8]) {
    match what {
        "pem" => {
            let Ok(text) = std::str::from_utf8(data) else { return };
            if let Ok(csr) = Csr::from_pem(text) {
                names(csr.names());
            }
        }
        "der" => {
            if let Ok(csr) = Csr::from_der(data) {
                assert!(csr.public().len() <= data.len(), "the public key is longer than the input");
                names(csr.names());
            }
        }
        "certificate" => {
            let _ = peer_uri(&data.into());
            if let Ok(parsed) = ParsedCert::from_der(data) {
                let _ = (parsed.key_kind(), parsed.serial_hex(), parsed.key_id_hex());
                assert!(parsed.dns().len() + parsed.uris().len() <= data.len(), "more names than there are bytes");
            }
        }
        _ => {}
    }
}
