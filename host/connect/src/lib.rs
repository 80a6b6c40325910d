//! Connections to servers that speak PostgreSQL's protocol: Materialize, and the target of a sink.
//!
//! ```text
//!  URL, password ─> ConnectOptions ─> connect ─> Connected: the library's client, and why it ended
//!                                         └────> ServerError, with a text that says what to do
//! ```
//!
//! `connect` opens the socket (`tcp`, `transport`) and logs in (`login`, `scram`) before tokio-postgres
//! gets the connection (`messages`).
//!
//! This crate must not send statements, except to learn a session's settings, or decide
//! what an error means.

mod connect;
mod deadline;
mod error;
mod hosts;
mod liveness;
mod login;
mod messages;
mod options;
mod passfile;
mod refusal;
mod scram;
pub mod secret;
mod session;
mod tap;
pub mod tcp;
pub mod tls;
mod transport;
mod url;
mod warnings;

pub use connect::finish_cancel_requests;
pub use connect::{Connected, ConnectionTask, Lost, connect};
pub use error::TooLong;
pub use error::connection as not_connected;
pub use options::{ConnectOptions, ConnectSource, Names};
pub use refusal::OptionsError;
pub use refusal::Problem;
pub use session::{READ_ONLY, SessionInfo};
pub use tap::RowTap;
pub use warnings::warnings;

const DEFAULT_PORT: u16 = 5432;
