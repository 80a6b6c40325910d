//! Ordered, at-least-once delivery for the built-in event sinks.
//!
//! ```text
//!  batch ─► EventReader ─► the sink ─────► Delivery ◄──────► Transport
//!           (keys, JSON)   (packs events   (order, retries,  (wire format)
//!                           into requests)  dead letters)
//! ```

mod engine;
mod progress;
mod reader;
mod schedule;
mod transport;

pub use crate::json_rows::IdempotencyKeys;
pub use engine::Delivery;
pub use progress::{Progress, RowId};
pub use reader::{EventReader, Snapshot, ViewState};
pub use transport::{Deliverable, Outcome, RetryMode, Transport, Verdict};
