//! Sends rows to a sink, whether they come from a batch, a snapshot, a resync, a replay or a repair.
//!
//! ```text
//!   choose ──> order ──> mark ─> send ─> confirm ──> mark ─> send ─> confirm ──> ... ──> commit
//! ```
//!
//! A leased sink's `write` returns only once its rows are applied, so it gets one piece in each call.
//! Any other sink gets the batch and the commit in one call, and the ledger follows what it pulls or
//! acknowledges. The rules are in [`mz_sink_protocol::delivery`]. The host's HTTP queue waits out a
//! short pause within a call, and the session a long one between two attempts.

mod choose;
mod fence;

use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;

use mz_sink_protocol::batch::{Access, BatchRows, SinkError};
use mz_sink_protocol::chunk::Chunk;
use mz_sink_protocol::delivery::{PieceOutcome, Settled, is_conflict};
use mz_sink_protocol::ledger::{Plan, Report};
use mz_sink_protocol::release::CHUNK_BYTES;
use mz_sink_protocol::session::{SessionError, Write};
use mz_sink_protocol::types::Op;
use tokio::sync::oneshot;
use tracing::Instrument as _;

use crate::batch::{BatchReader, Prepare, lost};
use crate::ledger::{Error, Follower, Ledger};
use crate::mutex::lock;
use crate::sink::{Fence, Sink};
use crate::writer::WriteError;

/// Where the rows of a write come from.
#[derive(Clone, Copy)]
pub(crate) enum RowOrigin<'a> {
    /// The worker's session. The ledger records the batch if it has a `plan`.
    Batch {
        plan: Option<&'a Plan>,
        report: &'a (dyn Fn(Report) + Sync),
    },
    /// An operator's command. Its rows are all below the committed frontier.
    Command { resync_of: &'a [u32] },
}

/// One attempt at a write.
pub(crate) struct Delivery<'a, S> {
    pub(crate) sink: &'a mut S,
    pub(crate) ledger: Option<&'a mut Ledger>,
    /// Whether this writer or a successor may keep a ledger.
    pub(crate) may_meet_ledger: bool,
    pub(crate) origin: RowOrigin<'a>,
    pub(crate) write: &'a Write,
    pub(crate) prepare: &'a Prepare,
}

