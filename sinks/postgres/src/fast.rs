//! The fast path, which writes a batch in as few round trips as possible.
//!
//! A small batch takes three: BEGIN, everything else in one, and COMMIT.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::postgres::Transaction;
use mz_sink_guest::{Batch, Chunk, Error};

use crate::bulk::BulkWriter;
use crate::config::Settings;
use crate::deletes::{Blocked, Deletes};
use crate::history::HistoryWriter;
use crate::pull::{Unwritten, pull};
use crate::rejected::reject;
use crate::snapshot::{self, Sweep};
use crate::staging::Staging;
use crate::table::Table;
use crate::validate;
use crate::work::{Stop, Work};

/// Writes all rows. With `is_bulk`, changes may go through temporary tables.
pub(crate) fn write<T: Transaction, B: Batch>(
    work: &mut Work<T>,
    tables: &[Table],
    batch: &mut B,
    config: &Settings,
    is_bulk: bool,
) -> Result<Blocked, Stop> {
    let mut deletes = Deletes::new(tables);
    let mut histories = HistoryWriter::new(tables, config, false);
    let info = batch.info();
    let mut replaced: BTreeSet<usize> =
        info.snapshot_of.iter().map(|view| *view as usize).collect();
    replaced.retain(|view| tables[*view].history.is_none());
    // Tables are altered last, so that no lock blocks readers while rows arrive. A history needs its new
    // columns to compare those rows.
    let mut altered = BTreeMap::new();
    for (view, table) in tables.iter().enumerate() {
        match &table.ddl {
            Some(ddl) if ddl.lock.is_some() && table.history.is_none() => {
                let staged = Staging::create(work, table, view)?;
                altered.insert(view, (ddl, staged, Sweep::new(batch, table, view)));
                replaced.remove(&view);
            }
            Some(ddl) => work.alter(ddl)?,
            None => {}
        }
    }
    let mut next = pull(batch)?;
    while let Some(Unwritten { chunk, start }) = next {
        let view = chunk.view();
        let table = &tables[view];
        work.changed.entry(view).or_default();
        if histories.write(work, batch, &chunk)? {
            next = pull(batch)?;
            continue;
        }
        if let Some((_, staged, sweep)) = altered.get_mut(&view) {
            if start > 0 {
                let message = "the snapshot of a changed view has several timestamps";
                return Err(Error::permanent("malformed-batch", message).into());
            }
            next = staged.load(work, batch, chunk, sweep)?;
            continue;
        }
        if replaced.remove(&view) {
            next = replace(work, &mut deletes, batch, tables, view, Some(chunk))?;
            continue;
        }
        if is_bulk && let Some(writer) = BulkWriter::new(table, &chunk) {
            let following = writer.write(work, batch, chunk)?;
            next = following.map(Unwritten::all);
            continue;
        }
        let changes = validate::changes(work, table, &chunk, start..chunk.len(), false)?;
        if !changes.refused.is_empty() {
            // A dead letter cannot be taken back if the table turns out to be altered.
            work.send()?;
        }
        reject(batch, table, &chunk, &changes.refused)?;
        // Deletes come first where they can, so that their unique values are free.
        deletes.remove(work, &chunk, &changes.gone)?;
        table.put(work, &chunk, &changes.puts)?;
        work.count_puts(view, changes.puts.len());
        next = pull(batch)?;
    }
    histories.finish(work, batch)?;
    for view in replaced {
        replace(work, &mut deletes, batch, tables, view, None)?;
    }
    for (ddl, ..) in altered.values() {
        work.alter_after_rows(ddl)?;
    }
    for (view, (_, staged, sweep)) in altered {
        sweep.run(work, &mut deletes, view, Some(&staged.name))?;
        staged.merge(work)?;
    }
    let blocked = deletes.run(work)?;
    blocked.reject(batch, tables)?;
    Ok(blocked)
}

/// Replaces the rows of a table by the snapshot that begins with `first`.
fn replace<'t, T: Transaction, B: Batch>(
    work: &mut Work<T>,
    deletes: &mut Deletes<'t>,
    batch: &mut B,
    tables: &'t [Table],
    view: usize,
    first: Option<Chunk>,
) -> Result<Option<Unwritten>, Stop> {
    let table = &tables[view];
    let is_first = batch.info().committed.is_none();
    let is_empty = snapshot::is_empty(work, table, is_first)?;
    let is_rewritten = table.is_counted && table.soft_delete.is_none();
    if !is_empty && (first.is_none() || is_rewritten) {
        Sweep::new(batch, table, view).run(work, deletes, view, None)?;
    }
    let Some(first) = first else {
        return Ok(None);
    };
    if is_empty || is_rewritten {
        let into = format!("{} ({})", table.sql, table.names(0..table.columns.len()));
        return snapshot::copy(work, batch, table, &into, first, &mut Sweep::Nothing);
    }
    let staged = Staging::create(work, table, view)?;
    let mut sweep = Sweep::new(batch, table, view);
    let next = staged.load(work, batch, first, &mut sweep)?;
    sweep.run(work, deletes, view, Some(&staged.name))?;
    staged.merge(work)?;
    Ok(next)
}
