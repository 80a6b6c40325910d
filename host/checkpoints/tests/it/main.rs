//! All stores under one contract, with a fault at every step of a change.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod contract;
mod faults;
mod file;
mod ledger;
mod materialize;
mod model;
mod postgres;
mod sessions;
