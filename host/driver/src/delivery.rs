//! Sends rows to a sink, whether they come from a batch, a snapshot, a resync, a replay or a repair.
//!
//! ```text
//!   choose ──> order ──> mark ─> send ─> confirm ──> mark ─> send ─> confirm ──> ... ──> commit
//! ```
//!
//! A leased sink's `write` returns only once its rows are applied, so it gets one piece in each call.
//! Any other sink gets the batch and the commit in one call, and the ledger follows what it pulls or
//! acknowledges. The rules are in [`mz_sink_core::delivery`]. The host's HTTP queue waits out a
//! short pause within a call, and the session a long one between two attempts.

mod choose;
mod fence;
mod pieces;

use std::future::poll_fn;
use std::sync::Arc;

use mz_sink_core::batch::{Access, BatchRows, Failure, SinkError};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::delivery::{Origin, Pass, Settled};
use mz_sink_core::ledger::{self, Plan, Report};
use mz_sink_core::release::CHUNK_BYTES;
use mz_sink_core::session::{SessionError, Write};
use mz_sink_core::types::Timestamp;
use tokio::sync::oneshot;
use tracing::Instrument as _;
use tracing::field::DisplayValue;

use crate::batch::{BatchReader, Prepare, lost, not_stored};
use crate::dead_letter::OpenLetters;
use crate::ledger::{Error, Follower, Ledger};
use crate::other_rows::Leftovers;
use crate::sink::Sink;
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
    Command {
        origin: Origin,
        resync_of: &'a [u32],
    },
}

