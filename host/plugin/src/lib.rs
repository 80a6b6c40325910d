//! Loads, grants, limits and calls sink components.
//!
//! ```text
//!   file ── size, digest, structure ──> cache, or a compiler process ──> linked component
//!                                                                    │ instantiate
//!   driver ── open, checkpoint, write, close ──> PluginSink ──> one instance, one store
//!                                                                    │ imports
//!             rows <── changes ──┐                                   v
//!   network <── capabilities ────┴── log, clock, random, WASI <── State (limits, budget, clocks)
//! ```
//!
//! A guest gets nothing but what [`PluginOptions`] grants; whatever it does, the host only sees
//! a [`SinkError`](mz_sink_core::batch::SinkError). This crate must not contain the protocol
//! (when to write, retry or give up is decided in `mz-sink-core`), nor know any target:
//! network access comes from crates that implement [`Capability`].

mod artifact;
mod binary;
mod bindings;
pub mod budget;
mod cache;
mod call;
mod capability;
mod compile;
mod component;
mod contract;
mod convert;
mod engine;
mod error;
mod failed_call;
mod findings;
mod gate;
mod host;
pub mod interpose;
mod json_size;
mod limits;
mod loaded;
mod log;
mod mutex;
mod recent;
mod registry;
mod runtime;
mod script;
mod sink;
mod state;
mod structure;
mod text;
mod throttling;
mod traffic;
mod wasi;

pub use capability::{Capabilities, Capability, SetupError, StoreData};
pub use compile::{Compiler, CompilerProcess, compile_for_parent};
pub use component::{Inspection, SinkComponent};
pub use engine::{Engine, EngineOptions, TICK};
pub use error::LoadError;
pub use failed_call::{CallFailure, FailureRecorder};
pub use findings::{NullKeyRefusal, SinkFinding, SinkFindings, Suspicion};
pub use host::{Counts, HostState, Reporter, Weigher};
pub use host::{Hazard, OpenRequest, RequestId, ResponseHead, Responses, TargetResponse};
pub use limits::{Exceeded, Limit, Limits, Usage};
pub use registry::{CapabilityRegistry, Registration};
pub use sink::{Page, PluginOptions, PluginSink};
pub use structure::ComponentLimits;
pub use traffic::{RequestOutcome, Traffic};
pub use wasi::describe_wasi;
