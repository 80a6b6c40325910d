//! A recorded batch until its commit: the rows that the sink gets, and their confirmation.

use std::collections::BTreeMap;

use mz_sink_core::batch::BatchInfo;
use mz_sink_core::delivery::Settled;
use mz_sink_core::ledger::{Mode, Plan, Report, Run, State, Table, Version};
use mz_sink_core::release::STREAMED;
use mz_sink_core::session::Write;
use mz_sink_core::types::{Envelope, Frontier, Timestamp};
use tracing::Instrument as _;

use super::compare::sort_memory;
use super::letters::Letters;
use super::log::Sorter;
use super::record::rows_of;
use super::rejections::Rejections;
use super::spool::Spool;
use super::{Error, Ledger};
use crate::batch::{BatchReader, Prepare};

/// A batch that is recorded in the ledger, but not yet known to be committed.
pub(super) struct Pending {
    /// The session's plan, in which the snapshots of a continued load are resyncs.
    pub(super) plan: Plan,
    /// The views whose snapshots continue an interrupted load. The sink still sees them as snapshots.
    pub(super) continued: Vec<u32>,
    /// Whether the snapshots repeat an interrupted load whose rows the ledger knows, with a new component.
    pub(super) rewrites_load: bool,
    /// The open dead letters of each view, unless they cannot matter.
    pub(super) letters: Vec<Letters>,
    pub(super) upper: Frontier,
    /// Whether an earlier worker may have delivered some of the batch's changes.
    pub(super) is_repeated: bool,
    /// Whether an earlier worker has sent some rows of the batch's snapshots or resyncs.
    pub(super) is_interrupted: bool,
    /// The runs that confirm the rows which an event sink has acknowledged so far.
    pub(super) confirmations: Vec<Run>,
    /// The runs that the batch has added to the manifest. They are unconfirmed until it commits.
    pub(super) marks: Vec<Run>,
    /// Staged tables, by view name, that replace the current ones once the batch commits.
    pub(super) replacements: BTreeMap<String, Table>,
    /// The views whose snapshots are recorded while the sink pulls them, instead of before the
    /// write.
    pub(super) teed: Vec<u32>,
    /// The views whose snapshots a sink that is not leased must merge into its table. Their rows end
    /// with a delete for each recorded key that has left the view.
    pub(super) merged: Vec<u32>,
    pub(super) spool: Spool,
    /// Whether a resync has staged a temporary copy of some buckets, which is deleted after the
    /// commit.
    pub(super) has_selections: bool,
    /// Whether a table was rewritten, so that its former pages are unused.
    pub(super) has_rewritten: bool,
}

impl Pending {
    /// Returns the views that the sink sees as resyncs.
    pub(super) fn resync_of(&self) -> Vec<u32> {
        let views = self.plan.resync_of.iter().copied();
        views
            .filter(|view| !self.continued.contains(view))
            .collect()
    }

    /// Builds the batch that the sink receives, and a report of the batch's size. For a resynced
    /// view, the batch has only the differences from the ledger instead of the snapshot.
    pub(super) fn batch(
        &self,
        prepare: &Prepare,
        write: &Write,
    ) -> Result<(BatchReader, Report), Error> {
        let plan = &self.plan;
        let is_rebuild = plan.mode == Mode::Rebuild;
        let is_replaced = |view: &u32| is_rebuild || plan.resync_of.contains(view);
        let mut segments = write.segments.clone();
        // Keep the placeholder segments of streamed snapshots for now, because the positions of
        // later streamed rows depend on them.
        segments.retain(|segment| segment.id == STREAMED || !is_replaced(&segment.view));
        segments.extend(self.spool.segments.iter().cloned());
        segments.sort_by_key(|segment| segment.view);
        let sent = || {
            let segments = segments.iter();
            segments.filter(|segment| segment.id != STREAMED || !is_replaced(&segment.view))
        };
        let rows = sent().map(|segment| segment.rows as u64).sum();
        let bytes = sent().map(|segment| segment.bytes as u64).sum();
        let of_resync = sent().filter(|segment| is_replaced(&segment.view));
        let differing = of_resync.map(|segment| segment.rows as u64).sum();

        let mut info = BatchInfo {
            bytes,
            ..write.info.clone()
        };
        info.snapshot_of
            .retain(|view| !is_replaced(view) || self.continued.contains(view));
        if info.snapshot_of.len() < write.info.snapshot_of.len() {
            info.lower = info.committed.unwrap_or(info.lower);
        }
        // The ledger decides by a key's state, which says nothing about its intermediate changes.
        let has_changes = write.info.snapshot_of.len() < write.views.len();
        let is_reordered = self.is_repeated || (self.is_interrupted && has_changes);
        let nets =
            prepare.sends_deletes_first(&segments) || (prepare.mode.is_leased() && is_reordered);
        let mut reader = prepare.batch(&rows_of(write, info, segments), write.net || nets)?;
        reader.replace_snapshots(is_replaced);
        reader.resync_of = [self.resync_of(), self.merged.clone()].concat();
        if prepare.envelope == Envelope::Diff && !plan.resync_of.is_empty() {
            // The resync repeats changes that were in flight. Take their origin from the previous
            // checkpoint, so that their idempotency keys stay the same.
            reader.resync_origin.clone_from(&write.expected);
        }
        let report = Report::Prepared {
            rows,
            bytes,
            differing,
        };
        Ok((reader, report))
    }
}

impl Ledger {
    /// Returns whether an earlier attempt has recorded the batch of `plan`. Forgets any other batch.
    pub(crate) fn resume(&mut self, plan: &Plan) -> Result<bool, Error> {
        if self.unavailable.is_some() {
            return Err(Error::Outdated("the ledger is no longer maintained"));
        }
        self.pending.take_if(|pending| pending.plan.tag != plan.tag);
        Ok(self.pending.is_some())
    }

