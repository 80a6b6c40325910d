//! The targets of the built-in sinks and a leased one, as their readers and their other users see them.

mod emulated;
mod events;
mod leased;
mod opensearch;
mod postgres;
mod queue;
mod redis;
mod redis_streams;
mod turbopuffer;
mod webhook;

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use futures::future::LocalBoxFuture;
use queue_sim::Service;
use serde_json::Value;

use super::gate::Gate;
use super::plan::{Edit, Plan};
use super::row::Row;
use super::scenario::{Failure, RunOptions, play};
use super::sink::Sink;
use leased::{Leased, Tenancy};
use postgres::{Postgres, Table};
use turbopuffer::{Layout, Turbopuffer};
use webhook::{Format, Webhook};

/// A sink in one configuration.
pub struct SinkKind {
    pub name: &'static str,
    pub play: for<'a> fn(&'a Plan, RunOptions) -> LocalBoxFuture<'a, Result<(), Failure>>,
}

macro_rules! kind {
    ($name:literal, $start:expr) => {
        SinkKind {
            name: $name,
            play: |plan, options| Box::pin(play(|| Box::pin($start), plan, options)),
        }
    };
}

/// Consecutive seeds take these groups in turn, and then the sinks within a group. Add a sink to the
/// group of a similar one, because another group would change the sink of every recorded seed.
pub static SINKS: [&[SinkKind]; 11] = [
    &[
        kind!("postgres", Postgres::start(Table::Keyed)),
        kind!("postgres-archive", Postgres::start(Table::Archive)),
    ],
    &[kind!("postgres-keyless", Postgres::start(Table::Keyless))],
    &[kind!("postgres-user-table", Postgres::start(Table::OfUser))],
    &[kind!("redis", redis::Redis::start())],
    &[kind!("redis-streams", redis_streams::RedisStreams::start())],
    &[
        kind!("webhook", Webhook::start(Format::Plain)),
        kind!("sqs", queue::Queue::start(Service::Sqs)),
        kind!("pubsub", queue::Queue::start(Service::PubSub)),
    ],
    &[
        kind!("turbopuffer-tenants", Turbopuffer::start(Layout::Tenants)),
        kind!("turbopuffer", Turbopuffer::start(Layout::Single)),
    ],
    &[kind!("opensearch", opensearch::OpenSearch::start())],
    &[kind!(
        "webhook-previous-rows",
        Webhook::start(Format::PreviousRows)
    )],
    &[kind!("webhook-by-key", Webhook::start(Format::ByKey))],
    &[
        kind!("leased", Leased::start(Tenancy::Exclusive)),
        kind!("leased-shared", Leased::start(Tenancy::Shared)),
    ],
];

impl SinkKind {
    pub fn of_seed(seed: u64) -> &'static Self {
        let groups = SINKS.len() as u64;
        let group = SINKS[(seed % groups) as usize];
        &group[(seed / groups % group.len() as u64) as usize]
    }

    pub fn named(name: &str) -> Result<&'static Self> {
        let kinds = || SINKS.into_iter().flatten();
        kinds().find(|kind| kind.name == name).with_context(|| {
            let names: Vec<_> = kinds().map(|kind| kind.name).collect();
            format!("the sinks are {}", names.join(", "))
        })
    }
}

/// What [`Edit::Component`] deploys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OtherComponent {
    /// A sink with another guarantee that finds the same checkpoint.
    Incompatible,
    Renamed,
}

/// What a sink's README promises. The checks allow nothing else.
#[derive(Clone, Copy)]
pub struct Traits {
    pub is_keyed: bool,
    pub stores_null_keys: bool,
    /// Whether the target is an archive, so that a replay keeps the dead letter of a row that has left the view.
    pub keeps_deleted_rows: bool,
    /// The rows are those of a consumer, and `verify` cannot read them.
    pub sends_events: bool,
    /// Its events describe the state of a key, and not a change.
    pub sends_current_rows: bool,
    pub has_previous_rows: bool,
    /// It closes a gap with a resync, and not with a snapshot.
    pub has_ledger: bool,
    pub is_leased: bool,
    /// Other users have rows among the sink's, so it never clears its place.
    pub is_shared: bool,
    /// It stores a `numeric` as a float, which `verify` must accept.
    pub rounds_numerics: bool,
    /// The error code of `run` after [`Edit::Setting`].
    pub setting_error: &'static str,
    /// Whether [`Edit::Table`] applies.
    pub has_tables: bool,
    /// Whether [`Edit::Template`] applies.
    pub has_template: bool,
    pub other_component: Option<OtherComponent>,
    /// The user has created the place, and has values of their own in the sink's rows.
    pub shares_rows: bool,
    pub keeps_removed_columns: bool,
    /// `retire` keeps a place that another sink created, with its rows.
    pub keeps_inherited_place: bool,
    /// Sink ids with the same settings write to different places.
    pub separates_sink_ids: bool,
    /// The setting in `[sink]` whose value `"replace"` takes over a place.
    pub replace_setting: Option<&'static str>,
}

