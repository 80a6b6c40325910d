//! Subscribes to Materialize views or a query, as a stream of consistent, resumable batches.
//! Start with [`Subscribe`], and see [`Batch`] for how to apply the changes.
//!
//! ```text
//!   Materialize ──> session and driver ──> ChannelSink ──Batch──> Subscription
//!                   (those of a worker)    (its checkpoint is the token)
//! ```
//!
//! This function maintains the sum of a column:
//!
//! ```
//! use futures::TryStreamExt;
//! use mz_sink_subscribe::{Error, Subscribe};
//!
//! #[derive(serde::Deserialize)]
//! struct Order {
//!     cents: i64,
//! }
//!
//! async fn watch_revenue(url: &str) -> Result<(), Error> {
//!     let mut revenue = 0;
//!     let mut batches = Subscribe::views(["orders"]).start(url)?;
//!     while let Some(batch) = batches.try_next().await? {
//!         if batch.replace().any(|view| view == "orders") {
//!             revenue = 0;
//!         }
//!         for change in batch.changes() {
//!             revenue += change.diff() * change.row::<Order>()?.cents;
//!         }
//!         if batch.token().is_some() {
//!             println!("{revenue}");
//!         }
//!     }
//!     Ok(())
//! }
//! # let runtime = tokio::runtime::Runtime::new().unwrap();
//! # let error = runtime.block_on(watch_revenue("not a URL")).unwrap_err();
//! # assert_eq!(error.code(), "arguments");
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
