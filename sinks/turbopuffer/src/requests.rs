//! Sends the rows of a batch. It splits them by number and size, and keeps several requests in
//! flight.
//!
//! The batch is netted: it has each key only once. So the order in which requests arrive does not
//! matter.

mod probe;
mod recovery;
mod reuse;
mod suspects;
mod transformed;
mod writes;

use std::rc::Rc;

use mz_sink_guest::convergent::Unsent;
use mz_sink_guest::{Batch, Clock, Error, Http, Log};

use crate::screen;

use writes::Input;
pub(crate) use writes::Writes;

/// The maximum number of rows whose vectors are computed at once, because all of these vectors are
/// in memory.
const MAX_TRANSFORMED_ROWS: usize = 1024;

/// Sends all rows and returns when every request has succeeded. `vector_sources` has the namespaces whose
/// embeddings a snapshot of each view can reuse. Returns whether this was a snapshot of several requests.
pub(crate) fn send_all<H: Http + Clock + Log, B: Batch>(
    mut writes: Writes<'_, H>,
    batch: &mut B,
    vector_sources: &[Vec<String>],
) -> Result<bool, Unsent> {
    let tables = writes.tables;
    while let Some(chunk) = batch.next(writes.limits.pull_bytes)? {
        let table = tables.get(chunk.view()).ok_or_else(|| {
            Error::permanent("malformed-chunk", "a chunk belongs to an unknown view")
        })?;
        let screened = screen::screened(table, &chunk, batch)?;
        let input = Rc::new(Input {
            chunk,
            vectors: screened.vectors,
        });
        // Deletes are small in a chunk but not in a request, where each document must have a
        // vector.
        let fitting = writes.limits.bytes / table.least_bytes();
        let most = writes.limits.rows.min(fitting.max(1));
        let most_accepted = if table.transforms.is_empty() {
            most
        } else {
            most.min(MAX_TRANSFORMED_ROWS)
        };
        for part in screened.accepted.chunks(most_accepted) {
            if table.transforms.is_empty() {
                writes.send(table, &input, part, Rc::default(), batch)?;
            } else {
                let sources = &vector_sources[input.chunk.view()];
                transformed::send(&mut writes, table, &input, part, sources, batch)?;
                // An interrupted batch should leave few embeddings unsaved.
                writes.finish(batch)?;
            }
        }
        for part in screened.keyed.chunks(most) {
            writes.hide(table, &input, part, batch)?;
        }
    }
    writes.finish(batch)?;
    writes.blame_remaining(batch)?;
    Ok(writes.is_long_snapshot())
}
