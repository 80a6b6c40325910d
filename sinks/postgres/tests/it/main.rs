//! The sink against a real PostgreSQL.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod archives;
mod bisection;
mod bulk;
mod changes;
mod collisions;
mod conversions;
mod deployment;
mod drift;
mod embeddings;
mod foreign_keys;
mod growth;
mod histories;
mod inspection;
mod keys;
mod lookups;
mod null_keys;
mod occupancy;
mod ownership;
mod random_graphs;
mod random_schemas;
mod read_back;
mod refusals;
mod removed_columns;
mod rows;
mod schema_changes;
mod sequences;
mod server;
mod snapshots;
mod soft_deletes;
mod takeover;
mod targets;
mod triggers;
mod types;
mod world;
