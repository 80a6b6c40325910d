//! Records a batch in the ledger before the sink gets it.

use std::collections::BTreeMap;
use std::pin::Pin;

use mz_sink_core::batch::BatchInfo;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::ledger::{
    self, Corrupt, Layout, LedgerBug, Mode, Plan, State, Table, Version, has_ledger_bug,
};
use mz_sink_core::release::Segment;
use mz_sink_core::session::Write;
use mz_sink_core::types::Envelope;

use super::compare::ViewRows;
use super::letters::{key_of, letters_of};
use super::pending::Pending;
use super::spool::Spool;
use super::{Error, Ledger, MISMATCHED};
use crate::batch::{BatchReader, Prepare};

/// Returns `write` with other rows.
pub(super) fn rows_of(write: &Write, info: BatchInfo, segments: Vec<Segment>) -> Write {
    Write {
        info,
        views: write.views.clone(),
        segments,
        net: write.net,
        spared: write.spared.clone(),
        expected: write.expected.clone(),
        next: String::new(),
    }
}

impl Ledger {
    /// Durably marks the keys of a batch as in doubt until its commit is confirmed.
    ///
    /// The future is boxed, because an `async fn` is compiled again in each crate that awaits it.
    pub(super) fn record<'a>(
        &'a mut self,
        prepare: &'a Prepare,
        write: &'a Write,
        plan: &'a Plan,
    ) -> Pin<Box<dyn Future<Output = Result<Pending, Error>> + Send + 'a>> {
        Box::pin(async move {
            let (views, continues) = self.interrupted_load(write, plan);
            let is_cleared = |view: &u32| !self.deletes_only_own_keys(write, *view);
            let mut rewrites_load = self.marks_pieces() && views.iter().any(is_cleared);
            if continues && !views.is_empty() {
                tracing::info!(sink_id = %self.sink_id, "continuing an interrupted snapshot after its delivered rows");
                match self.record_batch(prepare, write, plan, views, false).await {
                    Err(Error::CannotResync(why)) => {
                        tracing::warn!(sink_id = %self.sink_id, "the snapshot starts again, because {why}");
                        rewrites_load = false;
                    }
                    recorded => return recorded,
                }
            }
            self.record_batch(prepare, write, plan, Vec::new(), rewrites_load)
                .await
        })
    }

    /// The snapshots of the `continued` views are compared with the ledger, as in a resync.
    async fn record_batch(
        &mut self,
        prepare: &Prepare,
        write: &Write,
        plan: &Plan,
        continued: Vec<u32>,
        rewrites_load: bool,
    ) -> Result<Pending, Error> {
        let committed = write.expected.as_deref().and_then(ledger::tag);
        let mut plan = plan.clone();
        plan.resync_of.extend(&continued);
        let plan = &plan;
        self.log.discard_staged();
        let is_outdated = self.is_outdated(write, plan);
        // A piece lists its batch's tag after the committed one, even if it delivers nothing.
        let has_sent_pieces = self.marks_pieces()
            && matches!(&self.log.manifest.tags[..], [tag, _] if Some(tag) == committed.as_ref());
        self.begin(write, plan, committed.as_deref(), rewrites_load)
            .await?;
        if self.marks_pieces() {
            // Start the sequence before the batch's own timestamps raise `latest`.
            self.log.manifest.next_sequence();
        }
        let has_rewritten = self
            .retain_own_keys(write, plan, is_outdated, rewrites_load)
            .await?;
        let manifest = &self.log.manifest;
        let snapshots = &write.info.snapshot_of;
        let is_repeated = |segment: &Segment| {
            !snapshots.contains(&segment.view) && segment.min <= manifest.latest
        };
        let overlaps = plan.mode == Mode::Append && write.segments.iter().any(is_repeated);
        let starts_load = snapshots.iter().any(|view| !plan.resync_of.contains(view));
        let is_interrupted = !starts_load
            && (manifest.progress.is_some() || has_sent_pieces || !continued.is_empty());
        // Release 0.1.7 may have sent a batch's puts before deletes that undo them, in a target that
        // treats two keys as one. Starting the batch again repeats those puts after the deletes.
        let has_old_order = manifest.batch_start.is_none()
            && snapshots.is_empty()
            && self.marks_pieces()
            && !self.mode.shares_target();
        if starts_load || has_old_order || !(overlaps || is_interrupted) {
            self.log.manifest.batch_start = manifest.sequence;
            self.log.manifest.conflict_times.clear();
            self.log.manifest.queued_deletes.clear();
        } else if overlaps && snapshots.is_empty() && self.envelope == Envelope::Diff {
            // A merge removes the entries that several attempts have recorded.
            self.log.compact(None).await?;
        }
        if self.deletes_in_snapshots() {
            self.track_removed_views(write, plan);
        }
        let mut pending = Pending {
            plan: plan.clone(),
            continued,
            rewrites_load,
            letters: Vec::new(),
            is_repeated: overlaps && self.envelope == Envelope::Upsert,
            is_interrupted,
            confirmations: Vec::new(),
            upper: write.info.upper,
            marks: Vec::new(),
            replacements: BTreeMap::new(),
            teed: Vec::new(),
            merged: Vec::new(),
            has_selections: !plan.selections.is_empty(),
            has_rewritten,
            spool: Spool::new(prepare.spill.clone(), self.memory / 4, self.spill / 2),
        };
        if (self.marks_pieces() || (self.mode.sends_events() && self.envelope == Envelope::Upsert))
            && (pending.is_repeated || !plan.resync_of.is_empty())
        {
            pending.letters = self.read_letters(prepare, write, &pending.resync_of());
        }
        let mut reader = prepare.unpaired().batch(write, false)?;
        let mut tables = BTreeMap::new();
        for (view, index) in write.views.iter().zip(0..) {
            let table = self.record_view(&mut reader, write, plan, index, &mut pending);
            tables.extend(table.await?.map(|table| (view.name.clone(), table)));
        }

        let manifest = &mut self.log.manifest;
        let removed = &mut manifest.removed;
        removed.retain(|name| !tables.contains_key(name));
        manifest.tables.retain(|name, _| removed.contains(name));
        manifest.tables.extend(tables);
        if let Some(target) = &self.leased_target {
            let views = write.views.iter();
            (manifest.targets).extend(views.map(|view| (view.name.clone(), target.clone())));
        }
        manifest.tags = Vec::from_iter(if plan.mode == Mode::Append {
            committed
        } else {
            None
        });
        // List this batch's tag only if all of its entries are already recorded. Entries that are
        // staged during the write could be lost even though the batch commits.
        if pending.teed.is_empty() {
            manifest.tags.push(plan.tag.clone());
        }
        let times = write.segments.iter().map(|segment| segment.max);
        let snapshot = (!write.info.snapshot_of.is_empty()).then(|| write.info.upper - 1);
        manifest.latest = times.chain(snapshot).fold(manifest.latest, u64::max);
        if self.marks_pieces() && plan.mode != Mode::Rebuild {
            // The first piece stores the manifest, together with its own marks.
            self.log.discard_unlisted();
        } else {
            let listed = pending.marks.iter().map(|run| run.bytes).sum();
            self.log.publish(listed, true).await?;
        }
        Ok(pending)
    }

    /// Records the rows that were added to a deferred batch since its last attempt, if any.
    pub(super) async fn extend(
        &mut self,
        earlier: Pending,
        prepare: &Prepare,
        write: &Write,
        plan: &Plan,
    ) -> Result<Pending, Error> {
        if earlier.upper == write.info.upper {
            return Ok(earlier);
        }
        let mut added = rows_of(write, write.info.clone(), write.segments.clone());
        (added.segments).retain(|segment| segment.min >= earlier.upper);
        let mut pending = self.record(prepare, &added, plan).await?;
        pending.marks.extend(earlier.marks);
        pending.confirmations = earlier.confirmations;
        pending.is_repeated |= earlier.is_repeated;
        Ok(pending)
    }

    /// Checks that the ledger is in the state that `plan` assumes, and resets it if the plan says
    /// so.
    async fn begin(
        &mut self,
        write: &Write,
        plan: &Plan,
        tag: Option<&str>,
        rewrites_load: bool,
    ) -> Result<(), Error> {
        // A leased sink's entries are not ordered by timestamp.
        let is_versioned = (!plan.resync_of.is_empty() && !self.marks_pieces())
            || (self.mode.sends_events()
                && self.deletes_in_snapshots()
                && !write.info.snapshot_of.is_empty());
        let keeps_removed = self.deletes_in_snapshots();
        let keeps_keys = self.needs_recorded_keys(write);
        let is_resync = |view: &u32| plan.resync_of.contains(view);
        let continues_load =
            rewrites_load || (plan.load.is_some() && write.info.snapshot_of.iter().all(is_resync));
        let manifest = &mut self.log.manifest;
        if !continues_load {
            manifest.load = None;
        }
        match plan.mode {
            Mode::Append if !manifest.belongs_to(tag) => Err(MISMATCHED),
            // An omitted snapshot starts a new table, which has no entries to outrank.
            Mode::Append if plan.is_omitted => Ok(()),
            Mode::Append if is_versioned && write.info.upper <= manifest.latest + 1 => {
                Err(Error::Outdated(
                    "the ledger has entries that are newer than the rows that were read",
                ))
            }
            Mode::Append => Ok(()),
            Mode::Reset if continues_load => Ok(()),
            // Keep the tables: `retain_own_keys` moves the entries of every view to time 0.
            Mode::Reset if keeps_keys => {
                manifest.next_sequence();
                manifest.latest = 0;
                Ok(())
            }
            // Keep the entries as unconfirmed, so that an event sink gets deletes for every row
            // that it may have sent.
            Mode::Reset if is_versioned => {
                let tables = manifest.tables.values_mut();
                for run in tables.flat_map(|table| &mut table.runs) {
                    run.confirmed = false;
                }
                manifest.tags.clear();
                Ok(())
            }
            // Clear the ledger. If snapshots must include deletes, keep the tables of views that
            // were removed from the sink, because no snapshot can rebuild those tables.
            _ => {
                let is_removed = |name: &str| write.views.iter().all(|view| view.name != name);
                let keeps = |name: &str| keeps_removed && is_removed(name);
                self.log.clear(keeps).await
            }
        }
    }

    /// Whether a snapshot must include deletes for the rows that have left the view. A receiver of
    /// plain diff events needs none, because it resets its counts with each snapshot.
    fn deletes_in_snapshots(&self) -> bool {
        self.spares_other_rows
            || (self.mode.sends_events() && (self.envelope == Envelope::Upsert || self.pairs_rows))
    }

    /// Records one view of the batch, and returns its table with the new entries. Returns `None` if
    /// the view has no table until its snapshot commits.
    async fn record_view(
        &mut self,
        reader: &mut BatchReader,
        write: &Write,
        plan: &Plan,
        index: u32,
        pending: &mut Pending,
    ) -> Result<Option<Table>, Error> {
        let view = &write.views[index as usize];
        let mut layout = Layout::of(view, self.envelope);
        let mut stored = self.log.manifest.tables.get(&view.name).cloned();
        if plan.is_omitted {
            if !write.info.snapshot_of.contains(&index) {
                // The view is not read, and may still await a resync or a snapshot.
                let is_removed = self.log.manifest.removed.contains(&view.name);
                return Ok(if is_removed { None } else { stored });
            }
            // An interrupted attempt has sent nothing.
            pending.has_rewritten |= stored.take().is_some();
        }
        if let Some(table) = &mut stored {
            pending.has_rewritten |= self.evolve(table, reader, write, plan, index).await?;
        }
        let comparable = stored
            .clone()
            .filter(|table| layout.has_key_of(&table.layout));
        if let Some(table) = &comparable {
            // A table may use the digest format of an earlier release. Upgrade the format only if
            // this batch has a snapshot of the view. In a resync, the upgrade also stages a copy of
            // the table, so skip it if the copy could exceed the quota.
            let bytes: u64 = table.runs.iter().map(|run| run.bytes).sum();
            let lacks_room = plan.resync_of.contains(&index) && !self.log.has_room(2 * bytes);
            if lacks_room || !write.info.snapshot_of.contains(&index) {
                layout = layout.with_digests_of(&table.layout);
            }
        }
        let convertible = stored
            .clone()
            .and_then(|table| Some((plan.locating(&table, index, view)?, table)));
        let is_merged = self.deletes_only_own_keys(write, index) && comparable.is_some();
        // Recording a snapshot as the sink pulls it would lose the keys of a shared table in a crash
        // just after the commit.
        let has_shared_table = self.mode == DeliveryMode::Transactional
            && self.envelope == Envelope::Upsert
            && (self.is_for_shared_tables || self.needs_recorded_keys(write));
        let deletes_in_snapshots = is_merged
            || has_shared_table
            || pending.rewrites_load
            || (self.mode.sends_events() && self.deletes_in_snapshots());
        let marks_pieces = self.marks_pieces();
        let has_stale_doubts = self.was_removed_in_flight(write, &view.name);
        let is_swapped = plan.resync_of.contains(&index)
            && self.is_swapped(write, view)
            && !self.lacks_committed_columns(stored.as_ref(), write, view);
        let sends_events = self.mode.sends_events();
        let spares_other_rows = self.spares_other_rows;
        let spool = &mut pending.spool;
        let time = write.info.upper.saturating_sub(1);
        let mut rows = ViewRows {
            log: &mut self.log,
            reader,
            index,
            view,
            layout: layout.clone(),
            memory: self.memory,
            duplicates: plan.duplicates.get(&index).map(|keys| (keys, time)),
        };
        // A leased sink's rows are marked piece by piece, so only their comparison happens here.
        let has_pieces = marks_pieces && plan.mode != Mode::Rebuild;
        let (mut table, marks) = if plan.mode == Mode::Rebuild {
            let mut runs = rows.record().await?;
            let codec = rows.codec();
            let mut doubts = rows.sorter();
            // In a shared target, nothing proves that the sink has ever put a rejected key.
            let rejected = if self.mode.shares_target() {
                Version::new(time.saturating_add(1), State::Deleted)
            } else {
                Version::new(time, State::Rejected)
            };
            if self.envelope == Envelope::Upsert {
                let key_of = |letter| key_of(&letter, view, &codec);
                let keys = letters_of(&self.dead_letters, view, key_of)?;
                if self.mode.shares_target() && !keys.is_empty() {
                    tracing::warn!(
                        sink_id = %self.sink_id,
                        view = %view.name,
                        "possible leftovers: the rebuilt ledger does not show whether the keys of dead \
                         letters were ever put, so they get no deletes until a put succeeds"
                    );
                }
                for key in keys {
                    doubts.push(&mut self.log, &key, rejected).await?;
                }
            }
            if marks_pieces {
                let sequence = &mut self.log.manifest.sequence;
                *sequence = Some(rejected.time).max(*sequence);
            }
            runs.extend(doubts.finish(&mut self.log).await?);
            // A rebuild records rows that the target already holds, so they need no later
            // confirmation.
            runs.iter_mut().for_each(|run| run.confirmed = true);
            (Table::new(layout, Vec::new()), runs)
        } else if plan.resync_of.contains(&index) {
            let committed = write.info.committed.unwrap_or_default();
            let table = match (comparable, stored) {
                (Some(table), _) => table,
                (_, Some(old)) if old.layout.can_resync(view, self.envelope, self.pairs_rows) => {
                    rows.convert(&old, committed).await?
                }
                _ => {
                    let columns = if layout.has_whole_rows() {
                        "columns"
                    } else {
                        "key columns"
                    };
                    return Err(Error::CannotResync(
                        format!(
                            "the {columns} of {:?} differ from those in the ledger",
                            view.name
                        )
                        .into(),
                    ));
                }
            };
            let compared = match plan.selections.get(&index) {
                Some(selection) => rows.select(&table, selection, committed).await?,
                None => table.clone(),
            };
            let marks = if self.envelope == Envelope::Upsert {
                let letters = if sends_events {
                    pending.letters.get(index as usize)
                } else {
                    None
                };
                let (marks, all) = rows
                    .resync_by_key(&compared, (plan, is_swapped), letters, time, spool)
                    .await?;
                if let Some(letters) = pending.letters.get(index as usize)
                    && spares_other_rows
                {
                    let runs = [table.runs.clone(), marks.clone()].concat();
                    rows.delete_refused_keys(&runs, letters, time, spool)
                        .await?;
                }
                let replacement = all.map(|runs| (view.name.clone(), Table::new(layout, runs)));
                if !has_pieces {
                    pending.replacements.extend(replacement);
                }
                marks
            } else {
                rows.resync_by_count(&compared, (committed, time), spool)
                    .await?
            };
            (table, marks)
        } else if !write.info.snapshot_of.contains(&index) {
            // Switch the table to the current layout. If the columns have changed, the old digests
            // no longer match any row, so a later resync resends their keys.
            let mut table = comparable.ok_or(Corrupt)?;
            table.layout = layout;
            if has_pieces {
                return Ok(Some(table));
            }
            (table, rows.record().await?)
        } else if has_pieces {
            let mut table = Table::new(layout, Vec::new());
            if let Some(old) = comparable.filter(|old| deletes_in_snapshots && !old.runs.is_empty())
            {
                table.runs = old.runs;
                rows.record_with_deletes(&table, time, spool).await?;
            }
            (table, Vec::new())
        } else if deletes_in_snapshots {
            if is_merged {
                pending.merged.push(index);
            }
            let marks;
            let mut table = Table::new(layout, Vec::new());
            if let Some(comparable) = comparable.filter(|table| !table.layout.has_whole_rows()) {
                table.runs = comparable.runs;
                marks = rows.record_with_deletes(&table, time, spool).await?;
            } else {
                // If the ledger does not match the checkpoint, treat all ledger entries as
                // uncommitted.
                let is_current = plan.mode == Mode::Append && !has_stale_doubts;
                let committed = if is_current {
                    write.info.committed
                } else {
                    None
                };
                let mut letters = Vec::new();
                if convertible.is_some() {
                    let delete = |letter: Entry| (letter.change.op == "delete").then_some(letter);
                    letters = letters_of(&self.dead_letters, view, delete)?;
                }
                let (identity, old) = convertible.unwrap_or_default();
                marks = rows
                    .replace_with_deletes(&old, &identity, &letters, (committed, time), spool)
                    .await?;
            }
            (table, marks)
        } else {
            pending.teed.push(index);
            return Ok(stored);
        };
        if has_pieces {
            return Ok(Some(table));
        }
        if has_ledger_bug(LedgerBug::NoMark) && plan.mode == Mode::Append {
            let runs = [table.runs.clone(), marks].concat();
            let complete = Table::new(table.layout.clone(), runs);
            pending
                .replacements
                .entry(view.name.clone())
                .or_insert(complete);
        } else {
            table.runs.extend(marks.iter().cloned());
            pending.marks.extend(marks);
        }
        Ok(Some(table))
    }
}
