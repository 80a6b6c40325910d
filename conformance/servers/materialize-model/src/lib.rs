//! An in-process model of Materialize for the test kit and the simulator.
//!
//! ```text
//!   the core's SQL ─┬─> Catalog ──────────────> rows of a lookup
//!                   └─> Subscribe ─> Cursor ──> Block of a FETCH
//! ```
//!
//! The caller owns the rows and decides when frontiers advance, so this crate has no I/O, clock or
//! randomness. `materialize-sim` cannot replace it, because sockets would make a failure impossible
//! to repeat and shrink.

pub mod catalog;
pub mod cursor;
pub mod errors;
pub mod statement;
