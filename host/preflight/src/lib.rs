//! The preflight checks that run before a sink starts. Problems are reported with their remedy.
//!
//! This crate only evaluates responses that the caller has fetched. Something that could not be
//! checked is never reported as OK.
//!
//! Like the protocol, this crate must not contain I/O, async, a clock or randomness.

mod finding;
mod history;
mod object;
mod resume;
#[cfg(test)]
mod tests;

pub use finding::{Finding, Level, failed};
pub use history::{RetentionSupport, check_history};
pub use object::{check_key, doubled_key, fitness, key, unproved_key, view, watched_key};
pub use resume::check_checkpoint;
