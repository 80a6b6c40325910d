//! Runs the `Sink` resources of a Kubernetes cluster on any number of equal pods.
//!
//! ```text
//!  API server ─watch─> Cluster ─> admission ─> placement ─> Assignment ─> supervisor
//!   ^  ^               (Sinks, SinkTenants,    (rendezvous   (TOML          │
//!   │  │                Secrets, Leases)        hashing)      documents)    │
//!   │  └── own Lease                                                        │
//!   └───── status and Events, throttled <───────────────────────────────────┘
//! ```
//!
//! There is no leader: each pod computes the same admission and placement from the same resources.
//! Pods whose views differ may briefly run the same sink. That is safe because of the epochs in its
//! checkpoint, and nothing in this crate may be needed for safety.
//!
//! `admission`, `documents`, `membership`, `placement`, `status` and `throttle` do no I/O and take the
//! time as an argument.

#![deny(clippy::print_stdout, clippy::print_stderr)]

mod admission;
mod api;
mod assignment;
mod catalog;
mod cluster;
mod controller;
mod crd;
mod documents;
mod events;
mod grants;
mod lease;
mod membership;
mod mirror;
mod placement;
mod pod;
mod reporter;
mod status;
mod throttle;

pub use controller::DRAIN_WITHIN;
pub use controller::{DrainOptions, sink_status};
pub use crd::custom_resource_definitions;
pub use membership::LEASE_DURATION;
pub use placement::preferred_pod;
pub use pod::{PodOptions, serve};
