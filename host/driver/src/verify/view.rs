//! Reads a view as it was at the committed frontier, and its changes since.

use std::sync::atomic::Ordering::Relaxed;

use mz_sink_compare::{Change, Form, Row};
use mz_sink_core::catalog::{self, ResolvedObject, Table};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::classify::ErrorClass;
use mz_sink_core::decode::{Decoded, Decoder, Fields};
use mz_sink_core::release::{Start, StreamError, resume_as_of};
use mz_sink_core::session::SessionError;
use mz_sink_core::statements;
use mz_sink_core::types::{CLOSED, Envelope, Frontier, Op, Timestamp, View};
use tokio::sync::watch;

use super::parts::Parts;
use super::{Job, VerifyFailure, VerifyProgress};
use crate::cursor::{Consumer, Cursor, ReadPlan};
use crate::look_up::{connect, run};
use crate::source::Source;

/// An open subscription to a view, whose first row has arrived.
pub(super) struct Reading<'a, S: Source> {
    cursor: Cursor<'a, S>,
    rows: ViewRows<'a>,
    /// Whether a transaction on a second connection keeps the snapshot's timestamp readable.
    pub(super) is_held: bool,
    pub(super) estimated_rows: u64,
}

/// The frontier up to which a view must be read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The end is not known yet, because the target is still being read.
    Unknown,
    /// The end is the object's current write frontier, which has not been looked up yet.
    Present,
    At(Frontier),
}

/// Decodes the rows of a view's stream, and stores them in [`Parts`].
pub(super) struct ViewRows<'a> {
    view: &'a View,
    envelope: Envelope,
    form: &'a Form,
    parts: &'a mut Parts,
    decoder: Option<Decoder>,
    /// The snapshot's timestamp, from the first progress row. Later rows are changes during the
    /// comparison.
    starts_at: Option<Timestamp>,
    /// The stream's frontier: all changes below it have arrived.
    closed: Frontier,
    /// The changes of the current block.
    chunk: Chunk,
    scratch: Row,
    has_duplicates: bool,
}

impl<'a, S: Source> Reading<'a, S> {
    /// Subscribes to the view as of just before the `committed` frontier. If that is not possible,
    /// subscribes at the current time. `is_worker_idle` means that no worker is committing.
    pub(super) async fn begin(
        source: &'a mut S,
        side: &mut S,
        job: &Job<'_>,
        rows: ViewRows<'a>,
        committed: Frontier,
        is_worker_idle: bool,
    ) -> Result<Self, VerifyFailure> {
        let found = &job.opened.objects[job.index];
        let share = job.limits.budget.as_ref();
        let mut config = job.config.clone();
        config.envelope = job.envelope;
        // Reconnecting also ends any subscription left over from the previous view.
        connect(source, config.cluster.as_deref()).await?;
        let mut plan = ReadPlan::measure(source, found, rows.view, &config).await?;
        let is_sliced = plan.is_sliced();
        let cost = plan.cost(share, false);
        // Staying within the memory budget splits the read into time windows, so the history must
        // stay readable from one window to the next. A sliced read always holds that history.
        if !is_sliced && found.resumable_for() < config.commit_lag() {
            plan.budget = None;
        }

        // If the view has ended or awaits its next refresh, its present rows are also those at the
        // committed frontier.
        let is_ahead = committed == CLOSED || found.awaits_refresh_at(committed);
        // Whether the committed frontier could become unreadable between two slices. This happens
        // if retention is too short and a running worker advances its history hold.
        let is_fleeting =
            is_sliced && !is_worker_idle && found.resumable_for() < config.commit_lag();
        let reads_present = is_ahead || is_fleeting;
        let start = if reads_present {
            plan.present(side).await?
        } else {
            Start::SnapshotAt(resume_as_of(committed))
        };
        let mut reading = Self {
            cursor: Cursor::open(source, plan.scan(start, None), cost).await?,
            rows,
            estimated_rows: plan.size.rows,
            is_held: is_sliced && reads_present,
        };
        match reading.first_row().await {
            Err(VerifyFailure::Session(SessionError::Server {
                class: ErrorClass::HistoryLost,
                ..
            })) if !reading.is_held => {
                let scan = plan.scan(plan.present(side).await?, None);
                reading.cursor.reopen(scan).await?;
                reading.is_held = is_sliced;
                reading.first_row().await?;
            }
            begun => begun?,
        }
        Ok(reading)
    }

    /// Returns the timestamp of the snapshot.
    pub(super) fn starts_at(&self) -> Timestamp {
        self.rows.starts_at.unwrap_or_default()
    }

    async fn first_row(&mut self) -> Result<(), VerifyFailure> {
        while self.rows.starts_at.is_none() {
            if !self.cursor.step(&mut self.rows).await? {
                return Err(StreamError::EndedBeforeStart.into());
            }
        }
        Ok(())
    }

