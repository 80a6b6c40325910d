//! Selects what `resend` writes, as lines in the format of dead letters. A replay then delivers them.
//!
//! ```text
//!   current rows:  the rows that match ───────────────────────────> their keys ──> repair
//!   a period:      the changes that match ──> all of its changes ──> events ─────> replay
//! ```
//!
//! A condition never filters the stream that is delivered. The upsert envelope would report a row that
//! stops matching as a delete, and would miss a duplicated key. An event's idempotency key also depends
//! on its position among all changes of its timestamp.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;

use mz_sink_core::chunk::{Chunk, Value};
use mz_sink_core::dead_letter::index::digest;
use mz_sink_core::dead_letter::{FORMAT, RESEND, Refused};
use mz_sink_core::decode::{Decoded, Decoder, Fields};
use mz_sink_core::ordinals::BucketOrdinals;
use mz_sink_core::pairing::{Pairs, extended};
use mz_sink_core::release::{Segment, StreamError};
use mz_sink_core::types::{Envelope, Op, Timestamp, View};
use mz_sink_core::{keys, text};
use mz_sink_message::{Message, names};
use serde_json::json;

use crate::{ReplayError, kept};

/// The values of a row in text form, by column.
pub type Texts = BTreeMap<String, Option<String>>;

/// Returns the index of the view with this name, or of the only view.
///
/// # Errors
/// Returns an error that lists the views if there is no such view.
pub fn choose_view(views: &[View], name: Option<&str>) -> Result<usize, Message> {
    let found = match name {
        Some(name) => views.iter().position(|view| view.name == name),
        None => (views.len() == 1).then_some(0),
    };
    found.ok_or_else(|| {
        let names = names::quoted(views.iter().map(|view| &view.name));
        Message::new(format!("the sink's views are {names}")).advise("pass one of them with --view")
    })
}

/// Returns the values of a row in the host's text form.
pub fn texts(view: &View, chunk: &Chunk, row: usize) -> Texts {
    let columns = view.columns.iter().zip(&chunk.columns);
    let texts = columns.map(|(column, values)| {
        let text = match values.get(row) {
            Value::Null => None,
            value => Some(text::to_string(value, &column.ty)),
        };
        (column.name.clone(), text)
    });
    texts.collect()
}

/// Respells an operator's `key` as the host prints it. Returns `None` if a value is not of its column's
/// type.
pub fn canonical_key(view: &View, key: &Texts) -> Option<Texts> {
    let mut row = empty_chunk(view);
    kept::push(&mut row, view, Envelope::Upsert, key, 0, "delete").ok()?;
    Some(key_texts(view, &row))
}

fn key_texts(view: &View, row: &Chunk) -> Texts {
    Texts::from_iter(view.key_names().into_iter().zip(keys::key(view, row, 0)))
}

/// Returns a chunk for the rows of `view`.
pub fn empty_chunk(view: &View) -> Chunk {
    Chunk::new(0, view.columns.iter().map(|column| &column.ty))
}

/// Replaces the content of `chunk` by the change in `row`, if that is one.
///
/// # Errors
/// Returns an error if the row cannot be decoded.
pub fn decode_one(
    decoder: &Decoder,
    row: &impl Fields,
    chunk: &mut Chunk,
) -> Result<Decoded, StreamError> {
    chunk.truncate(0);
    let decoded = decoder.decode(row, chunk);
    decoded.map_err(|error| StreamError::from(error).at(decoder, row))
}

/// Returns the line that makes a repair write the current row with the key of `row`.
pub fn key_line(sink_id: &str, view: &View, row: &Chunk) -> String {
    let key = keys::correlation_key(sink_id, view, row, 0);
    let line = json!({
        "format": FORMAT,
        "id": key,
        "sink_id": sink_id,
        "view": view.name,
        "key": key,
        "key_columns": view.key_names(),
        "category": kept::WRONG,
        "message": "",
        "change": { "ts": 0, "ord": 0, "op": "put", "n": 1 },
        "text": key_texts(view, row),
    });
    line.to_string()
}

/// The keys that are left out of a resend, because they are duplicated at one of its times. The upsert stream
/// would show their withheld rows as changes, and the removal of one of their rows as a delete.
#[derive(Default)]
pub struct DuplicatedKeys {
    /// Whether each key has been selected, by its digest.
    is_selected: HashMap<u128, bool>,
}

impl DuplicatedKeys {
    fn digest(view: &View, row: &Chunk) -> u128 {
        digest(&json!(keys::key(view, row, 0)).to_string())
    }

    /// Adds the key of `row`.
    pub fn add(&mut self, view: &View, row: &Chunk) {
        self.is_selected.insert(Self::digest(view, row), false);
    }

    /// Returns whether a selected `row` must be left out, and counts its key if so.
    pub fn omits(&mut self, view: &View, row: &Chunk) -> bool {
        if self.is_selected.is_empty() {
            return false;
        }
        let found = self.is_selected.get_mut(&Self::digest(view, row));
        found.map(|is_selected| *is_selected = true).is_some()
    }

    /// Returns the number of selected keys that were left out.
    pub fn omitted(&self) -> usize {
        self.is_selected
            .values()
            .filter(|is_selected| **is_selected)
            .count()
    }
}