/// One attempt at a write.
pub(crate) struct Delivery<'a, S> {
    pub(crate) sink: &'a mut S,
    /// The field that puts a line into the sink's own log.
    pub(crate) sink_id: Option<DisplayValue<&'a str>>,
    pub(crate) ledger: Option<&'a mut Ledger>,
    /// Whether this writer or a successor may keep a ledger.
    pub(crate) may_meet_ledger: bool,
    pub(crate) leftovers: &'a Leftovers<'a>,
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
            (Err(Error::PutRefused), _) => Err(WriteError::Ledger(Report::PutRefused)),
            (
                Err(error),
                RowOrigin::Batch {
                    plan: Some(plan), ..
                },
            ) => Err(self.recover(plan, error).await),
            (Err(error), _) => Err(SessionError::Ledger(error.message()).into()),
        }
    }

    /// The progress within a batch is safe to keep only if the host stores the checkpoint.
    fn keeps_progress(&self) -> bool {
        self.sink.hooks().uses_store
    }

    async fn send(&mut self) -> Result<(), Error> {
        let write = self.write;
        let prepare = self.prepare;
        let keeps_progress = self.keeps_progress();
        let mut rows = self.choose(Pass::First).await?;
        let has_effects = rows.info().rows > 0 || !rows.info().snapshot_of.is_empty();
        let letters = if has_effects {
            prepare.open_letters.clone()
        } else {
            None
        };
        if let Some(letters) = letters.clone() {
            letters.begin(&write.views, rows.info()).await;
        }
        if keeps_progress {
            self.arrange(&mut rows).await?;
        }
        self.check_ownership().await?;
        let is_leased = prepare.mode.is_leased();
        let changes = (!is_leased && letters.is_some()).then(|| rows.changes());
        if (keeps_progress && rows.hide_settled()) || is_leased {
            self.record_snapshots().await?;
        }
        prepare.piece_size().allowance = self.ledger.as_deref().and_then(Ledger::allowance);
        let span = tracing::info_span!("write");
        let mut follower = None;
        if is_leased {
            self.check_refusals()?;
            let sent = self.send_passes(&mut rows).instrument(span.clone()).await;
            if let Some(ledger) = self.piece_ledger() {
                let progress = rows.progress();
                ledger.end_pieces(progress, sent.as_ref().err()).await;
            }
            sent?;
            self.check_refusals()?;
            rows = rows.with_rows(Vec::new(), Vec::new(), None);
        } else {
            if keeps_progress {
                rows.limit_pulls();
            }
            let ledger = self.ledger.as_ref();
            follower = ledger.and_then(|ledger| ledger.attach(&mut rows, write, keeps_progress));
        }
        let expected = write.expected.clone();
        let next = write.next.clone();
        let commit = self.sink.write(Box::new(rows), expected, next);
        let follower = self.ledger.as_deref_mut().zip(follower);
        let written = follow(commit.instrument(span), follower, write, prepare).await;
        // The retry of a failed write need not reject the same rows again.
        let written = flush_rejections(prepare).and(written);
        let is_settled = |position| written.is_ok() || prepare.settled().contains(position);
        if let Some(ledger) = &mut self.ledger {
            ledger.confirm_replayed(write, is_settled).await;
        }
        if let Some(letters) = letters {
            if let Some(changes) = changes
                && !letters.is_empty()
            {
                self.close_letters(&*letters, changes, is_settled);
            }
            letters.store(written.is_ok()).await;
        }
        Ok(written?)
    }

    /// Sends a leased sink all `rows`, and then the puts that a late delete has overtaken.
    async fn send_passes(&mut self, rows: &mut BatchReader) -> Result<(), Error> {
        let write = self.write;
        self.send_pieces(rows).await?;
        if self.prepare.settled().pass == Pass::Overtaking {
            tracing::info!(
                sink_id = self.sink_id,
                "a refused delete was sent again, so the puts since its refusal are sent again too"
            );
            if let Some(ledger) = self.piece_ledger() {
                ledger.end_first_pass(rows.progress()).await?;
            }
            *self.prepare.settled() = Settled::default();
            *rows = self.choose(Pass::Second).await?;
            self.prepare.settled().pass = Pass::Second;
            self.prepare.settled().has_cleared = true;
            self.arrange(rows).await?;
            rows.hide_settled();
            self.send_pieces(rows).await?;
        }
        if let Some(ledger) = self.piece_ledger() {
            ledger.end_overtaking(write);
        }
        Ok(())
    }

    /// Fails if a batch's checkpoint would deny that one of its puts was refused. A command needs no
    /// check, because the checkpoint covers the earlier puts of its keys.
    fn check_refusals(&self) -> Result<(), Error> {
        let is_batch = matches!(self.origin, RowOrigin::Batch { .. });
        if is_batch
            && self.prepare.settled().has_refused_put
            && ledger::has_put_all_keys(&self.write.next)
        {
            return Err(Error::PutRefused);
        }
        Ok(())
    }

    /// Returns why the rows are written.
    fn cause(&self) -> Origin {
        match self.origin {
            RowOrigin::Command { origin, .. } => origin,
            RowOrigin::Batch { .. } => Origin::Batch {
                since: self.batch_start(),
            },
        }
    }

    fn batch_start(&self) -> Timestamp {
        (self.ledger.as_ref()).map_or(0, |ledger| ledger.batch_start(self.write))
    }

    /// Reports the settled `changes`. A rejected one closes nothing, because its own dead letter is as new.
    fn close_letters(
        &self,
        letters: &dyn OpenLetters,
        changes: impl Iterator<Item = (u64, Arc<Chunk>)>,
        is_settled: impl Fn(u64) -> bool,
    ) {
        for (first, chunk) in changes {
            let view = &self.write.views[chunk.view as usize];
            for row in (0..chunk.rows()).filter(|row| is_settled(first + *row as u64)) {
                letters.close(view, &chunk, row, chunk.timestamps[row]);
            }
        }
    }

    /// Returns the ledger, unless it has recorded the batch as a whole.
    fn piece_ledger(&mut self) -> Option<&mut Ledger> {
        let ledger = self.ledger.as_deref_mut();
        ledger.filter(|ledger| ledger.marks_pieces())
    }

    /// Lets the ledger read the snapshots that it would otherwise record as the sink pulls them.
    async fn record_snapshots(&mut self) -> Result<(), Error> {
        let write = self.write;
        let prepare = self.prepare;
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

fn flush_rejections(prepare: &Prepare) -> Result<(), SinkError> {
    prepare.dead_letters.flush().map_err(|error| {
        SinkError::Limit(Failure {
            code: "dead-letter".into(),
            message: not_stored(error),
            retry_after_ms: None,
        })
    })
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
