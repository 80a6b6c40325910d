//! The traits that a sink implements.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::batch::Batch;
use crate::error::Error;
use crate::view::View;

/// What a sink promises about its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guarantee {
    /// Data and checkpoint commit in one transaction: exactly-once state.
    Transactional,
    /// Writes are idempotent by key and timestamp. After every completed batch, the target equals
    /// the views at the committed frontier.
    Convergent,
    /// For events: the effects come first, then the checkpoint.
    AtLeastOnce,
}

/// The form in which a sink wants its changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Envelope {
    /// New row or deletion, by key.
    Upsert,
    /// Rows with positive or negative multiplicity.
    Diff,
}

/// Describes a sink. The schema of its configuration comes from [`Sink::Config`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// A short name in lower case.
    pub name: String,
    /// Usually `env!("CARGO_PKG_VERSION")`.
    pub version: String,
    /// What it promises about its target.
    pub guarantee: Guarantee,
    /// The form in which it wants its changes.
    pub envelope: Envelope,
    /// Whether it wants only the last change of each key in a batch (upsert envelope).
    pub netted: bool,
}

impl Description {
    /// Describes a sink that keeps one row for each key, so it wants only the last change of each.
    pub fn keyed(name: &str, version: &str, guarantee: Guarantee) -> Self {
        Description {
            name: name.into(),
            version: version.into(),
            guarantee,
            envelope: Envelope::Upsert,
            netted: true,
        }
    }
}

/// The arguments of `open`.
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
    /// Provides the sink's capabilities. The bounds on it (`H: Http + Log`) say which ones. In a
    /// component, this type is `Imports`.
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

    /// Reads the checkpoint back from the target. It must see the latest commit.
    ///
    /// A worker also calls this after [`open`](Sink::open), before it writes anything. If rows cannot be
    /// written any more, for example because somebody has deleted a table, it is best to succeed in
    /// `open` and to fail here: then an operator can still reset or retire the sink.
    fn checkpoint(&mut self) -> Result<Option<String>, Error>;

    /// Writes the batch and replaces the checkpoint `expected` (`None`: there is none) by `next`.
    /// Compare the whole text, and return [`Error::Conflict`] when another checkpoint is stored.
    /// The text is opaque and has at most 64 KiB. If a batch has no rows, only the checkpoint
    /// changes.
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
    /// Called from time to time after a commit; `committed` is the committed frontier. Writes wait
    /// during this call, so do a limited amount of work and continue at the next call. A failure is
    /// only logged, so readers must not depend on this work. It must not harm a newer worker.
    fn maintain(&mut self, committed: u64) -> Result<(), Error>;
}

/// Reads the target back, to compare it with the views: `export!(MySink<Imports>, ReadBack)`.
pub trait ReadBack: Sink {
    /// Returns a page of the live rows of one view, `max` rows at most. The host asks for fewer rows
    /// after a page has exceeded one of its limits, or has failed with the code `page-too-large`.
    fn rows(&mut self, view: usize, after: Option<&[u8]>, max: u32) -> Result<Page, Error>;
}

/// Removes what the sink has put into its target, when it ends for good: `export!(MySink<Imports>,
/// Retire)`.
pub trait Retire: Sink {
    /// What there is, one short text for each thing. The checkpoint is not among them.
    fn belongings(&mut self) -> Result<Vec<String>, Error>;

    /// Removes these things, unless `keep_data` is true, and the checkpoint `expected` last. No
    /// worker writes meanwhile. After a failure, this is called again.
    fn retire(&mut self, expected: &str, keep_data: bool) -> Result<(), Error>;
}

/// Checks that only `mz-wasm-sink check` runs, such as missing permissions: `export!(MySink<Imports>,
/// Diagnose)`.
pub trait Diagnose: Sink {
    /// Returns warnings, each in the form "problem; remedy". An error means that the sink cannot run.
    /// This must not change the target.
    fn diagnose(&mut self) -> Result<Vec<String>, Error>;
}

/// Rows read back from the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// A JSON array of objects. The values are as in the `row` of [`Batch::next_json`].
    pub rows: String,
    /// The position where the next page begins; `None` after the last one.
    pub next: Option<Vec<u8>>,
}
