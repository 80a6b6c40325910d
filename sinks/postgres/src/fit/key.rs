//! Whether a table has the unique constraint by which the sink finds its rows.

use crate::catalog::{self, Relation};
use crate::finding::Finding;
use crate::lookup::KeyIndex;
use crate::names::quoted;
use crate::table::{Column, Source, Table};

/// Checks that different keys of the view differ in the table too.
pub(super) fn check_key_types(table: &Table, found: &Relation) -> Result<(), Finding> {
    let is_interval = |key: &&Column| key.sql_type.trim_end_matches("[]") == "interval";
    if let Some(key) = table.key_columns().find(is_interval) {
        return Err(Finding::misfit(format!(
            "the column {:?} cannot be in the key: two intervals such as 1 month and 30 days are \
             equal in PostgreSQL",
            key.name
        ))
        .advise("Cast it to text in Materialize"));
    }
    let is_inexact = |column: &&catalog::Column| !column.is_exact && table.has_in_key(&column.name);
    if let Some(column) = found.columns.iter().find(is_inexact) {
        return Err(Finding::misfit(format!(
            "the key column {:?} of the table {} has a nondeterministic collation, under which \
             different keys can be equal",
            column.name, table.sql
        ))
        .advise("use a deterministic one, such as COLLATE \"C\""));
    }
    Ok(())
}

/// Checks the constraint on the key, and notes how its index finds a row.
pub(super) fn check_key(table: &mut Table, found: &Relation) -> Result<(), Finding> {
    check_key_types(table, found)?;
    // ON CONFLICT uses every index on the key columns, whatever its collation.
    let mut indexes = found.indexes.iter();
    if let Some(index) = indexes.find(|index| is_key(table, index) && !index.is_exact) {
        return Err(Finding::misfit(format!(
            "the index {} on the key of the table {} has a nondeterministic collation, under \
             which different keys can be equal",
            index.sql, table.sql
        ))
        .advise("recreate it with a deterministic one, such as COLLATE \"C\""));
    }
    let is_on_key = |index: &&catalog::Index| is_key(table, index) && !index.is_on_partition;
    let on_key = Vec::from_iter(found.indexes.iter().filter(is_on_key));
    if let Some(index) = on_key.iter().find(|index| index.is_deferrable) {
        return Err(deferrable_key(table, index));
    }
    if let Some(index) = on_key.into_iter().min_by_key(|index| !index.has_one_null) {
        let columns = index
            .columns
            .iter()
            .filter_map(|name| table.column_index(name));
        let has_key_column =
            |names: &&Vec<String>| names.iter().any(|name| index.columns.contains(name));
        table.index = KeyIndex {
            order: columns.zip(index.options.iter().copied()).collect(),
            has_rivals: found.indexed_columns.iter().filter(has_key_column).count() > 1,
            can_pin: index.has_default_order && !found.has_chunks,
            is_partitioned: found.kind == 'p',
        };
        for column in &mut table.columns {
            let there = found.column(&column.name);
            column.is_nullable_key = index.has_one_null
                && index.columns.contains(&column.name)
                && matches!(column.source, Source::View(_))
                && there.is_some_and(|there| !there.is_not_null);
            let number = there.map(|there| there.number);
            let collation = index.collations.iter().find(|(of, _)| Some(*of) == number);
            column.collation = collation.map(|(_, name)| name.clone());
        }
        return Ok(());
    }
    Err(partitioned_by_others(table, found).unwrap_or_else(|| missing_key(table, found)))
}

/// The statement that gives a table its missing constraint on the key.
pub(crate) fn add_key(table: &Table, found: &Relation) -> String {
    format!(
        "ALTER TABLE {} ADD {} ({})",
        table.sql,
        found.key_kind(),
        table.key_sql()
    )
}

fn missing_key(table: &Table, found: &Relation) -> Finding {
    let sql = &table.sql;
    let names = table.key_sql();
    let problem = format!(
        "the table {sql} has no plain primary key or unique constraint on exactly ({names})"
    );
    let mut finding = Finding::misfit(problem).fixed_by(add_key(table, found));
    let operator = if found.primary_key.is_some() {
        "= 0 AND"
    } else {
        "> 0 OR"
    };
    finding.obstacle = Some(format!(
        "SELECT EXISTS (SELECT FROM {} GROUP BY {names} HAVING num_nulls({names}) {operator} count(*) > 1)",
        table.own_rows
    ));
    finding
}

/// ON CONFLICT refuses a deferrable constraint on the key, even beside one that is not.
fn deferrable_key(table: &Table, index: &catalog::Index) -> Finding {
    let sql = &table.sql;
    let name = quoted(&index.name);
    let kind = match (index.is_primary, index.has_one_null) {
        (true, _) => "PRIMARY KEY",
        (false, true) => "UNIQUE NULLS NOT DISTINCT",
        (false, false) => "UNIQUE",
    };
    let columns = Vec::from_iter(index.columns.iter().map(|name| quoted(name))).join(", ");
    let problem =
        format!("the constraint {name} on the key of the table {sql} must be non-deferrable");
    let add = format!("ADD CONSTRAINT {name} {kind} ({columns})");
    Finding::misfit(problem).fixed_by(format!("ALTER TABLE {sql} DROP CONSTRAINT {name}, {add}"))
}

/// The finding for a table whose partitioning rules out a unique constraint on the key.
pub(super) fn partitioned_by_others(table: &Table, found: &Relation) -> Option<Finding> {
    let mut others = Vec::new();
    for column in &found.partition_columns {
        let Some(name) = column else {
            return Some(Finding::misfit(format!(
                "the table {} is partitioned by an expression, so it cannot have the unique constraint that \
                 the sink needs; partition it by columns of the view's key",
                table.sql
            )));
        };
        others.extend((!table.has_in_key(name)).then(|| quoted(name)));
    }
    (!others.is_empty()).then(|| {
        Finding::misfit(format!(
            "the table {} is partitioned, so it cannot have a unique constraint on exactly ({})",
            table.sql,
            table.key_sql()
        ))
        .advise(format!(
            "add its partition columns ({}) to the key of the view {:?}",
            others.join(", "),
            table.view
        ))
    })
}

/// Whether an index is on exactly the key columns.
pub(crate) fn is_key(table: &Table, index: &catalog::Index) -> bool {
    index.is_plain && table.is_key_exactly(&index.columns)
}
