//! The released `mz-sink-plugin` API: the sandbox with HTTP and PostgreSQL built in.
//!
//! The product does not use this crate. New code should use `mz-sink-runtime`, or `mz-sink-sandbox`
//! with the capability crates.

mod wrappers;

pub use mz_sink_postgres as postgres;
pub use mz_sink_sandbox::*;
pub use wrappers::{Engine, PluginOptions, PluginSink};

// Renamed enums are re-exported, because variants cannot be imported through a type alias.

/// The HTTP capability.
pub mod http {
    pub use mz_sink_http::*;
    pub use mz_sink_sandbox::{RequestOutcome as Ending, Traffic};

    /// The former name of [`RateLimiter`].
    #[deprecated(note = "use `RateLimiter`")]
    pub type Pace = RateLimiter;

    /// The former name of [`EndpointOverride`].
    #[deprecated(note = "use `EndpointOverride`")]
    pub type StandIn = EndpointOverride;
}

/// Fault injection.
pub mod interpose {
    pub use mz_sink_sandbox::interpose::{CallOutcome as Ending, FaultAction as Fate, *};
}

/// Former names of the items of [`mz_sink_scheduler`].
pub mod turns {
    pub use mz_sink_scheduler::{Acquire as Wait, FairSemaphore as Turns, Permit as Turn, Share};
}
