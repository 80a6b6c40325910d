//! The real program between a Materialize with default flags and a real PostgreSQL. Run it with
//! `cargo xtask test --only materialize`.
//!
//! | variable | meaning |
//! | --- | --- |
//! | `MATERIALIZE_TEST_URL` | a role that may create schemas; without it, the simulator is used |
//! | `MATERIALIZE_TEST_SYSTEM_URL` | `mz_system` on that server; `flags` sets and resets flags with it |
//!
//! A scenario that needs the simulator belongs in a module named `simulated`, which a run against a real
//! server skips. The others use only plain SQL, in schemas that they create and drop. The server must accept
//! unencrypted connections, for a relay to pick out subscriptions.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod aggregates;
mod application;
mod archive;
mod column_flags;
mod computed;
mod constants;
mod duplicates;
mod flags;
mod history;
mod keys;
mod names;
mod predicates;
mod relay;
mod scenario;
mod simulated;
mod values;
