//! In-process fakes of Amazon SQS and Google Pub/Sub, for fault injection and benchmarks, and a
//! launcher of Google's own emulator.
//!
//! ```text
//!   sink ──> emulator::Server ──> sqs | pubsub ──> Queue ──> Server::messages
//!            faults, request log   limits, errors
//! ```
//!
//! A fake refuses what the service's documentation says it refuses. It keeps every message, so that a
//! test sees what each consumer would. A fault with status 429 becomes the service's throttling error.

mod google;
mod pubsub;
mod queue;
mod server;
mod sqs;

pub use google::GoogleEmulator;
pub use queue::Message;
pub use server::{Server, Service};
