//! Sends a leased sink its rows, one piece in each call.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use mz_sink_core::batch::{BatchRows as _, Failure, Piece, PullError, SinkError};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::delivery::{
    CONFLICTS, POSSIBLE_LEFTOVER, Pass, PieceOutcome, Refusal, Rejection, Retry, is_conflict,
};
use mz_sink_core::keys;
use mz_sink_core::types::{Envelope, Op};

use super::Delivery;
use crate::batch::{BatchReader, PieceRejections, lost, select};
use crate::ledger::{Error, LateDeletes, Ledger};
use crate::mutex::lock;
use crate::sink::Sink;

/// The SDKs' error code for a repeated snapshot of a sink that has no `clear`.
const NEEDS_CLEAR: &str = "snapshot-needs-clear";

/// The rows of one call, with their positions in the whole batch.
struct Rows {
    chunks: Vec<Arc<Chunk>>,
    positions: Vec<Range<u64>>,
    /// Whether the sink has refused the rows before.
    is_retry: bool,
}

impl Rows {
    fn of(retries: &[Retry]) -> Self {
        let position = |retry: &Retry| retry.position..retry.position + 1;
        Self {
            chunks: retries.iter().map(|retry| retry.row.clone()).collect(),
            positions: retries.iter().map(position).collect(),
            is_retry: true,
        }
    }

    /// Returns the indexes of the deletes that the sink has refused before.
    fn retried_deletes(&self) -> Vec<u64> {
        if !self.is_retry {
            return Vec::new();
        }
        let ops = (self.chunks.iter()).flat_map(|chunk| (0..chunk.rows()).map(|row| chunk.op(row)));
        let deletes = (0..).zip(ops).filter(|(_, op)| *op == Op::Delete);
        deletes.map(|(index, _)| index).collect()
    }
}

