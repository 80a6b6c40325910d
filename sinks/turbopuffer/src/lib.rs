//! The turbopuffer sink: it writes one document for each key, in namespaces that only it writes to.
//!
//! The sink is convergent: after each completed batch, every namespace equals its view at the
//! committed frontier. While a batch is written, a reader may see part of it. Each document has the
//! attributes `mz_timestamp`, `generation`, `deleted` and `written_at`. A row that was deleted
//! upstream stays as a tombstone, so searches must filter on `deleted = false`.
//!
//! ```text
//!            ┌ schema: what each column becomes ┐
//!  chunk ─►  screen ─► encode ─► requests ───────────► namespace of the active incarnation
//!            (refuse    (JSON,    (several in flight,         upserts, newer wins
//!             rows)      ids)      split by size)
//!                                     │ all answered
//!                                     ▼
//!                                 checkpoint ────────► control namespace
//!                                 (compare-and-set)    one document per sink id: the checkpoint
//!                                                      and the names of the incarnations
//! ```
//!
//! A snapshot is never written into a namespace that already has rows. It is written into a new
//! incarnation, and the patch that replaces the checkpoint also switches readers to it. An incarnation is
//! one namespace, or one for each tenant.
//!
//! This crate must not depend on how it is run. It gets its capabilities as traits, and the same
//! code is a component and a native library.

mod additions;
mod array;
mod checkpoint;
mod client;
mod config;
mod diagnose;
mod encode;
mod exact;
mod findings;
mod ids;
mod incarnation;
mod indexing;
mod inventory;
mod maintenance;
mod namespace_settings;
mod pointers;
mod read_back;
mod requests;
mod retire;
mod row_limit;
mod row_loss;
mod scalar;
mod schema;
mod schema_updates;
mod screen;
mod setting;
mod sink;
mod snapshot;
mod tenants;
mod token_rate;
mod transform;
mod types;
mod vector;

pub use config::{
    Config, DistanceMetric, Element, FullText, FullTextOptions, IdType, Transform, Vector,
};
pub use mz_sink_guest::row_loss::OnRejectedSnapshot;
pub use namespace_settings::{Encryption, Pinning, Sharding};
pub use sink::Turbopuffer;
pub use types::AttributeType;

mz_sink_guest::export!(
    Turbopuffer<mz_sink_guest::Imports>,
    Diagnose,
    Maintain,
    ReadBack,
    Retire
);
