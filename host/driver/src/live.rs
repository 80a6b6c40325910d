//! Runs a live subscription for `tail`, which outputs a view's changes instead of writing them to a
//! target.
//!
//! ```text
//!   source task ──rows──> Live ──batches──> printer thread ──lines──> show
//!                          │                      ^
//!                          └──> disk task ──> spill files
//! ```
//!
//! [`Live`] decides what is printed and what is spilled. This module only moves the data.

mod printer;

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::live::{Live, LiveBatch, LiveError};
use mz_sink_core::session::{SessionError, SourceEvent, ViewReader};
use mz_sink_message::Message;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cursor::{PresentRead, release_hold};
use crate::disk::Disk;
use crate::run::sleep_until;
use crate::source::{self, RowBlock, Source, SourceResponse, SourceTask};
use crate::spill::{Spill, SpillStore};
use printer::{Printed, Printer};

/// How long a shutdown waits for the current batch to be printed, so that no line is cut off.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Why a live subscription has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LiveFailure {
    /// Materialize returned an error, or the connection to it failed.
    #[error("{}", self.message())]
    Server(SessionError),
    /// The stream is invalid, or has exceeded a buffer limit.
    #[error(transparent)]
    Live(#[from] LiveError),
    /// Changes could not be spilled to disk.
    #[error("{}", self.message())]
    Spill(io::Error),
    /// A line could not be written to the output, or a background task has stopped.
    #[error(transparent)]
    Output(io::Error),
}

impl LiveFailure {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Server(error) => error.message(),
            Self::Spill(value) => {
                Message::new(format!("changes could not be spilled to disk: {value}"))
                    .advise("free some disk space, or choose another directory with --spill-dir")
            }
            other => Message::new(other),
        }
    }
}

/// Subscribes on the connected `source`, and passes each output line to `show`. Reading continues
/// while `show` blocks. The snapshot is read in the slices of `planned`, if it has any.
///
/// Returns `Ok` when the stream ends, when `shutdown` becomes true, or when `show` reports a broken
/// pipe.
///
/// # Errors
/// Returns an error if the subscription, spilling to disk or `show` fails.
pub async fn tail<S: Source>(
    source: S,
    planned: Option<PresentRead<S>>,
    live: Live,
    spill: Arc<dyn SpillStore>,
    show: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
    mut shutdown: watch::Receiver<bool>,
) -> Result<(), LiveFailure> {
    let mut tail = Tail::start(source, planned, live, Spill::new(spill), show);
    loop {
        tail.advance_subscription().await;
        tail.spill_excess()?;
        tail.print_next_batch();
        if tail.reader.has_ended() && !tail.printer.is_busy() {
            return Ok(());
        }
        let event = tail.next_event(&mut shutdown).await;
        if tail.handle(event).await?.is_break() {
            return Ok(());
        }
    }
}

/// The state of a running [`tail`].
struct Tail<S: Source> {
    source: SourceTask<S::Block>,
    printer: Printer,
    disk: Disk<io::Result<()>>,
    spill: Spill,
    reader: ViewReader,
    /// The connection that keeps a sliced snapshot's timestamp readable, while that is needed.
    hold: Option<S>,
    live: Live,
    /// The column names of the latest rows. A later slice has the columns that were added meanwhile.
    column_names: Vec<String>,
    /// The times that `reader` and `live` get are relative to this instant.
    started: Instant,
}

/// An event that the loop of [`tail`] waits for. `None` means that the sending task has stopped.
enum Event<B> {
    Shutdown,
    Printed(Printed),
    DiskDone(Option<io::Result<()>>),
    Source(Option<SourceResponse<B>>),
    /// It is time to print a frontier that has advanced without changes.
    IdleTimeout,
}

impl<S: Source> Tail<S> {
    fn start(
        source: S,
        planned: Option<PresentRead<S>>,
        live: Live,
        spill: Spill,
        show: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
    ) -> Self {
        // Only a plan with slices has a hold. Any other subscription is read in one piece.
        let (scan, hold) = match planned {
            Some(sliced) if sliced.hold.is_some() => (sliced.scan, sliced.hold),
            _ => (live.scan(), None),
        };
        Self {
            reader: ViewReader::new(scan),
            disk: Disk::spawn(),
            printer: Printer::spawn(spill.clone(), show),
            source: source::spawn(source, "tail".to_owned()),
            spill,
            hold,
            live,
            column_names: Vec::new(),
            started: Instant::now(),
        }
    }

    /// Opens the next piece of the subscription if that is due, and sends the reader's next command.
    async fn advance_subscription(&mut self) {
        release_hold(&mut self.hold, &self.reader).await;
        if self.hold.is_none() {
            self.reader.stop_dividing();
        }
        if self.reader.is_due() {
            self.reader.open_piece(self.started.elapsed());
        }
        if !self.reader.has_ended()
            && let Some(command) = self.reader.poll_command()
        {
            self.source.send(command, Vec::new());
        }
    }

