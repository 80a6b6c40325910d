//! Records a snapshot while the sink pulls it, so that Materialize sends it only once.
//!
//! A snapshot replaces all of the view's rows and is repeated until it commits. Unlike other
//! batches, it therefore need not be recorded before the sink writes it.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use mz_sink_core::batch::BatchRows as _;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::ledger::{Layout, PageWriter, RowCodec, Run, RunBuilder, Table};
use mz_sink_core::session::Write;
use tokio::sync::oneshot;

use super::compare::sort_memory;
use super::log::Log;
use super::{Error, Ledger};
use crate::batch::BatchReader;
use crate::mutex::lock;

/// The maximum number of sorted runs that are queued for the ledger store. At this limit, the sink
/// waits for its next rows (backpressure).
const MAX_BACKLOG: usize = 2;

impl Ledger {
    /// Makes `reader` pass the pending batch's snapshots to a tee as they are pulled.
    pub(super) fn tee(&self, reader: &mut BatchReader, write: &Write) -> Tee {
        let seed = self.log.manifest.seed;
        let layout = |index: u32| Layout::of(&write.views[index as usize], self.envelope);
        let codec = |index: &u32| {
            let view = &write.views[*index as usize];
            (*index, RowCodec::new(view, &layout(*index), seed))
        };
        let teed = self.pending.iter().flat_map(|pending| &pending.teed);
        let tee = Tee(Arc::new(Mutex::new(State {
            codecs: teed.map(codec).collect(),
            seed,
            max_bytes: sort_memory(self.memory),
            rows: reader.info().rows,
            ..State::default()
        })));
        reader.tee.insert(tee).clone()
    }

    /// Records the rows that `tee` gets, until their consumer has `ended`, with or without success.
    pub(crate) async fn record_pulled(
        &mut self,
        tee: Tee,
        write: &Write,
        ended: oneshot::Receiver<bool>,
    ) {
        let layout = |index: u32| Layout::of(&write.views[index as usize], self.envelope);
        let ending = async { (ended.await == Ok(true), tee.finish()) };
        let ((has_succeeded, is_complete), staged) =
            tokio::join!(biased; ending, tee.stage(&mut self.log));
        match (staged, &mut self.pending) {
            (Ok(mut runs), Some(pending)) if is_complete => {
                for index in std::mem::take(&mut pending.teed) {
                    let table = Table::new(layout(index), runs.remove(&index).unwrap_or_default());
                    let name = write.views[index as usize].name.clone();
                    pending.replacements.insert(name, table);
                }
            }
            // The next attempt records the snapshot from its first row.
            (Ok(_), Some(pending)) if !has_succeeded && pending.replacements.is_empty() => {
                self.log.discard_staged();
            }
            // The snapshot was not fully recorded. If the batch has committed, the ledger is now
            // invalid, because it does not list the batch's tag.
            (staged, _) => {
                self.pending = None;
                if let Err(error) = staged {
                    self.log.release();
                    tracing::warn!(sink_id = %self.sink_id, "the snapshot was not recorded in the ledger: {error}");
                }
            }
        }
    }
}

#[derive(Default)]
struct State {
    codecs: BTreeMap<u32, RowCodec>,
    builder: RunBuilder,
    /// The view to which the entries in `builder` belong.
    view: u32,
    seed: u64,
    max_bytes: usize,
    /// The batch position up to which rows have been recorded.
    position: u64,
    /// The number of rows in the batch.
    rows: u64,
    backlog: VecDeque<(u32, PageWriter)>,
    is_finished: bool,
    puller: Option<Waker>,
    stager: Option<Waker>,
}

impl State {
    fn seal(&mut self) {
        if self.builder.bytes() > 0 {
            let pages = self.builder.finish(self.seed);
            self.backlog.push_back((self.view, pages));
        }
        self.stager.take().into_iter().for_each(Waker::wake);
    }

    fn record(&mut self, first: u64, chunk: &Chunk) {
        // Skip rows that are already recorded, which the sink pulls again after a rewind.
        let new = self.position.saturating_sub(first) as usize..chunk.rows();
        self.position = self.position.max(first + chunk.rows() as u64);
        if new.is_empty() {
            return;
        }
        if self.view != chunk.view || self.builder.bytes() >= self.max_bytes {
            self.seal();
            self.view = chunk.view;
        }
        if let Some(codec) = self.codecs.get_mut(&chunk.view) {
            let mut key = Vec::new();
            for row in new {
                codec.key(chunk, row, &mut key);
                self.builder.push(&key, codec.version(chunk, row));
            }
        }
    }
}

/// Turns the rows that a sink pulls into ledger runs. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Tee(Arc<Mutex<State>>);

impl Tee {
    /// Returns `Ready` once the backlog has room, so that the sink may pull more rows.
    pub(crate) fn poll_ready(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = lock(&self.0);
        if state.backlog.len() >= MAX_BACKLOG {
            state.puller = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Records a pulled chunk, whose first row is at the batch position `first`.
    pub(crate) fn record(&self, first: u64, chunk: &Chunk) {
        lock(&self.0).record(first, chunk);
    }

    /// Ends the recording. Returns whether all rows of the batch were pulled.
    fn finish(&self) -> bool {
        let mut state = lock(&self.0);
        state.is_finished = true;
        state.seal();
        state.position == state.rows
    }

    /// Stages the recorded runs in `log` until [`Self::finish`] is called, and returns them by view
    /// index.
    async fn stage(&self, log: &mut Log) -> Result<BTreeMap<u32, Vec<Run>>, Error> {
        let mut staged = Ok(BTreeMap::<_, Vec<_>>::new());
        // Keep draining the backlog after an error, because a full backlog would block the sink.
        while let Some((view, pages)) = poll_fn(|context| self.poll_backlog(context)).await {
            if let Ok(runs) = &mut staged {
                match log.stage(pages).await {
                    Ok(run) => runs.entry(view).or_default().push(run),
                    Err(error) => staged = Err(error),
                }
            }
        }
        staged
    }

    fn poll_backlog(&self, context: &Context<'_>) -> Poll<Option<(u32, PageWriter)>> {
        let mut state = lock(&self.0);
        let next = state.backlog.pop_front();
        state.puller.take().into_iter().for_each(Waker::wake);
        if next.is_none() && !state.is_finished {
            state.stager = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(next)
    }
}
