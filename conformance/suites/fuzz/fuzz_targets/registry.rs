//! For libFuzzer: `cargo xtask fuzz --target registry`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mz_sink_fuzz::registry::run(data));
