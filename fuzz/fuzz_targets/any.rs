//! Fuzzes the decoder named by `FUZZ_DECODER`, so that one build covers all decoders.

#![no_main]

use std::sync::LazyLock;

static NAME: LazyLock<String> = LazyLock::new(|| std::env::var("FUZZ_DECODER").expect("FUZZ_DECODER must be set"));

libfuzzer_sys::fuzz_target!(|data: &[u8]| tribune_fuzzing::decode(&NAME, data));
