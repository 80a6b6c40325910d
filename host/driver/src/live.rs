//! Runs a live subscription for `tail`, which outputs a view's changes instead of writing them to a
//! target.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::live::{self, Live, LiveBatch, LiveError};
use mz_sink_core::session::{SessionError, SourceEvent, ViewReader};
use mz_sink_core::types::View;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::cursor::{PresentRead, release_hold};
use crate::disk::Disk;
use crate::run::sleep_until;
use crate::source::{self, RowBlock, Source, SourceResponse};
use crate::spill::{Spill, SpillStore};

/// How long a shutdown waits for the current batch to be written to the output.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Why a live subscription has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LiveFailure {
    /// Materialize returned an error, or the connection to it failed.
    #[error(transparent)]
    Server(SessionError),
    /// The stream is invalid, or has exceeded a buffer limit.
    #[error(transparent)]
    Live(#[from] LiveError),
    /// Changes could not be spilled to disk.
    #[error(
        "changes could not be spilled to disk: {0}; free some disk space, or choose another \
         directory with --spill-dir"
    )]
    Spill(io::Error),
    /// A line could not be written to the output, or a background task has stopped.
    #[error(transparent)]
    Output(io::Error),
}

/// A batch for the output thread, with the view that describes its columns.
type OutputBatch = (LiveBatch, Arc<View>);

/// Subscribes on the connected `source`, and passes each output line to `show`. Reading continues
/// while `show` blocks. Returns `Ok` when the stream ends, when `shutdown` becomes true, or when
/// `show` reports a broken pipe.
/// The snapshot is read in the slices of `planned`, if it has any.
///
/// # Errors
/// Returns an error if the subscription, spilling to disk or `show` fails.
pub async fn tail<S: Source>(
    source: S,
    planned: Option<PresentRead<S>>,
    mut live: Live,
    spill: Arc<dyn SpillStore>,
    show: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
    mut shutdown: watch::Receiver<bool>,
) -> Result<(), LiveFailure> {
    let sliced = planned.filter(|read| read.hold.is_some());
    let (scan, mut hold) = sliced.map_or((live.scan(), None), |read| (read.scan, read.hold));
    let mut reader = ViewReader::new(scan);
    let spill = Spill::new(spill);
    let mut disk = Disk::spawn();
    let max_waiting = live.memory_bytes();
    let (to_show, mut shown) = spawn_output(spill.clone(), show);
    let mut sources = [source::spawn(source, "tail".to_owned())];
    let mut turn = 0;
    let start = Instant::now();
    let mut showing = None;
    let mut names = Vec::new();
    loop {
        release_hold(&mut hold, &reader).await;
        if hold.is_none() {
            reader.stop_dividing();
        }
        if reader.is_due() {
            reader.open_piece(start.elapsed());
        }
        let has_ended = reader.has_ended();
        if !has_ended && let Some(command) = reader.poll_command() {
            sources[0].send(command, Vec::new());
        }
        for (id, chunk) in live.spill()? {
            let spill = spill.clone();
            let bytes = chunk.byte_len();
            spill.add(id, chunk);
            disk.send(bytes, move || spill.write(id));
        }
        if showing.is_none()
            && let Some(batch) = live.take(start.elapsed())
            && let Some(view) = live.view()
        {
            showing = Some(batch.clone());
            // If the output thread has ended, `shown.recv()` below reports it.
            let _ = to_show.send((batch, view));
        }
        if has_ended && showing.is_none() {
            return Ok(());
        }
        let has_room = disk.waiting() <= max_waiting;
        let idle_until = if showing.is_none() {
            live.idle_until()
        } else {
            None
        };
        let idle_until = idle_until.map(|at| start + at);
        let is_shut_down = async { shutdown.wait_for(|is_set| *is_set).await.is_ok() };
        tokio::select! {
            biased;
            true = is_shut_down => {
                // Give the output thread a moment to finish, so that no line is cut off.
                if showing.is_some() {
                    let _ = tokio::time::timeout(SHUTDOWN_GRACE, shown.recv()).await;
                }
                return Ok(());
            }
            result = shown.recv() => match (result, showing.take()) {
                (Some(Ok(())), Some(batch)) => {
                    let (spill, ids) = (spill.clone(), live.shown(&batch));
                    spill.discard(&ids);
                    disk.send(0, move || {
                        spill.forget(&ids);
                        Ok(())
                    });
                }
                (Some(Err(error)), _) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
                (Some(Err(error)), _) => return Err(LiveFailure::Output(error)),
                (result, _) => {
                    let text = format!("the output task stopped: {result:?}");
                    return Err(LiveFailure::Output(io::Error::other(text)));
                }
            },
            done = disk.done() => {
                let lost = || Err(io::Error::other("the disk task stopped"));
                done.unwrap_or_else(lost).map_err(LiveFailure::Spill)?;
            }
            report = source::next_report(&mut sources, &mut turn, |_| has_room), if !has_ended => {
                let event = match report.map(|(_, response)| response) {
                    Some(SourceResponse::Rows(block)) => {
                        // A later slice has the columns that were added meanwhile.
                        if block.rows().next().is_some() && names != block.names() {
                            names = block.names().to_vec();
                        }
                        for row in reader.filter(block.rows()) {
                            live.handle_row(block.names(), &row)?;
                        }
                        continue;
                    }
                    Some(SourceResponse::Fetched(result)) => SourceEvent::Fetched(result),
                    Some(SourceResponse::Ran(result)) => SourceEvent::Ran(result),
                    _ => {
                        let text = io::Error::other("the source task stopped");
                        return Err(LiveFailure::Output(text));
                    }
                };
                let progress = reader.handle(start.elapsed(), event);
                if let Some(row) = progress.map_err(LiveFailure::Server)? {
                    live.handle_row(&names, &row)?;
                }
                if reader.has_ended() {
                    live.finish()?;
                }
            }
            () = sleep_until(idle_until) => {}
        }
    }
}

type OutputResults = mpsc::UnboundedReceiver<io::Result<()>>;

/// Starts the thread that writes the output, because writing may block on a slow reader. The thread
/// ends when the returned sender is dropped.
fn spawn_output(
    spill: Spill,
    mut show: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
) -> (std::sync::mpsc::Sender<OutputBatch>, OutputResults) {
    let (to_show, batches) = std::sync::mpsc::channel::<OutputBatch>();
    let (result_sender, results) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for (batch, view) in batches {
            let shown = lines(&batch, &view, &spill, &mut show);
            if result_sender.send(shown).is_err() {
                break;
            }
        }
    });
    (to_show, results)
}

/// Outputs one line per segment of `batch`, or a single line if the batch has no rows.
fn lines(
    batch: &LiveBatch,
    view: &View,
    spill: &Spill,
    show: &mut impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    if batch.segments.is_empty() {
        return show(&live::line(batch, view, None, true));
    }
    let mut first = 0;
    let last = batch.segments.len() - 1;
    for (at, segment) in batch.segments.iter().enumerate() {
        let chunk = match &segment.chunk {
            Some(chunk) => chunk.clone(),
            None => spill.read(segment.id)?,
        };
        show(&live::line(batch, view, Some((&chunk, first)), at == last))?;
        first += chunk.rows() as u64;
    }
    Ok(())
}
