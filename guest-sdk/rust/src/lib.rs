//! Write a Materialize sink in Rust.
//!
//! A sink is a type that implements [`Sink`]. It describes itself ([`Sink::describe`]), prepares
//! its target ([`Sink::open`]), and writes batches ([`Sink::write`]). The same type runs as a
//! component in `mz-wasm-sink` and as normal Rust code in a test or a benchmark.
//!
//! ```text
//!              component                                      native
//!  host ─WIT─► export! ─► component.rs ─► Sink ◄── your own Batch, Http, Clock, Log, Random
//!                           (Imports)      │
//!                                          └─ reads Chunks, asks for capabilities by trait
//! ```
//!
//! # Capabilities
//!
//! A sink gets each capability through a trait bound on its host type: [`Http`], [`Log`],
//! [`Clock`], [`Random`], [`Postgres`](postgres::Postgres), [`Redis`](redis::Redis). A finished
//! component imports only the capabilities that the sink really calls. These imports are the
//! permissions that an operator sees and grants.
//!
//! ```
//! use mz_sink_guest::{Batch, Context, Description, Envelope, Error, Guarantee, Log, Sink};
//! use mz_sink_guest::Level;
//!
//! #[derive(serde::Deserialize, schemars::JsonSchema)]
//! struct Config { greeting: String }
//!
//! struct Greeter<H> { host: H, config: Config, checkpoint: Option<String> }
//!
//! impl<H: Log> Sink for Greeter<H> {
//!     type Host = H;
//!     type Config = Config;
//!
//!     fn describe() -> Description {
//!         Description {
//!             name: "greeter".into(),
//!             version: env!("CARGO_PKG_VERSION").into(),
//!             guarantee: Guarantee::AtLeastOnce,
//!             envelope: Envelope::Upsert,
//!             netted: true,
//!         }
//!     }
//!
//!     fn open(host: H, context: Context<Config>) -> Result<(Self, Option<String>), Error> {
//!         Ok((Greeter { host, config: context.config, checkpoint: None }, None))
//!     }
//!
//!     fn checkpoint(&mut self) -> Result<Option<String>, Error> {
//!         Ok(self.checkpoint.clone())
//!     }
//!
//!     fn write<B: Batch>(
//!         &mut self, batch: &mut B, expected: Option<&str>, next: &str,
//!     ) -> Result<(), Error> {
//!         if self.checkpoint.as_deref() != expected {
//!             return Err(Error::Conflict(self.checkpoint.clone()));
//!         }
//!         while let Some(chunk) = batch.next(1 << 20)? {
//!             for row in chunk.rows() {
//!                 self.host.log(Level::Info, &self.config.greeting, &[]);
//!                 let _first_column = row.value(0);
//!             }
//!         }
//!         self.checkpoint = Some(next.to_owned());
//!         Ok(())
//!     }
//! }
//!
//! // Becomes a component when the crate is built for wasm32, and nothing otherwise.
//! mz_sink_guest::export!(Greeter<mz_sink_guest::Imports>);
//! ```
//!
//! Generated bindings must not appear in the signatures that a sink implements, and this crate must
//! not do I/O.

mod backoff;
mod batch;
mod capability;
mod chunk;
pub mod columns;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod component;
pub mod convergent;
#[doc(hidden)]
pub mod delivery;
pub mod documents;
#[doc(hidden)]
pub mod embeddings;
mod error;
#[doc(hidden)]
pub mod event_format;
pub mod events;
mod export;
mod guard;
mod http;
mod http_types;
pub mod json;
mod json_rows;
#[doc(hidden)]
pub mod json_text;
mod key_lookup;
#[doc(hidden)]
pub mod mistyped;
pub mod nested;
mod panics;
pub mod postgres;
#[doc(hidden)]
pub mod queue;
pub mod redis;
#[doc(hidden)]
pub mod requests;
#[doc(hidden)]
pub mod routing;
#[doc(hidden)]
pub mod row_loss;
mod sink;
mod stored_view;
pub mod testing;
#[doc(hidden)]
pub mod throttle;
mod transition;
mod versioned;
mod view;
#[doc(hidden)]
pub mod wording;

pub use self::http::{Exchange, Http, HttpError, Request, Response, SuccessfulResponse};
pub use batch::{Batch, Info};
pub use capability::{Clock, Level, Log, Random};
pub use chunk::{
    Chunk, ChunkParts, ColumnData, Op, PackedBytes, PackedTexts, Row, ValueRef, Values,
};
#[cfg(target_arch = "wasm32")]
pub use component::Imports;
pub use error::{Error, Failure, PullError, Result};
pub use json_rows::{JsonRow, TypedRow, json_rows, typed_rows};
pub use key_lookup::KeyLookup;
/// Materialize's own text form of values.
pub use mz_sink_text as text;
pub use panics::log_panics;
pub use sink::{
    Context, Description, Diagnose, Envelope, Guarantee, Maintain, Page, ReadBack, Retire, Sink,
};
pub use stored_view::StoredView;
pub use versioned::Version;
pub use view::{Column, ColumnType, View};
