//! One module for each command.

pub mod advice;
pub mod apply;
#[cfg(not(server_only))]
pub mod build;
mod catch_up;
pub mod check;
mod chosen;
mod component;
mod confirm;
#[cfg(not(server_only))]
pub mod demo;
#[cfg(not(server_only))]
pub mod dev;
pub mod dlq;
#[cfg(not(server_only))]
pub mod emulate;
#[cfg(not(server_only))]
mod emulated;
mod endpoints;
pub mod example_config;
pub mod explain;
mod hidden_values;
pub mod init;
pub mod inspect;
#[cfg(not(server_only))]
pub mod new;
pub mod operate;
mod overrides;
#[cfg_attr(server_only, allow(dead_code))]
mod phase;
pub mod plan;
#[cfg(not(server_only))]
pub mod record;
pub mod remote;
pub mod resend;
pub mod run;
mod runtime;
pub mod serve;
mod settings;
pub mod shell;
#[cfg(not(server_only))]
mod stale;
pub mod tail;
mod target;
#[cfg(not(server_only))]
pub mod test;
pub mod verify;