impl<S: Sink> Delivery<'_, S> {
    /// Writes the rows, and replaces the checkpoint.
    pub(crate) async fn run(mut self) -> Result<(), WriteError> {
        // Without the box, the futures of callers would exceed the compiler's default depth limit.
        match (Box::pin(self.send()).await, self.origin) {
            (Ok(()), _) => Ok(()),
            (Err(Error::Sink(error)), _) => Err(error.into()),
            (
                Err(error),
                RowOrigin::Batch {
                    plan: Some(plan), ..
                },
            ) => Err(self.recover(plan, error).await),
            (Err(error), _) => Err(SessionError::Ledger(error.to_string()).into()),
        }
    }

    async fn send(&mut self) -> Result<(), Error> {
        let mut rows = self.choose().await?;
        // The progress within a batch is safe to keep only if the host stores the checkpoint.
        let keeps_progress = self.sink.fence() != Fence::Target;
        if keeps_progress {
            self.arrange(&mut rows).await?;
        }
        self.check_ownership().await?;
        let (write, is_leased) = (self.write, self.prepare.mode.is_leased());
        if (keeps_progress && rows.hide_settled()) || is_leased {
            self.record_snapshots().await?;
        }
        let span = tracing::info_span!("write");
        let mut follower = None;
        if is_leased {
            let sent = self.send_pieces(&mut rows).instrument(span.clone()).await;
            if let Some(ledger) = self.piece_ledger() {
                ledger
                    .end_pieces(rows.progress(), sent.as_ref().err())
                    .await;
            }
            sent?;
            rows = rows.piece(Vec::new(), Vec::new());
        } else {
            if keeps_progress {
                rows.limit_pulls();
            }
            let ledger = self.ledger.as_ref();
            follower = ledger.and_then(|ledger| ledger.attach(&mut rows, write, keeps_progress));
        }
        let (expected, next) = (write.expected.clone(), write.next.clone());
        let commit = self.sink.write(Box::new(rows), expected, next);
        let follower = self.ledger.as_deref_mut().zip(follower);
        Ok(follow(commit.instrument(span), follower, write, self.prepare).await?)
    }

    /// Sends a leased sink all `rows`, and leaves the checkpoint as it is.
    async fn send_pieces(&mut self, rows: &mut BatchReader) -> Result<(), Error> {
        let (prepare, views) = (self.prepare, &self.write.views);
        let is_continued = self
            .ledger
            .as_ref()
            .is_some_and(|ledger| ledger.continues_load());
        let snapshot_of = rows.info().snapshot_of.clone();
        let must_clear = !(snapshot_of.is_empty() || is_continued || prepare.mode.shares_target());
        if must_clear && !prepare.settled().has_cleared {
            if let Some(ledger) = self.piece_ledger() {
                ledger.mark(views, &[], rows.progress()).await?;
            }
            // An empty snapshot clears the target, and the rows follow as ordinary changes.
            self.call(rows.piece(Vec::new(), snapshot_of)).await?;
            prepare.settled().has_cleared = true;
        }
        if let Some(ledger) = self.piece_ledger() {
            ledger.begin_load();
        }
        loop {
            self.send_round(rows).await?;
            if !prepare.settled().next_round() {
                return Ok(());
            }
            rows.hide_settled();
            rows.rewind();
        }
    }

    /// Sends all visible `rows`, one piece after another.
    async fn send_round(&mut self, rows: &mut BatchReader) -> Result<(), Error> {
        let prepare = self.prepare;
        let deletes = rows.visible_before(prepare.settled().leading_deletes);
        loop {
            let next = prepare.settled().next_piece(prepare.mode.shares_target());
            if !next.holds {
                prepare.piece_size().widen();
            }
            let mut max_rows = prepare.piece_size().begin(prepare.traffic());
            // Deletes that cost nothing, as for a sink that never deletes, say nothing about its puts.
            if rows.position < deletes && prepare.piece_size().was_free() {
                max_rows = max_rows.min(deletes - rows.position);
            }
            if let Some(end) = next.end {
                let rows = rows.visible_before(end).saturating_sub(rows.position);
                max_rows = max_rows.min(rows.max(1));
            }
            let (Range { start, end }, chunks) = rows.take(max_rows).await.map_err(lost)?;
            if chunks.is_empty() {
                // A batch without pieces is marked too, because that stores the tag of its checkpoint.
                let views = &self.write.views;
                if let Some(ledger) = self.piece_ledger().filter(|_| start == 0) {
                    ledger.mark(views, &[], rows.progress()).await?;
                }
                return Ok(());
            }
            if !self
                .send_piece(rows, start..end, chunks, next.holds)
                .await?
            {
                continue;
            }
            let mut size = prepare.piece_size();
            size.delivered(end - start, prepare.traffic());
            if start < deletes && end >= deletes && size.was_free() {
                size.forget_free_rows();
            }
        }
    }

    /// Marks, sends and confirms the `chunks` at `positions` of `rows`. Returns false if a conflict
    /// has held its only row, or if it must be sent again in smaller pieces.
    async fn send_piece(
        &mut self,
        rows: &mut BatchReader,
        positions: Range<u64>,
        chunks: Vec<Arc<Chunk>>,
        holds: bool,
    ) -> Result<bool, Error> {
        let (prepare, views) = (self.prepare, &self.write.views);
        let mut marks = None;
        if let Some(ledger) = self.piece_ledger() {
            marks = Some(ledger.mark(views, &chunks, rows.progress()).await?);
        }
        let mut piece = rows.piece(chunks.clone(), Vec::new());
        let held = holds.then(|| piece.hold_rejections());
        let sent = self.call(piece).await;
        let held = held.map(|held| lock(&held).clone()).unwrap_or_default();
        let only_op = (positions.end - positions.start == 1).then(|| chunks[0].op(0));
        let was_refused = prepare.piece_size().was_refused(prepare.traffic());
        let outcome = PieceOutcome::of(&sent, only_op, was_refused);
        if let Some((ledger, marks)) = self.piece_ledger().zip(marks) {
            let held = ledger.keys_at(views, &chunks, &held);
            match ledger.settle(marks, outcome, &held).await {
                // The sink's error comes first, because it may have ended the sink's instance.
                Err(error) if sent.is_err() => ledger.abandon_progress(&error),
                Ok(true) => prepare.settled().record_delivery(),
                settled => _ = settled?,
            }
        }
        let has_only_puts =
            |chunk: &Arc<Chunk>| (0..chunk.rows()).all(|row| chunk.op(row) == Op::Put);
        if holds && sent.as_ref().is_err_and(is_conflict) && chunks.iter().all(has_only_puts) {
            if only_op.is_some() {
                rows.settle(positions, Settled::hold);
            } else {
                (prepare.piece_size()).narrow(positions.end - positions.start, prepare.traffic());
                rows.position = positions.start;
            }
            return Ok(false);
        }
        sent?;
        for row in held.into_iter().map(|row| positions.start + row) {
            rows.settle(row..row + 1, Settled::hold);
        }
        rows.settle(positions, Settled::insert);
        Ok(true)
    }

    async fn call(&mut self, piece: BatchReader) -> Result<(), SinkError> {
        let (expected, next) = (self.write.expected.clone(), self.write.next.clone());
        self.sink.write_piece(Box::new(piece), expected, next).await
    }

    /// Returns the ledger, unless it has recorded the batch as a whole.
    fn piece_ledger(&mut self) -> Option<&mut Ledger> {
        let ledger = self.ledger.as_deref_mut();
        ledger.filter(|ledger| ledger.marks_pieces())
    }

    /// Lets the ledger read the snapshots that it would otherwise record as the sink pulls them.
    async fn record_snapshots(&mut self) -> Result<(), Error> {
        let (write, prepare) = (self.write, self.prepare);
        let Some(ledger) = self.ledger.as_deref_mut() else {
            return Ok(());
        };
        let Some(mut rows) = ledger.unrecorded_snapshots(prepare, write)? else {
            return Ok(());
        };
        let follower = ledger.attach(&mut rows, write, false);
        let drain = async move {
            loop {
                poll_fn(|context| rows.poll_ready(context, Access::Next(CHUNK_BYTES))).await;
                if rows.next(CHUNK_BYTES).map_err(lost)?.is_none() {
                    return Ok(());
                }
            }
        };
        Ok(follow(drain, Some(ledger).zip(follower), write, prepare).await?)
    }
}

/// Awaits `consume`, while the ledger records the rows that its `follower` sees.
async fn follow(
    consume: impl Future<Output = Result<(), SinkError>>,
    follower: Option<(&mut Ledger, Follower)>,
    write: &Write,
    prepare: &Prepare,
) -> Result<(), SinkError> {
    let (end, ended) = oneshot::channel();
    let consume = async {
        let consumed = consume.await;
        // Nothing listens if there is no follower.
        let _ = end.send(consumed.is_ok());
        consumed
    };
    let record = async {
        match follower {
            Some((ledger, Follower::Tee(tee))) => ledger.record_pulled(tee, write, ended).await,
            Some((ledger, Follower::Acknowledgements(pulled))) => {
                ledger
                    .confirm_acknowledged(pulled, write, prepare, ended)
                    .await;
            }
            None => {}
        }
    };
    tokio::join!(biased; consume, record).0
}
