//! For libFuzzer: `cargo xtask fuzz --target mask`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mz_sink_fuzz::mask::run(data));
