//! Keeps each row of a view under a key in Redis or Valkey, or as a member of a set.
//!
//! ```text
//!   rows ──> Layout: key Pattern + value Format ──> redis_fence::Write ──> Redis
//!   snapshot: claim the patterns ─> write the rows in place ─> sweep the keys that were not written
//! ```
//!
//! The sink touches only keys that match its patterns, and sweeps only those whose values it could have
//! written. No two sinks own the same key.

mod expiry;
mod layout;
mod own_keys;
mod position;
mod read_back;
mod score;
mod sets;
mod settings;
mod sink;
mod sweep;
mod time;
mod value;

pub use settings::Settings;
pub use sink::RedisSink;

mz_sink_guest::export!(
    RedisSink<mz_sink_guest::Imports>,
    ReadBack,
    Retire,
    Diagnose
);
