//! Whether a table that exists can hold a history, and whether a history may be written at all.

use crate::catalog::{Index, Relation};
use crate::config::History;
use crate::finding::Finding;
use crate::fit::is_key;
use crate::lookup::KeyIndex;
use crate::null_key::drop_not_null;
use crate::table::Table;

/// Refuses to turn a table into a history, or a history into anything else.
pub(crate) fn check_kind(table: &Table, found: &Relation) -> Option<Finding> {
    // The view may itself come from a history.
    let is_of_view = |kind: &History| kind.columns().iter().all(|(name, _)| table.writes(name));
    let stored = found.history().filter(|kind| !is_of_view(kind));
    let is_plain = found.indexes.iter().any(|index| is_key(table, index));
    let sql = &table.sql;
    let (problem, restore) = match (stored, table.history) {
        (Some(stored), wanted) if wanted != Some(stored) => (
            format!("the table {sql} is a history, whose versions exist nowhere else"),
            format!("set `history = \"{}\"`", stored.name()),
        ),
        (_, Some(_)) if is_plain => (
            format!("the table {sql} has one row for each key, so it cannot become a history"),
            "remove `history`".into(),
        ),
        _ => return None,
    };
    Some(other_table(table, problem).advise(format!(
        "To continue with this table, {restore} in [sink.tables.{:?}]",
        table.view
    )))
}

fn other_table(table: &Table, problem: String) -> Finding {
    Finding::error("history-table", problem).advise(format!(
        "To start a new table, set another `name` in [sink.tables.{:?}] and run `mz-wasm-sink resnapshot`",
        table.view
    ))
}

/// Returns the errors of what a history has besides the columns of its view, and notes how its index finds
/// the versions of a key.
pub(crate) fn check(table: &mut Table, kind: History, found: &Relation) -> Vec<Finding> {
    let mut findings = check_columns(table, kind, found);
    findings.extend(check_partitions(table, kind, found));
    findings.extend(check_index(table, kind, found).err());
    for at in table.key.clone() {
        let column = &mut table.columns[at];
        let there = found.column(&column.name);
        column.is_nullable_key = there.is_some_and(|there| !there.is_not_null);
    }
    findings
}

fn check_columns(table: &Table, kind: History, found: &Relation) -> Vec<Finding> {
    let sql = &table.sql;
    let mut findings = Vec::new();
    let mut missing = Vec::new();
    for (name, ty) in kind.columns() {
        match found.column(name) {
            None => missing.push(format!("ADD COLUMN {name} {ty} NOT NULL")),
            Some(there) if there.full_type != *ty || there.is_generated => {
                findings.push(Finding::misfit(format!(
                    "the column {name:?} of the history {sql} must have the type {ty}, and must not \
                     be generated"
                )));
            }
            Some(_) => {}
        }
    }
    if !missing.is_empty() {
        let problem = format!("the table {sql} lacks the columns of a history");
        let fix = format!("ALTER TABLE {sql} {}", missing.join(", "));
        findings.push(Finding::misfit(problem).fixed_by(fix));
    }
    let required = table.columns.iter().filter(|column| {
        let there = found.column(&column.name);
        !table.has_in_key(&column.name) && there.is_some_and(|there| there.is_not_null)
    });
    let nullable = Vec::from_iter(required.map(|column| drop_not_null(&column.sql)));
    if kind == History::Log && !nullable.is_empty() {
        let problem = format!("the log {sql} has NOT NULL columns, but a delete has only its key");
        let fix = format!("ALTER TABLE {sql} {}", nullable.join(", "));
        findings.push(Finding::misfit(problem).fixed_by(fix));
    }
    findings
}

fn check_partitions(table: &Table, kind: History, found: &Relation) -> Option<Finding> {
    let sql = &table.sql;
    let time = kind.time_column();
    let mut is_by_time = false;
    for column in &found.partition_columns {
        match column {
            Some(name) if name == time => is_by_time = true,
            Some(name) if table.has_in_key(name) => {}
            _ => {
                let problem = format!(
                    "the history {sql} is partitioned by something other than {time} and its key"
                );
                let remedy = format!("create it with PARTITION BY RANGE ({time})");
                return Some(Finding::misfit(problem).advise(remedy));
            }
        }
    }
    let mut bounds = found.partitions.iter().map(|partition| &partition.bound);
    let takes_open =
        found.has_default_partition() || bounds.any(|bound| bound.contains("MAXVALUE"));
    if kind == History::Log || !is_by_time || takes_open {
        return None;
    }
    let unclosed_name = sql.strip_suffix('"')?;
    let problem = format!("the history {sql} has no partition for its open versions");
    Some(Finding::misfit(problem).fixed_by(format!(
        "CREATE TABLE {unclosed_name}_open\" PARTITION OF {sql} FOR VALUES FROM ('infinity') TO (MAXVALUE)"
    )))
}

fn check_index(table: &mut Table, kind: History, found: &Relation) -> Result<(), Finding> {
    let sql = &table.sql;
    let time = kind.time_column();
    let keys = Vec::from_iter(found.indexes.iter().filter_map(|index| {
        let (last, key) = index.columns.split_last()?;
        (index.is_plain && !index.is_on_partition && last == time).then_some((index, key))
    }));
    let is_ascending = |index: &Index| {
        index.has_default_order
            && index.collations.is_empty()
            && index.options.iter().all(|option| *option == 0)
    };
    let mut on_key = keys.iter().filter(|(_, key)| table.is_key_exactly(key));
    let has_other_key = on_key.clone().next().is_none() && !keys.is_empty();
    if let Some((_, key)) = on_key.find(|(index, _)| is_ascending(index)) {
        let columns = key.iter().filter_map(|name| table.column_index(name));
        table.index = KeyIndex {
            order: columns.map(|at| (at, 0)).collect(),
            is_partitioned: found.kind == 'p',
            ..KeyIndex::default()
        };
        return Ok(());
    }
    if has_other_key {
        let key = table.key_sql();
        let problem = format!("the history {sql} was stored under another key than ({key})");
        return Err(other_table(table, problem));
    }
    let constraint = table.history_constraint(kind);
    let problem = format!("the history {sql} lacks the constraint {constraint}");
    Err(Finding::misfit(problem).fixed_by(format!("ALTER TABLE {sql} ADD {constraint}")))
}

/// The warning for an scd2 table whose open versions have no index.
pub(crate) fn unindexed(table: &Table, found: &Relation) -> Option<Finding> {
    let mut indexes = found.indexed_columns.iter();
    if table.history != Some(History::Scd2) || indexes.any(|columns| table.is_key_exactly(columns))
    {
        return None;
    }
    let problem = format!(
        "the open versions of the history {} have no index, so a snapshot and `verify` read all versions",
        table.sql
    );
    Some(Finding::warning(problem).fixed_by(table.index_open_versions()))
}
