//! Tests a sink by injecting faults into its capability calls, and checking its target.
//!
//! ```text
//!   Scenario ──> World (a small Materialize) ──Feed──> driver, core ──> sink under test
//!                                                                         │ calls
//!   Point (a fault at one call) ──────────────────────────────────────> Tap (interposer)
//!                                                                         │
//!   Finding <── diagnosis <── Problem <── judge (as `verify`) <───────  target
//! ```
//!
//! A run uses the real driver and core with a real target. A crash drops the worker, and a new one
//! resumes from the target's state, so this works for sinks in any language. Each scenario first
//! runs without faults. Some then run again, with one fault at each call that the sink has made.
//! This crate knows no files, arguments or components: [`Target`] gives it instances of a sink.

mod activity;
mod attack;
mod declared;
mod described;
mod error;
mod events;
mod fault;
mod finding;
mod junit;
mod keep;
mod mask;
mod materialize;
mod problem;
mod quota;
mod random;
mod record;
mod responses;
mod rules;
mod run;
mod scenario;
mod select;
mod stream;
mod tap;
mod target;
mod watched;
mod words;

pub use attack::{Options, Progress, attack};
pub use declared::{DeclaredTable, ordinary_value};
pub use error::Unusable;
pub use events::DeliveryCheck;
pub use fault::{Fault, Point};
pub use finding::{Finding, Leftover, Test};
pub use junit::junit;
pub use mask::Mask;
pub use rules::{RULES, Rule};
pub use scenario::{Scenario, ScenarioError};
pub use select::Selection;
pub use stream::{ResultColumn, StreamColumn, StreamHeader};
pub use target::{Facts, Target};
