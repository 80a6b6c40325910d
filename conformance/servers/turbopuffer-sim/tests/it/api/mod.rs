//! Tests the emulator with plain HTTP requests.

mod bm25;
mod conditions;
mod endpoints;
mod faults;
mod http;
mod refusals;
mod types;