impl<S: Sink> Delivery<'_, S> {
    /// Sends all rows of `batch`, and leaves the checkpoint as it is.
    pub(super) async fn send_pieces(&mut self, batch: &mut BatchReader) -> Result<(), Error> {
        let prepare = self.prepare;
        let views = &self.write.views;
        self.clear(batch).await?;
        if let Some(ledger) = self.piece_ledger() {
            ledger.begin_load();
            // A batch without pieces is marked too, because that stores the tag of its checkpoint.
            if batch.info().rows == 0 {
                ledger
                    .mark(views, &[], LateDeletes::new(), batch.progress())
                    .await?;
            }
        }
        self.report_unproved(batch).await?;
        let first_optional = batch.whole_rows() - prepare.settled().optional;
        let mut sent = self.send_rows(batch, first_optional).await;
        if matches!(sent, Err(Error::Sink(SinkError::Permanent(_))))
            && first_optional < batch.whole_rows()
        {
            // The row may need a parent that has a dead letter, and that the target accepts by now.
            batch.position = batch.visible_before(first_optional);
            if self.send_rows(batch, u64::MAX).await.is_ok() {
                batch.hide_settled();
                batch.rewind();
                sent = self.send_rows(batch, first_optional).await;
            }
        }
        let has_sent_required = sent.is_ok();
        if has_sent_required {
            sent = self.send_rows(batch, u64::MAX).await;
        }
        let has_sent_all = sent.is_ok();
        if let Some(ledger) = self.piece_ledger()
            && sent.is_err()
        {
            ledger.record_allowance(prepare);
        }
        if has_sent_required && let Some(code) = temporary_failure(&sent) {
            tracing::info!(
                sink_id = self.sink_id,
                code,
                "not every dead letter was tried again"
            );
            prepare.piece_size().failed();
            sent = Ok(());
        }
        if has_sent_all {
            sent = self.retry_together(batch, first_optional).await;
        }
        let ended = self.end_retries(batch, sent.is_ok());
        // A quota must not hide a conflict that no row can end.
        if temporary_failure(&sent).is_some() && prepare.settled().retries.is_stalled {
            self.end_retries(batch, true)?;
        }
        sent.and(ended)
    }

    /// Empties the target for the batch's snapshots, unless they spare the rows of other writers or
    /// continue an interrupted load.
    async fn clear(&mut self, batch: &BatchReader) -> Result<(), Error> {
        let prepare = self.prepare;
        let views = &self.write.views;
        let ledger = self.ledger.as_deref();
        let is_continued = ledger.is_some_and(Ledger::continues_load);
        let is_rewritten = ledger.is_some_and(Ledger::rewrites_load);
        let mut snapshot_of = batch.info().snapshot_of.clone();
        snapshot_of.retain(|view| !self.write.spared.contains(view));
        let must_clear = !(snapshot_of.is_empty() || is_continued || prepare.mode.shares_target());
        if !must_clear || prepare.settled().has_cleared {
            return Ok(());
        }
        if let Some(ledger) = self.piece_ledger() {
            ledger
                .mark(views, &[], LateDeletes::new(), batch.progress())
                .await?;
        }
        // An empty snapshot clears the target, and the rows follow as ordinary changes.
        let piece = batch.with_rows(Vec::new(), snapshot_of, Some(self.rejections(false)));
        match self.call(piece).await {
            Err(SinkError::Permanent(failure)) if is_rewritten && failure.code == NEEDS_CLEAR => {}
            cleared => cleared?,
        }
        prepare.settled().has_cleared = true;
        Ok(())
    }

    /// Turns the deletes that may hit another writer's records into dead letters.
    async fn report_unproved(&mut self, batch: &BatchReader) -> Result<(), Error> {
        let views = &self.write.views;
        let chunks = self.prepare.settled().unproved.clone();
        if chunks.is_empty() {
            return Ok(());
        }
        let Some(ledger) = self.piece_ledger() else {
            return Ok(());
        };
        let rejection = Rejection {
            category: POSSIBLE_LEFTOVER.into(),
            message:
                "the row has left the view, but its put had no known outcome, so its record may \
                      be another writer's; if it is not, delete it in the target"
                    .into(),
            server_message: None,
        };
        if !ledger.never_deletes {
            for chunk in chunks.iter() {
                batch.keep_letter(chunk, 0, &rejection).map_err(not_kept)?;
            }
        }
        let marks = ledger
            .mark(views, &chunks, LateDeletes::new(), batch.progress())
            .await?;
        (ledger.settle(marks, PieceOutcome::Delivered, &[], false, true)).await?;
        self.prepare.settled().unproved.clear();
        Ok(())
    }

    /// Sends the rows before the position `end` of the whole batch, and then retries the refused ones.
    async fn send_rows(&mut self, batch: &mut BatchReader, end: u64) -> Result<(), Error> {
        let prepare = self.prepare;
        let is_retry = end == u64::MAX;
        let deletes = batch.visible_before(prepare.settled().leading_deletes);
        let first_late = batch.visible_before(batch.whole_rows() - prepare.settled().late);
        let end = batch.visible_before(end);
        while batch.position < end {
            if batch.position == first_late && !is_retry {
                prepare.piece_size().expect_conflicts();
            }
            let mut max_rows = prepare.piece_size().begin(prepare.traffic());
            // A known conflict must not fail the piece of other rows.
            if batch.position < first_late {
                max_rows = max_rows.min(first_late - batch.position);
            }
            // Deletes that cost nothing, as for a sink that never deletes, say nothing about its puts.
            let was_free = prepare.piece_size().was_free();
            if batch.position < deletes && was_free {
                max_rows = max_rows.min(deletes - batch.position);
            }
            let taken = batch.take(max_rows.min(end - batch.position)).await;
            let (visible, chunks) = taken.map_err(lost)?;
            if chunks.is_empty() {
                break;
            }
            let rows = Rows {
                chunks,
                positions: batch.origins(visible.clone()),
                is_retry,
            };
            if !self.send_piece(batch, rows).await? {
                batch.position = visible.start;
            } else if visible.contains(&deletes.wrapping_sub(1)) && prepare.piece_size().was_free()
            {
                prepare.piece_size().forget_free_rows();
            }
            if prepare.settled().retries.is_full(prepare.memory / 4) {
                self.retry(batch).await?;
                self.end_retries(batch, true)?;
            }
        }
        self.retry(batch).await
    }

    /// Sends the refused rows again, for as long as that delivers some of them.
    async fn retry(&mut self, batch: &BatchReader) -> Result<(), Error> {
        let prepare = self.prepare;
        let mut round = Vec::new();
        loop {
            if round.is_empty() {
                round = prepare.settled().retries.next_round();
            }
            // A row that fails its write would hide the outcomes of the others.
            let is_rejected = |retry: &Retry| matches!(retry.refusal, Refusal::Rejected(_));
            let kind = |retry: &Retry| (retry.row.view, retry.row.op(0));
            let can_join =
                |a: &Retry, b: &Retry| kind(a) == kind(b) && is_rejected(a) && is_rejected(b);
            let Some(next) = round.chunk_by(can_join).next() else {
                return Ok(());
            };
            let max_rows = prepare.piece_size().begin(prepare.traffic());
            let next = &next[..next.len().min(max_rows as usize)];
            let rows = Rows::of(next);
            let count = next.len();
            if self.send_piece(batch, rows).await? {
                round.drain(..count);
            }
        }
    }

    /// Sends the failed rows before the position `end` in one piece. A target with atomic requests
    /// accepts rows that need each other, as in an exchange of unique values, only that way.
    async fn retry_together(&mut self, batch: &BatchReader, end: u64) -> Result<(), Error> {
        let prepare = self.prepare;
        let mut failed = prepare.settled().retries.failed();
        failed.retain(|retry| retry.position < end);
        if failed.len() < 2 {
            return Ok(());
        }
        let rows = Rows::of(&failed);
        prepare.piece_size().begin(prepare.traffic());
        match self.send_piece(batch, rows).await {
            Ok(true) => self.retry(batch).await,
            // A target may refuse so large a request, which must not hide the conflicts.
            Ok(false) | Err(Error::Sink(SinkError::Permanent(_))) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Writes the dead letters of the queued rows. If `is_final`, a row with a conflict fails the write.
    /// Otherwise it waits for the next attempt.
    fn end_retries(&mut self, batch: &BatchReader, is_final: bool) -> Result<(), Error> {
        let retries = self.prepare.settled().retries.drain(is_final);
        let first_optional = batch.whole_rows() - self.prepare.settled().optional;
        let mut failure = None;
        for retry in retries {
            let position = retry.position;
            let row = retry.row;
            match retry.refusal {
                _ if position >= first_optional => {}
                Refusal::Rejected(rejection) => {
                    let view = &self.write.views[row.view as usize];
                    let is_cut_short = !is_final && CONFLICTS.contains(&&*rejection.category);
                    let ledger = self.piece_ledger();
                    if !ledger.is_some_and(|ledger| ledger.end_rejected(view, &row, is_cut_short)) {
                        batch.keep_letter(&row, 0, &rejection).map_err(not_kept)?;
                    }
                }
                Refusal::Failed(error) => {
                    failure.get_or_insert(error);
                    continue;
                }
            }
            let mut settled = self.prepare.settled();
            settled.has_refused_put |= row.op(0) == Op::Put;
            settled.insert(position..position + 1);
        }
        batch.report_progress();
        failure.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Marks, sends and confirms some `rows` of `batch`. Returns false if one of several has met a
    /// conflict, so that they must be sent again in smaller pieces.
    async fn send_piece(&mut self, batch: &BatchReader, rows: Rows) -> Result<bool, Error> {
        let prepare = self.prepare;
        let views = &self.write.views;
        let origin = self.cause();
        let mut marks = None;
        let mut late_deletes = rows.retried_deletes();
        if let Some(ledger) = self.piece_ledger() {
            let late = ledger
                .late_deletes(views, &rows.chunks, origin, rows.is_retry)
                .await?;
            late_deletes = late.keys().copied().collect();
            marks = Some(
                ledger
                    .mark(views, &rows.chunks, late, batch.progress())
                    .await?,
            );
        }
        let rejections = self.rejections(rows.is_retry);
        let piece = batch.with_rows(rows.chunks.clone(), Vec::new(), Some(rejections.clone()));
        let count = piece.info().rows;
        let sent = self.call(piece).await;
        let rejected = std::mem::take(&mut *lock(&rejections.rows));
        let only_op = (count == 1).then(|| rows.chunks[0].op(0));
        let was_throttled = prepare.piece_size().was_refused(prepare.traffic());
        let outcome = PieceOutcome::of(&sent, only_op, was_throttled);
        let overtakes = |index: &u64| outcome.may_have_applied(rejected.contains_key(index));
        if late_deletes.iter().any(overtakes) {
            prepare.settled().pass = Pass::Overtaking;
        }
        if let Some((ledger, marks)) = self.piece_ledger().zip(marks) {
            ledger.track_deletes(views, &rows.chunks, &marks, outcome, &rejected);
            let rejected = Vec::from_iter(rejected.keys().copied());
            let wrote_nothing = prepare.piece_size().wrote_nothing(prepare.traffic());
            let settling = ledger.settle(marks, outcome, &rejected, rows.is_retry, wrote_nothing);
            match settling.await {
                // The sink's error comes first, because it may have ended the sink's instance.
                Err(error) if sent.is_err() && !sent.as_ref().is_err_and(is_conflict) => {
                    ledger.abandon_progress(&error);
                }
                settled => settled?,
            }
        }
        // Rows that merely keep changing start no round, or a lasting conflict would never be reported.
        let first_late = batch.whole_rows() - prepare.settled().late;
        let is_late = rows.is_retry || rows.positions.iter().any(|rows| rows.end > first_late);
        let has_delivered = sent.is_ok() && rejected.len() < count as usize;
        if (is_late && has_delivered) || (!is_late && outcome == PieceOutcome::Conflict) {
            prepare.settled().retries.is_stalled = false;
            if let Some(ledger) = self.piece_ledger() {
                ledger.start_round();
            }
        }
        match sent {
            Ok(()) => {
                prepare.piece_size().delivered(count, prepare.traffic());
                let refusal = |index| Some(rejected.get(&index)?.clone().map(Refusal::Rejected));
                self.record(&rows, rejected.is_empty(), refusal);
                if has_delivered {
                    prepare.settled().retries.record_delivery();
                }
                if !rows.is_retry {
                    prepare.settled().rejections += rejections.counted.load(Relaxed);
                }
            }
            Err(error) if is_conflict(&error) && prepare.envelope == Envelope::Upsert => {
                prepare.piece_size().narrow(count, prepare.traffic());
                if count > 1 {
                    return Ok(false);
                } else if prepare.settled().retries.is_empty() && !rows.is_retry {
                    tracing::info!(
                        sink_id = self.sink_id,
                        "a row has met a conflict, and is tried again after the others"
                    );
                }
                let refusal = |_| Some(Some(Refusal::Failed(error.clone())));
                self.record(&rows, false, refusal);
            }
            Err(error) => return Err(error.into()),
        }
        batch.report_progress();
        if let Some(letters) = prepare.open_letters.clone() {
            letters.store(false).await;
        }
        Ok(true)
    }

    /// Settles or queues each of the `rows`. `refusal_of` takes a row's index, and returns `None` if
    /// it was delivered, or `Some(None)` if it has become a dead letter.
    fn record(
        &mut self,
        rows: &Rows,
        all_delivered: bool,
        refusal_of: impl Fn(u64) -> Option<Option<Refusal>>,
    ) {
        let prepare = self.prepare;
        let views = &self.write.views;
        let letters = prepare.open_letters.as_ref();
        let letters = letters.filter(|letters| !letters.is_empty());
        let mut settled = prepare.settled();
        if all_delivered && letters.is_none() && settled.retries.is_empty() {
            return (rows.positions.iter()).for_each(|rows| settled.insert(rows.clone()));
        }
        let chunks = rows.chunks.iter();
        let all = chunks.flat_map(|chunk| (0..chunk.rows()).map(move |row| (chunk, row)));
        let positions = rows.positions.iter().cloned().flatten();
        for (index, (position, (chunk, row))) in (0..).zip(positions.zip(all)) {
            let view = &views[chunk.view as usize];
            let key = (chunk.view, keys::key(view, chunk, row));
            // A later change of the key makes the queued one pointless.
            let queued = settled.retries.remove(&key);
            if let Some(earlier) = queued.filter(|at| *at < position) {
                settled.insert(earlier..earlier + 1);
            }
            let refusal = refusal_of(index);
            let is_owed = matches!(refusal, Some(Some(Refusal::Failed(_))));
            let has_changed = is_owed || (queued.is_some() && refusal.is_none());
            if has_changed && let Some(ledger) = self.piece_ledger() {
                ledger.set_conflict(view, &select(chunk, row..row + 1), is_owed);
            }
            match refusal {
                Some(Some(refusal)) => {
                    let retry = Retry {
                        position,
                        row: select(chunk, row..row + 1),
                        refusal,
                    };
                    settled.retries.push(key, retry);
                    continue;
                }
                Some(None) => settled.has_refused_put |= chunk.op(row) == Op::Put,
                None => {
                    let after = chunk.timestamps[row].saturating_add(1);
                    (letters.iter()).for_each(|letters| letters.close(view, chunk, row, after));
                }
            }
            settled.insert(position..position + 1);
        }
    }

    fn rejections(&self, is_retry: bool) -> Arc<PieceRejections> {
        let settled = self.prepare.settled();
        let rejections = settled.rejections;
        let is_interrupted = (self.ledger.as_ref()).is_some_and(|ledger| ledger.is_interrupted());
        Arc::new(PieceRejections {
            info: Piece {
                rejections,
                is_retry,
            },
            // The host has reordered such a batch, so a row may have overtaken one that it needs.
            retries_all: is_interrupted || settled.optional > 0,
            has_keys: self.prepare.envelope == Envelope::Upsert,
            rows: Mutex::default(),
            counted: Default::default(),
        })
    }

    async fn call(&mut self, piece: BatchReader) -> Result<(), SinkError> {
        let expected = self.write.expected.clone();
        let next = self.write.next.clone();
        self.sink.write(Box::new(piece), expected, next).await
    }
}

/// Returns the error code of a write that a quota or an outage has ended.
fn temporary_failure(sent: &Result<(), Error>) -> Option<&str> {
    match sent {
        Err(Error::Sink(error)) if is_conflict(error) => None,
        Err(Error::Sink(SinkError::Retryable(why) | SinkError::Unknown(why))) => Some(&why.code),
        _ => None,
    }
}

/// Ends the write as the sandbox does if a dead letter cannot be stored.
fn not_kept(error: PullError) -> SinkError {
    SinkError::Limit(Failure {
        code: "dead-letter".into(),
        message: error.into(),
        retry_after_ms: None,
    })
}
