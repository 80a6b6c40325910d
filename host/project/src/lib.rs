//! Creates sink projects from templates, and builds their components with the tools of their
//! language.
//!
//! ```text
//!  create(folder, language) ──> template, SDK, contract, configuration
//!  build(folder) ──> cargo | zig | go | build.sh ──> core module ──> NAME.wasm
//!                └─> mz-sink-build (npm) | mz_sink.build (Python) ───────^
//! ```
//!
//! Nothing here runs a component or knows what a host grants it.

mod build;
mod candidate;
mod compiled;
mod component;
mod create;
mod declare;
mod error;
mod language;
mod manifest;
mod name;
mod rust;
mod stale;
mod template;

pub use build::{Built, build};
pub use create::{Created, create, quoted};
pub use error::Error;
pub use language::{Form, Language};
pub use {
    build::build_candidate,
    candidate::Candidate,
    create::create_for,
    declare::{SourceColumn, SourceView},
    stale::{StaleBuild, project_of},
};
