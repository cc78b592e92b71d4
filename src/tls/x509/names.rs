//! Subject alternative names (RFC 5280 4.2.1.6).

use std::net::IpAddr;
use x509_parser::extensions::GeneralName;

/// The subject alternative names of a certificate or a CSR.
#[derive(Clone, Debug, Default)]
pub struct Names {
    dns: Vec<String>,
    uris: Vec<String>,
    emails: Vec<String>,
    ips: Vec<IpAddr>,
}

fn address(octets: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(octets).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

fn borrowed(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).collect()
}

impl Names {
    /// Collects the names. Returns `None` if one is malformed, because skipping it would hide it
    /// from the checks on the number and kind of names.
    pub(super) fn from_general_names(general: &[GeneralName<'_>]) -> Option<Names> {
        let mut names = Names::default();
        for name in general {
            match *name {
                GeneralName::DNSName(name) => names.dns.push(name.to_owned()),
                GeneralName::URI(uri) => names.uris.push(uri.to_owned()),
                GeneralName::RFC822Name(email) => names.emails.push(email.to_owned()),
                GeneralName::IPAddress(octets) => names.ips.push(address(octets)?),
                GeneralName::Invalid(..) => return None,
                _ => {}
            }
        }
        Some(names)
    }

    /// Returns the DNS SANs.
    pub fn dns(&self) -> Vec<&str> {
        borrowed(&self.dns)
    }

    /// Returns the URI SANs.
    pub fn uris(&self) -> Vec<&str> {
        borrowed(&self.uris)
    }

    /// Returns the email SANs.
    pub fn emails(&self) -> Vec<&str> {
        borrowed(&self.emails)
    }

    /// Returns the IP SANs.
    pub fn ips(&self) -> Vec<IpAddr> {
        self.ips.clone()
    }
}
