//! For libFuzzer: `cargo xtask fuzz --target decode`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mz_sink_fuzz::decode::run(data));
