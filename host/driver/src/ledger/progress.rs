//! Keeps the progress of a batch that has not committed, so that a later worker continues it.
//!
//! An event sink's batch is marked as a whole before it is written. While the sink runs, the rows that
//! it has acknowledged get confirmed entries, which outrank their marks.

use std::collections::BTreeMap;
use std::time::Duration;

use mz_sink_core::delivery::Allowance;
use mz_sink_core::ledger::{Layout, Plan, Run, RunBuilder};
use mz_sink_core::session::Write;
use mz_sink_core::types::Envelope;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::pending::Pending;
use super::{Error, Ledger};
use crate::batch::{Prepare, PulledChunks};
use crate::mutex::lock;

/// How often acknowledged rows are confirmed. A faster write commits before the first time.
const INTERVAL: Duration = Duration::from_millis(20);

impl Ledger {
    /// Returns the id of the unfinished load that the ledger described at the last inspection.
    pub(crate) fn inspected_load(&self) -> Option<String> {
        self.inspected_load.clone()
    }

    /// Returns the views whose snapshots follow an interrupted load, and whether their delivered rows
    /// count. A leased sink's new component may store them differently, whereas sending events again would
    /// change their idempotency keys.
    pub(super) fn interrupted_load(&self, write: &Write, plan: &Plan) -> (Vec<u32>, bool) {
        let manifest = &self.log.manifest;
        let sink_id = &self.sink_id;
        let Some((load, earlier)) = plan.load.as_ref().zip(manifest.load.as_ref()) else {
            return (Vec::new(), false);
        };
        let is_new = load.has_new_writer(earlier);
        let sends_events = self.mode.sends_events();
        let continues =
            load.follows(earlier) && (!is_new || (sends_events && !load.has_new_settings(earlier)));
        if load.id == earlier.id && !continues {
            tracing::warn!(
                %sink_id,
                "the interrupted snapshot starts again, because the component, its settings or its \
                 views have changed"
            );
        } else if continues && is_new {
            tracing::warn!(
                %sink_id,
                "the component or its settings have changed during an interrupted snapshot; the events \
                 that were delivered before are not sent again"
            );
        }
        let has_table = |index: &u32| {
            let view = &write.views[*index as usize];
            let layout = Layout::of(view, self.envelope);
            self.table(view).is_some_and(|table| table.layout == layout)
        };
        // A receiver of events ignores those that are older than the ones it has.
        let is_newer = !sends_events || write.info.upper > manifest.latest;
        let snapshots = write.info.snapshot_of.iter();
        let snapshots = snapshots.filter(|view| !plan.resync_of.contains(view));
        let follows = load.follows(earlier) && is_newer && snapshots.clone().all(has_table);
        let followed = if follows {
            snapshots.copied().collect()
        } else {
            Vec::new()
        };
        (followed, continues)
    }

    /// Removes the marks of earlier workers that newer entries make redundant, so that a batch which
    /// takes many runs is not recorded once for each. A merge with the new marks would do that too,
    /// but would hide which rows are delivered.
    pub(super) async fn drop_superseded_marks(
        &mut self,
        write: &Write,
        pending: &Pending,
    ) -> Result<(), Error> {
        let may_repeat = pending.is_repeated || !write.info.snapshot_of.is_empty();
        if !may_repeat || pending.marks.is_empty() || self.envelope == Envelope::Diff {
            return Ok(());
        }
        let mut dropped = Vec::new();
        for view in write.views.iter() {
            let Some(mut runs) = self.table(view).map(|table| table.runs.clone()) else {
                continue;
            };
            let is_old_mark = |run: &&Run| !run.confirmed && !pending.marks.contains(run);
            let count = dropped.len();
            for mark in Vec::from_iter(runs.iter().filter(is_old_mark).cloned()) {
                let others = Vec::from_iter(runs.iter().filter(|run| **run != mark).cloned());
                if self.is_superseded(&mark, &others).await? {
                    runs = others;
                    dropped.push(mark);
                }
            }
            if dropped.len() > count {
                let (mut confirmed, marks): (Vec<_>, Vec<_>) =
                    runs.into_iter().partition(|run| run.confirmed);
                dropped.extend(self.log.merge_due(&mut confirmed).await?);
                if let Some(table) = self.log.manifest.tables.get_mut(&view.name) {
                    table.runs = [confirmed, marks].concat();
                }
            }
        }
        if dropped.is_empty() {
            return Ok(());
        }
        self.log.retire(&dropped);
        self.log.publish(0, false).await
    }