    /// Reads until all changes below the frontier in `until` have arrived. Sets `caught_up` once
    /// the stream needs no more held history. Returns whether the stream has reported a duplicated
    /// key.
    pub(super) async fn read(
        mut self,
        found: &ResolvedObject,
        until: &watch::Sender<End>,
        caught_up: watch::Sender<bool>,
        progress: &VerifyProgress,
    ) -> Result<bool, VerifyFailure> {
        let mut end = until.subscribe();
        loop {
            // Yield, because this task also requests the target's pages.
            tokio::task::yield_now().await;
            // Query the write frontier on this connection, between two of the scan's subscriptions.
            // The second connection cannot do it, because it may have to hold the history of a
            // fast-changing view until the read ends.
            if *end.borrow() == End::Present {
                if let Some(table) = self.cursor.query_result.take() {
                    let written = write_frontier(found, &table)?;
                    until.send_replace(End::At(written.max(self.starts_at().saturating_add(1))));
                } else {
                    self.cursor.pending_query = Some(statements::frontiers(found.frontier_ids()));
                }
            }
            let count = self.rows.chunk.rows() as u64;
            progress.of_views.fetch_add(count, Relaxed);
            self.rows.chunk.truncate(0);
            let closed = self.rows.closed;
            let is_last_piece = self.cursor.is_last_piece();
            let is_enough = async {
                end.wait_for(|end| matches!(*end, End::At(end) if closed >= end))
                    .await
                    .is_ok()
            };
            let has_more = tokio::select! {
                biased;
                true = is_enough => false,
                has_more = self.cursor.step(&mut self.rows) => has_more?,
            };
            if !has_more {
                return Ok(self.rows.has_duplicates);
            }
            if is_last_piece && self.rows.closed > closed {
                caught_up.send_replace(true);
            }
        }
    }
}

impl<'a> ViewRows<'a> {
    pub(super) fn new(job: &'a Job<'_>, form: &'a Form, parts: &'a mut Parts) -> Self {
        let view = &job.opened.views[job.index];
        Self {
            view,
            envelope: job.envelope,
            form,
            parts,
            decoder: None,
            starts_at: None,
            closed: 0,
            chunk: Chunk::new(0, view.columns.iter().map(|c| &c.ty)),
            scratch: Row::default(),
            has_duplicates: false,
        }
    }
}

impl Consumer for ViewRows<'_> {
    type Error = VerifyFailure;

    fn columns(&mut self, names: &[String], constant_time: Timestamp) -> Result<(), VerifyFailure> {
        let decoder = Decoder::new(self.view, self.envelope, names).map_err(StreamError::from)?;
        self.decoder
            .insert(decoder)
            .set_constant_time(constant_time);
        Ok(())
    }

    fn row(&mut self, row: &impl Fields) -> Result<(), VerifyFailure> {
        let decoder = self.decoder.as_ref().ok_or(StreamError::NoStart)?;
        let chunk = &mut self.chunk;
        let at = chunk.rows();
        let decoded = decoder
            .decode(row, chunk)
            .map_err(|error| SessionError::Stream {
                object: self.view.name.clone(),
                error: StreamError::from(error).at(decoder, row),
            })?;
        let change = match decoded {
            Decoded::Progress(time) => {
                self.starts_at.get_or_insert(time);
                self.closed = time;
                return Ok(());
            }
            _ if self.starts_at.is_none() => return Err(StreamError::NoStart.into()),
            Decoded::KeyViolation(_) => Change::Violation,
            Decoded::Change(time) if Some(time) <= self.starts_at => {
                Change::Before(chunk.count(at))
            }
            Decoded::Change(_) if chunk.op(at) == Op::Put => match self.envelope {
                Envelope::Upsert => Change::Replace,
                Envelope::Diff => Change::Put(chunk.count(at)),
            },
            Decoded::Change(_) => Change::Delete(chunk.count(at)),
        };
        self.has_duplicates |= change == Change::Violation;
        self.form.write_chunk_row(chunk, at, &mut self.scratch);
        let time = chunk.timestamps[at];
        if let Change::Before(_) | Change::Put(_) | Change::Replace = change
            && let Some(expiry) = self.form.expiry()
            && let Some(time_ms) = expiry.of_row(chunk, at)
        {
            self.parts.expires(&self.scratch, time_ms, time)?;
        }
        Ok(self.parts.change(&self.scratch, change, time)?)
    }
}

/// Looks up the object's current write frontier.
pub(super) async fn written(
    source: &mut impl Source,
    found: &ResolvedObject,
) -> Result<Frontier, VerifyFailure> {
    let table = run(source, &statements::frontiers(found.frontier_ids())).await?;
    write_frontier(found, &table)
}

fn write_frontier(found: &ResolvedObject, table: &Table) -> Result<Frontier, VerifyFailure> {
    let frontiers = catalog::frontiers(table).map_err(SessionError::from)?;
    Ok(found
        .frontiers_in(&frontiers)
        .map_or(CLOSED, |frontiers| frontiers.write))
}
