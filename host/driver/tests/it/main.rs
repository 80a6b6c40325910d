//! Integration tests of the driver, with a scripted source and a model target.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod checkpoint;
mod delivery;
mod disk;
mod lease;
mod run;
mod support;
