//! Redis and Valkey, over connections that the operator has named.
//!
//! ```text
//!   pipeline(name) ──> Request ──> Session ──┬── one primary, perhaps found by Sentinel ──> Node
//!                      (validated)           └── Cluster: slots, redirects, SCAN ─────────> Nodes
//! ```
//!
//! Each node is a connection of the `redis` crate. Its cluster and Sentinel clients are not used: they
//! open their own sockets, so replies could not be charged to the sink's budget while they arrive, and the
//! cluster client repeats commands whose outcome is unknown.
//!
//! Any failure drops the session. The next call then reads the secrets and finds the primaries again.

mod bindings;
mod capability;
mod check;
mod cluster;
mod config;
mod error;
mod host;
mod link;
mod meter;
mod node;
mod queue;
mod reply;
mod request;
mod session;
#[cfg(test)]
mod tests;

pub use capability::RedisClient;
pub use check::eviction_warnings;
pub use config::check_settings;