    async fn is_superseded(&mut self, mark: &Run, others: &[Run]) -> Result<bool, Error> {
        for page in mark.pages.clone() {
            let (keys, versions) = self.log.entries(page).await?;
            let found = self.log.look_up(others, &keys).await?;
            if !(found.iter().zip(versions)).all(|(entries, mark)| entries.supersede(mark)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Records in memory that the tables describe the target for the pending batch's snapshots.
    pub(crate) fn begin_load(&mut self) {
        if let Some(pending) = &self.pending {
            self.log.manifest.load.clone_from(&pending.plan.load);
        }
    }

    pub(super) fn set_progress(&mut self, progress: (u64, u64)) {
        if self.pending.is_some() {
            self.log.manifest.progress = Some(progress).filter(|(done, _)| *done > 0);
        }
    }

    /// Stores the confirmations so far, with the batch's `progress`.
    pub(super) async fn store_progress(&mut self, progress: (u64, u64)) -> Result<(), Error> {
        if !self.log.is_fenced_in() {
            return Err(Error::Displaced);
        }
        self.set_progress(progress);
        self.log.publish(0, false).await
    }

    /// Returns what the target's quota allowed before it last stopped the sink.
    pub(crate) fn allowance(&self) -> Option<Allowance> {
        self.log.manifest.allowance
    }

    /// Records the allowance in memory if a quota has ended the write. Returns whether it has.
    pub(crate) fn record_allowance(&mut self, prepare: &Prepare) -> bool {
        let measured = prepare.piece_size().measure_allowance(prepare.traffic());
        self.log.manifest.allowance = measured.or(self.allowance());
        measured.is_some()
    }

    /// Gives up the confirmations that are not stored yet, because of `error`. Their marks are
    /// stored, so those keys only stay in doubt.
    pub(crate) fn abandon_progress(&mut self, error: &Error) {
        self.pending = None;
        self.log.release();
        // Pages are also missing after a successor has compacted them. The next write reports real damage.
        if !matches!(
            error,
            Error::Displaced | Error::Store(super::StoreError::Corrupt)
        ) {
            tracing::warn!(sink_id = %self.sink_id, "delivered rows were not recorded in the ledger: {error}");
        }
    }

    /// Confirms the `pulled` rows as an event sink acknowledges them, until its write has `ended`. The
    /// commit confirms those of a successful write.
    pub(crate) async fn confirm_acknowledged(
        &mut self,
        pulled: PulledChunks,
        write: &Write,
        prepare: &Prepare,
        mut ended: oneshot::Receiver<bool>,
    ) {
        let mut position = pulled.start;
        loop {
            let ended = timeout(INTERVAL, &mut ended).await;
            if ended == Ok(Ok(true)) {
                return;
            }
            // Read the progress first, so that it counts no row that stays unconfirmed.
            let progress = prepare.progress.delivery().unwrap_or_default();
            let rows = position..prepare.settled().first_unsettled();
            let mut confirmed = self.confirm_rows(write, progress, &pulled, rows).await;
            if confirmed.is_ok() && ended.is_ok() && self.record_allowance(prepare) {
                confirmed = self.store_progress(progress).await.and(confirmed);
            }
            match confirmed {
                Ok(_) if ended.is_ok() => return,
                Ok(next) => position = next,
                Err(error) => return self.abandon_progress(&error),
            }
        }
    }

    /// Confirms the `pulled` rows at the positions `rows`, except rejected ones. Returns the position
    /// after the last row that it has handled.
    async fn confirm_rows(
        &mut self,
        write: &Write,
        progress: (u64, u64),
        pulled: &PulledChunks,
        mut rows: std::ops::Range<u64>,
    ) -> Result<u64, Error> {
        let chunks = {
            let mut pulled = lock(&pulled.chunks);
            if rows.is_empty() {
                return Ok(rows.start);
            }
            let Some(pulled) = pulled.as_mut() else {
                return Ok(rows.start);
            };
            let chunks = pulled.clone();
            pulled.retain(|(first, chunk)| first + chunk.rows() as u64 > rows.end);
            chunks
        };
        let mut builders = BTreeMap::<_, RunBuilder>::new();
        let mut key = Vec::new();
        for (first, chunk) in chunks {
            let view = &write.views[chunk.view as usize];
            let end = rows.end.min(first + chunk.rows() as u64);
            if !(first..end).contains(&rows.start) {
                continue;
            }
            let mut codec = self.codec(view);
            let delivered = builders.entry(&view.name).or_default();
            for row in (rows.start - first) as usize..(end - first) as usize {
                codec.key(&chunk, row, &mut key);
                let version = codec.version(&chunk, row);
                let rejections = self.rejections.as_ref();
                if !rejections.is_some_and(|all| all.contains(&view.name, &key, version.time)) {
                    delivered.push(&key, version);
                }
            }
            rows.start = end;
        }
        for (name, delivered) in &mut builders {
            self.add_confirmed(name, delivered).await?;
        }
        if !builders.is_empty() {
            self.begin_load();
            self.store_progress(progress).await?;
        }
        Ok(rows.start)
    }

    /// Adds the entries of `builder` to the table `name` in memory, unless the ledger is full.
    async fn add_confirmed(&mut self, name: &str, builder: &mut RunBuilder) -> Result<(), Error> {
        let has_room = builder.bytes() > 0 && self.log.has_room(builder.bytes() as u64);
        let table = if has_room {
            self.log.manifest.tables.get(name)
        } else {
            None
        };
        let Some(table) = table else {
            return Ok(());
        };
        let Some(pending) = &mut self.pending else {
            return Ok(());
        };
        // Only these runs are merged, because a merge would make the batch's marks permanent.
        let (mut own, mut others): (Vec<_>, Vec<_>) =
            (table.runs.iter().cloned()).partition(|run| pending.confirmations.contains(run));
        own.push(self.log.stage_confirmed(builder).await?);
        let replaced = self.log.merge_due(&mut own).await?;
        let confirmations = &mut pending.confirmations;
        confirmations.retain(|run| !replaced.contains(run) && !own.contains(run));
        confirmations.extend(own.iter().cloned());
        others.extend(own);
        if let Some(table) = self.log.manifest.tables.get_mut(name) {
            table.runs = others;
        }
        self.log.retire(&replaced);
        Ok(())
    }
}
