//! Chooses the rows that a sink gets, and their order.

use mz_sink_protocol::batch::BatchRows as _;
use mz_sink_protocol::delivery::{Change, History, Order, Pass, Verdict, Verdicts};
use mz_sink_protocol::ledger::{self, State, Version};
use mz_sink_protocol::types::{Envelope, Op};
use rangemap::RangeSet;

use super::{Delivery, RowOrigin};
use crate::batch::{BatchReader, lost};
use crate::ledger::Error;
use crate::sink::Sink;
use crate::writer::NO_LEDGER;

/// The number of rows that are looked up together.
const LOOKUP_ROWS: u64 = 1 << 17;

/// How many times an operator's command tries to take over the ledger. Retries are needed because a
/// running worker keeps updating the ledger until it notices the command.
const FENCE_ATTEMPTS: usize = 10;

impl<S: Sink> Delivery<'_, S> {
    /// Records the write in the ledger, and returns its rows. For a resync, those are the rows that
    /// differ from the ledger. Drops the ledger from this delivery if it cannot record the write.
    pub(super) async fn choose(&mut self) -> Result<BatchReader, Error> {
        let (write, prepare) = (self.write, self.prepare);
        let resync_of = match (self.origin, self.ledger.as_deref_mut()) {
            (
                RowOrigin::Batch {
                    plan: Some(plan),
                    report,
                },
                Some(ledger),
            ) => {
                if !ledger.resume(plan)? {
                    self.fence().await?;
                }
                let ledger = self.ledger.as_deref_mut().ok_or(Error::Displaced)?;
                let renewals = async {
                    if let Some(held) = &write.expected {
                        self.sink.keep_claim(held).await;
                    }
                    // The write finds the other writer's checkpoint.
                    std::future::pending().await
                };
                // Comparing a large view with the ledger can take minutes.
                let (rows, prepared) = tokio::select! {
                    biased;
                    recorded = ledger.record_write(prepare, write, plan) => recorded?,
                    never = renewals => never,
                };
                report(prepared);
                return Ok(rows);
            }
            (RowOrigin::Batch { .. }, _) => {
                if let Some(ledger) = self.ledger.take() {
                    ledger.warn_of_unrecorded_snapshots(write);
                }
                &[]
            }
            (RowOrigin::Command { resync_of }, _) => {
                self.record_command().await?;
                resync_of
            }
        };
        let is_batch = matches!(self.origin, RowOrigin::Batch { .. });
        let prepare = match &self.ledger {
            Some(ledger) => &ledger.watching(prepare),
            None => prepare,
        };
        let nets = is_batch && prepare.mode.shares_target();
        let mut rows = prepare.batch(write, write.net || nets)?;
        rows.resync_of = resync_of.to_vec();
        rows.begin_attempt(None);
        Ok(rows)
    }

    async fn record_command(&mut self) -> Result<(), Error> {
        let (write, mode) = (self.write, self.prepare.mode);
        let tag = write.expected.as_deref().and_then(ledger::tag);
        let has_rows = write.info.rows > 0;
        let Some(tag) = tag.filter(|_| has_rows) else {
            let is_refused = self.ledger.take().is_some() && has_rows && mode.shares_target();
            return if is_refused {
                Err(Error::Outdated(NO_LEDGER))
            } else {
                Ok(())
            };
        };
        let mut attempt = 1;
        loop {
            let recorded = match (self.fence().await, &mut self.ledger) {
                (Ok(()), Some(ledger)) => ledger.record_command(self.prepare, write, &tag).await,
                (fenced, _) => fenced,
            };
            match recorded {
                Err(Error::Displaced) if attempt < FENCE_ATTEMPTS => attempt += 1,
                recorded => return recorded,
            }
        }
    }

    /// Withholds the rows that the sink must not get, and sorts the others. A retry keeps the
    /// decisions of the first attempt.
    pub(super) async fn arrange(&mut self, rows: &mut BatchReader) -> Result<(), Error> {
        let unchecked = self.prepare.settled().unchecked();
        if self.prepare.envelope == Envelope::Upsert && !unchecked.is_empty() {
            // Events keep their order, except where the ledger has added deletes or differences.
            let adds_rows = self
                .ledger
                .as_ref()
                .is_some_and(|ledger| ledger.adds_rows());
            let is_new = unchecked.gaps(&(0..rows.info().rows)).next().is_none();
            let verdicts = self.judge(rows, unchecked).await?;
            let mut order = None;
            if is_new && (self.prepare.mode.is_leased() || adds_rows) {
                order = self.sort(rows, &verdicts)?;
            }
            self.log_unproved_deletes(verdicts.unproved);
            self.prepare.settled().decide(verdicts, order);
        }
        let order = self.prepare.settled().order.clone();
        if let Some(order) = order {
            rows.arrange(&order);
        }
        Ok(())
    }

    fn pass(&self, view: u32) -> Pass {
        match (self.origin, &self.ledger) {
            (RowOrigin::Command { .. }, _) => Pass::Command,
            (_, Some(ledger)) => ledger.pass(self.write, view),
            (_, None) => Pass::First,
        }
    }

    async fn judge(
        &mut self,
        rows: &mut BatchReader,
        mut candidates: RangeSet<u64>,
    ) -> Result<Verdicts, Error> {
        let (mode, mut verdicts) = (self.prepare.mode, Verdicts::default());
        let mut views = 0..self.write.views.len() as u32;
        if !views.any(|view| mode.needs_history(self.pass(view), Op::Delete)) {
            return Ok(verdicts);
        }
        for streamed in rows.streamed_rows() {
            candidates.remove(streamed);
        }
        for range in candidates {
            rows.position = range.start;
            while rows.position < range.end {
                let taken = rows.take(LOOKUP_ROWS.min(range.end - rows.position)).await;
                let (mut positions, chunks) = taken.map_err(lost)?;
                for chunks in chunks.chunk_by(|a, b| a.view == b.view) {
                    let view = &self.write.views[chunks[0].view as usize];
                    let pass = self.pass(chunks[0].view);
                    let all = (chunks.iter())
                        .flat_map(|chunk| (0..chunk.rows()).map(move |row| (&**chunk, row)));
                    let (asked, positions): (Vec<_>, Vec<_>) = (all.zip(&mut positions))
                        .filter(|((chunk, row), _)| mode.needs_history(pass, chunk.op(*row)))
                        .unzip();
                    let mut found = Vec::new().into_iter();
                    if let Some(ledger) = &mut self.ledger {
                        found = ledger.histories(view, &asked).await?.into_iter();
                    }
                    for ((chunk, row), position) in asked.into_iter().zip(positions) {
                        let known = found.next().unwrap_or_else(unknown);
                        let verdict =
                            verdicts.judge((mode, pass), (position, chunk.op(row)), &known);
                        if let (Verdict::Rejected, Some(ledger)) = (verdict, &self.ledger) {
                            ledger.keep_rejected(view, chunk, row);
                        }
                    }
                }
            }
        }
        rows.rewind();
        Ok(verdicts)
    }

    fn sort(&self, rows: &BatchReader, verdicts: &Verdicts) -> Result<Option<Order>, Error> {
        let (mode, snapshot_of) = (self.prepare.mode, &self.write.info.snapshot_of);
        let is_netted = rows.is_netted || matches!(self.origin, RowOrigin::Command { .. });
        let cohort_of = verdicts.cohorts();
        let sorted = rows.sort(|position, view, op, time| {
            let has_unique_keys = snapshot_of.contains(&view) || (is_netted && mode.is_leased());
            mode.rank(Change {
                view,
                op,
                time: (!has_unique_keys).then_some(time),
                cohort: cohort_of(position),
            })
        });
        Ok(sorted.map_err(lost)?)
    }

    fn log_unproved_deletes(&self, rows: u64) {
        match &self.ledger {
            _ if rows == 0 || !self.prepare.mode.shares_target() => {}
            Some(ledger) => tracing::info!(
                sink_id = %ledger.sink_id,
                rows,
                "sending no delete for keys that this sink has no record of putting"
            ),
            None => tracing::warn!(
                rows,
                "possible leftovers: the ledger is missing or outdated, so nothing proves that this \
                 sink wrote the rows that have left the view; they get no deletes, so remove them in \
                 the target"
            ),
        }
    }
}

/// Stands in for a row's entry and history if there is no ledger.
fn unknown() -> (Version, History) {
    (Version::new(0, State::InFlight), History::default())
}
