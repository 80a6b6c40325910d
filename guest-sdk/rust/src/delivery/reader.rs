//! Turns the rows of a batch into [`Change`]s with idempotency keys, and encodes them as JSON.

use schemars::JsonSchema;
use serde::Deserialize;

use super::RowId;
use crate::convergent::digest;
use crate::event_format::{EventFormat, PairedChange};
use crate::events::{Event, Transition};
use crate::{Batch, Context, Info, JsonRow, PullError, Result, TypedRow, View};

/// What to do with the rows of the first snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Snapshot {
    /// Send them.
    #[default]
    Send,
    /// Send only later changes.
    Ignore,
}

/// How the rows of one view in a batch are to be interpreted.
#[derive(Clone, PartialEq, Eq)]
pub struct ViewState {
    /// Whether the view's rows are part of a snapshot.
    pub is_snapshot: bool,
    /// Whether the view's rows are a resync; see [`Batch::is_resync`].
    pub is_resync: bool,
    /// Whether the view's rows are skipped because of `snapshot = "ignore"`.
    pub is_ignored: bool,
    origin: Option<String>,
}

/// Interprets the rows of a batch during one attempt to write it.
pub struct EventReader<'a> {
    /// The batch's description, from [`Batch::info`].
    pub info: Info,
    /// The state of each view in this batch, by view index.
    pub states: Vec<ViewState>,
    sink_id: &'a str,
    views: &'a [View],
    format: EventFormat,
    /// For each view, how many rows [`Self::next_id`] has numbered so far.
    counts: Vec<usize>,
}

impl<'a> EventReader<'a> {
    /// Creates a reader for `batch`. The views of `context` must have passed through
    /// [`EventFormat::own_views`].
    pub fn new<C>(
        context: &'a Context<C>,
        batch: &impl Batch,
        format: EventFormat,
        snapshot: Snapshot,
    ) -> Self {
        let info = batch.info();
        // Only the first snapshot may be ignored. A later snapshot must be sent, because it stands
        // in for changes that the receiver never got.
        let ignores_snapshot = snapshot == Snapshot::Ignore && info.committed.is_none();
        let state = |view: usize| {
            let is_snapshot = info.snapshot_of.contains(&(view as u32));
            ViewState {
                is_snapshot,
                is_resync: batch.is_resync(view),
                is_ignored: is_snapshot && ignores_snapshot,
                origin: batch.origin(view),
            }
        };
        Self {
            states: (0..context.views.len()).map(state).collect(),
            info,
            sink_id: &context.sink_id,
            views: &context.views,
            format,
            counts: vec![0; context.views.len()],
        }
    }

    /// Returns the view that a row belongs to, and that view's state in this batch.
    ///
    /// # Errors
    /// Returns [`PullError::Malformed`] if the sink has no such view.
    pub fn view(&self, row: &JsonRow) -> Result<(&'a View, &ViewState), PullError> {
        let found = self.views.get(row.view).zip(self.states.get(row.view));
        found.ok_or_else(|| PullError::Malformed("a row has an unknown view".into()))
    }

    /// Assigns the next [`RowId`] of the row's view. Call this once for every row, in order.
    ///
    /// # Errors
    /// Returns [`PullError::Malformed`] if the row's view is unknown.
    pub fn next_id(&mut self, row: &JsonRow) -> Result<RowId, PullError> {
        self.view(row)?;
        let count = &mut self.counts[row.view];
        Ok((row.view, std::mem::replace(count, *count + 1)))
    }

    /// Converts a row into a [`Change`], deriving its key and its idempotency key.
    ///
    /// # Errors
    /// Returns an error if the row does not match its view.
    pub fn change<'r>(&self, row: impl Into<TypedRow<'r>>) -> Result<Change<'r>>
    where
        'a: 'r,
    {
        let row: TypedRow = row.into();
        let (view, state) = self.view(&row)?;
        let key = row.key(view)?;
        // The inputs of the idempotency key. They must never change, because receivers store
        // idempotency keys.
        let identity = (
            self.sink_id,
            &view.name,
            &state.origin,
            state.is_snapshot,
            row.timestamp,
            &key,
            row.ordinal,
        );
        Ok(Change {
            view,
            row: *row,
            is_resync: state.is_resync,
            idempotency_key: digest(&serde_json::to_string(&identity)?),
            key,
            is_snapshot: state.is_snapshot,
            sink_id: self.sink_id,
            format: self.format,
            transition: self.format.transition(row.row.get())?,
        })
    }
}

/// A changed row, with its key and its idempotency key.
pub struct Change<'a> {
    /// The view that the row belongs to.
    pub view: &'a View,
    /// The row as the host encoded it.
    pub row: JsonRow<'a>,
    /// Whether the row is part of a resync.
    pub is_resync: bool,
    /// A digest that is the same each time this change is delivered. [`Batch::origin`] is one of
    /// its inputs.
    pub idempotency_key: String,
    /// The values of the key columns as a JSON array; see [`JsonRow::key`].
    pub key: String,
    is_snapshot: bool,
    sink_id: &'a str,
    format: EventFormat,
    transition: Option<Transition>,
}

impl Change<'_> {
    /// Returns the name of the operation: `put` or `delete`.
    pub fn op_name(&self) -> &'static str {
        self.row.op.name()
    }

    /// Returns the change together with its previous row, or `None` in the plain format.
    pub fn paired(&self) -> Option<PairedChange<'_>> {
        self.transition.as_ref().map(|transition| PairedChange {
            sink_id: self.sink_id,
            view: &self.view.name,
            op: self.row.op,
            timestamp: self.row.timestamp,
            count: self.row.count,
            is_resync: self.is_resync,
            idempotency_key: &self.idempotency_key,
            key: &self.key,
            transition,
        })
    }

    /// Encodes the change as JSON. The Debezium and CloudEvents formats use their standard
    /// envelopes. The plain format is an [`Event`], and the before-after format is an [`Event`]
    /// extended by the previous row.
    pub(crate) fn to_json(&self) -> Result<String> {
        let paired = self.paired();
        if let Some(envelope) = paired
            .as_ref()
            .and_then(|change| self.format.envelope(change))
        {
            return Ok(envelope);
        }
        let event = Event {
            view: &self.view.name,
            op: self.row.op,
            timestamp: self.row.timestamp,
            count: self.row.count,
            snapshot: self.is_snapshot,
            resync: self.is_resync,
            idempotency_key: self.idempotency_key.clone(),
            row: match &paired {
                Some(paired) => serde_json::from_str(&paired.transition.row)?,
                None => self.row.row,
            },
        };
        let mut json = serde_json::to_string(&event)?;
        if let Some(paired) = paired {
            json.pop();
            json.extend([",", &paired.members(), "}"]);
        }
        Ok(json)
    }
}
