//! A checkpoint in Redis, and writes that it fences. Both Redis sinks use it.
//!
//! A write is cut into pieces, so that no script blocks the server for long.
//!
//! ```text
//!  one primary   piece 1 ─> piece 2 ─> ... ─> last piece + checkpoint
//!                each is one script, which runs only if the checkpoint is the expected one and the
//!                previous piece was this attempt's
//!
//!  cluster       ticket ─> pieces, as one script for each slot ─> probes ─> checkpoint
//!                the checkpoint's node issues increasing tickets, and a slot refuses any below the
//!                highest that it has seen
//! ```
//!
//! Redis does not roll back a script that fails. So each one checks everything before its first write, and
//! stores the checkpoint last. Its first write allocates, because Redis enforces `maxmemory` only there.
//! Scripts are sent whole, so a flushed script cache does not matter.

mod operation;
mod slots;
mod store;
mod write;

pub use operation::{Action, Operation};
pub use store::{KEY_PREFIX, Store, acl_pattern};
pub use write::Write;
