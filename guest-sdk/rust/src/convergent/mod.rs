//! Helpers for sinks whose target has no transactions across requests.
//!
//! Such a sink is *convergent*: a write that arrives late or twice changes nothing, and after each
//! completed batch the target equals the views. A sink implements [`Target`], and [`write()`] calls
//! its methods in the right order:
//!
//! ```text
//! expected text? ─► new incarnations ─► rows ─► control document ─► readers
//!    (Control)       (Names)            (Parts,   (compare-and-set:   (Target::show)
//!                                        Window)   checkpoint and
//!                                                  active incarnations)
//! ```
//!
//! - **A row** replaces only an older version of itself. A deleted row stays as a tombstone with
//!   its timestamp, because a late write would otherwise bring it back.
//! - **A snapshot** goes into a new *incarnation*: a namespace or index with a name of its own.
//!   Tombstones protect only keys that an incarnation has seen, so old rows must never be in it.
//! - **The control document** has the checkpoint and the names of the active incarnations. One
//!   compare-and-set changes both.

mod cleanup;
mod control;
mod graces;
mod incarnations;
mod names;
mod parts;
mod rejections;
mod retry;
mod target;
mod text_key;
mod version;
mod window;

pub use crate::backoff::Backoff;
pub use cleanup::{Cleanup, CleanupState, abandoned, clean_up, is_current};
pub use control::{Commit, Control, Stored};
pub use graces::{retired_grace, tombstone_grace};
pub use incarnations::{Incarnations, Retired};
pub use names::{Names, Unread};
pub use parts::Parts;
pub use rejections::{RejectedRow, Rejections};
pub use retry::{retry, retry_commit};
pub use target::{Place, Target, Unsent, checkpoint, missing, open, write};
pub use text_key::TextKey;
pub use version::version;
pub use window::Window;

use sha2::{Digest, Sha256};

/// Returns the SHA-256 of `text` in lower-case hexadecimal.
#[must_use]
pub fn digest(text: &str) -> String {
    // `hex::encode` appends one character at a time, which takes as long as hashing a short text.
    let mut digits = vec![0; 64];
    hex::encode_to_slice(Sha256::digest(text), &mut digits).expect("a digest has 32 bytes");
    String::from_utf8(digits).expect("hexadecimal digits are ASCII")
}
