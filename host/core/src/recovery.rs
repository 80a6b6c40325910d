//! Decides whether a view resumes, resyncs, takes a snapshot, skips ahead or stops.
//!
//! ```text
//!   settings, Declaration ──runtime──> SinkSpec ──┐
//!                                                 ├──decide──> Recovery
//!   checkpoint, catalog, ledger ──────────────────┘
//! ```
//!
//! The session decides twice. When it detects a gap, it schedules its preferred recovery. After
//! claiming the checkpoint and looking the objects up again, it decides with the actual ledger and
//! frontiers, and records the result in the checkpoint before writing the first row. The `check`
//! and `status` commands predict that second decision from the stored checkpoint.

mod addition;
mod decision;
mod forecast;
mod spec;
#[cfg(test)]
mod tests;

pub(crate) use addition::{check_removals, is_known_view, replaced_views};
pub use decision::{Cause, LedgerState, Recovery, Timing, decide};
pub use forecast::Forecast;
pub use spec::{DEFAULT_HOLD_LIMIT, Runner, SinkSpec};
