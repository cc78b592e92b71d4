//! The `tls` block (`docs/tls.md`). Each protocol's settings override `tls.defaults`.

use crate::setting::{Key, rows};

/// Declares the keys of a protocol block. The keys for outgoing connections apply only to some
/// protocols.
macro_rules! protocol {
    ($change:ident, $outgoing:ident, $auto:ident) => {
        rows! {
            /// PEM file of trusted CA certificates. Takes precedence over `ca_path`.
            "ca_file": Text, $change;
            /// Directory of PEM files with trusted CA certificates.
            "ca_path": Text, $change;
            /// PEM file with the agent's certificate.
            "cert_file": Text, $change;
            /// PEM file with the agent's private key.
            "key_file": Text, $change;
            /// Minimum TLS version: `TLS_AUTO`, or `TLSv1_0` to `TLSv1_3`. Defaults to `TLSv1_2`.
            "tls_min_version": Text, $change;
            /// Comma-separated TLS 1.2 cipher suites. Defaults to all supported suites.
            "tls_cipher_suites": Text, $change;
            /// Require a client certificate on incoming connections (mTLS).
            "verify_incoming": Bool, $change;
            /// Use TLS for outgoing connections and verify the peer's certificate.
            "verify_outgoing": Bool, $outgoing;
            /// Verify that a server's certificate is issued for a server host name.
            "verify_server_hostname": Bool, $outgoing;
            /// Use the certificate issued by the servers for gRPC.
            "use_auto_cert": Bool, $auto;
        }
    };
}

/// The `tls` block.
pub(crate) const TLS: &[Key] = rows! {
    /// Defaults for all protocols.
    "defaults": Object(protocol!(Reload, Reload, Unused)), Block;
    /// The server RPC port.
    "internal_rpc": Object(protocol!(Reload, Reload, Unused)), Block;
    /// The HTTPS API.
    "https": Object(protocol!(Reload, Unused, Unused)), Block;
    /// gRPC (`ports.grpc_tls`).
    "grpc": Object(protocol!(Reload, Unused, Reload)), Block;
};
