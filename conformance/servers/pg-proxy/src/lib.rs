//! A proxy for PostgreSQL connections that knows where each message begins.
//!
//! It passes everything on, and records which messages went by. A test can cut a connection before
//! or after any message, delay a message, or hold it. So it can try every point at which a network
//! may fail:
//!
//! ```no_run
//! # async fn test(server: std::net::SocketAddr) -> std::io::Result<()> {
//! use pg_proxy::{Action, Cut, Proxy, Target};
//!
//! let proxy = Proxy::start(server).await?;
//! // ... connect to `proxy.address()` and write a batch without trouble ...
//! let batch = proxy.messages();
//! for number in 0..batch.len() {
//!     let lost = proxy.on(Target::like(&batch, number), Action::CutAfter(Cut::Reset));
//!     // ... write again; it fails in the middle ...
//!     assert!(lost.has_fired());
//! }
//! // The next COMMIT succeeds, but its answer is lost.
//! proxy.on(Target::frontend('Q').with("COMMIT"), Action::CutAfter(Cut::Reset));
//! # Ok(())
//! # }
//! ```
//!
//! Messages have the kinds of the [protocol](https://www.postgresql.org/docs/current/protocol-message-formats.html):
//! from the frontend, which is the client, for example `Q` (query), `P` (parse), `B` (bind), `E`
//! (execute), `S` (sync), `d` (copy data), `c` (copy done) and `X` (terminate); from the backend,
//! which is the server, `C` (command complete), `Z` (ready for query), `D` (row) and `E` (error).
//! The messages at the start of a connection have no kind; here it is [`UNTYPED`].
//!
//! The proxy cannot read encrypted connections. It passes on a request for TLS, and closes the
//! connection if the server agrees.

mod connection;
mod fault;
mod message;
mod proxy;
mod shared;
mod wire;

pub use fault::{Action, Cut, Target, Trigger};
pub use message::{Message, Side, UNTYPED, round_trips};
pub use proxy::Proxy;
