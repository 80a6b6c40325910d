//! Materialize over tokio-postgres: a connection that runs one statement at a time and hands
//! out the rows of a FETCH in blocks, as they arrive.
//!
//! Only the simple query protocol is used, so every value is text. Materialize refuses a binary
//! FETCH of rows with list or map columns, COPY (SUBSCRIBE ...) has no column names and no flow
//! control except that of TCP, and a FETCH streams its rows while it still waits for more.
//!
//! The table shows the client's CPU time per row. It is the mean of three runs on a shared machine,
//! each with 2 million rows of 11 columns and 137 bytes. The server was PostgreSQL 15, because it
//! supports all four ways. Rows from COPY were split into values but not decoded, and rows of the
//! binary FETCH were only counted.
//!
//! | FETCH, text, with this crate | COPY, text | COPY, binary | FETCH, binary |
//! | --- | --- | --- | --- |
//! | 0.40 µs | 0.28 µs | 0.26 µs | 0.27 µs |
//!
//! COPY would save about 0.12 µs per row. That is not needed: 2.5 million rows/s are enough.
//!
//! ```text
//!  ConnectOptions ─> Session ─┬─ query ──────────────> Table
//!                             └─ fetch, next_block ──> RowBlock ─> Row, Row, ...
//!       anything that fails ─────────────────────────> ServerError, as reported
//! ```
//!
//! `mz-sink-connect` makes the connection. This crate must not contain SQL or decide what an error means: `mz-sink-core` does both.

mod block;
mod fetch;
mod logins;
pub mod materialize;
mod random;
mod session;

pub use block::{Row, RowBlock};
pub use random::random_seed;
pub use session::Session;
