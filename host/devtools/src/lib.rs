//! Tools for sink authors: the `dev` session, the target of `test`, and stream recording.
//!
//! This crate connects the runtime, the test kit and the simulators. It does not parse options or print.

#![deny(clippy::print_stdout, clippy::print_stderr)]

mod declared;
mod dev;
mod emulation;
mod hooks;
mod read_back;
mod record;
pub mod scenarios;
mod target;
mod watch;

pub use dev::DevSession;
pub use emulation::Emulation;
pub use emulation::Server as EmulatedServer;
pub use record::{RecordOptions, record};
pub use simulators::materialize::take_statement;
pub use target::SinkUnderTest;
pub use watch::watch;
