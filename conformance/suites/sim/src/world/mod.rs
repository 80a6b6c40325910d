//! A model of Materialize: objects, their whole history, a clock, connections.
//!
//! It answers the statements that the core sends. It also keeps the whole history of every object
//! forever, so that a target can be compared with the object at any time.
//!
//! It is separate from `materialize-sim`, whose sockets would make a seed irreproducible, and from
//! the test kit's model, which ships in the product and plays scripted rows to test a sink. This one
//! tests the host with random outages and catalog changes.

mod catalog;
mod cursor;
mod errors;
mod predicates;
mod row;
mod server;
mod shard;
mod statement;
mod traffic;
mod upheaval;

pub(crate) use catalog::Session;
pub(crate) use errors::{connection_lost, server_error};
pub(crate) use row::{Bag, Key, Layout, Row, Text, TextRow, Upsert, is_refused, upserts};
pub(crate) use server::{World, view_name};
pub(crate) use shard::{Shard, add};
pub(crate) use traffic::Traffic;
