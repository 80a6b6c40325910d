//! Starts real servers.

#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod cluster;
mod disk;
mod pgbouncer;
mod proxy;
mod tls;
