//! Whether a table that exists can hold a view. If not, the error says what to do.

use mz_sink_guest::{ColumnType, Error, View};

use crate::catalog::{self, Relation};
use crate::conversion::Conversion;
use crate::deferred::Deferred;
use crate::form::Form;
use crate::names::quoted;
use crate::null_key::drop_not_null;
use crate::table::{Column, Room, Source, Table};

/// The constant column that the host adds as the key of a view with at most one row.
const SINGLETON_KEY: &str = "mz_singleton";

/// A table and what it can be used for.
pub(crate) enum Fit {
    /// It can hold the view.
    Good,
    /// Columns of the view are missing. This is an error only once rows are written, because the
    /// host may be about to omit these columns.
    MissingColumns(Error),
}

/// Checks a table, and notes what its columns and constraints mean for writes.
pub(crate) fn check(table: &mut Table, view: &View, found: &Relation) -> Result<Fit, Error> {
    let remedy = format!("set another `name` in [sink.tables.{:?}]", table.view);
    check_relation(&table.sql, found, &remedy)?;
    if found.is_inherited {
        table.own_rows = format!("ONLY {}", table.sql);
    }
    if let Some(column) = &mut table.soft_delete {
        column.check(&table.sql, found)?;
    }
    let has_constant_key = matches!(view.key[..], [at] if view.columns[at].name == SINGLETON_KEY);
    let mut missing = Vec::new();
    for (at, column) in table.columns.iter_mut().enumerate() {
        match found.column(&column.name) {
            Some(there) => check_column(&table.sql, column, there, table.key.contains(&at))?,
            None if has_constant_key && table.key == [at] => {
                missing.push(format!("{} {} DEFAULT 1", column.sql, column.sql_type));
            }
            None if column.is_derived => {
                missing.push(format!("{} {}", column.sql, column.declared_type));
            }
            None => missing.push(format!("{} {}", column.sql, column.sql_type)),
        }
    }
    if !missing.is_empty() {
        if let Err(error) = table.check_system_columns() {
            return Ok(Fit::MissingColumns(error));
        }
        let mut actions = format!("ADD COLUMN {}", missing.join(", ADD COLUMN "));
        if table
            .key_columns()
            .any(|key| found.column(&key.name).is_none())
        {
            if has_constant_key
                && let Some(error) = lacks_constant_key(table, view, found, &actions)
            {
                return Ok(Fit::MissingColumns(error));
            }
            // Unlike a primary key, this also works if the table has rows or a primary key.
            actions += &format!(", ADD UNIQUE ({})", table.key_sql());
        }
        let message = format!(
            "the table {} lacks columns of the view {:?}: run ALTER TABLE {} {actions}. If the \
             sink has already written rows, also run `mz-wasm-sink resnapshot` to fill these columns",
            table.sql, table.view, table.sql
        );
        return Ok(Fit::MissingColumns(misfit(message)));
    }
    check_key(table, found)?;
    let extras = found
        .columns
        .iter()
        .filter(|there| !table.marks_deletes_in(&there.name));
    let extras = Vec::from_iter(extras.filter(|there| !table.writes(&there.name)));
    for extra in &extras {
        check_extra(table, found, extra)?;
    }
    // An upsert proposes every row as an insert. That is faster than an update followed by an insert, and
    // equivalent unless the proposal has a side effect or fails a constraint.
    let has_effect = |extra: &&catalog::Column| extra.may_use_sequence || extra.ty.is_domain;
    // A generated column may be computed from the default of another one.
    let has_own_values = extras.iter().any(|extra| !extra.is_generated);
    let may_refuse = |extra: &&catalog::Column| {
        extra.has_check
            || (extra.is_generated && (extra.is_checked || has_own_values))
            || (extra.is_checked && !extra.has_default)
    };
    table.has_triggers = !found.triggers.is_empty();
    table.updates_first = found.insert_only_trigger().is_none()
        && (extras.iter().any(has_effect) || extras.iter().any(may_refuse));
    table.keeps_stale_rows = !table.is_counted
        && (!found.references.is_empty() || extras.iter().any(|extra| !extra.is_generated));
    table.room = room(table, found);
    if table.keeps_stale_rows {
        table.deferred = Deferred::all(found);
    }
    Ok(Fit::Good)
}

