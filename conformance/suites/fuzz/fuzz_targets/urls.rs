//! For libFuzzer: `cargo xtask fuzz --target urls`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mz_sink_fuzz::urls::run(data));
