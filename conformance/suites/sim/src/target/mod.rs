//! Models of targets: how requests of a sink change them, and what readers see.
//!
//! A request is applied independently of its worker, which may have ended or given it up. Every
//! applied request is checked at once.

mod change;
mod documents;
mod effects;
mod expected;
mod judge;
mod leased;
mod resync;
mod store;
mod tables;

pub(crate) use change::{Change, Commit, Letter};
pub(crate) use documents::Doc;
pub(crate) use effects::{Effect, Subject};
pub(crate) use store::{Store, Target};
pub(crate) use tables::Table;
