//! One module for each command.

pub mod apply;
pub mod build;
pub mod check;
mod chosen;
mod component;
mod confirm;
pub mod demo;
pub mod dev;
pub mod dlq;
mod emulated;
pub mod endpoints;
pub mod example_config;
pub mod init;
pub mod inspect;
pub mod new;
pub mod operate;
pub mod plan;
pub mod record;
pub mod remote;
pub mod run;
mod runtime;
pub mod serve;
mod settings;
pub mod shell;
pub mod tail;
pub mod test;
pub mod verify;
