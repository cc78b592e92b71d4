//! Fuzz entry points for provider responses, used by `tribune_fuzzing`.

use super::fetch::LARGEST;
use super::{aws, kubernetes};

/// Parses a Kubernetes or AWS response, as selected by `system`. Skips bodies over the client's
/// size limit.
pub fn answer(system: &str, body: &[u8]) {
    match system {
        _ if body.len() > LARGEST => {}
        "kubernetes" => kubernetes::fuzz(body),
        "aws" => aws::fuzz(body),
        _ => {}
    }
}
