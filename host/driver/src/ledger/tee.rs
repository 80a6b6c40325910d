//! Records a snapshot while the sink pulls it, so that Materialize sends it only once.
//!
//! A snapshot replaces all of the view's rows and is repeated until it commits. Unlike other
//! batches, it therefore need not be recorded before the sink writes it.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use mz_sink_core::batch::{Access, BatchInfo, BatchRows, PullError};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::ledger::{PageWriter, RowCodec, Run, RunBuilder};

use super::Error;
use super::log::Log;
use crate::batch::BatchReader;

/// The maximum number of sorted runs that are queued for the ledger store. At this limit, the sink
/// waits for its next rows (backpressure).
const MAX_BACKLOG: usize = 2;

struct State {
    codecs: BTreeMap<u32, RowCodec>,
    builder: RunBuilder,
    /// The view to which the entries in `builder` belong.
    view: u32,
    seed: u64,
    max_bytes: usize,
    /// The batch position up to which rows have been recorded.
    position: u64,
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
pub(super) struct Tee(Arc<Mutex<State>>);

impl Tee {
    /// Creates a tee that records only the views in `codecs`.
    pub(super) fn new(codecs: BTreeMap<u32, RowCodec>, seed: u64, max_bytes: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            codecs,
            builder: RunBuilder::default(),
            view: 0,
            seed,
            max_bytes,
            position: 0,
            backlog: VecDeque::new(),
            is_finished: false,
            puller: None,
            stager: None,
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn wrap(&self, reader: BatchReader) -> Box<dyn BatchRows> {
        Box::new(Teed {
            reader,
            tee: self.clone(),
        })
    }

    /// Ends the recording. Returns how many rows of the batch were pulled.
    pub(super) fn finish(&self) -> u64 {
        let mut state = self.state();
        state.is_finished = true;
        state.seal();
        state.position
    }

    /// Stages the recorded runs in `log` until [`Self::finish`] is called, and returns them by view
    /// index.
    pub(super) async fn stage(&self, log: &mut Log) -> Result<BTreeMap<u32, Vec<Run>>, Error> {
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
        let mut state = self.state();
        let next = state.backlog.pop_front();
        state.puller.take().into_iter().for_each(Waker::wake);
        if next.is_none() && !state.is_finished {
            state.stager = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(next)
    }
}

struct Teed {
    reader: BatchReader,
    tee: Tee,
}

impl BatchRows for Teed {
    fn info(&self) -> &BatchInfo {
        self.reader.info()
    }

    fn resync_of(&self) -> &[u32] {
        self.reader.resync_of()
    }

    fn origin_checkpoint(&self, view: u32) -> Option<&str> {
        self.reader.origin_checkpoint(view)
    }

    fn poll_ready(&mut self, context: &mut Context<'_>, access: Access) -> Poll<()> {
        let mut state = self.tee.state();
        if state.backlog.len() >= MAX_BACKLOG {
            state.puller = Some(context.waker().clone());
            return Poll::Pending;
        }
        drop(state);
        self.reader.poll_ready(context, access)
    }

    fn next(&mut self, max_bytes: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
        let next = self.reader.next(max_bytes)?;
        if let Some((first, chunk)) = &next {
            self.tee.state().record(*first, chunk);
        }
        Ok(next)
    }

    fn rewind(&mut self) {
        self.reader.rewind();
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<u64, PullError> {
        self.reject_with_server_message(row, category, message, None)
    }

    fn reject_with_server_message(
        &mut self,
        row: u64,
        category: &str,
        message: &str,
        server_message: Option<&str>,
    ) -> Result<u64, PullError> {
        self.reader
            .reject_with_server_message(row, category, message, server_message)
    }
}
