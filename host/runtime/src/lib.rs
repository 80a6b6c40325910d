//! Assembles and runs one sink worker. This is the entry point for using the host as a library.
//!
//! ```text
//!  Config + component ──> Deployment ──┬─> Worker: Materialize ─> driver ─> sandboxed sink
//!                                      └─> preflight checks
//! ```
//!
//! This crate does not parse options, print, handle signals or restart workers. It logs through
//! `tracing`. A program that embeds it must call [`compile_if_requested`] first:
//!
//! ```no_run
#![doc = include_str!("../examples/embed.rs")]
//! ```
//!
//! Later releases keep the items of this example, [`Config::parse`], and the methods `code`,
//! `is_transient` and `is_fenced` of [`Failure`]. Any other item may change.

#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod capabilities;
mod caught_up;
pub mod check;
pub mod checkpoint_ops;
pub mod checkpoints;
mod compiler;
pub mod dead_letters;
#[doc(hidden)]
pub mod declared_columns;
pub mod deployment;
pub mod escape;
#[doc(hidden)]
pub mod explain;
mod failure;
mod fall_through;
pub mod fetch;
mod grants;
#[doc(hidden)]
pub mod last_failure;
#[doc(hidden)]
pub mod last_run;
#[doc(hidden)]
pub mod ledger;
pub mod live;
pub mod load;
pub mod machine;
/// Materialize as the driver's source.
pub mod materialize {
    pub use mz_sink_source::materialize::{Block, Materialize};
}
mod notices;
#[doc(hidden)]
pub mod once;
#[doc(hidden)]
pub mod preparation;
#[doc(hidden)]
pub mod previous_rows;
#[doc(hidden)]
pub mod private_file;
#[doc(hidden)]
pub mod resend;
#[doc(hidden)]
pub mod route;
mod sandbox;
pub mod scaffold;
pub mod spec;
#[doc(hidden)]
pub mod staleness;
#[doc(hidden)]
pub mod state;
mod traces;
mod upstream;
pub mod verify;
mod worker;

pub use compiler::compile_if_requested;
pub use deployment::Deployment;
pub use failure::Failure;
pub use mz_sink_builtins::Builtin;
pub use mz_sink_config::{ComponentPlace, Config};
pub use mz_sink_driver::SpillTotal;
pub use mz_sink_source::random_seed;
pub use sandbox::Sandboxed;
pub use traces::set_trace_propagator;
pub use upstream::{UpstreamPool, UpstreamSlot};
pub use worker::{Worker, WorkerContext};
