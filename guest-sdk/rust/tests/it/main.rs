//! Tests of the SDK's public interface.

mod chunk;
mod columns;
mod delivery;
mod documents;
mod embeddings;
mod events;
mod guard;
mod http;
mod json_rows;
mod mistyped;
mod quotas;
mod row_loss;
mod versioned;
