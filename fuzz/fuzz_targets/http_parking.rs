#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tribune_fuzzing::decode("http_parking", data));
