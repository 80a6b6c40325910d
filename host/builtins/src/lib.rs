//! The sinks that are embedded in the program, and the settings that each derives from a URL.
//!
//! They are ordinary components with no extra privileges. They are committed in `components/`, so that
//! installing needs no WebAssembly toolchain. `cargo xtask builtins` regenerates them, and
//! `cargo xtask checks` fails if one is stale.

mod builtin;
mod presets;
mod protocol;
mod queues;
mod target;

pub use builtin::Builtin;
pub use protocol::Protocol;
pub use target::{Preset, TargetError};
