//! Runs the sink natively against a scripted host.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod comparisons;
mod deferral;
mod deletions;
mod encoding;
mod failures;
mod golden;
mod host;
mod limits;
mod numbers;
mod orders;
mod partial_delivery;
mod previous_rows;
mod resync;
mod typed_values;
mod when;
mod work;
