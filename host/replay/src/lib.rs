//! Replays dead letters: decides what is written after an operator has fixed their cause.
//!
//! With the upsert envelope, a key's row may have changed since it was rejected. A replay therefore
//! does not write the stored row. It writes the row that the view has for the key just below the
//! committed frontier `F`, so that the target then equals `SELECT ... AS OF F - 1` for this key. A
//! key that changed at `F - 1` itself has to wait, unless that change is the dead letter. With the
//! diff envelope, [`CountedReplay`] corrects the row's count in the same way. An event sink gets
//! the original [events], with their timestamps, ordinals and ids, and then the
//! [current rows](follow_up) of the keys whose events are outdated. A history gets its
//! rejected versions, with their timestamps.
//!
//! A replay never moves the frontier. It claims a new epoch as a worker does, and releases the sink
//! with its last write, so that a running worker can continue.
//!
//! Like the protocol, this crate must not contain I/O, async, a clock or randomness.

pub mod condition;
mod counted;
mod entries;
mod error;
mod event_form;
pub mod events;
pub mod follow_up;
mod kept;
mod keyed;
mod outcome;
pub mod plan;
pub mod read;
pub mod resend;
#[cfg(test)]
mod tests;
mod versions;
mod writes;

pub use counted::CountedReplay;
pub use entries::{Entries, PackedKeys};
pub use error::{ReplayError, Stays};
pub use kept::wrong_row;
pub use keyed::ViewReplay;
pub use outcome::{Refusal, Replayed};
pub use writes::Writes;
