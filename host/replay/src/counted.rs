//! Replays dead letters into a target that counts rows (the diff envelope).
//!
//! Applying a dead letter's change would be wrong if a later snapshot has delivered the row, or if
//! the row was later deleted from a target that did not have it. A replay therefore writes the
//! difference between the row's count in the view and its count in the target.
//!
//! If the target cannot be read back, that difference is the sum of the dead letters, unless the
//! target received a delete for a row that it had rejected: it may have ignored that delete, or
//! counted it. Only the view's history can rule this out. Without the history, the dead letter is
//! kept.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use mz_sink_compare::{Form, PageError, Row};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::decode::{Decoded, Decoder, Fields};
use mz_sink_core::keys;
use mz_sink_core::release::{StreamError, resume_as_of};
use mz_sink_core::typed::ValueForm;
use mz_sink_core::types::{Envelope, Op, Timestamp, View};

use super::{ReplayError, Replayed, Stays, kept};

/// The dead letters and the counts of one distinct row.
#[derive(Debug, Default)]
struct Counts {
    /// The indexes of the row's dead letters in `CountedReplay::entries`.
    entries: Vec<usize>,
    /// The net multiplicity of the row's dead letters, except those that the last snapshot
    /// superseded.
    rejected: i64,
    /// The timestamp of the earliest rejected put that is counted in `rejected`.
    first_put: Option<Timestamp>,
    /// The timestamps of the rejected deletes that are counted in `rejected`.
    rejected_deletes: BTreeSet<Timestamp>,
    /// Whether the target accepted a delete of the row after `first_put`.
    was_deleted: bool,
    /// Whether an earlier replay may already have written one of the row's dead letters.
    was_replayed: bool,
    in_view: i64,
    in_target: i64,
}

/// Replays one view's dead letters into a target that stores row counts.
#[derive(Debug)]
pub struct CountedReplay {
    sink_id: String,
    view: View,
    form: Form,
    reads_target: bool,
    /// See [`ReplayOptions::keeps_deleted_rows`](crate::read::ReplayOptions::keeps_deleted_rows).
    pub(crate) keeps_deleted_rows: bool,
    /// The last committed timestamp.
    last: Timestamp,
    /// The time of the snapshot that is read, once the stream has begun.
    as_of: Option<Timestamp>,
    /// Whether an unrecorded snapshot may have superseded a dead letter. Older versions of the host
    /// did not record snapshots in the checkpoint.
    may_be_superseded: bool,
    /// Whether the sink may have switched to a different object through a resync. If so, the
    /// current object's history does not show which changes the target received.
    may_have_resynced: bool,
    entries: Vec<Entry>,
    counts: HashMap<Row, Counts>,
    /// A buffer for decoding one row. Empty between calls.
    scratch: Chunk,
    stays: BTreeMap<String, Stays>,
}

fn signed_count(chunk: &Chunk, row: usize) -> i64 {
    let count = i64::try_from(chunk.count(row)).unwrap_or(i64::MAX);
    if chunk.op(row) == Op::Put {
        count
    } else {
        -count
    }
}

impl CountedReplay {
    /// Prepares the replay of `entries`. `first_page` is the first page of the target's rows, if
    /// the sink can read them back.
    ///
    /// # Errors
    /// Returns an error if a dead letter is not below the committed frontier.
    pub fn new(
        found: &Checkpoint,
        index: u32,
        view: &View,
        first_page: Option<&str>,
        entries: Vec<Entry>,
    ) -> Result<Self, ReplayError> {
        let frontier = found.frontier.ok_or(ReplayError::NothingCommitted)?;
        // Use the target's rows only if they have every column. Otherwise, distinct rows of the
        // view would be indistinguishable.
        let of_target = first_page
            .and_then(|page| {
                Form::with_values(view, Envelope::Diff, ValueForm::of(found), page).ok()
            })
            .filter(|form| form.left_out().is_empty());
        let reads_target = of_target.is_some();
        let form = of_target.map_or_else(|| Form::new(view, Envelope::Diff, "[]"), Ok)?;
        let snapshot_at = found.annotations().snapshots.get(&view.name).copied();
        let replayed = found.annotations().replayed.get(&view.name).copied();
        let mut scratch = Chunk::new(index, view.columns.iter().map(|c| &c.ty));
        let mut counts = HashMap::<_, Counts>::new();
        let mut stays = BTreeMap::new();
        for (position, entry) in entries.iter().enumerate() {
            let time = entry.change.time;
            if time >= frontier {
                return Err(ReplayError::TooEarly { frontier, time });
            }
            // A later snapshot has either written the row, or rejected it again with a new dead
            // letter.
            let is_superseded = snapshot_at.is_some_and(|at| (time, entry.snapshot) < (at, true));
            match kept::push_change(&mut scratch, view, Envelope::Diff, entry) {
                Ok(()) => {
                    let counts = counts.entry(form.of_chunk(&scratch, 0)).or_default();
                    counts.entries.push(position);
                    if !is_superseded {
                        counts.was_replayed |=
                            replayed.is_some_and(|(a, b)| (a..=b).contains(&time));
                        let count = signed_count(&scratch, 0);
                        counts.rejected = counts.rejected.saturating_add(count);
                        if count > 0 {
                            counts.first_put = Some(counts.first_put.unwrap_or(time).min(time));
                        } else {
                            counts.rejected_deletes.insert(time);
                        }
                    }
                    scratch.pop();
                }
                Err(_) if is_superseded => {}
                Err(why) => drop(stays.insert(entry.id.clone(), why)),
            }
        }
        Ok(Self {
            sink_id: found.sink_id.clone(),
            view: view.clone(),
            form,
            reads_target,
            keeps_deleted_rows: false,
            last: resume_as_of(frontier),
            as_of: None,
            may_be_superseded: snapshot_at.is_none() && found.generation > 1,
            may_have_resynced: found.generation > 1,
            entries,
            counts,
            scratch,
            stays,
        })
    }

