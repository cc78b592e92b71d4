//! Networks in prefix notation.

use std::fmt;
use std::net::IpAddr;

/// A network in prefix notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Cidr {
    /// Network address.
    pub address: IpAddr,
    /// Prefix length, bits.
    pub bits: u8,
}

impl Cidr {
    /// Returns whether the network contains the address. An IPv4-mapped IPv6 address counts as
    /// IPv4.
    pub fn contains(&self, ip: IpAddr) -> bool {
        let number = |ip: IpAddr| match ip.to_canonical() {
            IpAddr::V4(v4) => (u128::from(u32::from(v4)) << 96, 32),
            IpAddr::V6(v6) => (u128::from(v6), 128),
        };
        let ((network, width), (ip, ip_width)) = (number(self.address), number(ip));
        width == ip_width && (self.bits == 0 || (network ^ ip) >> (128 - u32::from(self.bits)) == 0)
    }
}

impl std::str::FromStr for Cidr {
    type Err = String;

    /// Parses `10.0.0.0/8`. The error message matches Consul's.
    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("invalid CIDR address: {text}");
        let (address, bits) = text.split_once('/').ok_or_else(invalid)?;
        let address: IpAddr = address.parse().map_err(|_| invalid())?;
        let bits: u8 = bits.parse().map_err(|_| invalid())?;
        if bits > if address.is_ipv4() { 32 } else { 128 } {
            return Err(invalid());
        }
        Ok(Cidr { address, bits })
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.bits)
    }
}
