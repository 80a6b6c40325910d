//! A simulated Materialize that speaks the real PostgreSQL protocol, for tests, the demo and the
//! benchmark.
//!
//! It listens on a socket, and answers the statements of a SUBSCRIBE consumer as the real server in
//! `conformance/fixtures/recordings` did. It must not use code of the host, because then both could have the
//! same bug. It is not a database: features that a consumer does not need are missing, and fail
//! with 0A000.
//!
//! ```text
//!  socket ─> startup (TLS, password) ─> session ─┬─> parser ─> changes, definitions ─> world
//!                                                │                 (objects, clock, faults)
//!                                                ├─> select ─> relations, catalog (SQLite)
//!                                                └─> fetch ──> feed ─────> DataRows ─> socket
//!                                                               │
//!     ledger (tables, views) · recording (replay, growth) · bench (generated) · names (catalog)
//! ```
//!
//! A `Feed` produces the rows of one subscription when the client fetches them. It fills a buffer
//! with encoded rows until the buffer is full, the frontier is reached, or the stream has ended. So
//! a slow client blocks nothing and needs no memory.

mod add_column;
mod backend;
mod bench;
mod buffered;
mod catalog;
mod changes;
mod clock;
mod control;
mod cursor;
mod datarow;
mod definitions;
mod derived;
mod dialect;
mod digests;
mod envelope;
mod error;
mod explain;
mod fault_control;
mod faults;
mod features;
mod feed;
mod fetch;
mod filter;
mod hold;
mod ledger;
mod lexer;
mod literal;
mod names;
mod object;
mod parser;
mod print;
mod privileges;
mod pushdown;
mod record;
mod recording;
mod recording_feed;
mod reduce;
mod refresh;
mod relations;
mod rename;
mod row;
mod scram;
mod select;
mod server;
mod session;
mod slice;
mod source_status;
mod startup;
mod statement;
mod temporary_view;
mod timestamp;
mod transaction;
mod types;
mod variables;
mod view_plan;
mod wire;
mod world;

pub(crate) use clock::{lock, run_blocking, wall_clock};

pub use bench::BenchOptions;
pub use control::Control;
pub use error::SimError;
pub use faults::{Failure, Logins};
pub use lexer::take_statement;
pub use object::{DEFAULT_RETENTION_MS, Kind};
pub use recording::{ReplayOptions, Speed};
pub use row::{Change, Row};
pub use server::{Options, Server, Tls};
pub use types::Column;
pub use world::TimeLimits;
