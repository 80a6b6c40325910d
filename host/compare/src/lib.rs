//! Compares the rows of a target with its view, while a worker may still be writing.
//!
//! A *pass* reads all rows of the target, and the exact time at which it reads each row is unknown.
//! The view is therefore read as a snapshot from before the pass, followed by every change until
//! the pass ends. A target row is correct if the view had exactly this row at some time during the
//! pass. A key may be absent if the view had no row for it at some time during the pass. For a key
//! that did not change during the pass, the comparison is exact.
//!
//! ```text
//!   view before the pass, and its changes ──> Form ──> Comparison ──> differences
//!   pages of the target ────────────────────> Form ──────┘
//! ```
//!
//! Like the protocol, this crate must not contain I/O, async, a clock or randomness.

mod comparison;
mod differences;
mod expiry;
pub mod explanation;
mod form;
mod geometry;
mod influences;
mod normalize;
mod notes;
mod page;
#[cfg(test)]
mod tests;
mod typed;
pub mod verification;

pub use comparison::rejections::Rejections;
pub use comparison::{Change, Comparison, Counts};
pub use differences::{Difference, Differences, Fault};
pub use expiry::Expiry;
pub use form::{Form, Row, count};
pub use influences::Influences;
pub use notes::Notes;
pub use page::PageError;
pub use typed::normal_key;
