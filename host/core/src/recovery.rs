//! Whether a view resumes, resyncs, takes a snapshot, skips or stops. Internal to the host; not a
//! stable API.
//!
//! ```text
//!   Settings, Keywords ──resolve──> SinkSpec ──┐
//!                                              ├──decide──> Recovery
//!   checkpoint, catalog, ledger ──> Situation ─┘
//! ```

mod decision;
mod forecast;
mod spec;
#[cfg(test)]
mod tests;

pub use decision::{Cause, History, LedgerState, Recovery, Situation, Timing, decide};
pub use forecast::Forecast;
pub(crate) use spec::Strategy;
pub use spec::{Holds, Keyword, Resync, Runner, Settings, SinkSpec};
