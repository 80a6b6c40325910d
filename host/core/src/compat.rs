//! Released paths of items that now live in other crates.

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
