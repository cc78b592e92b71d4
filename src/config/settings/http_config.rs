//! The `http_config` block.

use crate::setting::settings;
use std::collections::BTreeMap;
use tribune_types::Cidr;

settings! {
    /// The `http_config` block.
    HttpConfig {
        /// Path prefixes to block with status 403.
        block_endpoints: Vec<String>, Restart, "HTTPBlockEndpoints";
        /// Headers to add to every response.
        response_headers: BTreeMap<String, String>, Restart, "HTTPResponseHeaders";
        /// Honor the `?cached` query parameter.
        use_cache: bool = true, Restart, "HTTPUseCache";
        /// Maximum size of a request's headers, in bytes. 0 means 1 MiB.
        max_header_bytes: u32, Restart, "HTTPMaxHeaderBytes";
    }
    keys {
        /// CIDR ranges allowed to call write endpoints. If unset, all are allowed.
        "allow_write_http_from": Texts, Restart, "AllowWriteHTTPFrom";
    }
    derived {
        /// Networks that may call the agent's write endpoints; empty allows all.
        allow_write_http_from: Vec<Cidr>;
    }
}
