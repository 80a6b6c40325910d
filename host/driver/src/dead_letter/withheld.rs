//! Removes the dead letter of a withheld row once the receiver has that row.
//!
//! Three records prove a delivery. A committed batch proves it for the rows that it puts. The ledger
//! proves it for the rows that no batch of this worker shows: those that a resync need not send, those
//! of a streamed snapshot, and those that were committed just before a crash. A displacement proves it
//! for a row that the ledger no longer has, because its key is duplicated.
//!
//! Nothing is removed before its delivery, so a failure here loses no row, and does not fail the write.

use std::io;

use mz_sink_core::dead_letter::index::{Index, displacements};
use mz_sink_core::ledger::Plan;
use mz_sink_core::release::STREAMED;
use mz_sink_core::session::Write;
use mz_sink_core::types::View;

use crate::batch::Prepare;
use crate::disk::blocking;
use crate::ledger::{Ledger, Withheld};

/// Follows the writes of one worker.
#[derive(Default)]
pub(crate) struct WithheldRows {
    /// The last checkpoint whose deliveries are all reflected in the dead letters.
    cleared_until: Option<String>,
}

impl WithheldRows {
    /// Begins a write. A snapshot withholds every row of a duplicated key, including the one that the
    /// receiver got before. Only the ledger knows that row, and only until it records the snapshot.
    pub(crate) async fn before_write(
        ledger: Option<&mut Ledger>,
        plan: Option<&Plan>,
        write: &Write,
        prepare: &Prepare,
    ) {
        if let (Some(ledger), Some(plan)) = (&ledger, plan)
            && ledger.has_recorded(plan)
        {
            return;
        }
        let committed = write.info.committed.unwrap_or_default();
        let lines = |index: &Index, sink_id: &str, view: &View, rows: &Withheld| {
            // The ledger is about to forget the delivered rows that the snapshot withholds.
            let mut lines = displacements(sink_id, view, &rows.delivered);
            lines.extend(index.displaced_tombstones(sink_id, view, &rows.others, committed));
            lines.extend(index.tombstones(sink_id, view, &rows.delivered));
            lines
        };
        succeeded(amend(ledger, &write.info.snapshot_of, write, prepare, lines).await);
    }

    /// Ends a write that has committed.
    pub(crate) async fn after_commit(
        &mut self,
        ledger: Option<&mut Ledger>,
        write: &Write,
        prepare: &Prepare,
    ) {
        let is_continuous = self.cleared_until.is_some() && self.cleared_until == write.expected;
        let views = if is_continuous {
            write.info.snapshot_of.clone()
        } else if write.info.lower < write.info.upper {
            (0..write.views.len() as u32).collect()
        } else {
            // The write has only claimed the sink, so the next one consults the ledger.
            return;
        };
        let lines = |index: &Index, sink_id: &str, view: &View, rows: &Withheld| {
            index.tombstones(sink_id, view, &rows.delivered)
        };
        if succeeded(clear_written(write, prepare))
            && succeeded(amend(ledger, &views, write, prepare, lines).await)
        {
            self.cleared_until = Some(write.next.clone());
        }
    }
}

/// Removes the dead letters of the rows that `write` has put.
fn clear_written(write: &Write, prepare: &Prepare) -> io::Result<()> {
    let letters = &prepare.dead_letters;
    for segment in &write.segments {
        if segment.id != STREAMED && letters.has_withheld_rows()? {
            let rows = blocking(|| prepare.rows_of(segment)).map_err(io::Error::other)?;
            let view = &write.views[segment.view as usize];
            letters.amend(&|index, sink_id| index.tombstones(sink_id, view, &rows))?;
        }
    }
    Ok(())
}

/// Compares the withheld rows of each of `views` with the ledger, and stores the resulting `lines`.
async fn amend(
    ledger: Option<&mut Ledger>,
    views: &[u32],
    write: &Write,
    prepare: &Prepare,
    lines: impl Fn(&Index, &str, &View, &Withheld) -> Vec<Vec<u8>>,
) -> io::Result<()> {
    let letters = &prepare.dead_letters;
    let Some(ledger) = ledger else {
        return Ok(());
    };
    for index in views {
        if !letters.has_withheld_rows()? {
            break;
        }
        let view = &write.views[*index as usize];
        let rows = ledger.withheld_rows(view, write.info.upper).await;
        if let Some(rows) = rows.map_err(|error| io::Error::other(error.to_string()))? {
            letters.amend(&|index, sink_id| lines(index, sink_id, view, &rows))?;
        }
    }
    Ok(())
}

fn succeeded(cleared: io::Result<()>) -> bool {
    if let Err(error) = &cleared {
        tracing::warn!("cannot clear the dead letters of withheld rows that were sent: {error}");
    }
    cleared.is_ok()
}
