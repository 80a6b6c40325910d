//! For libFuzzer: `cargo xtask fuzz --target release`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mz_sink_fuzz::release::run(data));
