//! What the built-in event sinks share, whatever their transport. Internal; not a stable API.

mod backoff;
mod reader;
mod settled;

pub use backoff::Backoff;
pub use reader::{Change, EventReader, Snapshot, ViewState};
pub use settled::{RowId, SettledRows};
