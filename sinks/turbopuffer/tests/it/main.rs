//! Tests the sink without a runtime, with responses that the tests choose.

mod additions;
mod checkpoint;
mod foreign_documents;
mod incarnation;
mod large_loads;
mod maintenance;
mod names;
mod namespace_settings;
mod namespaces;
mod native_embeddings;
mod numerics;
mod permissions;
mod rejections;
mod repairs;
mod requests;
mod schema_options;
mod service;
mod support;
mod tenants;
mod typed;
mod values;
mod vectors;
