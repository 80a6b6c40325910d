//! The simulators that `mz-wasm-sink dev` and `test` start, so that sink authors need no servers.
//!
//! This is the only crate under `conformance/` that the product may depend on.

pub use event_receiver as receiver;
pub use kv_sim as kv;
pub use materialize_sim as materialize;
pub use turbopuffer_sim as turbopuffer;
