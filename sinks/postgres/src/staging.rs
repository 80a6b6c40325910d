//! Snapshots: the rows of a table are replaced, and readers see the old ones until the commit.
//!
//! No statement here takes a lock that readers wait for.

use mz_sink_guest::postgres::{CopyIn, Statement, Transaction, Value};
use mz_sink_guest::{Batch, Chunk, Error};

use crate::binary;
use crate::cell::Cells;
use crate::changes::Change;
use crate::config::OnExisting;
use crate::deletes::Deletes;
use crate::key_set::KeySet;
use crate::lookup::{RESTORE, by_hash};
use crate::rejected::reject;
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{json, refusal, validate};

/// Most bytes of rows pulled at once. The server waits while the next piece is pulled.
pub(crate) const PIECE: u32 = 512 << 10;

/// A COPY is sent in pieces of about this size.
const COPIED_AT_ONCE: usize = 256 << 10;

/// Whether the table has no rows. At the first start, it must have none unless the operator has
/// allowed to replace them.
pub(crate) fn is_empty<T: Transaction>(
    work: &mut Work<T>,
    table: &Table,
    is_first: bool,
) -> Result<bool, Stop> {
    let has_rows = work.run(Statement::new(has_rows(table)))?.rows == [[Value::Bool(true)]];
    if has_rows && is_first && table.on_existing == OnExisting::Refuse {
        return Err(not_empty(table).into());
    }
    Ok(!has_rows)
}

/// Asks whether a table has rows.
pub(crate) fn has_rows(table: &Table) -> String {
    format!("SELECT EXISTS (SELECT FROM {})", table.own_rows)
}

/// The error for a table that has rows before the sink has written any.
pub(crate) fn not_empty(table: &Table) -> Error {
    let message = format!(
        "the table {} is not empty, and this sink has no checkpoint for it: set `on_existing = \"replace\"` \
         in [sink] to replace its rows with those of the view {:?}, or choose another table",
        table.sql, table.view
    );
    Error::permanent("table-not-empty", message)
}

/// Which of a table's earlier rows a snapshot deletes.
pub(crate) enum Sweep<'t> {
    /// None, because the table is empty.
    Nothing,
    /// All rows that the snapshot lacks, except the stale ones with these keys.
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

    /// Deletes the rows. `staged` is the table with the snapshot's rows, if it has any.
    pub fn run<T: Transaction>(
        self,
        work: &mut Work<T>,
        deletes: &mut Deletes<'t>,
        view: usize,
        staged: Option<&Staging<'_>>,
    ) -> Result<(), Stop> {
        match self {
            Self::Nothing => Ok(()),
            Self::AllExcept(stale) => {
                deletes.retain(work, view, stale, staged.map(|staged| staged.name.clone()))
            }
            Self::Only(gone) => deletes.remove_keys(work, view, gone),
        }
    }
}

