//! Sinks of every kind, good and bad, in the real runtime.

#![allow(deprecated, reason = "these tests also cover the released API")]

mod calls;
mod capability;
mod compat;
mod compiling;
mod egress;
mod grants;
mod limits;
mod loading;
mod pool;
mod postgres;
mod probe;
mod released_api;
mod signing;
mod structure;
mod support;
mod urls;
mod wasi;