/// Rebuilds the events of a period from the view's changes.
pub struct PeriodEvents {
    sink_id: String,
    view: View,
    has_key: bool,
    /// The view with the columns of previous rows, if the sink gets them.
    paired_view: Option<View>,
    /// The digests of the changes that match the condition. `None` selects all.
    matching: Option<HashSet<u128>>,
    row: Chunk,
    /// The selected changes of the current timestamp that have yet to be paired.
    unpaired: Chunk,
    time: Timestamp,
    position: u32,
    buckets: BucketOrdinals,
}

impl PeriodEvents {
    /// Prepares to read `view` with the sink's `envelope`. With `has_condition`, only the changes
    /// that were passed to [`Self::select`] become events.
    pub fn new(
        sink_id: &str,
        view: &View,
        envelope: Envelope,
        pairs_rows: bool,
        has_condition: bool,
    ) -> Self {
        Self {
            sink_id: sink_id.into(),
            view: view.clone(),
            has_key: !view.key.is_empty() && (envelope == Envelope::Upsert || pairs_rows),
            paired_view: pairs_rows.then(|| extended(view)),
            matching: has_condition.then(HashSet::new),
            row: empty_chunk(view),
            unpaired: empty_chunk(view),
            time: 0,
            position: 0,
            buckets: BucketOrdinals::default(),
        }
    }

    /// Selects the event to which `change` belongs, a retraction or an addition of a matching row. An
    /// event is therefore selected if its key's row matches before it or after it.
    pub fn select(&mut self, change: &Chunk) {
        let identity = self.identity(change);
        if let Some(matching) = &mut self.matching {
            matching.insert(identity);
        }
    }

    fn identity(&self, change: &Chunk) -> u128 {
        let row = if self.has_key {
            key_texts(&self.view, change)
        } else {
            texts(&self.view, change, 0)
        };
        digest(&json!([change.timestamps[0], row]).to_string())
    }

    /// Returns whether no change has matched the condition, so that the period need not be read.
    pub fn is_empty(&self) -> bool {
        self.matching.as_ref().is_some_and(HashSet::is_empty)
    }

    /// Takes a row of the unfiltered stream, and returns the lines of the events that are complete.
    ///
    /// # Errors
    /// Returns an error if the row cannot be decoded.
    pub fn accept(
        &mut self,
        decoder: &Decoder,
        row: &impl Fields,
        duplicated: &mut DuplicatedKeys,
    ) -> Result<Vec<String>, ReplayError> {
        let (time, is_violation) = match decode_one(decoder, row, &mut self.row)? {
            Decoded::Progress(_) => return Ok(Vec::new()),
            Decoded::Change(time) => (time, false),
            Decoded::KeyViolation(time) => (time, true),
        };
        let mut lines = Vec::new();
        if time != self.time {
            lines = self.finish_timestamp();
            self.time = time;
            self.position = 0;
            self.buckets = BucketOrdinals::default();
        }
        self.row.ordinals[0] = decoder.ordinal(row, self.position, &mut self.buckets)?;
        self.position = self.position.saturating_add(1);
        let is_selected = (self.matching.as_ref())
            .is_none_or(|matching| matching.contains(&self.identity(&self.row)));
        // A key violation has no row, and must not become a delete.
        if !is_selected || duplicated.omits(&self.view, &self.row) || is_violation {
            return Ok(lines);
        }
        if self.paired_view.is_some() {
            self.unpaired.push_from(&self.row, 0);
        } else {
            lines.push(self.line(&self.view, &self.row, 0));
        }
        Ok(lines)
    }

    /// Returns the lines of the events that have waited for the end of their timestamp. Call this at
    /// the end of the stream.
    pub fn finish_timestamp(&mut self) -> Vec<String> {
        let Some(paired_view) = self.paired_view.as_ref() else {
            return Vec::new();
        };
        let changes = Arc::new(std::mem::replace(&mut self.unpaired, self.row.empty_like()));
        let load = |_: &Segment| Ok::<_, Infallible>(changes.clone());
        let segments = vec![Segment::alone(changes.clone())];
        let Ok(pairs) = Pairs::new(&self.view, segments, usize::MAX, load);
        let Ok(events) = pairs.read(0..changes.rows(), load);
        Vec::from_iter((0..events.rows()).map(|row| self.line(paired_view, &events, row)))
    }

    fn line(&self, view: &View, chunk: &Chunk, row: usize) -> String {
        let event = Refused {
            view,
            chunk,
            row,
            is_snapshot: false,
            is_event: false,
            category: RESEND,
            message: "a resend has not finished this event, so the receiver may have an old row",
            server_message: None,
        };
        let line = event.line(&self.sink_id);
        String::from_utf8_lossy(line.trim_ascii_end()).into()
    }
}

/// Returns the signed multiplicity of the only change in `chunk`.
pub fn diff(chunk: &Chunk) -> i64 {
    let count = i64::try_from(chunk.count(0)).unwrap_or(i64::MAX);
    if chunk.op(0) == Op::Put {
        count
    } else {
        -count
    }
}
