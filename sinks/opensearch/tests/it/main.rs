//! Tests the sink with the emulator, which rejects what the real servers reject, or with a real server.

mod additions;
mod bad_input;
mod embeddings;
mod findings;
mod items;
mod maintenance;
mod mappings;
mod operators;
mod ownership;
mod partitions;
mod pipelines;
mod restores;
mod settings;
mod stale_workers;
mod support;
mod templates;
mod values;
