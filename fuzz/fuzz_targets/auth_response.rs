#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tribune_fuzzing::decode("auth_response", data));
