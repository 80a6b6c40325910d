//! The traits that a sink implements.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::batch::Batch;
use crate::error::Error;
use crate::view::View;

/// The delivery guarantee that a sink provides for its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guarantee {
    /// Data and checkpoint commit in one transaction: exactly-once state.
    Transactional,
    /// Writes are idempotent by key and timestamp. After every completed batch, the target equals
    /// the views at the committed frontier.
    Convergent,
    /// Each event is delivered at least once, because the checkpoint is stored after the events are
    /// sent.
    AtLeastOnce,
}

/// The form in which a sink receives changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Envelope {
    /// A new row or a delete for each key.
    Upsert,
    /// Rows with positive or negative multiplicity.
    Diff,
}

/// Describes a sink. The schema of its configuration comes from [`Sink::Config`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// A short name in lower case.
    pub name: String,
    /// The version of the sink, usually `env!("CARGO_PKG_VERSION")`.
    pub version: String,
    /// The delivery guarantee that the sink provides.
    pub guarantee: Guarantee,
    /// The form in which the sink receives changes.
    pub envelope: Envelope,
    /// Whether the sink receives only the last change of each key in a batch (upsert envelope).
    pub netted: bool,
}

impl Description {
    /// Describes a sink that stores one row for each key, and so needs only each key's last change
    /// in a batch.
    pub fn keyed(name: &str, version: &str, guarantee: Guarantee) -> Self {
        Description {
            name: name.into(),
            version: version.into(),
            guarantee,
            envelope: Envelope::Upsert,
            netted: true,
        }
    }

    /// Describes a sink that sends every change as an event.
    pub fn of_events(name: &str, version: &str) -> Self {
        Description {
            netted: false,
            ..Self::keyed(name, version, Guarantee::AtLeastOnce)
        }
    }
}

/// The arguments of [`Sink::open`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Context<C> {
    /// The name under which this deployment's checkpoint is stored in the target.
    pub sink_id: String,
    /// The sink's own configuration.
    pub config: C,
    /// The subscribed views. Chunks refer to them by index.
    pub views: Vec<View>,
}

/// A sink: writes batches into a target and keeps a checkpoint there.
pub trait Sink: Sized {
    /// The type that provides the sink's capabilities. Its trait bounds (such as `H: Http + Log`)
    /// declare which capabilities the sink uses. In a component, this type is `Imports`.
    type Host;

    /// The sink's configuration. Put `#[serde(deny_unknown_fields)]` on it.
    type Config: DeserializeOwned + JsonSchema;

    /// Describes the sink. Called before everything else, and without a configuration.
    fn describe() -> Description;

    /// Prepares the target and returns the stored checkpoint, if any. It must be idempotent.
    fn open(
        host: Self::Host,
        context: Context<Self::Config>,
    ) -> Result<(Self, Option<String>), Error>;

    /// Reads the checkpoint back from the target. The read must reflect the latest commit.
    ///
    /// A worker also calls this after [`open`](Sink::open), before it writes anything. If rows
    /// cannot be written any more, for example because somebody has deleted a table, it is best to
    /// succeed in `open` and to fail here: then an operator can still reset or retire the sink.
    fn checkpoint(&mut self) -> Result<Option<String>, Error>;

    /// Writes the batch, and replaces the checkpoint `expected` by `next`. `expected` is `None` if
    /// no checkpoint should exist yet. A checkpoint is an opaque string of at most 64 KiB: compare
    /// it in full, and return [`Error::Conflict`] if a different one is stored. If a batch has no
    /// rows, only the checkpoint changes.
    fn write<B: Batch>(
        &mut self,
        batch: &mut B,
        expected: Option<&str>,
        next: &str,
    ) -> Result<(), Error>;

    /// Called once when the sink is stopped normally.
    fn close(&mut self) {}
}

/// Maintenance between batches, for sinks that need it: `export!(MySink<Imports>, Maintain)`.
pub trait Maintain: Sink {
    /// Performs periodic maintenance after a commit; `committed` is the committed frontier. Writes
    /// wait during this call, so do a limited amount of work and continue at the next call. A
    /// failure is only logged, so readers of the target must not depend on this work. The work must
    /// be safe even if a newer worker has taken over the sink.
    fn maintain(&mut self, committed: u64) -> Result<(), Error>;
}

/// Reads the target back, to compare it with the views: `export!(MySink<Imports>, ReadBack)`.
pub trait ReadBack: Sink {
    /// Returns a page of the live rows of one view, `max` rows at most. The host asks for fewer
    /// rows after a page has exceeded one of its limits, or has failed with the code
    /// `page-too-large`.
    fn rows(&mut self, view: usize, after: Option<&[u8]>, max: u32) -> Result<Page, Error>;
}

/// Removes a sink's data from its target when the sink is permanently retired:
/// `export!(MySink<Imports>, Retire)`.
pub trait Retire: Sink {
    /// Lists the objects that the sink has created in the target, each as a short description such
    /// as `table orders`. The checkpoint is not listed.
    fn belongings(&mut self) -> Result<Vec<String>, Error>;

    /// Removes the objects that [`Self::belongings`] lists, unless `keep_data` is true. Then
    /// removes the checkpoint `expected`. No worker writes during this call. If the call fails, it
    /// is repeated.
    fn retire(&mut self, expected: &str, keep_data: bool) -> Result<(), Error>;
}

/// Extra checks, for example for missing permissions, that only `mz-wasm-sink check` runs:
/// `export!(MySink<Imports>, Diagnose)`.
pub trait Diagnose: Sink {
    /// Returns warnings, which the host prints as they are. An error means that the sink cannot
    /// run. This must not change the target.
    fn diagnose(&mut self) -> Result<Vec<String>, Error>;
}

/// Rows read back from the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// A JSON array of objects. The values are as in the `row` of [`Batch::next_json`].
    pub rows: String,
    /// The cursor to pass as `after` to get the next page; `None` on the last page.
    pub next: Option<Vec<u8>>,
}
