//! A recorded batch until its commit: the rows that the sink gets, and their confirmation.

use std::collections::BTreeMap;

use mz_sink_protocol::batch::BatchInfo;
use mz_sink_protocol::ledger::{Mode, Plan, Report, Run, State, Table, Version};
use mz_sink_protocol::release::STREAMED;
use mz_sink_protocol::session::Write;
use mz_sink_protocol::types::{Envelope, Frontier, Timestamp};

use super::compare::sort_memory;
use super::log::Sorter;
use super::spool::Spool;
use super::{Error, Ledger};
use crate::batch::{BatchReader, Prepare};

/// A batch that is recorded in the ledger, but not yet known to be committed.
pub(super) struct Pending {
    /// The session's plan, in which the snapshots of a continued load are resyncs.
    pub(super) plan: Plan,
    pub(super) upper: Frontier,
    /// The timestamp up to which an earlier worker may have delivered the batch's changes.
    pub(super) resends_until: Option<Timestamp>,
    /// Whether the batch has the diff envelope.
    pub(super) counts_rows: bool,
    /// Whether the sink gets only the last change of each key.
    pub(super) net: bool,
    /// The runs that confirm the rows which an event sink has acknowledged so far.
    pub(super) confirmations: Vec<Run>,
    /// The runs that the batch has added to the manifest. They are unconfirmed until it commits.
    pub(super) marks: Vec<Run>,
    /// Staged tables, by view name, that replace the current ones once the batch commits.
    pub(super) replacements: BTreeMap<String, Table>,
    /// The views whose snapshots are recorded while the sink pulls them, instead of before the
    /// write.
    pub(super) teed: Vec<u32>,
    pub(super) spool: Spool,
    /// Whether a resync has staged a temporary copy of some buckets, which is deleted after the
    /// commit.
    pub(super) has_selections: bool,
    /// Whether a table was rewritten, so that its former pages are unused.
    pub(super) has_rewritten: bool,
}

impl Pending {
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
        let (rows, bytes) = (
            sent().map(|segment| segment.rows as u64).sum(),
            sent().map(|segment| segment.bytes as u64).sum(),
        );
        let of_resync = sent().filter(|segment| is_replaced(&segment.view));
        let differing = of_resync.map(|segment| segment.rows as u64).sum();

        let mut info = BatchInfo {
            bytes,
            ..write.info.clone()
        };
        info.snapshot_of.retain(|view| !is_replaced(view));
        if info.snapshot_of.len() < write.info.snapshot_of.len() {
            info.lower = info.committed.unwrap_or(info.lower);
        }
        let mut reader = prepare.batch(&Write {
            info,
            views: write.views.clone(),
            segments,
            net: write.net || self.net,
            expected: None,
            next: String::new(),
        })?;
        reader.replace_snapshots(is_replaced, plan.resync_of.clone());
        if self.counts_rows && !plan.resync_of.is_empty() {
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
        (self.log.manifest.load, self.log.manifest.progress) = (None, None);
        self.log.retire(&pending.confirmations);
        // Use a durable update if the ledger may have new tables, because losing them would force a
        // rebuild. Otherwise the update only confirms the batch, and losing it only leaves keys in
        // doubt.
        if collects {
            self.log.publish_and_collect(true).await?;
        } else {
            self.log.publish(listed, false).await?;
        }
        self.log.compact(pending.upper).await
    }
}