impl Traits {
    /// Whether a gap without the ledger needs an operator.
    pub fn needs_ledger(self) -> bool {
        self.sends_events || self.is_shared
    }

    const KEYED_STORE: Self = Self {
        is_keyed: true,
        stores_null_keys: false,
        keeps_deleted_rows: false,
        sends_events: false,
        sends_current_rows: false,
        has_previous_rows: false,
        has_ledger: true,
        is_leased: false,
        is_shared: false,
        rounds_numerics: false,
        setting_error: "settings-changed",
        has_tables: false,
        has_template: false,
        other_component: None,
        shares_rows: false,
        keeps_removed_columns: false,
        keeps_inherited_place: false,
        separates_sink_ids: false,
        replace_setting: None,
    };
}

/// One seed's target. Only [`Target::config`] leads through the gate.
pub trait Target {
    fn traits(&self) -> Traits;

    /// The component, its connection and its settings, as dotted keys.
    fn config(&self, sink: &Sink) -> String;

    /// The component and the value of `--to`, if flags can stand for [`Self::config`].
    fn endpoint(&self, _sink: &Sink) -> Option<(&str, String)> {
        None
    }

    /// A value of `--set` that sends the events to a receiver that nobody reads.
    fn other_receiver(&self, _sink: &Sink) -> Option<String> {
        None
    }

    /// The name and contents of the component, unless it is built in.
    fn component_file(&self, _sink: &Sink) -> Result<Option<(&str, Vec<u8>)>> {
        Ok(None)
    }

    fn gate(&self) -> &Gate;

    /// The endpoint of a webhook, for faults and raw requests.
    fn receiver(&self) -> Option<&event_receiver::Server> {
        None
    }

    /// The stored text, if there is one.
    async fn checkpoint(&self, sink: &Sink) -> Result<Option<String>>;

    /// The name of the index that readers use, if each snapshot creates another one.
    async fn incarnation(&self, _sink: &Sink) -> Result<Option<String>> {
        Ok(None)
    }

    /// What a reader sees who follows the README.
    async fn rows(&self, sink: &Sink) -> Result<Vec<Row>> {
        events::consume(&self.events(sink).await?)
    }

    /// The events of [`Sink::view`] that the consumer has received, in order.
    async fn events(&self, _sink: &Sink) -> Result<Vec<Value>> {
        Ok(Vec::new())
    }

    /// Stores data under a name that is close to the sink's, but not the sink's.
    async fn add_user_data(&self, _number: usize) -> Result<()> {
        Ok(())
    }

    /// Stores a row of another user among those of the sink.
    async fn add_foreign_row(&self, _sink: &Sink, _key: i64) -> Result<()> {
        bail!("the target is not shared")
    }

    /// The user's data by name.
    async fn user_data(&self) -> Result<BTreeMap<String, String>> {
        Ok(BTreeMap::new())
    }

    /// Whether it has rows that are marked as deleted, which `retire` must keep.
    async fn has_marked_rows(&self) -> Result<bool> {
        Ok(false)
    }

    /// Gives a stored row another value.
    async fn tamper(&self, _sink: &Sink, _key: i64) -> Result<()> {
        Ok(())
    }

    /// Deletes a stored row.
    async fn delete_row(&self, _sink: &Sink, _key: i64) -> Result<()> {
        bail!("the target has no rows to delete")
    }

    /// Stores a row under the key `to`, as if the sink had written it.
    async fn copy_row(&self, _sink: &Sink, _key: i64, _to: i64) -> Result<()> {
        bail!("the target has no rows to copy")
    }

    /// Applies [`Sink::rejects_bad_rows`], if that is not a setting of the sink.
    async fn enforce_size_limit(&self, _sink: &Sink) -> Result<()> {
        Ok(())
    }

    /// Runs a statement that an error message advises.
    async fn execute(&self, statement: &str) -> Result<()> {
        bail!("the target cannot run the advised statement\n{statement}")
    }

    /// Makes the consumer of events forget those so far.
    async fn reset_consumer(&mut self) -> Result<()> {
        Ok(())
    }

    /// Deletes everything, and returns whether this target supports that.
    async fn flush(&mut self) -> Result<bool> {
        Ok(false)
    }

    async fn back_up(&mut self) -> Result<()>;

    /// Returns to the last backup.
    async fn restore(&mut self) -> Result<()>;

    /// [`Self::restore`], even if the checkpoint is elsewhere and so cannot show it.
    async fn restore_rows(&mut self) -> Result<()> {
        self.restore().await
    }

    /// Frees what the seed has used in a shared server.
    async fn close(&mut self) -> Result<()> {
        Ok(())
    }
}
