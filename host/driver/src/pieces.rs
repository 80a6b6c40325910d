//! Writes a leased sink's batch in pieces, so that a retry continues after the delivered rows.
//!
//! ```text
//!   clear ──> mark ─> write ─> confirm ──> mark ─> write ─> confirm ──> ... ──> store the checkpoint
//! ```
//!
//! A leased sink's `write` returns only once its rows are applied, so the sink needs no code for
//! this. The checkpoint moves only after the last piece.

use mz_sink_protocol::batch::{BatchRows, SinkError};
use mz_sink_protocol::session::Write;

use crate::batch::{BatchReader, lost};
use crate::ledger::{Error, Ledger};
use crate::sink::Sink;

/// Writes the rows of `reader` that are not settled yet, and then commits `write`. `ledger` must have
/// begun to record the batch.
pub(crate) async fn write(
    sink: &mut impl Sink,
    mut reader: BatchReader,
    mut ledger: Option<&mut Ledger>,
    write: &Write,
) -> Result<(), Error> {
    let delivered = deliver(sink, &mut reader, ledger.as_deref_mut(), write).await;
    if let (Some(ledger), Err(Error::Sink(_))) = (ledger, &delivered) {
        // No further mark follows, which would have stored the last confirmations.
        let stored = ledger.store_progress(reader.progress()).await;
        stored.unwrap_or_else(|error| ledger.abandon_progress(&error));
    }
    delivered?;
    let nothing = Box::new(reader.piece(Vec::new(), Vec::new()));
    let committed = sink.write(nothing, write.expected.clone(), write.next.clone());
    Ok(committed.await?)
}

async fn deliver(
    sink: &mut impl Sink,
    reader: &mut BatchReader,
    mut ledger: Option<&mut Ledger>,
    write: &Write,
) -> Result<(), Error> {
    let (acknowledged, mut has_marked) = (reader.acknowledged(), false);
    reader.hide_settled();
    let snapshot_of = reader.info().snapshot_of.clone();
    if !snapshot_of.is_empty() && !acknowledged.has_cleared() {
        if let Some(ledger) = &mut ledger {
            ledger.mark(&write.views, &[], reader.progress()).await?;
        }
        // An empty snapshot clears the target, and the rows follow as ordinary changes.
        let empty = Box::new(reader.piece(Vec::new(), snapshot_of));
        sink.write_piece(empty, write.expected.clone(), write.next.clone())
            .await?;
        acknowledged.set_cleared();
    }
    if let Some(ledger) = &mut ledger {
        ledger.begin_load();
    }
    loop {
        let mut max_rows = reader.piece_size().begin();
        // Deletes that cost nothing, as for a sink that never deletes, say nothing about its puts.
        let deletes = reader.deletes_ahead();
        if (1..=max_rows).contains(&deletes) && reader.piece_size().was_free() {
            max_rows = deletes;
        }
        let (positions, chunks) = reader.take(max_rows).await.map_err(lost)?;
        let mut marks = None;
        // A batch without pieces is marked too, because that stores the tag of its checkpoint.
        if let Some(ledger) = ledger
            .as_mut()
            .filter(|_| !(has_marked && chunks.is_empty()))
        {
            marks = Some(
                ledger
                    .mark(&write.views, &chunks, reader.progress())
                    .await?,
            );
            has_marked = true;
        }
        if chunks.is_empty() {
            return Ok(());
        }
        let only_put = (ledger.as_ref()).and_then(|ledger| ledger.only_put(&write.views, &chunks));
        let piece = Box::new(reader.piece(chunks, Vec::new()));
        let written = sink.write_piece(piece, write.expected.clone(), write.next.clone());
        let written = written.await;
        if let Some((ledger, marks)) = ledger.as_mut().zip(marks) {
            let refused = only_put.filter(|_| matches!(written, Err(SinkError::Permanent(_))));
            let rejected = refused.unwrap_or(ledger.take_rejected());
            match ledger.settle(marks, rejected, written.is_ok()).await {
                // The sink's error comes first, because it may have ended the sink's instance.
                Err(error) if written.is_err() => ledger.abandon_progress(&error),
                settled => settled?,
            }
        }
        written?;
        reader
            .piece_size()
            .delivered(positions.end - positions.start);
        if deletes > 0 && reader.deletes_ahead() == 0 && reader.piece_size().was_free() {
            reader.piece_size().forget_free_rows();
        }
        reader.acknowledge(positions);
    }
}
