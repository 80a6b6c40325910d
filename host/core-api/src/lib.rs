//! The SUBSCRIBE protocol as a pure state machine. To drive it with your own I/O, start at [`session`].
//!
//! This crate only re-exports the protocol, and gives the crates that build on it their released paths.
//! None of them may contain I/O, async, a clock or randomness.

pub use mz_sink_compare as verify;
pub use mz_sink_message::plural;
pub use mz_sink_preflight as check;
pub use mz_sink_protocol::*;
pub use mz_sink_replay as replay;

/// Former names of the items of [`mz_sink_health`].
pub mod health {
    pub use mz_sink_health::{
        Activity, CROWDED, FAILING, Observation as Seen, SILENT, SLOW, StuckReason as Stuck, stuck,
    };
}

/// Former names of the items of [`mz_sink_scheduler`].
pub mod fair {
    pub use mz_sink_scheduler::{FairQueue as Queue, Quota as Terms, TenantId as Tenant, Ticket};
}
