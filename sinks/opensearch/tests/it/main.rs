//! Tests the sink with the emulator, which rejects what the real servers reject, or with a real server.

mod bad_input;
mod embeddings;
mod items;
mod maintenance;
mod mappings;
mod operators;
mod ownership;
mod restores;
mod stale_workers;
mod support;
mod templates;
mod values;