/// The error for a view with the constant key, if the primary key of its table is on columns of the view.
/// `add_columns` has the actions that add the missing columns.
fn lacks_constant_key(
    table: &Table,
    view: &View,
    found: &Relation,
    add_columns: &str,
) -> Option<Error> {
    let (constraint, columns) = found.primary_key.as_ref()?;
    let in_view = |name: &String| {
        let at = table
            .columns
            .iter()
            .position(|column| column.name == *name)?;
        Some(view.columns.get(at)?.name.as_str())
    };
    let own_key = columns.iter().map(in_view).collect::<Option<Vec<_>>>()?;
    let nullable = columns.iter().map(|name| drop_not_null(&quoted(name)));
    let (sql, key) = (&table.sql, table.key_sql());
    Some(misfit(format!(
        "the view {:?} has at most one row and the constant key {key}, which the table {sql} lacks. To keep \
         the table as it is, pass --key {} or set that key in the configuration. To update one lasting row, \
         whose values can be NULL, run ALTER TABLE {sql} DROP CONSTRAINT {}, {}, {add_columns}, \
         ADD PRIMARY KEY ({key})",
        table.view,
        own_key.join(","),
        quoted(constraint),
        Vec::from_iter(nullable).join(", ")
    )))
}

/// Checks that an insert can fill a column that the sink does not write.
fn check_extra(table: &Table, found: &Relation, extra: &catalog::Column) -> Result<(), Error> {
    if extra.is_not_null && !extra.has_default {
        return Err(misfit(format!(
            "the table {} has a column {:?} that is not in the view {:?}, is NOT NULL and \
             has no default: add a default, or drop NOT NULL",
            table.sql, extra.name, table.view
        )));
    }
    let mut denied = found.denied_sequences.iter();
    let Some((_, sequence)) = denied.find(|(number, _)| *number == extra.number) else {
        return Ok(());
    };
    let message = format!(
        "the role {:?} may not fill the column {:?} of the table {}: run GRANT USAGE ON \
         SEQUENCE {sequence} TO {}",
        found.role,
        extra.name,
        table.sql,
        quoted(&found.role)
    );
    Err(Error::permanent("missing-privilege", message))
}

/// Returns a warning if a trigger sees updates as inserts.
pub(crate) fn trigger_warning((table, found): (&Table, &Relation)) -> Option<String> {
    let insert_only = found.insert_only_trigger();
    let mut triggers = found.triggers.iter().filter(|_| !table.updates_first);
    let trigger = insert_only.or(triggers.find(|trigger| trigger.on_insert))?;
    let remedy = match insert_only {
        Some(_) => "To save the ids, declare the trigger BEFORE INSERT OR UPDATE",
        None => "The trigger then runs again with TG_OP = 'UPDATE'",
    };
    Some(format!(
        "the table {} has the BEFORE INSERT trigger {:?}, and the sink proposes each update as an \
         insert, which runs the trigger, evaluates all defaults and uses up an id of each serial \
         column. If the trigger skips or refuses that insert, the row is not updated. {remedy}",
        table.sql, trigger.name
    ))
}