/// Copies the snapshot of a view into a table, from the pulled chunk on, and adds keys to the `sweep`.
/// Returns the first chunk with rows that do not belong to it, and the first of these rows.
pub(crate) fn copy<T: Transaction, B: Batch>(
    work: &mut Work<T>,
    batch: &mut B,
    table: &Table,
    into: &str,
    first: Chunk,
    sweep: &mut Sweep<'_>,
) -> Result<Option<(Chunk, usize)>, Stop> {
    let binary = binary::Rows::new(table);
    let mut buffer = Vec::with_capacity(COPIED_AT_ONCE * 2);
    let format = binary.as_ref().map_or("", |_| " (FORMAT binary)");
    let sql = format!("COPY {into} FROM STDIN{format}");
    let finish = |stream: T::CopyIn, buffer: &mut Vec<u8>| {
        if binary.is_some() {
            buffer.extend_from_slice(&binary::END);
        }
        stream.write(buffer)?;
        buffer.clear();
        stream.finish()
    };
    let has_checks = table.checks().next().is_some();
    let mut running = None;
    let mut sent = 0;
    let mut stored = 0;
    let view = first.view();
    let time = first.timestamps().first().copied();
    let mut next = Some((first, 0));
    while let Some((chunk, _)) = &next {
        // Changes of counted rows add up, so only those at the first timestamp can be copied.
        let end = match table.is_counted {
            true => chunk.timestamps().partition_point(|at| Some(*at) == time),
            false => chunk.len(),
        };
        if chunk.view() != view || end == 0 {
            break;
        }
        let changes = validate::changes(work, table, chunk, 0..end, false)?;
        reject(batch, table, chunk, &changes.refused)?;
        let mut full_keys = None;
        match &mut *sweep {
            Sweep::Nothing => {}
            Sweep::AllExcept(stale) => stale.extend(chunk, &changes.stale),
            Sweep::Only(gone) => {
                gone.extend(chunk, &changes.gone);
                full_keys = gone.is_full().then_some(gone);
            }
        }
        let stream = match running.take() {
            Some(stream) => stream,
            None => {
                if binary.is_some() {
                    buffer.extend_from_slice(binary::HEADER);
                }
                work.copy_in(&sql)?
            }
        };
        sent += changes.puts.len() as u64;
        let mut cells = Cells::new(table, chunk);
        for change in &changes.puts {
            match &binary {
                Some(rows) => rows.write(&mut cells, change, &mut buffer),
                None => write_row(&mut cells, change, &mut buffer),
            }
            if buffer.len() >= COPIED_AT_ONCE {
                stream.write(&buffer)?;
                buffer.clear();
            }
        }
        // No other statement can run during a COPY, such as the checks of the next chunk.
        if has_checks || full_keys.is_some() {
            stored += finish(stream, &mut buffer)?;
        } else {
            running = Some(stream);
        }
        if let Some(keys) = full_keys {
            keys.spill(work)?;
        }
        if end < chunk.len() {
            next = next.map(|(chunk, _)| (chunk, end));
            break;
        }
        next = batch.next(PIECE)?.map(|chunk| (chunk, 0));
    }
    if let Some(stream) = running {
        stored += finish(stream, &mut buffer)?;
    }
    if stored < sent && !table.insert_triggers.is_empty() {
        refusal::skipped(work, table)?;
    }
    Ok(next)
}

/// A temporary table with rows of a batch. Its columns are `c0`, `c1` and so on, as in a
/// [relation](Table::relation).
pub(crate) struct Staging<'t> {
    table: &'t Table,
    pub name: String,
}

impl<'t> Staging<'t> {
    /// Creates it with the columns that the sink writes. `view` is the number of the view.
    pub fn create<T: Transaction>(
        work: &mut Work<T>,
        table: &'t Table,
        view: usize,
    ) -> Result<Self, Stop> {
        let columns = table.columns.iter().zip(0..);
        let name = format!("pg_temp.mz_wasm_sink_{view}");
        let definition = if table.ddl.is_some() {
            let typed = columns.map(|(column, at)| format!("c{at} {}", column.declared_type));
            format!("({}) ON COMMIT DROP", Vec::from_iter(typed).join(", "))
        } else {
            let select = columns.map(|(column, at)| format!("{} AS c{at}", column.sql));
            let select = Vec::from_iter(select).join(", ");
            let from = &table.sql;
            format!("ON COMMIT DROP AS SELECT {select} FROM {from} WITH NO DATA")
        };
        let create = format!("CREATE TEMPORARY TABLE mz_wasm_sink_{view} {definition}");
        work.push(Statement::new(create))?;
        Ok(Staging { table, name })
    }

    /// Fills the table as [`copy`] does.
    pub fn load<T: Transaction, B: Batch>(
        &self,
        work: &mut Work<T>,
        batch: &mut B,
        first: Chunk,
        sweep: &mut Sweep<'_>,
    ) -> Result<Option<(Chunk, usize)>, Stop> {
        let table = self.table;
        let name = &self.name;
        let next = copy(work, batch, table, name, first, sweep)?;
        // Autovacuum does not analyze temporary tables, and the planner needs the statistics.
        work.push(Statement::new(format!("ANALYZE {name}")))?;
        Ok(next)
    }

