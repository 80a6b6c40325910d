//! Asks the server which values their columns would round, truncate or fail to parse.

use std::collections::BTreeSet;
use std::ops::Range;

use mz_sink_guest::Chunk;
use mz_sink_guest::postgres::{Statement, Transaction};

use crate::bisect::bisect;
use crate::changes::{Change, Changes, Refused, Why, equal_puts};
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{json, refusal, relation};

/// Classifies some rows of a chunk, and refuses those whose values do not fit. This takes two round
/// trips for each column that has a [check](crate::conversion::Conversion::check).
///
/// With `checks_all_keys`, it also checks keys that normally fit. A statement fails as a whole on a key that
/// the server cannot parse, even if it only deletes that key.
pub(crate) fn changes<T: Transaction>(
    work: &mut Work<T>,
    table: &Table,
    chunk: &Chunk,
    range: Range<usize>,
    checks_all_keys: bool,
) -> Result<Changes, Stop> {
    let mut changes = Changes::new(table, chunk, range.clone());
    let keys = table.key.iter().filter_map(|at| {
        let column = &table.columns[*at];
        let may_fail =
            checks_all_keys && column.conversion.is_none() && !column.form.always_parses();
        let check = || format!("v IS NULL OR v::{}::text IS NOT NULL", column.sql_type);
        may_fail.then(|| ((*at, check()), Why::InvalidKey))
    });
    let values = table.checks().map(|value| (value, Why::DoesNotFit));
    for ((column, check), why) in keys.chain(values) {
        let mut rows = changes.puts.clone();
        if table.is_key(column) {
            rows.extend(changes.gone.iter().chain(&changes.stale));
        }
        let misfits = misfits(work, table, column, &check, chunk, &rows)?;
        let is_misfit = |change: &Change| misfits.contains(&change.row);
        let mut refused = changes.withdraw(table, is_misfit);
        if table.is_key(column) {
            // The table has no row for such a key, and the rounded key is that of another row.
            changes.gone.retain(|change| !is_misfit(change));
            changes.stale.retain(|change| !is_misfit(change));
        }
        if table.is_counted && !refused.is_empty() {
            let mut equal = equal_puts(chunk, range.clone());
            let all = refused.iter().filter_map(|change| equal.remove(&change.id));
            refused = all.flatten().collect();
        }
        let rows = refused.iter().map(|change| change.row);
        let refused = rows.map(|row| Refused { row, column, why });
        changes.refused.extend(refused);
    }
    Ok(changes)
}

/// The indexes in the chunk of the rows that fail a column's check.
fn misfits<T: Transaction>(
    work: &mut Work<T>,
    table: &Table,
    column: usize,
    check: &str,
    chunk: &Chunk,
    rows: &[Change],
) -> Result<BTreeSet<usize>, Stop> {
    let sql = format!(
        "SELECT json_agg(i - 1)::text FROM unnest($1::text[]) WITH ORDINALITY AS u (v, i) \
         WHERE NOT ({check})"
    );
    let is_invalid = match &table.columns[column].conversion {
        Some(conversion) if conversion.resolves_names() => refusal::is_invalid_name,
        _ => refusal::is_invalid_input,
    };
    let mut changed = BTreeSet::new();
    let mut unreadable = Vec::new();
    let attempt = |work: &mut Work<T>, part: &[Change]| {
        let values = relation::array(table, column, chunk, part);
        let outcome = match work.probe(Statement::new(&sql).param(values), is_invalid)? {
            Ok(outcome) => outcome,
            Err(refusal) => return Ok(Some(refusal)),
        };
        let found: Vec<usize> = json::parse(&outcome)?;
        changed.extend(found.iter().filter_map(|at| Some(part.get(*at)?.row)));
        Ok(None)
    };
    bisect(work, rows, attempt, |change, _| {
        unreadable.push(change.row);
        Ok(())
    })?;
    changed.extend(unreadable);
    Ok(changed)
}
