//! Version constants: the Consul version that Tribune is compatible with, and its own version.

/// Version of the API and of the wire formats, as clients and peers see it.
pub const COMPATIBLE: &str = "1.21.4";

/// Version of this package.
pub const OWN: &str = env!("CARGO_PKG_VERSION");

/// Replaces the commit hash in version strings, so that Tribune is not mistaken for Consul.
pub const REVISION: &str = concat!(env!("CARGO_PKG_VERSION"), "-tribune");

/// RFC 3339 time of the build; the epoch unless the packager sets `TRIBUNE_BUILD_DATE`.
pub const BUILD_DATE: &str = match option_env!("TRIBUNE_BUILD_DATE") {
    Some(date) => date,
    None => "1970-01-01T00:00:01Z",
};

/// The default Serf protocol version.
pub const PROTOCOL: u8 = 2;

/// The oldest and newest supported Serf protocol versions.
pub const PROTOCOL_RANGE: (u8, u8) = (2, 3);
