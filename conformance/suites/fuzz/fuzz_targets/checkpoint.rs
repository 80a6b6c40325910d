//! For libFuzzer: `cargo xtask fuzz --target checkpoint`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mz_sink_fuzz::checkpoint::run(data));
