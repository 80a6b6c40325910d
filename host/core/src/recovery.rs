//! Whether a view resumes, resyncs, takes a snapshot, skips or stops. Internal to the host; not a
//! stable API.
//!
//! ```text
//!   Settings, Keywords ──resolve──> SinkSpec ──┐
//!                                              ├──decide──> Recovery
//!   checkpoint, catalog, ledger ──> Situation ─┘
//! ```
//!
//! The session decides twice. When it detects a gap, it schedules the recovery that it would prefer.
//! After its claim and a new lookup, it decides again with the actual ledger and frontiers, and records
//! the result in the checkpoint before the first row. `check` and `status` make the second decision for
//! the stored checkpoint.
//!
//! The released `SourcePolicy` and `SourceOptions` convert to a `SinkSpec`. The program does not use them.

mod decision;
mod forecast;
mod spec;
#[cfg(test)]
mod tests;

pub use decision::{Cause, History, LedgerState, Recovery, Situation, Timing, decide};
pub use forecast::Forecast;
pub(crate) use spec::Strategy;
pub use spec::{Holds, Keyword, Resync, Runner, Settings, SinkSpec};
