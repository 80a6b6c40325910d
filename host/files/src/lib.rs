//! Reads the files that users supply, and replaces files atomically.
//!
//! This crate must not know the format or the location of any file.

mod read;
mod replace;

pub use read::{read, read_text, without_bom};
pub use replace::{Durability, Mode, PARTIAL_PREFIX, replace, replace_exclusively, replace_with};
