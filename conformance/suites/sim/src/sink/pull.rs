//! Pulls the rows of a batch, as a component would, and rejects some.

use std::future::poll_fn;
use std::sync::Arc;

use mz_sink_core::batch::{Access, BatchInfo, BatchRows, PullError, SinkError};
use mz_sink_core::chunk::{Chunk, Value};
use mz_sink_core::keys::idempotency_key;
use mz_sink_core::types::{Op, View};

use super::link::{Answer, Link, failure};
use crate::bug::ModelBug;
use crate::profile::Kind;
use crate::target::Change;
use crate::world::{Key, Row, Text};

impl Link {
    /// Returns all changes of the batch, in order.
    pub(super) async fn pull(
        &mut self,
        views: &[View],
        rows: &mut dyn BatchRows,
    ) -> Answer<Vec<Change>> {
        let info = rows.info().clone();
        let mut changes: Vec<Change> = Vec::new();
        let most = self.dice.pick(&[1, 200, 64 << 10]);
        if self.dice.chance(100) {
            // Sometimes the sink reads the first rows, and then goes back to the beginning.
            next(rows, most).await.map_err(|error| self.lost(&error))?;
            rows.rewind();
        }
        while let Some((at, chunk)) = next(rows, most).await.map_err(|error| self.lost(&error))? {
            if at != changes.len() as u64 {
                let worker = self.worker;
                self.sim
                    .broken(format!("worker {worker} pulled row {at} out of order"));
            }
            for index in 0..chunk.rows() {
                let change = self.change(views, &info, &chunk, index);
                changes.push(change);
            }
        }
        if changes.len() as u64 != info.rows {
            self.sim.broken(format!(
                "worker {} pulled {} rows of {}",
                self.worker,
                changes.len(),
                info.rows
            ));
        }
        for change in &changes {
            let snapshot = info.snapshot_of.contains(&(change.view as u32));
            let inside = match snapshot {
                true => change.time + 1 == info.upper,
                false => (info.lower..info.upper).contains(&change.time),
            };
            if !inside {
                self.sim.broken(format!(
                    "worker {} got a change at {} in [{}, {})",
                    self.worker, change.time, info.lower, info.upper
                ));
            }
        }
        Ok(changes)
    }

    /// Rejects the refused rows among `changes`, which begin at the position `first`.
    pub(super) async fn reject(
        &self,
        rows: &mut dyn BatchRows,
        first: u64,
        changes: &[Change],
    ) -> Answer<()> {
        let silent = self.sim.has_bug(ModelBug::SilentReject);
        for (at, change) in (first..).zip(changes) {
            if change.refused && (!silent || change.time % 4 > 0) && !self.skips_repeat(change) {
                poll_fn(|context| rows.poll_ready(context, Access::Reject(at))).await;
                rows.reject(at, "model", "refused by the model")
                    .map_err(|error| self.lost(&error))?;
            }
        }
        Ok(())
    }

    /// Whether [`ModelBug::RejectsOnce`] applies to this refused row.
    fn skips_repeat(&self, change: &Change) -> bool {
        let state = self.sim.state();
        let world = &state.world;
        let target = &state.targets[self.target];
        let key = &change.row.key;
        let value = &change.row.value;
        let has_letter = |&(_, time): &(usize, u64)| {
            time < change.time
                && target.was_rejected_in_load(world, (change.view, time), key, value)
        };
        self.sim.has_bug(ModelBug::RejectsOnce) && world.snapshots.iter().any(has_letter)
    }

    fn lost(&self, error: &PullError) -> SinkError {
        if matches!(error, PullError::SourceLost(_)) {
            self.sim.state().count("a snapshot lost during its write");
        }
        SinkError::Retryable(mz_sink_core::batch::Failure {
            message: error.clone().into(),
            ..failure("rows-lost")
        })
    }

    /// Only sinks for events need this key.
    fn idempotency_key(&self, view: &View, info: &BatchInfo, chunk: &Chunk, index: usize) -> Text {
        let kind = self.sim.state().profile.kind;
        if kind != Kind::AtLeastOnce {
            return Text::from("");
        }
        let sink_id = self.sim.state().targets[self.target].sink_id.clone();
        let of_snapshot = info.snapshot_of.contains(&chunk.view)
            && !self.sim.has_bug(ModelBug::SnapshotKeysAsChanges);
        idempotency_key(&sink_id, view, chunk, index, of_snapshot).into()
    }

    fn change(&self, views: &[View], info: &BatchInfo, chunk: &Chunk, index: usize) -> Change {
        let view = chunk.view as usize;
        let op = chunk.op(index);
        let row = decoded(&views[view], chunk, index);
        Change {
            view,
            time: chunk.timestamps[index],
            idempotency_key: self.idempotency_key(&views[view], info, chunk, index),
            op,
            count: chunk.count(index),
            refused: row.is_refused(),
            row,
        }
    }
}

async fn next(
    rows: &mut dyn BatchRows,
    max_bytes: usize,
) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
    poll_fn(|context| rows.poll_ready(context, Access::Next(max_bytes))).await;
    rows.next(max_bytes)
}

/// Decodes a row by the names of its columns.
pub(crate) fn decoded(view: &View, chunk: &Chunk, index: usize) -> Row {
    let value = |name: &str| {
        let column = view.columns.iter().position(|column| column.name == name)?;
        Some(chunk.columns[column].get(index))
    };
    let text = |name: &str| match value(name) {
        Some(Value::Text(text)) => Some(Text::from(String::from_utf8_lossy(text))),
        _ => None,
    };
    Row {
        key: Key {
            id: match value("id") {
                Some(Value::Int(id)) => id,
                // No object has such an id, so the checks will notice it.
                _ => i64::MIN,
            },
            tag: text("tag"),
        },
        value: text("value"),
    }
}

/// Whether the change writes a row: it is not a delete, and the sink did not reject it.
pub(super) fn is_put(change: &Change) -> bool {
    change.op == Op::Put && !change.refused
}
