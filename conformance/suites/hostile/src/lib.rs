//! Runs components that attack the host. The real program runs them in a process whose memory is
//! limited and measured. Whatever a component does, the host must stop it and say why. Then it must
//! continue or end by itself.
//!
//! ```text
//!  conformance/fixtures/guests/hostile/NAME.toml  what is expected         ──┐
//!  conformance/fixtures/guests/hostile/NAME.wat   the guest ──> component  ──┴─> Arena: mz-wasm-sink
//!                                                                       between two servers
//! ```
//!
//! [`anything`] generates random components, for every command that takes one.

pub mod anything;
mod arena;
mod busy;
mod canary;
mod case;
mod echo;
mod guest;
mod neighbours;
mod watch;

pub use arena::{Arena, Report};
pub use busy::{Percentiles, busy};
pub use case::{Case, cases};
pub use neighbours::{Latency, neighbours};
