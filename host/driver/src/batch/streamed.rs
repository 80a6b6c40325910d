//! Gets the rows of a streamed snapshot from the run loop.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use mz_sink_core::batch::PullError;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::session::{Event, StreamedRows};
use tokio::sync::{mpsc, oneshot};

use super::{Part, Prepare, load};

/// Carries [`Event::RowsWanted`] to the run loop.
pub(crate) type RowRequests = mpsc::UnboundedSender<(Event, oneshot::Sender<StreamedRows>)>;

/// Caches the run loop's last response to a request for streamed rows. Row positions here count
/// only streamed rows.
#[derive(Default)]
pub(super) struct Streamed {
    chunks: Vec<(u64, Arc<Chunk>)>,
    pending: Option<oneshot::Receiver<StreamedRows>>,
    error: Option<PullError>,
}

impl Streamed {
    /// Returns the cached chunk that contains `row`, and the row's index in it. Returns `None` if
    /// the row must be requested first.
    pub(super) fn get(&self, row: u64) -> Option<Result<(Arc<Chunk>, usize), PullError>> {
        let mut chunks = self.chunks.iter();
        match chunks.find(|(first, chunk)| (*first..first + chunk.rows() as u64).contains(&row)) {
            Some((first, chunk)) => Some(Ok((chunk.clone(), (row - first) as usize))),
            None => self.error.clone().map(Err),
        }
    }

    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        row: u64,
        max_bytes: usize,
        prepare: &Prepare,
    ) -> Poll<()> {
        while self.get(row).is_none() {
            self.chunks.clear();
            let pending = self.pending.get_or_insert_with(|| {
                let (reply_to, response) = oneshot::channel();
                // If the run loop has ended, `reply_to` is dropped and the receiver reports the
                // error.
                let _ = prepare
                    .requests
                    .send((Event::RowsWanted { row, max_bytes }, reply_to));
                response
            });
            let response = ready!(Pin::new(pending).poll(context));
            self.pending = None;
            let response = response.unwrap_or_else(|_| Err("the worker has stopped".into()));
            self.error = self.store(response, prepare).err();
        }
        Poll::Ready(())
    }

    fn store(&mut self, response: StreamedRows, prepare: &Prepare) -> Result<(), PullError> {
        for (first, segment) in response.map_err(PullError::SourceLost)? {
            let mut part = Part::of(&segment);
            if prepare.pairs_rows {
                part = Part::Snapshot(Box::new(part));
            }
            self.chunks.push((first, load(&part, &prepare.spill)?));
        }
        Ok(())
    }
}
