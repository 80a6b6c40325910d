//! Withholds a snapshot or resync that would take many rows from readers because it was rejected.
//!
//! The rule: a view's rows are not replaced if over a tenth of the view was rejected, and readers
//! would lose over a tenth and more than ten of their present rows.
//!
//! A sink writes through a [`Tallied`] batch, and calls [`check`] before it removes any row. The
//! rule makes no request unless [`Tally::is_suspect`].

mod tally;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Batch, Chunk, Error};
pub use tally::{Tallied, Tally};

/// The last sentence of each error that [`OnRejectedSnapshot::Accept`] prevents.
pub const ACCEPT_ADVICE: &str =
    "To accept the loss, set `on_rejected_snapshot = \"accept\"` in [sink]";

/// The number of rows that readers may always lose.
const MAX_HARMLESS_LOSS: u64 = 10;

/// The maximum number of keys in one call of [`Readers::count_keys`].
const MAX_KEYS: usize = 1000;

const PULL_BYTES: u32 = 1 << 20;

/// What to do with a snapshot or resync of which over a tenth was rejected, if readers would lose
/// over a tenth and more than ten of their rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OnRejectedSnapshot {
    /// Stop. Readers keep their rows.
    #[default]
    Stop,
    /// Commit the accepted rows.
    Accept,
}

/// The rows that the readers of a target see.
pub trait Readers {
    /// Counts the visible rows of a view.
    fn count(&self, view: usize) -> Result<u64, Error>;

    /// Counts the visible rows that have the keys of these `rows` of a chunk. Keys may be invalid.
    fn count_keys(&self, chunk: &Chunk, rows: &[u32]) -> Result<u64, Error>;

    /// Returns whether the older row of a rejected key stays visible.
    fn keeps_rejected(&self, view: usize) -> bool {
        let _ = view;
        false
    }
}

/// Fails if the batch must not replace the rows of `view`, which is called `name`. Call it after
/// the last rejection. It may rewind the batch.
pub fn check(
    batch: &mut impl Batch,
    tally: &Tally,
    view: usize,
    name: &str,
    readers: &impl Readers,
) -> Result<(), Error> {
    if !tally.is_suspect(view) {
        return Ok(());
    }
    let counts = tally.of(view);
    let accepted = counts.puts - counts.rejected;
    let keeps_rejected = readers.keeps_rejected(view);
    let mut removed = 0;
    batch.rewind();
    while let Some(chunk) = batch.next(PULL_BYTES)? {
        if chunk.view() != view {
            continue;
        }
        let mut rows = tally.removals(&chunk);
        if keeps_rejected {
            rows.retain(|row| !tally.is_rejected(chunk.position(*row as usize)));
        }
        for part in rows.chunks(MAX_KEYS) {
            removed += readers.count_keys(&chunk, part)?;
        }
    }
    // A resync names each row that it removes.
    if counts.is_resync && removed <= MAX_HARMLESS_LOSS {
        return Ok(());
    }
    let mut present = readers.count(view)?;
    let mut view_rows = counts.puts;
    let mut lost = removed;
    if !counts.is_snapshot {
        // The batch lacks the view's unchanged rows.
        view_rows = counts.rejected + accepted.max(present.saturating_sub(removed));
    } else if counts.is_resync {
        // The target also has rows of other writers, which must not dilute the loss.
        present = present.min(counts.puts + counts.deletes);
    } else {
        let remaining = if keeps_rejected {
            counts.puts
        } else {
            accepted
        };
        lost = lost.max(present.saturating_sub(remaining));
    }
    let is_large_loss = lost > MAX_HARMLESS_LOSS && is_over_a_tenth(lost, present);
    if !is_large_loss || !is_over_a_tenth(counts.rejected, view_rows) {
        return Ok(());
    }
    let message = format!(
        "{} of the {view_rows} rows of view `{name}` were rejected, so readers would lose {lost} \
         of their {present} rows. The sink has removed none of them",
        counts.rejected
    );
    Err(
        Error::permanent("snapshot-rejected", message).advise(format!(
            "Run `mz-wasm-sink dlq list` for the reasons, correct the view or the settings, and \
             restart the sink. {ACCEPT_ADVICE}"
        )),
    )
}

fn is_over_a_tenth(part: u64, whole: u64) -> bool {
    part > whole / 10
}
