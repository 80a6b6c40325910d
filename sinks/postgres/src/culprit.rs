//! Identifies the row and the column that a write fails at, where the server does not name them.

use mz_sink_guest::postgres::{Refusal, Statement, Transaction};
use mz_sink_guest::{Chunk, Level, Log};

use crate::cell::Cells;
use crate::changes::Change;
use crate::refusal;
use crate::table::{Column, Source, Table};
use crate::work::{Stop, Work};

/// The most characters of one value in a [`RowKey`].
const MAX_VALUE_CHARS: usize = 200;

/// The key of a row, for `status --failure`. It has row values, so it does not implement `Debug`.
pub(crate) struct RowKey(String);

impl RowKey {
    /// The key of a row of a chunk, or all its values if the view has no key.
    pub fn of_row(table: &Table, chunk: &Chunk, row: usize) -> Self {
        let is_in_view = |at: &usize| matches!(table.columns[*at].source, Source::View(_));
        let columns = if table.is_counted {
            Vec::from_iter((0..table.columns.len()).filter(is_in_view))
        } else {
            table.key.clone()
        };
        let mut cells = Cells::new(table, chunk);
        let change = Change::of_row(row);
        let values = Vec::from_iter(columns.iter().map(|at| {
            let text = String::from_utf8_lossy(cells.text(*at, &change).unwrap_or(b"NULL"));
            String::from_iter(text.chars().take(MAX_VALUE_CHARS))
        }));
        Self::new(table, &columns, &format!("({})", values.join(", ")))
    }

    /// `values` is the text of a record with the values of these `columns`.
    pub fn new(table: &Table, columns: &[usize], values: &str) -> Self {
        let names = table.names(columns.iter().copied());
        let table = &table.sql;
        Self(format!(
            "the row of the table {table} has the key ({names}) = {values}"
        ))
    }

    /// Passes the key to the host, which stores it with the failure and does not log it.
    pub fn report(&self, host: &impl Log) {
        host.log(Level::Trace, &self.0, &[("mz:traceback", "row")]);
    }
}

/// Finds the column whose type refuses its value in `row`, if that is the cause of `refusal`. Tries the column
/// `suspect` first, because the refused rows of a batch tend to fail alike.
pub(crate) fn column<T: Transaction>(
    work: &mut Work<T>,
    table: &Table,
    (chunk, row): (&Chunk, &Change),
    refusal: &Refusal,
    suspect: Option<usize>,
) -> Result<Option<usize>, Stop> {
    // The constraints of a domain have no table.
    let may_be_domain = refusal.code.starts_with("23") && refusal.table.is_none();
    let others = (0..table.columns.len()).filter(|at| Some(*at) != suspect);
    let mut cells = Cells::new(table, chunk);
    for at in suspect.into_iter().chain(others) {
        let column = &table.columns[at];
        let may_refuse = refusal::is_about_value(refusal) || may_be_domain && column.is_domain;
        let Some(sql) = may_refuse.then(|| probe(column)).flatten() else {
            continue;
        };
        let value = cells.text(at, row).map(String::from_utf8_lossy);
        let query = Statement::new(sql).param(value.as_deref());
        let probed = work.probe(query, refusal::is_invalid_name)?;
        if probed.is_err_and(|again| again.code == refusal.code) {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// The query that fails if the type of a column refuses the value `$1`. `None` if the type takes every value.
pub(crate) fn probe(column: &Column) -> Option<String> {
    let is_safe = column.form.always_parses() && column.conversion.is_none() && !column.is_domain;
    // A cast to the declared type would cut a string that is too long.
    (!is_safe).then(|| {
        format!(
            "SELECT FROM json_to_record(json_build_object('v', $1::text::{}::text)) AS probe (v {})",
            column.sql_type, column.declared_type
        )
    })
}
