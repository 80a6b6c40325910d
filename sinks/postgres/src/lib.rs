//! The PostgreSQL sink: each view is a table, and data and checkpoint commit in one transaction.
//!
//! ```text
//!   open ──► catalog: what is there ──► fit, foreign_keys: is it safe? ──► Table: names, types, key
//!                                        └─► inspect: every finding, with its fix
//!
//!   write ─► fast ───── replace the checkpoint, deletes, upserts, deletes of parents, commit
//!              │        (snapshot or many changes: COPY)
//!              │ refused because of a row
//!              ▼
//!            careful ── the same in two passes, so that unique values can change places;
//!                       finds the rows that the database refuses
//!
//!            both pass the rows of a history to history::write
//! ```
//!
//! This crate must not depend on how it is run. It gets its capabilities as traits, and the same
//! code is a component and a native library.

mod binary;
mod bisect;
mod bulk;
mod careful;
mod catalog;
mod cell;
mod changes;
mod checkpoint;
mod claim;
mod config;
mod conversion;
mod copy;
mod culprit;
mod ddl;
mod deferred;
mod deletes;
mod drift;
mod embeddings;
mod fast;
mod finding;
mod fit;
mod foreign_keys;
mod form;
mod former;
mod history;
mod influences;
mod inspect;
mod json;
mod key_set;
mod lookup;
mod mark;
mod migration;
mod names;
mod null_key;
mod occupancy;
mod ownership;
mod prepare;
mod pull;
mod read_back;
mod read_by_key;
mod record;
mod refusal;
mod rejected;
mod relation;
mod removal;
mod removed_columns;
mod retire;
mod room;
mod row_loss;
mod schema_change;
mod sink;
mod snapshot;
mod soft_delete;
mod soft_delete_record;
mod staging;
mod statements;
mod suspicion;
mod table;
mod trigger_source;
mod validate;
mod work;

pub use config::{
    History, OnExisting, OnNul, OnRemovedColumn, OnViolation, Settings, TableSettings,
};
pub use mz_sink_guest::row_loss::OnRejectedSnapshot;
pub use sink::{Host, TableSink};

mz_sink_guest::export!(
    TableSink<mz_sink_guest::Imports>,
    Diagnose,
    ReadBack,
    Retire
);
