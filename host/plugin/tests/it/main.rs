//! Sinks of every kind, good and bad, in the real runtime.

mod baseline;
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
mod requests;
mod scripts;
mod signing;
mod structure;
mod support;
mod urls;
mod wasi;
