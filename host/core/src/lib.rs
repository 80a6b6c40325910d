//! The SUBSCRIBE protocol as a pure state machine.
//!
//! ```text
//!   text rows ─> decode ─> release ─> [batch] ─> netting ─> a sink, through the driver
//!                             ^          │
//!   catalog, statements ─> session <─────┘ what came of the write: checkpoint, retry, classify
//! ```
//!
//! Modules build on each other in this order: types and identities, statements, the catalog, the
//! checkpoint and decoding, the ledger, the session.
//!
//! Everything that decides what is released, committed, retried, resumed or refused lives
//! here. This crate must not contain I/O, async, a clock, randomness or logging: time and
//! entropy come in as arguments, decisions come out as commands, and a check builds it for
//! `wasm32-unknown-unknown` and fails if the result imports anything.

#[doc(hidden)]
pub mod admission;
pub mod batch;
#[doc(hidden)]
pub mod budget;
pub mod catalog;
pub mod check;
pub mod checkpoint;
pub mod chunk;
pub mod classify;
mod compat;
pub mod cut;
pub mod dead_letter;
#[doc(hidden)]
pub mod declared;
pub mod decode;
#[doc(hidden)]
pub mod duplicates;
pub mod evolution;
#[doc(hidden)]
pub mod excerpt;
pub mod hold;
pub mod json;
pub mod keys;
#[doc(hidden)]
pub mod ledger;
pub mod live;
#[doc(hidden)]
pub mod message;
pub mod netting;
mod ordinals;
#[doc(hidden)]
pub mod other_rows;
#[doc(hidden)]
pub mod owner;
#[doc(hidden)]
pub mod pairing;
pub mod planted;
pub mod plural;
#[doc(hidden)]
pub mod recovery;
#[doc(hidden)]
pub mod redact;
pub mod release;
pub mod replay;
pub mod retry;
pub mod scan;
pub mod server_error;
pub mod session;
pub mod slice;
#[doc(hidden)]
pub mod spelling;
pub mod statements;
pub mod steer;
pub mod text;
#[doc(hidden)]
pub mod typed;
pub mod types;
#[doc(hidden)]
pub mod verification;
pub mod verify;
mod view_identity;

pub use compat::{fair, health};
