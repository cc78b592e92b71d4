//! The `limits` block (`docs/limits.md`).

use crate::setting::{enum_setting, settings};
use tribune_types::GoDuration;

settings! {
    /// The `limits` block.
    Limits {
        /// Maximum number of concurrent HTTP connections per client IP. 0 means unlimited.
        http_max_conns_per_client: usize = 200, Reload, "HTTPMaxConnsPerClient";
        /// Timeout for the TLS handshake of an HTTPS connection.
        https_handshake_timeout: GoDuration = "5s", Restart, "HTTPSHandshakeTimeout";
        /// Server-side rate limits.
        request_limits: RequestLimits, Block;
        /// Timeout for a new connection to the RPC port to complete its handshake.
        rpc_handshake_timeout: GoDuration = "5s", Restart, "RPCHandshakeTimeout";
        /// Timeout for an RPC to a server.
        rpc_client_timeout: GoDuration = "60s", Reload, "RPCClientTimeout";
        /// Maximum RPCs per second from a client agent to the servers. -1 means unlimited.
        rpc_rate: f64 = -1, Reload, "RPCRateLimit";
        /// Burst size for `limits.rpc_rate`.
        rpc_max_burst: usize = 1000, Reload, "RPCMaxBurst";
        /// Maximum number of concurrent RPC connections per client IP. 0 means unlimited.
        rpc_max_conns_per_client: usize = 100, Reload, "RPCMaxConnsPerClient";
        /// Maximum size of a KV value, in bytes.
        kv_max_value_size: u64 = 524288, Restart, "KVMaxValueSize";
        /// Maximum size of a transaction request, in bytes.
        txn_max_req_len: u64 = 524288, Restart, "TxnMaxReqLen";
    }
}

enum_setting! {
    /// How requests over the rate limit are handled.
    RequestLimitsMode by eq {
        /// Rate limiting is off.
        #[default]
        Disabled = "disabled",
        /// Excess requests are counted and logged, but allowed.
        Permissive = "permissive",
        /// Excess requests are rejected.
        Enforcing = "enforcing",
    }
}

settings! {
    /// The `limits.request_limits` block.
    RequestLimits {
        /// How requests over the rate limit are handled: `permissive` logs them and `enforcing`
        /// rejects them.
        mode: RequestLimitsMode = "disabled", Reload;
        /// Maximum read requests per second. -1 means unlimited.
        read_rate: f64 = -1, Reload;
        /// Maximum write requests per second. -1 means unlimited.
        write_rate: f64 = -1, Reload;
    }
}
