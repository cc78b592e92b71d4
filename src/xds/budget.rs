//! Memory budgets for the xDS resources of one proxy.
//!
//! Extensions, access logs, tracing and other settings are copied into each listener, filter chain,
//! route or cluster. A resource that does not fit is replaced with one that rejects traffic.

use serde_json::Value;
use std::cell::Cell;

/// Maximum encoded size of a proxy's clusters, and separately of its outbound listeners and routes.
pub const MAX_ENCODED_BYTES: usize = 8 << 20;

/// Maximum memory of the routes or the copies of settings in one resource before it is encoded.
pub const MAX_COPIED_BYTES: usize = 12 << 20;

/// Encoded bytes per endpoint that are not charged: the catalog determines their number, not a
/// setting.
pub const ENDPOINT_BYTES: usize = 128;

/// After this many resources did not fit, the remaining ones are rejected without being built.
const MAX_ATTEMPTS: usize = 16;

/// The encoded bytes that a group of resources uses.
#[derive(Default)]
pub struct Budget {
    bytes: Cell<usize>,
    rejected: Cell<usize>,
}

impl Budget {
    /// Returns whether to build another resource. If not, it counts as rejected.
    pub fn may_build(&self) -> bool {
        self.rejected.get() < MAX_ATTEMPTS || self.reject()
    }

    /// Charges a resource and returns whether it fits.
    pub fn charge(&self, bytes: usize) -> bool {
        let total = self.bytes.get() + bytes;
        if total > MAX_ENCODED_BYTES {
            return self.reject();
        }
        self.bytes.set(total);
        true
    }

    /// Returns the number of resources that did not fit.
    pub fn rejected(&self) -> usize {
        self.rejected.get()
    }

    fn reject(&self) -> bool {
        self.rejected.set(self.rejected.get() + 1);
        false
    }
}

/// Estimates the memory that a clone of a value allocates.
///
/// `Shaped::heap_bytes` in `mesh` charges every object for at least eleven slots. That would
/// overestimate Envoy messages several times, because most of them have one or two fields.
pub fn heap_bytes(value: &Value) -> usize {
    match value {
        Value::String(string) => string.len(),
        Value::Array(items) => items.iter().map(|item| size_of::<Value>() + heap_bytes(item)).sum(),
        Value::Object(fields) => {
            fields.iter().map(|(name, field)| size_of::<(String, Value)>() + name.len() + heap_bytes(field)).sum()
        }
        _ => 0,
    }
}

/// Logs that a resource exceeds [`MAX_COPIED_BYTES`].
pub fn log_too_large(resource: &str) {
    let message = "an xDS resource exceeds the proxy's memory budget and rejects all traffic";
    tracing::error!(target: "agent.envoy", resource, limit = MAX_COPIED_BYTES, "{message}");
}
