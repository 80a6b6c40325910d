//! The SUBSCRIBE protocol as a pure state machine.
//!
//! ```text
//!   text rows ─> decode ─> release ─> [batch] ─> netting ─> a sink, through the driver
//!                             ^          │
//!   catalog, statements ─> session <─────┘ the write's outcome: checkpoint, retry, classify
//! ```
//!
//! Everything that decides what is released, committed, retried, resumed or refused lives
//! here. This crate must not contain I/O, async, a clock, randomness or logging: time and
//! entropy come in as arguments, decisions come out as commands, and a check builds it for
//! `wasm32-unknown-unknown` and fails if the result imports anything.
//!
//! To drive the protocol with your own I/O, start at [`session`]. Later releases keep the modules
//! [`session`], [`batch`], [`checkpoint`] and [`types`]. Any other module may change.
//!
//! # Modules
//!
//! Modules build on each other in this order: types and identities, statements, the catalog, the
//! checkpoint and decoding, the ledger, the session.
//!
//! A name without a link is private, or hidden from this documentation.
//!
//! ## Data model
//!
//! - [`types`]: views, columns, envelopes, timestamps and frontiers
//! - [`chunk`]: rows in columnar form
//! - [`batch`]: the closed changes that a sink receives in one write
//! - [`text`]: values in Materialize's text form
//! - `typed`: values as nested JSON
//! - `spelling`: values that Materialize versions print differently
//! - [`json`]: the JSON form of rows for guests
//! - [`keys`]: idempotency keys and correlation keys
//!
//! ## SQL and the catalog
//!
//! - [`statements`]: the SQL that is sent to Materialize
//! - [`catalog`]: resolves objects, and compares them with the checkpoint
//! - `view_identity`: identifies an object and its history
//! - `declaration`: the keywords of a sink's component
//! - `declared`: the columns that a sink declares
//! - [`server_error`]: an unclassified error from the server or the connection
//! - [`classify`]: classifies server errors
//!
//! ## The session
//!
//! - [`session`]: the main state machine, from events to commands
//! - [`live`]: the state machine of a subscription without a checkpoint
//! - `fetch`: reads a cursor to its end
//! - [`retry`]: the backoff for all retries
//! - [`hold`]: read transactions that keep history readable
//!
//! ## From rows to batches
//!
//! - [`decode`]: decodes the text rows of a SUBSCRIBE
//! - `ordinals`: numbers the rows of a timestamp, independently of slicing
//! - [`release`]: buffers a view's changes until their timestamp closes
//! - [`cut`]: chooses a common frontier for several views
//! - [`netting`]: reduces a batch to the last change per key
//! - `pairing`: pairs a retraction and an addition into an update
//! - `duplicates`: reports keys that several rows share
//! - `delivery`: which rows of a batch a sink gets, and in which order
//!
//! ## Large views
//!
//! - [`scan`]: continues a subscription in pieces if a result is too large
//! - [`mod@slice`]: divides the rows of one timestamp
//! - `budget`: sizes reads to fit into the server's memory
//!
//! ## Checkpoints and recovery
//!
//! - [`checkpoint`]: the checkpoint's format
//! - `owner`: the owner of a checkpoint and its state
//! - `renewal`: the marks that renew and release a lease
//! - `admission`: whether a writer may continue from a checkpoint
//! - [`evolution`]: handles changed views, columns and settings
//! - `recovery`: whether a view resumes, resyncs, takes a snapshot or stops
//! - `ledger`: records delivered rows, for closing gaps in the history
//! - [`steer`]: checkpoints for resnapshot, import and reset
//!
//! ## Rejected and foreign rows
//!
//! - [`dead_letter`]: the format and the selection of rejected rows
//! - `other_rows`: protects other writers' rows in a shared target
//!
//! ## Testing
//!
//! - [`planted`]: deliberate bugs that the simulator must find

#[doc(hidden)]
pub mod admission;
pub mod batch;
#[doc(hidden)]
pub mod budget;
pub mod catalog;
pub mod checkpoint;
pub mod chunk;
pub mod classify;
pub mod cut;
pub mod dead_letter;
#[doc(hidden)]
pub mod declaration;
#[doc(hidden)]
pub mod declared;
pub mod decode;
#[doc(hidden)]
pub mod delivery;
#[doc(hidden)]
pub mod duplicates;
pub mod evolution;
mod fetch;
pub mod hold;
pub mod json;
pub mod keys;
#[doc(hidden)]
pub mod ledger;
pub mod live;
pub mod netting;
#[doc(hidden)]
pub mod ordinals;
#[doc(hidden)]
pub mod other_rows;
#[doc(hidden)]
pub mod owner;
#[doc(hidden)]
pub mod pairing;
pub mod planted;
#[doc(hidden)]
pub mod recovery;
pub mod release;
#[doc(hidden)]
pub mod renewal;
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
mod view_identity;
