//! A model of Materialize: objects, their whole history, a clock, connections.
//!
//! It answers the statements that the core sends. It also keeps the whole history of every object
//! forever, so that a target can be compared with the object at any time.
//!
//! The statements, the catalog and the cursors are those of [`materialize_model`]. This module adds
//! random outages, catalog changes, and the queries for large views.

mod catalog;
mod cursor;
mod predicates;
mod row;
mod server;
mod shard;
mod traffic;
mod upheaval;

pub(crate) use catalog::Session;
pub(crate) use row::{Bag, Key, Layout, Row, Text, Upsert, is_refused, upserts};
pub(crate) use server::{World, view_name};
pub(crate) use shard::{Shard, add};
pub(crate) use traffic::Traffic;
