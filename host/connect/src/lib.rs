//! Connections to servers that speak PostgreSQL's protocol: Materialize, and the target of a sink.
//!
//! ```text
//!  URL, password ─> ConnectOptions ─> connect ─> Connected: the library's client, and why it ended
//!                                         └────> ServerError, with a text that says what to do
//! ```
//!
//! This crate must not send statements, except to learn a session's settings, or decide
//! what an error means.

mod connect;
mod error;
mod hosts;
mod messages;
mod options;
mod passfile;
mod refusal;
#[doc(hidden)]
pub mod secret;
mod session;
mod tap;
pub mod tls;
mod url;

pub use connect::{Connected, ConnectionTask, Lost, connect};
pub use error::connection as not_connected;
pub use messages::TooLong;
pub use options::{ConnectOptions, ConnectSource, Names};
pub use refusal::OptionsError;
#[doc(hidden)]
pub use refusal::Problem;
#[doc(hidden)]
pub use session::{READ_ONLY, SessionInfo};
#[doc(hidden)]
pub use tap::RowTap;

const DEFAULT_PORT: u16 = 5432;