/// Checks that the sink can write to a relation at all. `remedy` says how to choose another one.
pub(crate) fn check_relation(name: &str, found: &Relation, remedy: &str) -> Result<(), Error> {
    let kind = match found.kind {
        'r' | 'p' => None,
        'v' => Some("a view"),
        'm' => Some("a materialized view"),
        'f' => Some("a foreign table"),
        _ => Some("not a table"),
    };
    let problem = if let Some(kind) = kind {
        format!("{name} is {kind}, and the sink needs a table: {remedy}")
    } else if found.is_unlogged {
        format!(
            "the table {name} is UNLOGGED, so a server crash would empty it: run ALTER TABLE \
             {name} SET LOGGED"
        )
    } else if let Some(message) = missing_grant(name, found) {
        message
    } else if found.has_row_security {
        format!(
            "row-level security of the table {name} applies to the role {:?}, so the sink would not \
             see all rows: use the owner of the table, or a role with BYPASSRLS",
            found.role
        )
    } else {
        return Ok(());
    };
    Err(misfit(problem))
}

/// The message for a table on which the role lacks a privilege.
pub(crate) fn missing_grant(name: &str, found: &Relation) -> Option<String> {
    let missing = found.missing_privileges.join(", ");
    (!missing.is_empty()).then(|| {
        format!(
            "the role {:?} may not write to the table {name}: run GRANT {missing} ON {name} TO {}",
            found.role,
            quoted(&found.role)
        )
    })
}

fn check_column(
    table: &str,
    column: &mut Column,
    there: &catalog::Column,
    is_key: bool,
) -> Result<(), Error> {
    let name = &column.name;
    if there.is_generated {
        return Err(misfit(format!(
            "the column {name:?} of the table {table} is computed (GENERATED ALWAYS): choose another \
             column with `rename`, or run ALTER TABLE {table} ALTER COLUMN {} DROP EXPRESSION",
            column.sql
        )));
    }
    if there.is_always_identity && !is_key {
        return Err(misfit(format!(
            "the column {name:?} of the table {table} is GENERATED ALWAYS AS IDENTITY and not in the \
             key, so the sink cannot update it: run ALTER TABLE {table} ALTER COLUMN {} SET GENERATED \
             BY DEFAULT",
            column.sql
        )));
    }
    let (natural, ty) = (column.form.sql_type(), &there.ty);
    column.sql_type = ty.sql();
    column.declared_type.clone_from(&there.full_type);
    column.is_domain = ty.is_domain;
    let is_wide = column.sql_type == natural
        || column
            .form
            .wider_types()
            .contains(&column.sql_type.as_str());
    if !is_wide || !keeps_digits(&column.form, ty) {
        let (conversion, form) = Conversion::new(&column.form, ty, is_key);
        let problem = if !matches!(column.source, Source::View(_)) {
            "but the sink uses it to count rows"
        } else if is_key && conversion.merges_values() {
            "in which different keys of the view can be equal"
        } else {
            (column.conversion, column.form) = (Some(conversion), form);
            return Ok(());
        };
        return Err(misfit(format!(
            "the column {name:?} of the table {table} has the type {}, {problem}: it must be {natural}",
            there.full_type
        )));
    }
    column.most_characters = ty
        .modified
        .strip_prefix("character varying(")
        .and_then(|rest| rest.strip_suffix(')')?.parse().ok());
    Ok(())
}

/// Whether the precision of a column changes no value. What is too long or too large is refused, but
/// digits after the point would be rounded without an error.
fn keeps_digits(form: &Form, ty: &catalog::Type) -> bool {
    let has_microseconds = ty.modified.replace("(6)", "") == ty.unmodified;
    if has_microseconds || ty.name == "varchar" {
        return true;
    }
    let scale = ty.modified.strip_prefix("numeric(");
    let scale = scale.and_then(|rest| {
        rest.strip_suffix(')')?
            .split_once(',')?
            .1
            .parse::<i32>()
            .ok()
    });
    match (form, scale) {
        (Form::Scalar(ColumnType::Numeric(None)) | Form::Array(_), _) | (_, None) => false,
        (Form::Scalar(ColumnType::Numeric(Some(needed))), Some(scale)) => scale >= (*needed).into(),
        (_, Some(scale)) => scale >= 0,
    }
}

