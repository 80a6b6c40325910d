//! Selects the rows that a sink must not get: those that an earlier worker has delivered, and deletes
//! in a shared target that the ledger does not justify.

use mz_sink_protocol::batch::BatchRows;
use mz_sink_protocol::chunk::Chunk;
use mz_sink_protocol::ledger::{RowCodec, State, Version};
use mz_sink_protocol::session::Write;
use mz_sink_protocol::types::{Envelope, Op, Timestamp, View};
use rangemap::RangeSet;

use super::lookup::Entries;
use super::{Error, Ledger};
use crate::batch::{BatchReader, lost};

/// The number of rows that are looked up together.
const LOOKUP_ROWS: u64 = 1 << 16;

impl Ledger {
    /// Withholds rows from the batch of `reader`. `resends_until` is set if an earlier worker may have
    /// delivered the changes up to that timestamp.
    pub(super) async fn withhold(
        &mut self,
        reader: &mut BatchReader,
        write: &Write,
        resends_until: Option<Timestamp>,
    ) -> Result<(), Error> {
        let acknowledged = reader.acknowledged();
        let mut candidates = acknowledged.unchecked();
        if resends_until.is_none() {
            candidates.remove(reader.leading_deletes()..u64::MAX);
        }
        for streamed in reader.streamed_rows() {
            candidates.remove(streamed);
        }
        let mut withheld = RangeSet::new();
        for rows in candidates {
            let mut position = rows.start;
            reader.seek(position).map_err(lost)?;
            while position < rows.end {
                let taken = reader.take(LOOKUP_ROWS.min(rows.end - position)).await;
                for chunk in taken.map_err(lost)?.1 {
                    // A snapshot and a resync send exactly the rows that they must.
                    let until =
                        resends_until.filter(|_| !write.info.snapshot_of.contains(&chunk.view));
                    let view = &write.views[chunk.view as usize];
                    for is_needed in self
                        .needed_rows(view, &chunk, self.shares_target, until)
                        .await?
                    {
                        withheld.extend((!is_needed).then_some(position..position + 1));
                        position += 1;
                    }
                }
            }
        }
        reader.rewind();
        acknowledged.withhold(withheld);
        Ok(())
    }

    /// Returns whether the sink must get each row of `chunk`. If `proves_deletes` is true, a delete is
    /// needed only for a key that the sink may have put. Every delete for a shared target passes
    /// through this check.
    pub(super) async fn needed_rows(
        &mut self,
        view: &View,
        chunk: &Chunk,
        proves_deletes: bool,
        resends_until: Option<Timestamp>,
    ) -> Result<Vec<bool>, Error> {
        let needs_proof = |row| proves_deletes && chunk.op(row) == Op::Delete;
        let is_resent = |row: usize| Some(chunk.timestamps[row]) <= resends_until;
        let rows = (0..chunk.rows()).filter(|row| needs_proof(*row) || is_resent(*row));
        let rows: Vec<_> = rows.collect();
        let mut codec = self.codec(view);
        let found = self.entries(view, &mut codec, chunk, &rows).await?;
        let (mut is_needed, mut unproved) = (vec![true; chunk.rows()], 0);
        for (row, entries) in rows.into_iter().zip(found) {
            let change = codec.version(chunk, row);
            is_needed[row] = if self.sends_events {
                !is_delivered(change, &entries)
            } else if chunk.op(row) == Op::Delete {
                unproved += u64::from(entries.0.is_empty());
                entries.may_be_present()
            } else {
                entries.newest().map(|newest| newest.state) != Some(change.state)
            };
        }
        if self.shares_target && unproved > 0 {
            tracing::info!(
                sink_id = %self.sink_id,
                view = %view.name,
                rows = unproved,
                "sending no delete for keys that this sink has no record of putting"
            );
        }
        Ok(is_needed)
    }

    /// Returns the ledger's entries for the keys of some `rows` of `chunk`.
    async fn entries(
        &mut self,
        view: &View,
        codec: &mut RowCodec,
        chunk: &Chunk,
        rows: &[usize],
    ) -> Result<Vec<Entries>, Error> {
        let key = |row: &usize| {
            let mut key = Vec::new();
            codec.key(chunk, *row, &mut key);
            key
        };
        let keys: Vec<_> = rows.iter().map(key).collect();
        let runs = self.table(view).map(|table| table.runs.clone());
        self.log.look_up(&runs.unwrap_or_default(), &keys).await
    }

    /// Returns the newest timestamp up to which an earlier worker may have delivered changes of
    /// `write`, if it may have delivered any. Call this before the batch is recorded.
    pub(super) fn resends_until(&self, write: &Write) -> Option<Timestamp> {
        let latest = self.log.manifest.latest;
        let mut segments = write.segments.iter();
        let is_resent = segments.any(|segment| {
            segment.min <= latest && !write.info.snapshot_of.contains(&segment.view)
        });
        (is_resent && self.envelope == Envelope::Upsert).then_some(latest)
    }
}

/// Whether an event sink has delivered `change`. Events are confirmed in order, so a confirmed later
/// event of the key proves that too.
fn is_delivered(change: Version, Entries(entries): &Entries) -> bool {
    // A replayed dead letter may have arrived after the events that were confirmed before it.
    let rejections = entries
        .iter()
        .filter(|(entry, _)| entry.state == State::Rejected);
    let last_rejection = rejections.map(|(entry, _)| entry.time).max();
    entries.iter().any(|(entry, is_confirmed)| {
        *is_confirmed
            && matches!(entry.state, State::Present(_) | State::Deleted)
            && Some(entry.time) > last_rejection
            && (entry.time > change.time || *entry == change)
    })
}

/// Withholds every delete from a shared target, for a batch that no valid ledger records.
pub(crate) fn withhold_all_deletes(reader: &BatchReader, sink_id: &str) {
    let (acknowledged, rows) = (reader.acknowledged(), reader.leading_deletes());
    if rows > 0 && !acknowledged.unchecked().is_empty() {
        tracing::warn!(
            %sink_id,
            rows,
            "possible leftovers: the ledger is missing or outdated, so nothing proves that this sink \
             wrote the rows that have left the view; they get no deletes, so remove them in the target"
        );
        acknowledged.withhold(RangeSet::from_iter(Some(0..rows)));
    }
}
