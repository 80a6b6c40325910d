//! Feeds a cursor with everything that the scenario has written so far.

use materialize_model::cursor::{Block, Cursor, TextRow};
use materialize_model::errors::{history_lost, server_error};
use materialize_model::statement::Subscribe;
use mz_sink_core::server_error::ServerError;

use super::{Row, State, summed};

impl State {
    pub(super) fn declare(&self, subscribe: Subscribe) -> Result<Cursor, ServerError> {
        let object = self.by_id(subscribe.id);
        let object = object.ok_or_else(|| server_error("42704", "unknown catalog item"))?;
        let columns: Vec<_> = object.columns.iter().map(|column| &*column.name).collect();
        Ok(Cursor::new(subscribe, &columns))
    }

    /// Returns everything that can be sent now.
    ///
    /// # Errors
    /// Returns an error if the view is gone, or its history does not reach back far enough.
    pub(super) fn fetch(&self, cursor: &mut Cursor) -> Result<Block, ServerError> {
        let Some(object) = self.by_id(cursor.subscribe.id) else {
            let text = "subscribe has been terminated because underlying relation was dropped";
            return Err(server_error("42704", text));
        };
        let is_first = cursor.frontier().is_none();
        if is_first {
            let as_of = cursor.subscribe.as_of.unwrap_or(self.clock);
            if as_of < object.since {
                return Err(history_lost());
            }
            if as_of > self.clock {
                return Ok(Block::default());
            }
            cursor.start(as_of);
        }
        if let Some(time) = cursor.take_snapshot_time() {
            cursor.push(time, &text_rows(&object.at(time)));
        }
        let times = cursor.advance(self.clock + 1);
        for (time, changes) in object.changes.range(times.clone()) {
            cursor.push(*time, &text_rows(&summed(changes.iter())));
        }
        if is_first || !times.is_empty() {
            cursor.push_progress(times.end);
        }
        Ok(cursor.take(usize::MAX))
    }
}

fn text_rows(changes: &[(Row, i64)]) -> Vec<(TextRow, i64)> {
    let text = |value: &Option<String>| value.as_deref().map(Into::into);
    let convert = |(row, diff): &(Row, i64)| (row.iter().map(text).collect(), *diff);
    changes.iter().map(convert).collect()
}
