//! For libFuzzer: `cargo xtask fuzz --target dead_letters`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mz_sink_fuzz::dead_letters::run(data));
