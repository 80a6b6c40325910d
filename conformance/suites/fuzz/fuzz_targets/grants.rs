//! For libFuzzer: `cargo xtask fuzz --target grants`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mz_sink_fuzz::grants::run(data));
