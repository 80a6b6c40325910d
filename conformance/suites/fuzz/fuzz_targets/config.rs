//! For libFuzzer: `cargo xtask fuzz --target config`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mz_sink_fuzz::config::run(data));
