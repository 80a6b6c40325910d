//! For libFuzzer: `cargo xtask fuzz --target errors`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mz_sink_fuzz::errors::run(data));
