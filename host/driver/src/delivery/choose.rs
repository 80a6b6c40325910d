//! Chooses the rows that a sink gets, and their order.

use mz_sink_core::batch::BatchRows as _;
use mz_sink_core::delivery::{Change, KeyRecord, Order, Origin, Pass, Stage, Verdict, Verdicts};
use mz_sink_core::ledger::{self, State, Version};
use mz_sink_core::types::{Envelope, Op};
use rangemap::RangeSet;

use super::{Delivery, RowOrigin};
use crate::batch::{BatchReader, lost, select};
use crate::ledger::{Error, Ledger};
use crate::sink::Sink;

/// The number of rows that are looked up together.
const LOOKUP_ROWS: u64 = 1 << 17;

/// How many times an operator's command tries to take over the ledger. Retries are needed because a
/// running worker keeps updating the ledger until it notices the command.
const FENCE_ATTEMPTS: usize = 10;

impl<S: Sink> Delivery<'_, S> {
    /// Records the write in the ledger, and returns its rows. For a resync, those are the rows that
    /// differ from the ledger. Drops the ledger from this delivery if it cannot record the write.
    pub(super) async fn choose(&mut self, pass: Pass) -> Result<BatchReader, Error> {
        let write = self.write;
        let prepare = self.prepare;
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
                self.leftovers.add(ledger.take_leftovers());
                if pass == Pass::First {
                    report(prepared);
                }
                return Ok(rows);
            }
            (RowOrigin::Batch { .. }, _) => {
                if let Some(ledger) = self.ledger.take() {
                    ledger.report_unrecorded_snapshots(write);
                    self.leftovers.add(ledger.take_leftovers());
                }
                &[]
            }
            (RowOrigin::Command { resync_of, .. }, _) => {
                self.record_command().await?;
                resync_of
            }
        };
        let is_batch = matches!(self.origin, RowOrigin::Batch { .. });
        let prepare = match &self.ledger {
            Some(ledger) => &ledger.watching(prepare),
            None => prepare,
        };
        // A second pass has no deletes, so it must not have the earlier puts of a deleted key either.
        let is_second = pass == Pass::Second || prepare.settled().pass == Pass::Second;
        let nets = is_batch && (prepare.sends_deletes_first(&write.segments) || is_second);
        let mut rows = prepare.batch(write, write.net || nets)?;
        rows.resync_of = resync_of.to_vec();
        rows.begin_attempt(None);
        Ok(rows)
    }

    async fn record_command(&mut self) -> Result<(), Error> {
        let write = self.write;
        let mode = self.prepare.mode;
        let tag = write.expected.as_deref().and_then(ledger::tag);
        let has_rows = write.info.rows > 0;
        let tag = if has_rows { tag } else { None };
        let Some(tag) = tag else {
            let is_refused = self.ledger.take().is_some() && has_rows && mode.shares_target();
            return if is_refused {
                Err(Error::Unavailable)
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
            let adds_rows = self.ledger.as_deref().is_some_and(Ledger::adds_rows);
            let is_new = unchecked.gaps(&(0..rows.info().rows)).next().is_none();
            let mut verdicts = self.judge(rows, unchecked).await?;
            let mut order = None;
            if is_new && (self.prepare.mode.is_leased() || adds_rows) {
                order = self.sort(rows, &mut verdicts)?;
            }
            let round_start = self.ledger.as_deref().and_then(Ledger::round_start);
            let mut settled = self.prepare.settled();
            settled.retries.is_stalled = verdicts.is_stalled(round_start);
            settled.decide(verdicts, order);
        }
        let order = self.prepare.settled().order.clone();
        if let Some(order) = order {
            rows.arrange(&order);
        }
        Ok(())
    }

    /// Whether the record of its key can change the place of a row of `view`, or withhold the row.
    fn needs_record(&self, view: u32, op: Op, checks_deletes: bool) -> bool {
        let mode = self.prepare.mode;
        let may_have_attempts = match (self.origin, &self.ledger) {
            (_, None) => false,
            (RowOrigin::Command { .. }, _) => mode.is_leased(),
            (_, Some(ledger)) => ledger.may_have_attempts(self.write, view),
        };
        // A history is never netted, so its delete can belong to a put of the same batch.
        let is_netted = !self.write.views[view as usize].keeps_history;
        may_have_attempts || (op == Op::Delete && checks_deletes && is_netted)
    }

    /// Whether a delete is withheld unless the ledger shows that the sink may have put its key.
    fn deletes_only_own_keys(&self, rows: &BatchReader) -> bool {
        let segments = &self.write.segments;
        let first = segments.iter().map(|segment| segment.min).min();
        let last = segments.iter().map(|segment| segment.max).max();
        // Otherwise a delete can belong to a put of the same batch, which the ledger does not have yet.
        let has_distinct_keys = rows.is_netted || first == last;
        let spares_other_rows =
            (self.ledger.as_ref()).is_some_and(|ledger| ledger.spares_other_rows);
        self.prepare.mode.shares_target() || (spares_other_rows && has_distinct_keys)
    }

    async fn judge(
        &mut self,
        rows: &mut BatchReader,
        mut candidates: RangeSet<u64>,
    ) -> Result<Verdicts, Error> {
        let write = self.write;
        let mode = self.prepare.mode;
        let mut verdicts = Verdicts::default();
        let checks_deletes = self.deletes_only_own_keys(rows);
        let is_second = self.prepare.settled().pass == Pass::Second;
        let is_repeated_delete = |op| is_second && op == Op::Delete;
        if !is_second
            && !(0..write.views.len() as u32)
                .any(|view| self.needs_record(view, Op::Delete, checks_deletes))
        {
            return Ok(verdicts);
        }
        let since = self.batch_start();
        let origin = self.cause();
        let mut unknown_keys = 0;
        for streamed in rows.streamed_rows() {
            candidates.remove(streamed);
        }
        for range in candidates {
            rows.position = range.start;
            while rows.position < range.end {
                let taken = rows.take(LOOKUP_ROWS.min(range.end - rows.position)).await;
                let (mut positions, chunks) = taken.map_err(lost)?;
                for chunks in chunks.chunk_by(|a, b| a.view == b.view) {
                    let index = chunks[0].view;
                    let view = &write.views[index as usize];
                    let all = (chunks.iter())
                        .flat_map(|chunk| (0..chunk.rows()).map(move |row| (&**chunk, row)));
                    let (asked, positions): (Vec<_>, Vec<_>) = (all.zip(&mut positions))
                        .filter(|((chunk, row), _)| {
                            let op = chunk.op(*row);
                            is_repeated_delete(op) || self.needs_record(index, op, checks_deletes)
                        })
                        .unzip();
                    let mut found = Vec::new().into_iter();
                    if let Some(ledger) = &mut self.ledger {
                        found = ledger.records(view, &asked).await?.into_iter();
                    }
                    for ((chunk, row), position) in asked.into_iter().zip(positions) {
                        let (change, record) = found.next().unwrap_or_else(unknown);
                        if is_repeated_delete(chunk.op(row)) {
                            verdicts.push(position, Verdict::Skip, since);
                            continue;
                        }
                        let verdict = mode.judge(origin, chunk.op(row), change, &record);
                        let is_late =
                            matches!(verdict, Verdict::Send(stage, _) if stage != Stage::First);
                        verdicts.push(position, verdict, since);
                        let has_letter = matches!(
                            verdict,
                            Verdict::Rejected | Verdict::Send(Stage::DeadLetter, _)
                        );
                        if has_letter && chunk.op(row) == Op::Put {
                            self.prepare.settled().has_refused_put = true;
                        }
                        let leads = chunk.op(row) == Op::Delete && mode.shares_target() && !is_late;
                        verdicts.leading_deletes += u64::from(leads);
                        match (verdict, &self.ledger, &self.prepare.open_letters) {
                            (Verdict::Rejected, Some(ledger), _) => {
                                ledger.keep_rejected(view, chunk, row)
                            }
                            (Verdict::Unproved, ..) if origin == (Origin::Batch { since }) => {
                                let delete = select(chunk, row..row + 1);
                                self.prepare.settled().unproved.push(delete);
                            }
                            (Verdict::Skip, _, Some(letters)) if !letters.is_empty() => {
                                letters.close(view, chunk, row, chunk.timestamps[row]);
                            }
                            _ => {}
                        }
                        unknown_keys +=
                            u64::from(verdict == Verdict::Skip && record.entries.0.is_empty());
                    }
                }
            }
        }
        rows.rewind();
        self.log_unproved_deletes(unknown_keys);
        Ok(verdicts)
    }

    fn sort(&self, rows: &BatchReader, verdicts: &mut Verdicts) -> Result<Option<Order>, Error> {
        let mode = self.prepare.mode;
        let snapshot_of = &self.write.info.snapshot_of;
        let is_netted = rows.is_netted || matches!(self.origin, RowOrigin::Command { .. });
        let place_of = verdicts.places();
        let sorted = rows.sort(|position, view, op, time| {
            let has_unique_keys = snapshot_of.contains(&view) || (is_netted && mode.is_leased());
            let (stage, cohort) = place_of(position);
            mode.rank(Change {
                view,
                op,
                time: (!has_unique_keys).then_some(time),
                stage,
                cohort,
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
                sink_id = self.sink_id,
                rows,
                "possible leftovers: the ledger is missing or outdated, so nothing proves that this \
                 sink wrote the rows that have left the view; they get no deletes, so remove them in \
                 the target"
            ),
        }
    }
}

/// Stands in for a row's entry and its key's record if there is no ledger.
fn unknown() -> (Version, KeyRecord) {
    (Version::new(0, State::InFlight), KeyRecord::default())
}
