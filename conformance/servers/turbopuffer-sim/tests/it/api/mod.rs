//! Tests the emulator with plain HTTP requests.

mod conditions;
mod endpoints;
mod faults;
mod http;
mod refusals;
