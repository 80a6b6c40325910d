//! The demo: replays a recorded stream through the built-in turbopuffer sink, kills the worker,
//! and checks the target both with `verify` and independently of the host.
//!
//! ```text
//!   recording ──> simulated Materialize ──> mz-wasm-sink run ──> simulated turbopuffer
//!                       └──── folded to the committed frontier == read back ────┘
//! ```
//!
//! It uses only loopback ports and a temporary folder. This crate does not print.

mod program;
mod proof;
mod recording;
mod script;
mod target;

pub use script::{Demo, Outcome};
