//! Prints the batches of a live subscription on a thread, because a slow reader blocks the output.

use std::io;
use std::sync::Arc;

use mz_sink_core::live::{self, LiveBatch};
use mz_sink_core::types::View;
use tokio::sync::mpsc;

use crate::spill::Spill;

/// A handle to the thread that prints one batch at a time. The thread ends when this is dropped.
pub(super) struct Printer {
    /// Sends each batch with the view that describes its columns.
    batches: std::sync::mpsc::Sender<(LiveBatch, Arc<View>)>,
    results: mpsc::UnboundedReceiver<io::Result<()>>,
    /// The batch that the thread is printing.
    current: Option<LiveBatch>,
}

/// The outcome of printing a batch.
pub(super) enum Printed {
    /// All lines of this batch were written.
    Batch(LiveBatch),
    /// The reader has closed the output.
    BrokenPipe,
    Failed(io::Error),
}

impl Printer {
    /// Starts the thread. It passes each line to `show`, and reads spilled segments from `spill`.
    pub(super) fn spawn(
        spill: Spill,
        mut show: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
    ) -> Self {
        let (batches, inbox) = std::sync::mpsc::channel::<(LiveBatch, Arc<View>)>();
        let (outbox, results) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            for (batch, view) in inbox {
                let result = print_lines(&batch, &view, &spill, &mut show);
                if outbox.send(result).is_err() {
                    break;
                }
            }
        });
        Self {
            batches,
            results,
            current: None,
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.current.is_some()
    }

    /// Starts printing `batch`. The printer must not be busy.
    pub(super) fn print(&mut self, batch: LiveBatch, view: Arc<View>) {
        self.current = Some(batch.clone());
        // If the thread has ended, `finished` reports it.
        let _ = self.batches.send((batch, view));
    }

    /// Waits until the current batch has been printed, or the thread has ended. Cancel-safe.
    pub(super) async fn finished(&mut self) -> Printed {
        let result = self.results.recv().await;
        match (result, self.current.take()) {
            (Some(Ok(())), Some(batch)) => Printed::Batch(batch),
            (Some(Err(error)), _) if error.kind() == io::ErrorKind::BrokenPipe => {
                Printed::BrokenPipe
            }
            (Some(Err(error)), _) => Printed::Failed(error),
            (result, _) => {
                let problem = format!("the output task stopped: {result:?}");
                Printed::Failed(io::Error::other(problem))
            }
        }
    }
}

/// Prints one line per segment of `batch`, or a single line if the batch has no rows.
fn print_lines(
    batch: &LiveBatch,
    view: &View,
    spill: &Spill,
    show: &mut impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    if batch.segments.is_empty() {
        return show(&live::line(batch, view, None, true));
    }
    let mut first_row = 0;
    for (index, segment) in batch.segments.iter().enumerate() {
        let chunk = match &segment.chunk {
            Some(chunk) => chunk.clone(),
            None => spill.read(segment.id)?,
        };
        let is_last = index + 1 == batch.segments.len();
        show(&live::line(batch, view, Some((&chunk, first_row)), is_last))?;
        first_row += chunk.rows() as u64;
    }
    Ok(())
}
