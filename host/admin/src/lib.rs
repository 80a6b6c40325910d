//! What an operator sees of the sinks of a process, and does with them.
//!
//! ```text
//!  a worker ──> Progress ─┐                         ┌─> metrics   ─┐
//!  the process ──> Record ┴─> Fleet ──> Status ─────┼─> JSON, page ┼─> HTTP: a unix socket, and TCP
//!                    ^                              └─> health    ─┘         │
//!                    └── OperatorRequest <─────────────── access, audit <────┘
//! ```
//!
//! This crate must not contain anything that decides how a sink runs: it notes what an operator
//! wishes, and the process carries that out through [`Operations`].

mod access;
mod advice;
mod audit;
mod diagnostic;
mod fleet;
pub mod health;
mod history;
mod http;
mod logs;
mod metrics;
mod operations;
mod pause;
mod problem;
mod queue;
mod record;
pub mod recovery;
mod rollout;
mod socket;
mod staleness;
mod status;
mod verification;

pub use access::{Access, Scope, Token, WeakToken};
pub use advice::StatusParts;
pub use diagnostic::Diagnostic;
pub use fleet::Fleet;
pub use http::{
    Admin, Listening, Tls, TlsError, TokenInfo, openapi, serve_socket, serve_tcp, serve_tls,
};
pub use logs::{Line, RecentLog};
pub use metrics::table as metrics_table;
pub use operations::{DeadLetter, Operations, Upload, Work};
pub use pause::{Pause, PauseOptions};
pub use problem::Problem;
pub use record::{Name, OperatorRequest, Record, Setting, SinkInfo};
pub use rollout::{Rollout, Started};
pub use socket::{SocketError, folder as socket_folder, sockets};
pub use staleness::Stale;
pub use status::{Failure, Status, Trouble};
pub use verification::LastVerification;
