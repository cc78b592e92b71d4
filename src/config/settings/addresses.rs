//! The `ports`, `addresses` and `unix_sockets` blocks (`spec/agent-config.md` 2).

use crate::setting::{Key, rows, settings};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The address of a listener.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ListenAddr {
    /// TCP (and UDP for DNS).
    Ip(SocketAddr),
    /// A Unix socket. An existing file at the path is replaced.
    Unix(PathBuf),
}

impl ListenAddr {
    /// Returns the IP address and port, or `None` for a Unix socket.
    pub fn ip(&self) -> Option<SocketAddr> {
        match self {
            ListenAddr::Ip(address) => Some(*address),
            ListenAddr::Unix(_) => None,
        }
    }
}

impl fmt::Display for ListenAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenAddr::Ip(address) => write!(f, "{address}"),
            ListenAddr::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

settings! {
    /// The `ports` block. A port of 0 or less disables the listener.
    Ports {
        /// DNS port (UDP and TCP).
        dns: i32 = 8600, Restart;
        /// HTTP API port.
        http: i32 = 8500, Restart;
        /// HTTPS API port.
        https: i32 = -1, Restart;
        /// Plaintext gRPC port, which serves xDS to Envoy. Defaults to 8502 with `-dev`.
        grpc: i32 = -1, Restart;
        /// gRPC TLS port, used by peered clusters, and by Envoy if `tls.grpc` has a certificate.
        /// Defaults to 8503 on servers.
        grpc_tls: i32, Restart;
        /// LAN gossip port.
        serf_lan: i32 = 8301, Restart;
        /// WAN gossip port. -1 disables WAN gossip.
        serf_wan: i32 = 8302, Restart;
        /// Server RPC port.
        server: i32 = 8300, Restart;
        /// Lowest port assigned automatically to a sidecar.
        sidecar_min_port: i32 = 21000, Restart, "ConnectSidecarMinPort";
        /// Highest port assigned automatically to a sidecar.
        sidecar_max_port: i32 = 21255, Restart, "ConnectSidecarMaxPort";
        /// Lowest port assigned to a check exposed through a proxy.
        expose_min_port: i32 = 21500, Restart, "ExposeMinPort";
        /// Highest port assigned to a check exposed through a proxy.
        expose_max_port: i32 = 21755, Restart, "ExposeMaxPort";
    }
    keys {
        /// Lowest port for Consul's former managed proxies.
        "proxy_min_port": Int = 20000, Unused;
        /// Highest port for Consul's former managed proxies.
        "proxy_max_port": Int = 20255, Unused;
    }
}

/// The `addresses` block, which overrides `client_addr` per listener.
pub(crate) const ADDRESSES: &[Key] = rows! {
    /// Space-separated bind addresses for DNS. Defaults to `client_addr`.
    "dns": Text, Restart;
    /// Space-separated bind addresses for HTTP, or `unix:///path`. Defaults to `client_addr`.
    "http": Text, Restart;
    /// Space-separated bind addresses for HTTPS, or `unix:///path`. Defaults to `client_addr`.
    "https": Text, Restart;
    /// Space-separated bind addresses for gRPC, or `unix:///path`. Defaults to `client_addr`.
    "grpc": Text, Restart;
    /// Space-separated bind addresses for gRPC over TLS, or `unix:///path`. Defaults to
    /// `client_addr`.
    "grpc_tls": Text, Restart;
};

settings! {
    /// The `unix_sockets` block. An empty value leaves the system default.
    UnixSockets {
        /// Name or ID of the user that owns Unix sockets.
        user: String, Restart, "UnixSocketUser";
        /// Name or ID of the group that owns Unix sockets.
        group: String, Restart, "UnixSocketGroup";
        /// File mode of Unix sockets, in octal.
        mode: String, Restart, "UnixSocketMode";
    }
}
