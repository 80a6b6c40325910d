//! Tests the emulator as its clients use it.

mod api;
mod binary;
mod official_client;
