//! Keeps the progress of a batch that has not committed, so that a later worker continues it.
//!
//! An event sink's batch is marked as a whole before it is written. While the sink runs, the rows that
//! it has acknowledged get confirmed entries, which outrank their marks.

use std::collections::BTreeMap;
use std::time::Duration;

use mz_sink_protocol::batch::SinkError;
use mz_sink_protocol::ledger::{Layout, Plan, RunBuilder, Table};
use mz_sink_protocol::session::Write;
use tokio::sync::Notify;
use tokio::time::timeout;
use tracing::Instrument as _;

use super::{Error, Ledger};
use crate::batch::{BatchReader, Prepare, PulledChunks};
use crate::mutex::lock;
use crate::sink::Sink;

/// How often acknowledged rows are confirmed. A faster write commits before the first time.
const INTERVAL: Duration = Duration::from_millis(20);

impl Ledger {
    /// Returns the id of the unfinished load that the ledger described at the last inspection.
    pub(crate) fn inspected_load(&self) -> Option<String> {
        self.inspected_load.clone()
    }

    /// Returns `plan` with its snapshots turned into resyncs, if they continue an interrupted load.
    pub(super) fn continuation(&self, write: &Write, plan: &Plan) -> Option<Plan> {
        let manifest = &self.log.manifest;
        let has_table = |index: &u32| {
            let view = &write.views[*index as usize];
            let layout = Layout::of(view, self.envelope);
            self.table(view).is_some_and(|table| table.layout == layout)
        };
        // A receiver of events ignores those that are older than the ones it has.
        let is_newer = !self.sends_events || write.info.upper > manifest.latest;
        let snapshots = write.info.snapshot_of.iter();
        let snapshots = snapshots.filter(|view| !plan.resync_of.contains(view));
        let continues = plan.load.is_some()
            && plan.load == manifest.load
            && is_newer
            && snapshots.clone().all(has_table);
        let mut continued = continues.then(|| plan.clone())?;
        continued.resync_of.extend(snapshots);
        Some(continued)
    }

    /// Records in memory that the tables describe the target for the pending batch's snapshots.
    pub(crate) fn begin_load(&mut self) {
        let load = self.pending.as_ref().map(|pending| &pending.plan.load);
        self.log.manifest.load = load.cloned().flatten();
    }

    pub(super) fn set_progress(&mut self, progress: (u64, u64)) {
        self.log.manifest.progress = Some(progress).filter(|(done, _)| *done > 0);
    }

    /// Stores the confirmations so far, with the batch's `progress`.
    pub(crate) async fn store_progress(&mut self, progress: (u64, u64)) -> Result<(), Error> {
        if !self.log.is_fenced_in() {
            return Err(Error::Displaced);
        }
        self.set_progress(progress);
        self.log.publish(0, false).await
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

    /// Writes an event sink's batch, and confirms its rows as the sink acknowledges them.
    pub(super) async fn write_events(
        &mut self,
        sink: &mut impl Sink,
        mut reader: BatchReader,
        prepare: &Prepare,
        write: &Write,
    ) -> Result<(), SinkError> {
        let (pulled, ended) = (reader.keep_pulled(), Notify::new());
        let requests = || prepare.piece_size().traffic().map(|sent| sent.requests);
        let requests_before = requests();
        let has_succeeded = std::sync::OnceLock::new();
        let writing = async {
            let written = sink.write(Box::new(reader), write.expected.clone(), write.next.clone());
            let written = written.instrument(tracing::info_span!("write")).await;
            has_succeeded.get_or_init(|| written.is_ok());
            ended.notify_one();
            written
        };
        let mut position = prepare.acknowledged.first_unsettled();
        let confirming = async {
            loop {
                let is_last = timeout(INTERVAL, ended.notified()).await.is_ok();
                // A sink that ignores its first snapshot acknowledges rows without sending them.
                // Confirming those rows would turn the rest into a resync, which the sink sends.
                let is_ignoring = write.info.committed.is_none()
                    && requests_before.is_some()
                    && requests() == requests_before;
                if has_succeeded.get() != Some(&true) && !is_ignoring {
                    // Read the progress first, so that it counts no row that stays unconfirmed.
                    let progress = prepare.progress.delivery().unwrap_or_default();
                    let rows = position..prepare.acknowledged.first_unsettled();
                    position = self.confirm_rows(write, progress, &pulled, rows).await?;
                }
                if is_last {
                    return Ok::<_, Error>(());
                }
            }
        };
        let (written, confirmed) = tokio::join!(biased; writing, confirming);
        confirmed.unwrap_or_else(|error| self.abandon_progress(&error));
        written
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
            let mut pulled = lock(pulled);
            let Some(pulled) = pulled.as_mut().filter(|_| !rows.is_empty()) else {
                return Ok(rows.start);
            };
            let chunks = pulled.clone();
            pulled.retain(|(first, chunk)| first + chunk.rows() as u64 > rows.end);
            chunks
        };
        let (mut builders, mut key) = (BTreeMap::<_, RunBuilder>::new(), Vec::new());
        for (first, chunk) in chunks {
            let view = &write.views[chunk.view as usize];
            let end = rows.end.min(first + chunk.rows() as u64);
            if !(first..end).contains(&rows.start) {
                continue;
            }
            let (mut codec, builder) = (self.codec(view), builders.entry(&view.name).or_default());
            for row in (rows.start - first) as usize..(end - first) as usize {
                codec.key(&chunk, row, &mut key);
                let version = codec.version(&chunk, row);
                let rejections = self.rejections.as_ref();
                if !rejections.is_some_and(|all| all.contains(&view.name, &key, version.time)) {
                    builder.push(&key, version);
                }
            }
            rows.start = end;
        }
        builders.retain(|_, builder| builder.bytes() > 0);
        for (name, builder) in &mut builders {
            self.add_confirmed(name, builder).await?;
        }
        if !builders.is_empty() {
            self.begin_load();
            self.store_progress(progress).await?;
        }
        Ok(rows.start)
    }

    /// Adds the entries of `builder` to the table `name` in memory, unless the ledger is full.
    async fn add_confirmed(&mut self, name: &str, builder: &mut RunBuilder) -> Result<(), Error> {
        let has_room = self.log.has_room(builder.bytes() as u64);
        let table = self.log.manifest.tables.get(name).filter(|_| has_room);
        let (Some(table), Some(pending)) = (table, &mut self.pending) else {
            return Ok(());
        };
        // Only these runs are merged, because a merge would make the batch's marks permanent.
        let (own, mut others): (Vec<_>, Vec<_>) =
            (table.runs.iter().cloned()).partition(|run| pending.confirmations.contains(run));
        let mut own = Table::new(table.layout.clone(), own);
        let pages = builder.finish(self.log.manifest.seed);
        let mut run = self.log.stage(pages).await?;
        self.log.exempt_from_quota(&run);
        run.confirmed = true;
        own.runs.push(run);
        let mut replaced = Vec::new();
        while let Some(runs) = own.next_merge() {
            own.runs.retain(|run| !runs.contains(run));
            own.runs
                .push(self.log.merge(&runs, None, |_, _| Ok(true)).await?);
            replaced.extend(runs);
        }
        let confirmations = &mut pending.confirmations;
        confirmations.retain(|run| !replaced.contains(run) && !own.runs.contains(run));
        confirmations.extend(own.runs.iter().cloned());
        others.extend(own.runs);
        if let Some(table) = self.log.manifest.tables.get_mut(name) {
            table.runs = others;
        }
        self.log.retire(&replaced);
        Ok(())
    }
}
