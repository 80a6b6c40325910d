//! Writes many changes of a table through a temporary table.
//!
//! The server reads a binary COPY faster than arrays, and does so while the sink encodes the next rows.
//! It then upserts the rows in key order, which visits each page of the index once.

use mz_sink_guest::postgres::{CopyIn, Refusal, Statement, Transaction};
use mz_sink_guest::{Batch, Chunk};

use crate::binary;
use crate::cell::Cells;
use crate::changes::Changes;
use crate::pull::CHUNK_BYTES;
use crate::rejected::reject;
use crate::room::Room;
use crate::staging::Staging;
use crate::table::Table;
use crate::work::{Stop, Work};

/// A smaller batch does not make up for the temporary table and the further round trips.
pub(crate) const MIN_BATCH_ROWS: u64 = 20_000;

/// A chunk with fewer rows belongs to a view with few changes, or has rows so wide that storing them
/// twice costs more than it saves.
const MIN_CHUNK_ROWS: usize = 1000;

/// The most chunks for one upsert. This bounds its duration and the memory of the waiting deletes.
const MAX_CHUNKS: usize = 32;

/// Whether the batch may succeed without a temporary table: the role may not create one, an event trigger
/// or a proxy forbids it, it exceeds a resource limit, or its upsert exceeds the statement timeout.
pub(crate) fn may_have_caused(refusal: &Refusal) -> bool {
    matches!(refusal.code.as_str(), "42501" | "P0001" | "0A000" | "57014")
        || refusal.code.starts_with("53")
}

/// Writes the changes of one view.
pub(crate) struct BulkWriter<'t> {
    table: &'t Table,
    encoder: binary::Rows,
}

impl<'t> BulkWriter<'t> {
    /// Returns `None` if the changes that begin with `first` are better written as arrays.
    pub fn new(table: &'t Table, first: &Chunk) -> Option<Self> {
        let allows_any_order = !table.is_counted
            && table.room == Room::NotNeeded
            && table.children.is_empty()
            && !table.merges
            && table.insert_triggers.is_empty();
        // A check is a query, which cannot run during a COPY.
        if !allows_any_order || table.checks().next().is_some() || first.len() < MIN_CHUNK_ROWS {
            return None;
        }
        // All chunks share one statement, so it cannot depend on where their keys have NULL.
        if table.updates_first && table.has_nullable_key() {
            return None;
        }
        let encoder = binary::Rows::new(table)?;
        Some(Self { table, encoder })
    }

    /// Writes `first` and the following chunks of its view. Returns the first chunk of another view.
    pub fn write<T: Transaction, B: Batch>(
        &self,
        work: &mut Work<T>,
        batch: &mut B,
        first: Chunk,
    ) -> Result<Option<Chunk>, Stop> {
        let table = self.table;
        let view = first.view();
        let staged = Staging::create(work, table, view)?.name;
        let key = Vec::from_iter(table.key.iter().map(|at| format!("c{at}"))).join(", ");
        let rows = format!("(SELECT * FROM {staged} ORDER BY {key}) AS n");
        let (preparation, upsert) = if table.updates_first {
            let preparation = table.before_change(0, || Statement::new(format!("{staged} AS n")));
            (preparation, table.put_from(&rows, 0))
        } else {
            (Vec::new(), table.upsert(&rows))
        };
        let mut buffer = Vec::new();
        let mut next = Some(first);
        while next.as_ref().is_some_and(|chunk| chunk.view() == view) {
            let stream = work.copy_in(&format!("COPY {staged} FROM STDIN (FORMAT binary)"))?;
            stream.write(binary::HEADER)?;
            let mut statements = Vec::new();
            for _ in 0..MAX_CHUNKS {
                let Some(chunk) = next.take_if(|chunk| chunk.view() == view) else {
                    break;
                };
                let changes = Changes::new(table, &chunk, 0..chunk.len());
                reject(batch, table, &chunk, &changes.refused)?;
                statements.extend(table.remove(&chunk, &changes.gone));
                buffer.clear();
                let mut cells = Cells::new(table, &chunk);
                for change in &changes.puts {
                    self.encoder.write(&mut cells, change, &mut buffer);
                }
                stream.write(&buffer)?;
                next = batch.next(CHUNK_BYTES)?;
            }
            stream.write(&binary::END)?;
            let puts = stream.finish()?;
            work.count_puts(view, puts as usize);
            work.extend(statements.into_iter().chain(preparation.clone()))?;
            table.push_put(work, Statement::new(&upsert), puts as usize)?;
            work.push(Statement::new(format!("TRUNCATE {staged}")))?;
        }
        work.push(Statement::new(format!("DROP TABLE {staged}")))?;
        Ok(next)
    }
}
