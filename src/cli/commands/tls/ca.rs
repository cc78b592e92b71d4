//! `tls ca`: creates a certificate authority (`spec/acl-and-tls.md` 15.1).

use super::{exists, not_after, save};
use crate::{Command, Context, Exit, Run};
use tribune_tls::x509::{Key, Request, Usage, encode_pem};

/// The `tls ca` command group.
pub static COMMAND: Command = Command::group(
    &["tls", "ca"],
    "Create a CA for TLS",
    "Usage: {program} tls ca <subcommand> [options]

  Creates the CA that signs a cluster's certificates.",
);

/// `tls ca create`.
pub static CREATE: Command = Command::new::<Flags>(
    &["tls", "ca", "create"],
    "Create a new CA",
    "Usage: {program} tls ca create [options]

  Creates a CA in the working directory: a certificate, which every agent
  needs, and a private key, which signs certificates and must be stored safely.

      $ {program} tls ca create
      ==> Saved consul-agent-ca.pem
      ==> Saved consul-agent-ca-key.pem",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Additional domain that the CA may sign for, besides localhost and -domain. Used with
    /// -name-constraint. May be repeated.
    #[arg(long)]
    additional_name_constraint: Vec<String>,
    /// Cluster ID, included in the certificate as a SPIFFE ID.
    #[arg(long)]
    cluster_id: String,
    /// Common name of the CA. Defaults to "Consul Agent CA" and the serial number.
    #[arg(long, value_name = "NAME")]
    common_name: String,
    /// Number of days for which the CA is valid.
    #[arg(long, default_value = "1825")]
    days: i64,
    /// DNS domain of the cluster; file names begin with it.
    #[arg(long, default_value = "consul")]
    domain: String,
    /// Add name constraints, so that the CA can sign only for -domain, localhost and
    /// -additional-name-constraint. This cannot be changed later.
    #[arg(long)]
    name_constraint: bool,
}

/// Formats a big-endian serial number in decimal.
fn decimal(bytes: &[u8]) -> String {
    let mut digits = vec![0u8];
    for byte in bytes {
        let mut carry = u32::from(*byte);
        for digit in &mut digits {
            let value = u32::from(*digit) * 256 + carry;
            *digit = (value % 10) as u8;
            carry = value / 10;
        }
        while carry > 0 {
            digits.push((carry % 10) as u8);
            carry /= 10;
        }
    }
    digits.iter().rev().map(|digit| char::from(b'0' + digit)).collect()
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let domain = self.domain.as_str();
        let (cert_file, key_file) = (format!("{domain}-agent-ca.pem"), format!("{domain}-agent-ca-key.pem"));
        for path in [&cert_file, &key_file] {
            if exists(path) {
                return Err(Exit::error(format!("{path} already exists.")));
            }
        }
        if self.days < 1 {
            return Err(Exit::error("-days must be at least 1"));
        }
        let now = chrono::Utc::now().timestamp();
        let mut request = Request::new(Usage::Authority(None), now, not_after(now, self.days)?);
        request.organization = "Tribune".into();
        request.common_name = match self.common_name.as_str() {
            "" => format!("Consul Agent CA {}", decimal(&request.serial)),
            name => name.to_owned(),
        };
        if self.name_constraint {
            request.permitted = self.additional_name_constraint.clone();
            request.permitted.extend([domain.to_owned(), "localhost".to_owned()]);
        }
        if !self.cluster_id.is_empty() {
            request.uris = vec![format!("spiffe://{}.{domain}", self.cluster_id.as_str())];
        }
        let (key, key_pem) = Key::generate().map_err(Exit::failure)?;
        let certificate = request.self_signed(&key).map_err(Exit::failure)?;
        save(cx, &cert_file, &encode_pem("CERTIFICATE", &certificate), 0o644)?;
        save(cx, &key_file, &key_pem, 0o600)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serial_numbers_are_shown_in_decimal() {
        assert_eq!(decimal(&[0]), "0");
        assert_eq!(decimal(&[1, 0]), "256");
        let number = 0x73da_3132_7288_cf79_f838_7d80_c66f_f014_u128;
        assert_eq!(decimal(&number.to_be_bytes()), number.to_string());
    }
}
