//! Tests the emulator over HTTP.

mod binary;
mod faults;
mod official_clients;
