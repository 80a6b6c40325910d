//! Sinks that only send events.
//!
//! Implement [`EventTarget`] on the sink's settings, and export [`EventSink`]. The host keeps the
//! checkpoint in `checkpoint.store`, and every change is sent at least once.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::columns::Columns;
use crate::documents::{Host, for_each_call};
use crate::guard::guarded;
use crate::panics::report_panics;
pub use crate::transition::{Kind, Transition};
use crate::{Batch, Context, Description, Op, Result, Sink, View};

/// A change of a row. It serializes as an object with these fields.
#[derive(Serialize)]
#[non_exhaustive]
pub struct Event<'a> {
    /// The name of the view.
    pub view: &'a str,
    /// Whether the change is a put or a delete.
    #[serde(serialize_with = "op_name")]
    pub op: Op,
    /// The change's Materialize timestamp, in milliseconds.
    pub timestamp: u64,
    /// The row's multiplicity; always 1 with the upsert envelope.
    pub count: u64,
    /// Whether the event is part of a snapshot. A repeated snapshot may contain deletes.
    pub snapshot: bool,
    /// Whether the event is part of a resync: see [`Batch::is_resync`]. Serialized only if true.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub resync: bool,
    /// A digest that is the same each time this change is sent, so that the receiver can ignore
    /// duplicates.
    pub idempotency_key: String,
    /// The row's columns as a JSON object, encoded as in [`Batch::next_json`].
    pub row: &'a RawValue,
}

impl Event<'_> {
    /// Parses the row into a struct of declared columns. A delete has only its key, so parse a
    /// delete into a struct of the key columns.
    ///
    /// # Errors
    /// [`Error::Permanent`](crate::Error::Permanent) if a value does not fit its field.
    pub fn parse<C: Columns>(&self) -> Result<C> {
        C::from_row(&serde_json::from_str(self.row.get())?)
    }
}

fn op_name<S: Serializer>(op: &Op, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(op.name())
}

/// A receiver of events.
pub trait EventTarget: DeserializeOwned + JsonSchema {
    /// The name of the sink.
    const NAME: &str;
    /// The version of the sink.
    const VERSION: &str = "0.1.0";

    /// Sends changes of one view, in order. Must return only when the receiver has accepted them.
    fn send(&self, host: &impl Host, events: &[Event]) -> Result;
}

/// Adapts an [`EventTarget`] to [`Sink`]: `export!(EventSink<Imports, MyTarget>)`.
pub struct EventSink<H, T> {
    host: H,
    context: Context<T>,
}

impl<H: Host, T: EventTarget> Sink for EventSink<H, T> {
    type Host = H;
    type Config = T;

    fn describe() -> Description {
        Description::of_events(T::NAME, T::VERSION)
    }

    fn open(host: H, context: Context<T>) -> Result<(Self, Option<String>)> {
        report_panics();
        Ok((Self { host, context }, None))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        Ok(None)
    }

    fn write<B: Batch>(&mut self, batch: &mut B, _: Option<&str>, _: &str) -> Result {
        let Self { host, context } = &*self;
        let snapshot_of = batch.info().snapshot_of;
        let resyncs: Vec<_> = (0..context.views.len())
            .map(|view| batch.is_resync(view))
            .collect();
        for_each_call(batch, |rows| {
            let view: &View = &context.views[rows[0].view];
            let snapshot = snapshot_of.contains(&(rows[0].view as u32));
            let events = rows.iter().map(|row| {
                Ok(Event {
                    view: &view.name,
                    op: row.op,
                    timestamp: row.timestamp,
                    count: row.count,
                    snapshot,
                    resync: resyncs[row.view],
                    idempotency_key: row.idempotency_key(&context.sink_id, view, snapshot)?,
                    row: row.row,
                })
            });
            let events = events.collect::<Result<Vec<_>>>()?;
            let keys = events.iter().map(|event| event.idempotency_key.as_str());
            let positions = rows.iter().map(|row| row.position);
            guarded(host, keys.zip(positions), |host| {
                context.config.send(host, &events)
            })
        })
    }
}