    /// Returns whether every page of the target must be passed to [`Self::accept_page`].
    pub fn reads_target(&self) -> bool {
        self.reads_target
    }

    /// Returns the timestamp from which the view's history must be read to infer the target's row
    /// counts. Returns `None` if a snapshot at the last committed timestamp is enough, or if the
    /// history cannot reveal those counts.
    pub fn history_from(&self) -> Option<Timestamp> {
        let first_puts = self.counts.values().filter_map(|counts| counts.first_put);
        first_puts
            .min()
            .filter(|time| !self.reads_target && !self.may_have_resynced && *time < self.last)
    }

    /// Discards the counts from a failed stream, so that the caller can retry with
    /// [`Self::accept`].
    pub fn rewind(&mut self) {
        self.as_of = None;
        for counts in self.counts.values_mut() {
            counts.in_view = 0;
            counts.was_deleted = false;
        }
    }

    /// Counts the rows in a page of the target.
    ///
    /// # Errors
    /// Returns an error if `page` is not a JSON array of rows.
    pub fn accept_page(&mut self, page: &str) -> Result<(), PageError> {
        for row in self.form.of_page(page)? {
            if let Some(counts) = self.counts.get_mut(&row) {
                counts.in_target += 1;
            }
        }
        Ok(())
    }

    /// Processes one row of a subscription to the view, and updates the row counts. The
    /// subscription must start with a snapshot below the committed frontier.
    ///
    /// # Errors
    /// Returns an error if the stream is malformed.
    pub fn accept(
        &mut self,
        decoder: &Decoder,
        row: &(impl Fields + ?Sized),
    ) -> Result<(), ReplayError> {
        let decoded = decoder.decode(row, &mut self.scratch);
        let time = match decoded.map_err(|e| StreamError::from(e).at(decoder, row))? {
            Decoded::Progress(time) => {
                self.as_of.get_or_insert(time);
                return Ok(());
            }
            _ if self.as_of.is_none() => return Err(StreamError::NoStart.into()),
            Decoded::Change(time) | Decoded::KeyViolation(time) => time,
        };
        let counts = self.counts.get_mut(&self.form.of_chunk(&self.scratch, 0));
        if let Some(counts) = counts
            && time <= self.last
        {
            let count = signed_count(&self.scratch, 0);
            counts.in_view = counts.in_view.saturating_add(count);
            counts.was_deleted |= count < 0
                && counts.first_put.is_some_and(|first| first < time)
                && !counts.rejected_deletes.contains(&time);
        }
        self.scratch.pop();
        Ok(())
    }

    /// Returns the changes that make the target's row counts equal the view's.
    ///
    /// # Errors
    /// Returns an error if no progress row arrived.
    pub fn finish(mut self) -> Result<Replayed, ReplayError> {
        let as_of = self.as_of.ok_or(StreamError::EndedBeforeStart)?;
        let mut all: Vec<_> = self.counts.into_values().collect();
        all.sort_by_key(|counts| {
            let change = &self.entries[counts.entries[0]].change;
            (change.time, change.ordinal)
        });
        let mut rows = self.scratch;
        let mut stands_for = BTreeMap::new();
        let mut times = BTreeSet::new();
        for counts in all {
            let ids = counts.entries.iter().map(|at| self.entries[*at].id.clone());
            let has_row = |at: &usize| kept::has_row(&self.entries[*at]);
            if self.keeps_deleted_rows
                && (counts.in_view, counts.in_target) == (0, 0)
                && counts.entries.iter().any(has_row)
            {
                self.stays.extend(ids.map(|id| (id, Stays::OnlyCopy)));
                continue;
            }
            let lacks_history = counts.first_put.is_some_and(|first| first < as_of);
            let diff = if self.reads_target {
                counts.in_view - counts.in_target
            } else if lacks_history
                || counts.was_deleted
                || counts.was_replayed
                || self.may_be_superseded
            {
                self.stays.extend(ids.map(|id| (id, Stays::CountUnknown)));
                continue;
            } else {
                counts.rejected
            };
            if diff == 0 {
                continue;
            }
            // Reuse a dead letter's timestamp and ordinal, so that the change gets an idempotency
            // key that the target has never applied.
            let mut change = self.entries[counts.entries[0]].clone();
            let at = rows.rows();
            change.change.op = if diff > 0 { "put" } else { "delete" }.into();
            change.change.count = diff.unsigned_abs();
            match kept::push_change(&mut rows, &self.view, Envelope::Diff, &change) {
                Ok(()) => {
                    let id = keys::idempotency_key(&self.sink_id, &self.view, &rows, at, false);
                    stands_for.insert(id, ids.collect());
                    times.extend(
                        counts
                            .entries
                            .iter()
                            .map(|at| self.entries[*at].change.time),
                    );
                }
                Err(why) => self.stays.extend(ids.map(|id| (id, why))),
            }
        }
        let mut replayed = Replayed::new(rows.view, self.entries, vec![rows], self.stays);
        replayed.stands_for = stands_for;
        if let (false, Some(first), Some(last)) = (self.reads_target, times.first(), times.last()) {
            replayed.unrepeatable = Some((self.view.name, (*first, *last)));
        }
        Ok(replayed)
    }
}
