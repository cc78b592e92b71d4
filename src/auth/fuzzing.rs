//! Fuzz entry points for provider responses, used by `tribune_fuzzing`.

use super::fetch::MAX_RESPONSE_BYTES;
use super::{aws, kubernetes};

/// Parses a Kubernetes or AWS response, as selected by `system`. Skips bodies over the client's
/// size limit.
pub fn parse_response(system: &str, body: &[u8]) {
    match system {
        _ if body.len() > MAX_RESPONSE_BYTES => {}
        "kubernetes" => kubernetes::fuzz(body),
        "aws" => aws::fuzz(body),
        _ => {}
    }
}