    /// Updates the rows that differ, and inserts those that are new. Rows that are the same are not
    /// touched.
    pub fn write_different<T: Transaction>(&self, work: &mut Work<T>) -> Result<(), Stop> {
        let table = self.table;
        let name = &self.name;
        let joins = self.table.joins();
        let others = (0..table.columns.len()).filter(|at| !table.is_key(*at));
        let mut set = Vec::new();
        let mut old = Vec::new();
        let mut new = Vec::new();
        for at in others {
            let column = &table.columns[at].sql;
            set.push(format!("{column} = n.c{at}"));
            old.push(format!("t.{column}"));
            new.push(format!("n.c{at}"));
        }
        if let Some(column) = &table.soft_delete {
            set.extend(table.undelete());
            old.push(format!("t.{} IS NULL", column.sql));
            new.push("true".into());
        }
        let own_rows = &table.own_rows;
        let set = set.join(", ");
        // `*<>` compares the stored bytes of records: 0 and -0 differ, and so do 1 month and 30 days.
        let old = old.join(", ");
        let new = new.join(", ");
        if !set.is_empty() {
            for matches in joins.iter() {
                let differs = format!(
                    "{matches} AND {RESTORE} AND ROW({old})::record *<> ROW({new})::record"
                );
                let update =
                    format!("UPDATE {own_rows} AS t SET {set} FROM {name} AS n WHERE {differs}");
                if !table.may_skip_rows {
                    work.extend([by_hash(), Statement::new(update)])?;
                    continue;
                }
                let count = format!(
                    "SELECT count(*)::text FROM {own_rows} AS t, {name} AS n WHERE {differs}"
                );
                work.push(by_hash())?;
                let expected = json::parse(&work.run(Statement::new(count))?)?;
                work.push(by_hash())?;
                work.push_counted(Statement::new(update), expected)?;
            }
        }
        let is_new = table.lacks_key(&format!("{} AS t", table.own_rows));
        let new = format!("{name} AS n WHERE {is_new} AND {RESTORE}");
        let insert = table.insert(&new);
        work.push(by_hash())?;
        if table.insert_triggers.is_empty() {
            return work.push(Statement::new(insert));
        }
        let expected = work.run(Statement::new(format!("SELECT count(*)::text FROM {new}")))?;
        work.push(by_hash())?;
        let inserted = work.run(Statement::new(insert))?.affected;
        if expected.text().and_then(|count| count.parse().ok()) > Some(inserted) {
            refusal::skipped(work, table)?;
        }
        Ok(())
    }
}

/// Appends a row in the text format of COPY.
fn write_row(cells: &mut Cells<'_>, change: &Change, out: &mut Vec<u8>) {
    for column in 0..cells.table.columns.len() {
        if column > 0 {
            out.push(b'\t');
        }
        let is_plain = cells.table.columns[column].form.is_plain();
        match cells.text(column, change) {
            None => out.extend_from_slice(b"\\N"),
            Some(text) if is_plain => out.extend_from_slice(text),
            Some(text) => write_escaped(text, out),
        }
    }
    out.push(b'\n');
}

fn write_escaped(text: &[u8], out: &mut Vec<u8>) {
    let mut clean = 0;
    for (at, byte) in text.iter().enumerate() {
        let escape = match byte {
            b'\\' => b'\\',
            b'\n' => b'n',
            b'\r' => b'r',
            b'\t' => b't',
            _ => continue,
        };
        out.extend_from_slice(&text[clean..at]);
        out.extend_from_slice(&[b'\\', escape]);
        clean = at + 1;
    }
    out.extend_from_slice(&text[clean..]);
}
