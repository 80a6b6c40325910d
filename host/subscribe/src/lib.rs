//! Subscribes to Materialize views or a query, as a stream of consistent, resumable batches.
//! Start with [`Subscribe`], and see [`Batch`] for how to apply the changes.
//!
//! ```text
//!   Materialize ──> session and driver ──> ChannelSink ──Batch──> Subscription
//!                   (those of a worker)    (its checkpoint is the token)
//! ```
//!
//! This crate must not contain SQL or depend on wasmtime. It logs through `tracing`.

mod batch;
mod error;
#[doc(hidden)]
pub mod lines;
mod row;
mod session;
mod sink;
mod subscribe;
mod token;

pub use batch::{Batch, Change};
pub use error::Error;
pub use subscribe::{Subscribe, Subscription};
