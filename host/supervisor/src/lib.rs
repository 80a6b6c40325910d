//! Runs the sinks of many tenants in one process.
//!
//! ```text
//!  DesiredStateSource ─> Debouncer ─> Reconciler ─> SinkHandle ─> SinkSupervisor ─> Worker
//!                                                                  │ permits
//!                                       SharedResources: CPU, compilers, connections
//! ```
//!
//! Each sink starts, fails, restarts and is replaced independently of the others. Call [`supervise`]
//! with a [`DirectorySource`] or your own [`DesiredStateSource`], after
//! [`compile_if_requested`]. This crate does not print or handle signals.
//!
//! ```no_run
#![doc = include_str!("../examples/embed_many.rs")]
//! ```
//!
//! Later releases keep the items above, [`SupervisorOptions::default`], and the items in the example
//! of [`DesiredStateSource`]. Any other item may change.

#![deny(clippy::print_stdout, clippy::print_stderr)]

mod admin;
mod admin_server;
mod capacity;
mod config_errors;
mod debounce;
mod deploy;
mod desired;
mod directory;
#[doc(hidden)]
pub mod executor;
mod failure_cleanup;
#[cfg(test)]
mod fixtures;
mod handle;
mod launcher;
mod launches;
mod lifecycle;
pub mod locate;
mod monitor;
mod names;
#[doc(hidden)]
pub mod pause;
pub mod plan;
mod reconcile;
mod resources;
mod sessions;
mod shard;
mod single;
mod source;

/// The content of an environment variable.
fn env(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

#[cfg(test)]
mod tests;
mod versions;
mod watcher;

pub use admin::tokens as admin_tokens;
pub use directory::{DirectorySource, read_directory};
pub use launches::Launch;
pub use monitor::{HealthPublisher, published};
pub use mz_sink_config::tenants::{Documents, Listing, Serve, SinkName};
pub use mz_sink_message::Form;
pub use mz_sink_runtime::{Failure, compile_if_requested};
pub use reconcile::{STOP_WITHIN, SupervisorOptions, supervise};
pub use resources::component_runtime;
pub use sessions::watch_connections;
pub use shard::Shard;
pub use single::run_single;
pub use single::single_record;
pub use source::SinkCatalog;
pub use source::{DesiredStateSource, WritableDirectory};
