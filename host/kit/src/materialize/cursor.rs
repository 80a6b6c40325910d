//! A running SUBSCRIBE.

use std::collections::HashMap;
use std::sync::Arc;

use mz_sink_protocol::server_error::ServerError;

use super::answer::server_error;
use super::statement::Subscribe;
use super::{Object, Row, State, padded, summed};

/// A row of the stream, in the order of [`Cursor::names`].
pub(super) type StreamRow = Vec<Option<String>>;

/// What has been sent of a view, and what comes next.
#[derive(Debug)]
pub(super) struct Cursor {
    subscribe: Subscribe,
    object: u64,
    /// Everything before this time was sent; `None` before the first FETCH.
    sent: Option<u64>,
    pub(super) names: Arc<Vec<String>>,
    /// Where each column of the stream is in the view.
    places: Vec<usize>,
}

impl Cursor {
    pub(super) fn new(subscribe: Subscribe, state: &State) -> Result<Self, ServerError> {
        let object = state.by_id(subscribe.id);
        let object = object.ok_or_else(|| server_error("42704", "unknown catalog item"))?;
        let columns = object.columns.iter().map(|column| &column.name);
        let place = |name: &String| columns.clone().position(|column| column == name);
        let mut names = vec!["mz_timestamp".to_owned(), "mz_progressed".to_owned()];
        let mut places = Vec::new();
        match &subscribe.key {
            None => names.push("mz_diff".into()),
            Some(key) => {
                names.push("mz_state".into());
                places.extend(key.iter().filter_map(place));
            }
        }
        let others = (0..object.columns.len()).filter(|place| !places.contains(place));
        let others: Vec<_> = others.collect();
        places.extend(others);
        names.extend(
            places
                .iter()
                .map(|place| object.columns[*place].name.clone()),
        );
        Ok(Self {
            object: subscribe.id,
            subscribe,
            sent: None,
            names: Arc::new(names),
            places,
        })
    }

    /// Whether the cursor has reached its `UP TO` bound.
    pub(super) fn is_over(&self) -> bool {
        let end = self.subscribe.up_to.unwrap_or(u64::MAX);
        self.sent.is_some_and(|sent| sent >= end)
    }

    /// The row that says how far everything was sent.
    pub(super) fn progress(&self) -> StreamRow {
        let mut row = vec![None; self.names.len()];
        row[0] = Some(self.sent.unwrap_or(0).to_string());
        row[1] = Some("t".into());
        row
    }

    /// Everything that can be sent now.
    ///
    /// # Errors
    /// When the view is gone, or its history does not reach back far enough.
    pub(super) fn next(&mut self, state: &State) -> Result<Vec<StreamRow>, ServerError> {
        let Some(object) = state.by_id(self.object) else {
            let text = "subscribe has been terminated because underlying relation was dropped";
            return Err(server_error("42704", text));
        };
        let mut rows = Vec::new();
        let end = self.subscribe.up_to.unwrap_or(u64::MAX);
        let end = end.min(state.clock + 1);
        let from = match self.sent {
            Some(sent) => sent,
            None => {
                let as_of = self.subscribe.as_of.unwrap_or(state.clock);
                if as_of < object.since {
                    let text = "could not find a valid timestamp for the query";
                    return Err(server_error("22000", text));
                }
                if as_of > state.clock {
                    return Ok(rows);
                }
                self.sent = Some(as_of);
                rows.push(self.progress());
                if self.subscribe.has_snapshot {
                    self.changes(object, as_of, &object.at(as_of), &mut rows);
                }
                as_of + 1
            }
        };
        if from < end {
            for (time, changes) in object.changes.range(from..end) {
                self.changes(object, *time, &summed(changes.iter()), &mut rows);
            }
        }
        if from < end || !rows.is_empty() {
            self.sent = Some(end.max(from));
            rows.push(self.progress());
        }
        Ok(rows)
    }

    /// The rows of the stream for changes at one time.
    fn changes(&self, object: &Object, time: u64, all: &[(Row, i64)], rows: &mut Vec<StreamRow>) {
        let width = object.columns.len();
        let mut send = |change: String, row: &Row, values: usize| {
            let of_row: Vec<_> = padded(row, width).collect();
            let values = self.places.iter().zip(0..).map(|(place, at)| {
                let value = of_row.get(*place).copied().flatten();
                value.filter(|_| at < values).map(str::to_owned)
            });
            let head = [Some(time.to_string()), Some("f".into()), Some(change)];
            rows.push(head.into_iter().chain(values).collect());
        };
        let Some(key) = &self.subscribe.key else {
            for (row, count) in all {
                send(count.to_string(), row, usize::MAX);
            }
            return;
        };
        let mut places = HashMap::new();
        let mut keys: Vec<Vec<&(Row, i64)>> = Vec::new();
        for change in all {
            let of_row: Vec<_> = padded(&change.0, width).collect();
            let of_key = self.places[..key.len()].iter().map(|place| of_row[*place]);
            let place = *places
                .entry(of_key.collect::<Vec<_>>())
                .or_insert(keys.len());
            match keys.get_mut(place) {
                Some(changes) => changes.push(change),
                None => keys.push(vec![change]),
            }
        }
        for changes in keys {
            let mut counts: Vec<_> = changes.iter().map(|(_, count)| *count).collect();
            counts.sort_unstable();
            let new = changes.iter().find(|(_, count)| *count == 1);
            match (counts.as_slice(), new) {
                ([1] | [-1, 1], Some((row, _))) => send("upsert".into(), row, usize::MAX),
                ([-1], _) => send("delete".into(), &changes[0].0, key.len()),
                _ => send("key_violation".into(), &changes[0].0, key.len()),
            }
        }
    }
}
