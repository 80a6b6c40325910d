//! Replaces the rows of a table by a snapshot. Readers see the old rows until the commit, and no
//! statement takes a lock that they wait for.
//!
//! ```text
//!   empty table:  copy ──> the table
//!   otherwise:    copy ──> staging table ──> sweep the old rows ──> update and insert
//! ```

use mz_sink_guest::postgres::{Statement, Transaction, Value};
use mz_sink_guest::{Batch, Chunk, Error};

use crate::changes::Changes;
use crate::config::{OnExisting, OnViolation};
use crate::copy::CopyWriter;
use crate::deletes::Deletes;
use crate::key_set::KeySet;
use crate::pull::{Unwritten, pull};
use crate::rejected::reject;
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{refusal, validate};

/// Returns whether the table has no rows. At the sink's first start, fails if the table has rows
/// that the operator has not allowed it to replace.
pub(crate) fn is_empty<T: Transaction>(
    work: &mut Work<T>,
    table: &Table,
    is_first_start: bool,
) -> Result<bool, Stop> {
    let result = work.run(Statement::new(has_rows_sql(table)))?;
    let has_rows = result.rows == [[Value::Bool(true)]];
    if has_rows && is_first_start && table.on_existing == OnExisting::Refuse {
        return Err(not_empty_error(table).into());
    }
    Ok(!has_rows)
}

/// The query that returns whether a table has rows.
pub(crate) fn has_rows_sql(table: &Table) -> String {
    format!("SELECT EXISTS (SELECT FROM {})", table.own_rows)
}

/// The error for a table that has rows before the sink has written any.
pub(crate) fn not_empty_error(table: &Table) -> Error {
    let message = format!(
        "the table {} is not empty, and this sink has no checkpoint for it",
        table.sql
    );
    let view = &table.view;
    let effect = if table.history.is_some() {
        format!("continue this history with the view {view:?}, which deletes no version")
    } else {
        format!(
            "replace its rows with those of the view {view:?}, which also deletes those of your application"
        )
    };
    Error::permanent("table-not-empty", message).advise(format!(
        "set `on_existing = \"replace\"` in [sink] to {effect}, or choose another table"
    ))
}

/// Which of a table's earlier rows a snapshot deletes.
pub(crate) enum Sweep<'t> {
    /// No rows, because the table is empty.
    Nothing,
    /// All rows that the snapshot lacks, except those with these keys. Their new rows were refused,
    /// so the stale ones stay.
    AllExcept(KeySet<'t>),
    /// Only the rows with these keys. The host has added a delete for each key that the sink has
    /// written and that the view no longer has, so the application's rows stay.
    Only(KeySet<'t>),
}

impl<'t> Sweep<'t> {
    /// The sweep of a table that has rows.
    pub fn new(batch: &impl Batch, table: &'t Table, view: usize) -> Self {
        let keys = KeySet::new(table, view);
        if batch.is_resync(view) {
            Self::Only(keys)
        } else {
            Self::AllExcept(keys)
        }
    }

    /// Deletes the rows. `staged` is the name of the table with the snapshot's rows, if there are any.
    pub fn run<T: Transaction>(
        self,
        work: &mut Work<T>,
        deletes: &mut Deletes<'t>,
        view: usize,
        staged: Option<&str>,
    ) -> Result<(), Stop> {
        match self {
            Self::Nothing => Ok(()),
            Self::AllExcept(stale) => deletes.retain(work, view, stale, staged.map(str::to_owned)),
            Self::Only(gone) => deletes.remove_keys(work, view, gone),
        }
    }

    /// Adds the keys that this sweep needs from the `changes` of a chunk.
    fn add_keys(&mut self, chunk: &Chunk, changes: &Changes) {
        match self {
            Self::Nothing => {}
            Self::AllExcept(stale) => stale.extend(chunk, &changes.stale),
            Self::Only(gone) => gone.extend(chunk, &changes.gone),
        }
    }
}

/// Copies the snapshot that begins with `first` into `destination`, and adds its keys to `sweep`.
/// `destination` is a table's name in SQL, with an optional list of columns.
///
/// Returns the rows that were pulled but do not belong to the snapshot.
pub(crate) fn copy<T: Transaction, B: Batch>(
    work: &mut Work<T>,
    batch: &mut B,
    table: &Table,
    destination: &str,
    first: Chunk,
    sweep: &mut Sweep<'_>,
) -> Result<Option<Unwritten>, Stop> {
    let view = first.view();
    let snapshot_time = first.timestamps().first().copied();
    let has_checks = table.checks().next().is_some();
    // The sink learns of a refused row only at the end of its COPY. Where such rows are expected, each COPY is
    // therefore twice as long as the last, unless a row may need a later one in the same statement.
    let ends_early =
        table.on_violation == OnViolation::Reject && !table.is_referenced && !table.has_triggers;
    let mut chunks = 0_u64;
    let mut writer = CopyWriter::new(table, destination);

    let mut next = Some(Unwritten::all(first));
    while let Some(Unwritten { chunk, start }) = &mut next {
        let end = copyable_rows(table, chunk, snapshot_time);
        if chunk.view() != view || end == 0 {
            break;
        }
        let changes = validate::changes(work, table, chunk, 0..end, false)?;
        reject(batch, table, chunk, &changes.refused)?;
        sweep.add_keys(chunk, &changes);
        writer.write(work, chunk, &changes.puts)?;
        work.count_puts(view, changes.puts.len());

        // No other statement can run during a COPY. So the COPY ends before the next chunk's values
        // are checked, and before the sweep's keys are moved to the server.
        chunks += 1;
        if has_checks || ends_early && chunks.is_power_of_two() {
            writer.finish()?;
        }
        if let Sweep::Only(keys) | Sweep::AllExcept(keys) = sweep
            && keys.is_full()
        {
            writer.finish()?;
            keys.spill(work)?;
        }

        if end < chunk.len() {
            *start = end;
            break;
        }
        next = pull(batch)?;
    }
    writer.finish()?;

    if writer.has_skipped_rows() && !table.insert_triggers.is_empty() {
        refusal::skipped(work, table)?;
    }
    Ok(next)
}

/// Returns how many rows at the start of `chunk` can be copied. The changes of counted rows add up,
/// so only those at the snapshot's own timestamp can.
fn copyable_rows(table: &Table, chunk: &Chunk, snapshot_time: Option<u64>) -> usize {
    if table.is_counted {
        let is_in_snapshot = |time: &u64| Some(*time) == snapshot_time;
        chunk.timestamps().partition_point(is_in_snapshot)
    } else {
        chunk.len()
    }
}
