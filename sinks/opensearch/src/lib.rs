//! The sink for OpenSearch and Elasticsearch: it writes one document for each key, into indices that
//! only it writes to.
//!
//! The sink is convergent: after each completed batch, every index equals its view at the committed
//! frontier. While a batch is written, a reader may see part of it. Readers search an alias, which
//! leaves out tombstones.
//!
//! ```text
//!            ┌ fields: what each column becomes ┐
//!  chunk ─►  lines ─► sending ───────────────────► index of the active incarnation
//!            (JSON,   (several in flight, split     a newer version wins,
//!             ids)     by size, items sent again)   each item is answered alone
//!                        │ all answered
//!                        ▼
//!                     control document ──────────► readers: the alias moves to a new incarnation
//!                     (compare-and-set)
//! ```
//!
//! The crate `mz-sink-guest` has the order of these steps, in its module `convergent`.
//!
//! This crate must not depend on how it is run. It gets its capabilities as traits, and the same
//! code is a component and a native library.

mod added_fields;
mod additions;
mod answer;
mod client;
mod config;
mod control;
mod creation;
mod destinations;
mod embeddings;
mod examine;
mod fields;
mod findings;
mod lines;
mod maintenance;
mod partitions;
mod read_back;
mod readers;
mod reconcile;
mod requests;
mod restores;
mod retire;
mod routes;
mod row_loss;
mod sending;
mod settings;
mod sink;
mod source;
mod strays;
mod templates;
mod value_aliases;

pub use config::{Config, Refresh, RefusedRows};
pub use mz_sink_guest::row_loss::OnRejectedSnapshot;
pub use sink::OpenSearch;

mz_sink_guest::export!(
    OpenSearch<mz_sink_guest::Imports>,
    Maintain,
    Diagnose,
    ReadBack,
    Retire
);
