//! PostgreSQL, over connections that the operator has named.
//!
//! ```text
//!   begin(name) ──> PostgresClient ──> Pool: idle connections, or a new one
//!                                        │              ^
//!                                        v              │ committed or rolled back
//!                                   Transaction ── run, copy, commit ──> Connection
//! ```
//!
//! A failed or cancelled operation closes its connection, and the server then rolls back. Only
//! connections that are known to be clean are reused.

mod bindings;
mod capability;
mod check;
mod client;
mod config;
mod connection;
mod error;
mod facts;
mod faults;
mod host;
mod options;
mod pool;
mod transaction;
mod value;

pub use client::PostgresClient;
pub use config::connect_source;
pub use facts::ServerFacts;
pub use options::{PostgresOptions, PostgresTarget};
