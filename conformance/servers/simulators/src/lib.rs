//! The simulators that `mz-wasm-sink dev` and `test` start, so that sink authors need no servers.
//!
//! Of the crates under `conformance/`, the product may depend only on this and `materialize-model`.

pub use event_receiver as receiver;
pub use kv_sim as kv;
pub use materialize_sim as materialize;
pub use turbopuffer_sim as turbopuffer;
