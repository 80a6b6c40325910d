//! For libFuzzer: `cargo xtask fuzz --target http`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mz_sink_fuzz::http::run(data));