fn check_key(table: &mut Table, found: &Relation) -> Result<(), Error> {
    let is_interval = |key: &&Column| key.sql_type.trim_end_matches("[]") == "interval";
    if let Some(key) = table.key_columns().find(is_interval) {
        return Err(misfit(format!(
            "the column {:?} cannot be in the key: two intervals such as 1 month and 30 days are \
             equal in PostgreSQL. Cast it to text in Materialize",
            key.name
        )));
    }
    let is_inexact = |column: &&catalog::Column| {
        !column.is_exact && table.key_columns().any(|key| key.name == column.name)
    };
    if let Some(column) = found.columns.iter().find(is_inexact) {
        return Err(misfit(format!(
            "the key column {:?} of the table {} has a nondeterministic collation, under which different \
             keys can be equal: use a deterministic one, such as COLLATE \"C\"",
            column.name, table.sql
        )));
    }
    // ON CONFLICT uses every index on the key columns, whatever its collation.
    let mut indexes = found.indexes.iter();
    if let Some(index) = indexes.find(|index| is_key(table, index) && !index.is_exact) {
        return Err(misfit(format!(
            "the index {} on the key of the table {} has a nondeterministic collation, under which \
             different keys can be equal: recreate it with a deterministic one, such as COLLATE \"C\"",
            index.sql, table.sql
        )));
    }
    let is_usable = |index: &&catalog::Index| {
        is_key(table, index) && !index.is_deferrable && !index.is_on_partition
    };
    let usable = found.indexes.iter().filter(is_usable);
    if let Some(index) = usable.min_by_key(|index| !index.has_one_null) {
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
    let names = table.key_sql();
    let kind = found.key_kind();
    let partitioned = match found.kind {
        'p' => " (a partitioned table needs its partition columns in the key of the view, too)",
        _ => "",
    };
    Err(misfit(format!(
        "the table {} has no non-deferrable primary key or unique constraint on exactly ({names}): \
         run ALTER TABLE {} ADD {kind} ({names}){partitioned}",
        table.sql, table.sql
    )))
}

/// Whether an index is on exactly the key columns.
pub(crate) fn is_key(table: &Table, index: &catalog::Index) -> bool {
    let key = || table.key_columns().map(|column| &column.name);
    index.is_plain
        && index.columns.len() == table.key.len()
        && key().all(|name| index.columns.contains(name))
}

fn room(table: &Table, found: &Relation) -> Room {
    let others = found.indexes.iter();
    let others = others.filter(|index| !index.is_deferrable && !is_key(table, index));
    // A referenced column must not be set to NULL, nor one that a referenced column may be
    // generated from, because the NULL could cascade into the other table.
    let is_generated = |name: &String| found.column(name).is_some_and(|there| there.is_generated);
    let can_be_null = |name: &String| {
        let there = found.column(name);
        there.is_some_and(|there| !there.is_checked && !there.ty.is_domain)
            && !found
                .references
                .iter()
                .any(|key| key.columns.contains(name) || key.columns.iter().any(is_generated))
    };
    // Find a nullable column in each index, because an entry with a NULL never collides.
    let columns: Option<Vec<usize>> = others
        .map(|index| {
            table.columns.iter().enumerate().position(|(at, column)| {
                matches!(column.source, Source::View(_))
                    && !index.has_one_null
                    && !table.is_key(at)
                    && index.columns.contains(&column.name)
                    && can_be_null(&column.name)
            })
        })
        .collect();
    match columns {
        Some(columns) if columns.is_empty() => Room::NotNeeded,
        _ if table.is_counted => Room::None,
        Some(mut columns) => {
            columns.sort_unstable();
            columns.dedup();
            Room::SetNull(columns)
        }
        None if !table.keeps_stale_rows => Room::Delete,
        None => Room::None,
    }
}

/// The error for a table that the sink refuses.
pub(crate) fn misfit(message: String) -> Error {
    Error::permanent("table-does-not-fit", message)
}
