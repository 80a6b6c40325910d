//! Tests the emulator with plain HTTP requests.

mod bm25;
mod conditions;
mod endpoints;
mod faults;
mod http;
mod recordings;
mod refusals;
mod types;