    /// Sends the changes that exceed the memory limit to the disk task.
    fn spill_excess(&mut self) -> Result<(), LiveFailure> {
        for (id, chunk) in self.live.spill()? {
            let bytes = chunk.byte_len();
            self.spill.add(id, chunk);
            let spill = self.spill.clone();
            self.disk.send(bytes, move || spill.write(id));
        }
        Ok(())
    }

    /// Starts printing a batch, if one is ready and the previous one has been printed.
    fn print_next_batch(&mut self) {
        if !self.printer.is_busy()
            && let Some(batch) = self.live.take(self.started.elapsed())
            && let Some(view) = self.live.view()
        {
            self.printer.print(batch, view);
        }
    }

    async fn next_event(&mut self, shutdown: &mut watch::Receiver<bool>) -> Event<S::Block> {
        let is_shut_down = async { shutdown.wait_for(|is_set| *is_set).await.is_ok() };
        let is_subscribed = !self.reader.has_ended();
        // A slow disk applies backpressure to the source, because unwritten chunks are in memory.
        let has_room = self.disk.waiting() <= self.live.memory_bytes();
        let idle_deadline = self.idle_deadline();
        let sources = std::slice::from_mut(&mut self.source);
        let mut turn = 0;
        tokio::select! {
            biased;
            true = is_shut_down => Event::Shutdown,
            printed = self.printer.finished() => Event::Printed(printed),
            result = self.disk.done() => Event::DiskDone(result),
            report = source::next_report(sources, &mut turn, |_| has_room), if is_subscribed => {
                Event::Source(report.map(|(_, response)| response))
            }
            () = sleep_until(idle_deadline) => Event::IdleTimeout,
        }
    }

    fn idle_deadline(&self) -> Option<Instant> {
        if self.printer.is_busy() {
            return None;
        }
        Some(self.started + self.live.idle_until()?)
    }

    /// Handles an event. Returns `Break` if the subscription must end without an error.
    async fn handle(&mut self, event: Event<S::Block>) -> Result<ControlFlow<()>, LiveFailure> {
        match event {
            Event::Shutdown => {
                if self.printer.is_busy() {
                    let _ = tokio::time::timeout(SHUTDOWN_GRACE, self.printer.finished()).await;
                }
                return Ok(ControlFlow::Break(()));
            }
            Event::Printed(Printed::Batch(batch)) => self.delete_spilled(&batch),
            Event::Printed(Printed::BrokenPipe) => return Ok(ControlFlow::Break(())),
            Event::Printed(Printed::Failed(error)) => return Err(LiveFailure::Output(error)),
            Event::DiskDone(Some(result)) => result.map_err(LiveFailure::Spill)?,
            Event::DiskDone(None) => {
                let error = io::Error::other("the disk task stopped");
                return Err(LiveFailure::Spill(error));
            }
            Event::Source(response) => self.handle_response(response)?,
            Event::IdleTimeout => {}
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Records that `batch` has been printed, and deletes its segments from the disk.
    fn delete_spilled(&mut self, batch: &LiveBatch) {
        let ids = self.live.shown(batch);
        self.spill.discard(&ids);
        let spill = self.spill.clone();
        self.disk.send(0, move || {
            spill.forget(&ids);
            Ok(())
        });
    }

    fn handle_response(
        &mut self,
        response: Option<SourceResponse<S::Block>>,
    ) -> Result<(), LiveFailure> {
        match response {
            Some(SourceResponse::Rows(block)) => self.handle_rows(&block),
            Some(SourceResponse::Fetched(result)) => {
                self.handle_result(SourceEvent::Fetched(result))
            }
            Some(SourceResponse::Ran(result)) => self.handle_result(SourceEvent::Ran(result)),
            // The source was already connected, so it has no reason to report a connection.
            Some(SourceResponse::Connected(..)) | None => {
                let error = io::Error::other("the source task stopped");
                Err(LiveFailure::Output(error))
            }
        }
    }

    fn handle_rows(&mut self, block: &S::Block) -> Result<(), LiveFailure> {
        let has_rows = block.rows().next().is_some();
        if has_rows && self.column_names != block.names() {
            self.column_names = block.names().to_vec();
        }
        for row in self.reader.filter(block.rows()) {
            self.live.handle_row(block.names(), &row)?;
        }
        Ok(())
    }

    /// Handles the result of a statement. The end of a piece may yield a progress row.
    fn handle_result(&mut self, result: SourceEvent) -> Result<(), LiveFailure> {
        let progress = self.reader.handle(self.started.elapsed(), result);
        if let Some(row) = progress.map_err(LiveFailure::Server)? {
            self.live.handle_row(&self.column_names, &row)?;
        }
        if self.reader.has_ended() {
            self.live.finish()?;
        }
        Ok(())
    }
}
