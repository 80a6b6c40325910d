//! Fuzz targets for all parsers of foreign data. A parser must read its input correctly or reject
//! it, and must never panic.
//!
//! Each module is a target: a function that takes some bytes. `tests/inputs.rs` runs all of them
//! with a fixed number of inputs in every test run. `cargo xtask fuzz` lets libFuzzer search for
//! new inputs, with the programs in `fuzz_targets/`. `corpus/` has inputs that are worth keeping.

pub mod checkpoint;
pub mod config;
pub mod dead_letters;
pub mod decode;
pub mod errors;
pub mod grants;
pub mod http;
pub mod mask;
pub mod registry;
pub mod release;
pub mod urls;

use arbitrary::{Arbitrary, Unstructured};

/// A target, and the name of its folder in `corpus/`.
pub type Target = (&'static str, fn(&[u8]));

/// All of them.
pub const TARGETS: [Target; 11] = [
    ("checkpoint", checkpoint::run),
    ("config", config::run),
    ("dead_letters", dead_letters::run),
    ("decode", decode::run),
    ("errors", errors::run),
    ("grants", grants::run),
    ("http", http::run),
    ("mask", mask::run),
    ("registry", registry::run),
    ("release", release::run),
    ("urls", urls::run),
];

/// Converts the bytes to a value; `None` when they are not enough.
fn read<'a, T: Arbitrary<'a>>(data: &'a [u8]) -> Option<T> {
    T::arbitrary_take_rest(Unstructured::new(data)).ok()
}
