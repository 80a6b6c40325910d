//! An HTTP endpoint for tests of sinks that send events. It records every request, checks what the
//! sinks promise, and injects faults.
//!
//! ```text
//!   sink ──> Server ──> Received ──> Record: repeats, order for each key
//!              │            └──────> check_signatures: the official program
//!   test ──> Fault
//! ```
//!
//! Every request is answered with 204, unless a test has ordered a [`Fault`] for it. A request whose
//! answer was lost counts as received, as it would for a real endpoint. Requests that send
//! messages to Amazon SQS or Google Pub/Sub get a 200 that confirms each message instead.

mod acknowledgement;
mod fault;
mod record;
mod server;
mod signatures;
#[cfg(feature = "tls")]
mod untrusted;

pub use fault::Fault;
pub use record::{Event, Record, Wrong};
pub use server::{Received, Server};
pub use signatures::check_signatures;
#[cfg(feature = "tls")]
pub use untrusted::Untrusted;