    /// Records what is new in a batch since [`Self::resume`], and begins an attempt at its rows.
    pub(crate) async fn record_write(
        &mut self,
        prepare: &Prepare,
        write: &Write,
        plan: &Plan,
    ) -> Result<(BatchReader, Report), Error> {
        let pending = if let Some(earlier) = self.pending.take() {
            self.extend(earlier, prepare, write, plan).await?
        } else {
            if !write.info.snapshot_of.is_empty() {
                // A new comparison with the ledger can give the batch other rows.
                *prepare.settled() = Settled::default();
                self.rejections = None;
            }
            let recorded = self.record(prepare, write, plan);
            let pending = recorded.instrument(tracing::debug_span!("ledger")).await?;
            self.drop_superseded_marks(write, &pending).await?;
            pending
        };
        if self
            .rejections
            .as_ref()
            .is_none_or(|old| old.tag != plan.tag)
        {
            self.rejections = Some(Rejections::new(&plan.tag, pending.resync_of(), prepare));
        }
        let prepare = self.watching(prepare);
        let pending = self.pending.insert(pending);
        let (mut rows, report) = pending.batch(&prepare, write)?;
        rows.begin_attempt((!pending.plan.resync_of.is_empty()).then_some(write.info.rows));
        Ok((rows, report))
    }

    /// Returns the ledger's time at the first attempt at the pending batch.
    pub(crate) fn batch_start(&self, write: &Write) -> Timestamp {
        let since = if self.marks_pieces() {
            self.log.manifest.batch_start
        } else {
            write.info.committed
        };
        since.unwrap_or(0)
    }

    /// Whether the sink may have got some of the pending rows of `view` before.
    pub(crate) fn may_have_attempts(&self, write: &Write, view: u32) -> bool {
        self.pending.as_ref().is_some_and(|pending| {
            if !write.info.snapshot_of.contains(&view) {
                return pending.is_repeated;
            }
            let letters = pending.letters.get(view as usize);
            pending.is_interrupted || letters.is_some_and(|letters| !letters.is_empty())
        })
    }

    /// Whether an earlier worker has begun the pending batch.
    pub(crate) fn is_interrupted(&self) -> bool {
        (self.pending.as_ref()).is_some_and(|pending| pending.is_repeated || pending.is_interrupted)
    }

    /// See [`Pending::rewrites_load`].
    pub(crate) fn rewrites_load(&self) -> bool {
        (self.pending.as_ref()).is_some_and(|pending| pending.rewrites_load)
    }

    /// Whether the pending batch's snapshots continue an interrupted load.
    pub(crate) fn continues_load(&self) -> bool {
        (self.pending.as_ref()).is_some_and(|pending| !pending.continued.is_empty())
    }

    /// Whether the pending batch has rows that come from a comparison with the ledger.
    pub(crate) fn adds_rows(&self) -> bool {
        (self.pending.as_ref()).is_some_and(|pending| !pending.spool.segments.is_empty())
    }

    /// Returns all rows of the pending batch, if it has snapshots that are recorded only as they are
    /// pulled.
    pub(crate) fn unrecorded_snapshots(
        &self,
        prepare: &Prepare,
        write: &Write,
    ) -> Result<Option<BatchReader>, Error> {
        let pending = self.pending.iter().find(|pending| !pending.teed.is_empty());
        let rows = pending.map(|pending| Ok(pending.batch(prepare, write)?.0));
        rows.transpose()
    }

    /// Records that the batch is committed, and merges runs if that is due.
    pub(super) async fn confirm(&mut self, pending: Pending) -> Result<(), Error> {
        let collects = pending.has_selections
            || self.log.has_evicted
            || !pending.replacements.is_empty()
            || !pending.spool.segments.is_empty()
            || pending.has_rewritten;
        let mut tables = self.log.manifest.tables.clone();
        for runs in tables.values_mut().map(|table| &mut table.runs) {
            runs.retain(|run| !pending.confirmations.contains(run));
            for run in runs {
                run.confirmed |= pending.marks.contains(run);
            }
        }
        for (name, mut table) in pending.replacements {
            table.runs.iter_mut().for_each(|run| run.confirmed = true);
            tables.insert(name, table);
        }
        let mut listed = 0;
        // With the upsert envelope, mark rejected keys as in doubt. With the diff envelope, a
        // rejected row counts as delivered, because replaying its dead letter will add the row.
        if let Some(rejections) = self.rejections.take()
            && self.envelope == Envelope::Upsert
        {
            for (name, table) in &mut tables {
                let mut doubts = Sorter::new(sort_memory(self.memory));
                for (key, time) in rejections.take(name) {
                    let version = Version::new(time, State::Rejected);
                    doubts.push(&mut self.log, &key, version).await?;
                }
                let runs = doubts.finish(&mut self.log).await?;
                listed += runs.iter().map(|run| run.bytes).sum::<u64>();
                table.runs.extend(runs);
            }
        }
        self.log.manifest.tables = tables;
        self.log.manifest.tags = vec![pending.plan.tag];
        self.log.manifest.load = None;
        self.log.manifest.progress = None;
        self.log.retire(&pending.confirmations);
        // Use a durable update if the ledger may have new tables, because losing them would force a
        // rebuild. Otherwise the update only confirms the batch, and losing it only leaves keys in
        // doubt.
        if collects {
            self.log.publish_and_collect(true).await?;
        } else {
            self.log.publish(listed, false).await?;
        }
        self.log.compact(Some(pending.upper)).await
    }
}
