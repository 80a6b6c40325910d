//! Removes the dead letter of a withheld row once the receiver has that row.
//!
//! Two records prove a delivery. A committed batch proves it for the rows that it puts. The ledger
//! proves it for the rows that no batch of this worker shows: those that a resync need not send, those
//! of a streamed snapshot, and those that were committed just before a crash.
//!
//! Nothing is removed before its delivery, so a failure here loses no row, and does not fail the write.

use std::io;

use mz_sink_core::release::STREAMED;
use mz_sink_core::session::Write;

use crate::batch::Prepare;
use crate::disk::blocking;
use crate::ledger::Ledger;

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
        write: &Write,
        prepare: &Prepare,
    ) {
        let cleared = clear_recorded(ledger, &write.info.snapshot_of, write, prepare).await;
        succeeded(cleared);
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
        if succeeded(clear_written(write, prepare))
            && succeeded(clear_recorded(ledger, &views, write, prepare).await)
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
            letters.clear_withheld_rows(&write.views[segment.view as usize], &rows)?;
        }
    }
    Ok(())
}

/// Removes the dead letters of `views` whose rows the ledger shows at the receiver.
async fn clear_recorded(
    ledger: Option<&mut Ledger>,
    views: &[u32],
    write: &Write,
    prepare: &Prepare,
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
        let delivered = ledger.delivered_withheld_rows(view, write.info.upper).await;
        let delivered = delivered.map_err(|error| io::Error::other(error.to_string()))?;
        letters.clear_withheld_rows(view, &delivered)?;
    }
    Ok(())
}

fn succeeded(cleared: io::Result<()>) -> bool {
    if let Err(error) = &cleared {
        tracing::warn!("cannot clear the dead letters of withheld rows that were sent: {error}");
    }
    cleared.is_ok()
}
