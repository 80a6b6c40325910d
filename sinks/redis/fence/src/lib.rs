//! A checkpoint in Redis, the keys that its sink owns, and fenced writes. Both Redis sinks use it.
//!
//! A write is cut into pieces, so that no script blocks the server for long.
//!
//! ```text
//!  one primary   piece 1 ─> piece 2 ─> ... ─> last piece + checkpoint
//!                each is one script, which runs only if the checkpoint is the expected one and the
//!                previous piece was this attempt's; several are in flight, but the last waits for them
//!
//!  cluster       ticket ─> pieces, as one script for each slot ─> probes ─> confirmation ─> checkpoint
//!                the checkpoint's node issues increasing tickets, and a slot refuses any below the
//!                highest that it has seen; the confirmation finds pieces that a failover has lost
//! ```
//!
//! Redis does not roll back a script that fails. So each one checks everything before its first write, and
//! stores the checkpoint last. Its first write allocates, because Redis enforces `maxmemory` only there
//! (`memory` has the exceptions).
//! Scripts are sent whole, so a flushed script cache does not matter.

mod claim;
mod memory;
mod operation;
mod overlap;
mod ownership;
mod pattern;
mod peers;
mod probes;
mod receipt;
mod shape;
mod slots;
mod store;
mod stored_layout;
mod stream_loss;
mod watch;
mod write;

pub use claim::{Candidate, Claim, report_all};
pub use memory::OUT_OF_MEMORY;
pub use operation::{Action, Expiry, Operation, SetKind};
pub use ownership::{ExpiryRule, Owner};
pub use pattern::Pattern;
pub use receipt::Receipt;
pub use shape::Shape;
pub use store::{Cursor, FULL_SCAN_COUNT, KEY_PREFIX, Store, first_cursor};
pub use stored_layout::{KeyColumn, StoredLayout, ValueFormat};
pub use stream_loss::StreamCheck;
pub use write::Write;
