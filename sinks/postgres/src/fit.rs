//! Whether a table that exists can hold a view. If not, each finding says what to do.

mod key;

use mz_sink_guest::{ColumnType, View};

use crate::catalog::{self, Relation};
use crate::conversion::Conversion;
use crate::deferred::Deferred;
use crate::finding::{Finding, Severity};
use crate::form::Form;
use crate::history;
use crate::mark;
use crate::names::quoted;
use crate::null_key::drop_not_null;
use crate::room::Room;
use crate::table::{Column, Source, Table};
pub(crate) use key::{add_key, is_key};
use key::{check_key, check_key_types, partitioned_by_others};

/// The constant column that the host adds as the key of a view with at most one row.
const SINGLETON_KEY: &str = "mz_singleton";

/// Whether the application may have rows of its own in a table. Only the sink can write counted rows
/// or versions.
pub(crate) fn is_shared(table: &Table, found: &Relation) -> bool {
    found.exists() && mark::creator(found).is_none() && !table.is_counted && table.history.is_none()
}

/// Returns all errors of a table, and notes what its columns and constraints mean for writes.
pub(crate) fn check(table: &mut Table, view: &View, found: &Relation) -> Vec<Finding> {
    let remedy = format!("set another `name` in [sink.tables.{:?}]", table.view);
    let mut findings = check_relation(&table.sql, found, &remedy);
    if !matches!(found.kind, 'r' | 'p') {
        return findings;
    }
    if let Some(other_kind) = history::fit::check_kind(table, found) {
        return vec![other_kind];
    }
    table.is_shared = is_shared(table, found);
    if found.is_inherited {
        table.own_rows = format!("ONLY {}", table.sql);
    }
    if let Some(column) = &mut table.soft_delete {
        findings.extend(column.check(&table.sql, found).err());
    }
    for (at, column) in table.columns.iter_mut().enumerate() {
        if let Some(there) = found.column(&column.name) {
            findings.extend(check_column(&table.sql, column, there, table.key.contains(&at)).err());
        }
    }
    let missing = missing_columns(table, view, found);
    let has_all_columns = missing.is_none();
    findings.extend(missing.map(|finding| finding.with_severity(Severity::MissingColumns)));
    if let Some(kind) = table.history {
        findings.extend(check_key_types(table, found).err());
        findings.extend(history::fit::check(table, kind, found));
    } else if has_key_columns(table, found) {
        findings.extend(check_key(table, found).err());
    }
    let triggers = found
        .triggers
        .iter()
        .filter(|trigger| trigger.is_before_insert);
    table.insert_triggers = Vec::from_iter(triggers.map(|trigger| trigger.name.clone()));
    table.moves_rows = found.triggers.iter().any(|trigger| trigger.moves_rows);
    let extras = extras(table, found);
    if let Some(marks) = &mut table.soft_delete {
        let cleared = extras
            .iter()
            .filter(|extra| mark::is_cleared(extra) && !extra.is_generated);
        marks.cleared = cleared.map(|extra| quoted(&extra.name)).collect();
    }
    for extra in &extras {
        findings.extend(check_extra(table, found, extra, has_all_columns));
    }
    table.has_triggers = !found.triggers.is_empty();
    if table.history.is_some() {
        return findings;
    }
    // An upsert proposes every row as an insert. That is the fastest way, and equivalent to an update
    // unless a trigger sees the proposal, or the proposal has a side effect or fails a constraint.
    let has_effect = |extra: &&catalog::Column| extra.has_dynamic_default || extra.ty.is_domain;
    // A generated column may be computed from the default of another one.
    let mut stored = extras.iter().filter(|extra| !extra.is_generated);
    let has_other_values = stored.clone().next().is_some();
    let may_refuse = |extra: &&catalog::Column| {
        extra.has_check
            || (extra.is_generated && (extra.is_checked || has_other_values))
            || (extra.is_checked && !extra.has_default)
    };
    table.updates_first = !table.insert_triggers.is_empty()
        || extras.iter().any(has_effect)
        || extras.iter().any(may_refuse);
    table.merges = table.updates_first && table.has_triggers && found.allows_merge;
    let is_referenced = !found.references.is_empty();
    table.is_referenced = is_referenced;
    table.has_dependent_data = !table.is_counted && (is_referenced || has_other_values);
    // The values in a column that has left the view are the sink's own.
    table.keeps_stale_rows = table.has_dependent_data
        && (is_referenced || stored.any(|extra| mark::written_type(extra).is_none()));
    table.room = Room::of(table, found);
    let may_refuse_null = |extra: &&catalog::Column| extra.is_generated && extra.is_checked;
    table.makes_room_on_demand = matches!(table.room, Room::SetNull(_))
        && (table.has_triggers || extras.iter().any(may_refuse_null));
    if table.keeps_stale_rows {
        table.deferred = Deferred::all(found);
    }
    findings
}

/// Returns the problems of a table that may or may not stop a later write.
pub(crate) fn warnings(table: &Table, found: &Relation) -> Vec<Finding> {
    let mut warnings = Vec::from_iter(found.write_rules.iter().map(|rule| {
        Finding::warning(format!(
            "the table {} has the rule {rule:?}, with which PostgreSQL refuses an upsert, so the \
             sink can write only snapshots",
            table.sql
        ))
        .advise("replace the rule by a trigger")
    }));
    warnings.extend(history::fit::unindexed(table, found));
    let delete_rules = if table.soft_delete.is_none() && table.history.is_none() {
        &found.delete_rules[..]
    } else {
        &[]
    };
    warnings.extend(delete_rules.iter().map(|rule| {
        Finding::warning(format!(
            "the table {} has the rule {rule:?}, which replaces a DELETE, so a row that leaves \
             the view may stay",
            table.sql
        ))
        .advise("drop the rule, or set `soft_delete_column` in [sink] to keep such rows")
    }));
    warnings.extend(
        found
            .triggers
            .iter()
            .filter(|trigger| trigger.moves_rows)
            .map(|trigger| {
                Finding::warning(format!(
                    "the trigger {:?} of the table {} seems to move inserts to another table. \
                     Such a row counts as refused, because every snapshot would duplicate it",
                    trigger.name, table.sql
                ))
                .advise("use PARTITION BY instead")
            }),
    );
    if let Some(trigger) = table.insert_triggers.first() {
        let required = extras(table, found)
            .into_iter()
            .filter(|extra| is_required(extra));
        warnings.extend(required.map(|extra| {
            Finding::warning(format!(
                "the column {:?} of the table {} is not in the view, is NOT NULL and has no \
                 default",
                extra.name, table.sql
            ))
            .advise(format!(
                "add a default, unless a trigger such as {:?} fills it",
                trigger
            ))
        }));
    }
    warnings
}

/// The columns that the sink does not write.
fn extras<'a>(table: &Table, found: &'a Relation) -> Vec<&'a catalog::Column> {
    let is_extra = |there: &&catalog::Column| {
        !table.marks_deletes_in(&there.name)
            && !table.is_history_column(&there.name)
            && !table.writes(&there.name)
    };
    Vec::from_iter(found.columns.iter().filter(is_extra))
}

fn has_key_columns(table: &Table, found: &Relation) -> bool {
    let mut key = table.key_columns();
    key.all(|column| found.column(&column.name).is_some())
}

fn is_required(extra: &catalog::Column) -> bool {
    extra.is_not_null && !extra.has_default
}

fn missing_columns(table: &Table, view: &View, found: &Relation) -> Option<Finding> {
    let has_constant_key = matches!(view.key[..], [at] if view.columns[at].name == SINGLETON_KEY);
    let columns = table.columns.iter().enumerate();
    let missing = columns.filter(|(_, column)| found.column(&column.name).is_none());
    let actions = Vec::from_iter(missing.map(|(at, column)| {
        let name = &column.sql;
        let ty = &column.sql_type;
        let ty = if column.is_derived {
            &column.declared_type
        } else {
            ty
        };
        let is_constant = has_constant_key && table.key == [at];
        let default = if is_constant { " DEFAULT 1" } else { "" };
        format!("ADD COLUMN {name} {ty}{default}")
    }));
    if actions.is_empty() {
        return None;
    }
    if let Ok(Some(finding)) = Finding::of(table.check_system_columns()) {
        return Some(finding);
    }
    let mut actions = actions.join(", ");
    if !has_key_columns(table, found) && table.history.is_none() {
        let own_key = if has_constant_key {
            lacks_constant_key(table, view, found, &actions)
        } else {
            None
        };
        if let Some(finding) = own_key.or_else(|| partitioned_by_others(table, found)) {
            return Some(finding);
        }
        // Unlike a primary key, this also works if the table has rows or a primary key.
        actions += &format!(", ADD UNIQUE ({})", table.key_sql());
    }
    let problem = format!(
        "the table {} lacks columns of the view {:?}",
        table.sql, table.view
    );
    let finding = Finding::misfit(problem).fixed_by(format!("ALTER TABLE {} {actions}", table.sql));
    Some(finding.advise(
        "If the sink has already written rows, also run `mz-wasm-sink resnapshot` to fill these \
         columns",
    ))
}

/// The finding for a view with the constant key, if the primary key of its table is on columns of the view.
/// `add_columns` has the actions that add the missing columns.
fn lacks_constant_key(
    table: &Table,
    view: &View,
    found: &Relation,
    add_columns: &str,
) -> Option<Finding> {
    let (constraint, columns) = found.primary_key.as_ref()?;
    let in_view = |name: &String| Some(view.columns.get(table.column_index(name)?)?.name.as_str());
    let own_key = columns.iter().map(in_view).collect::<Option<Vec<_>>>()?;
    let nullable = columns.iter().map(|name| drop_not_null(&quoted(name)));
    let sql = &table.sql;
    let key = table.key_sql();
    Some(
        Finding::misfit(format!(
            "the view {:?} has at most one row and the constant key {key}, which the table {sql} \
             lacks",
            table.view
        ))
        .advise(format!(
            "To keep the table as it is, pass --key {}={} or set that key in the configuration. \
             To update one lasting row, whose values can be NULL, run ALTER TABLE {sql} DROP \
             CONSTRAINT {}, {}, {add_columns}, ADD PRIMARY KEY ({key})",
            table.view,
            own_key.join(","),
            quoted(constraint),
            Vec::from_iter(nullable).join(", ")
        )),
    )
}

/// Checks that an insert can fill a column that the sink does not write.
fn check_extra(
    table: &Table,
    found: &Relation,
    extra: &catalog::Column,
    has_all_columns: bool,
) -> Option<Finding> {
    let name = &extra.name;
    let sql = &table.sql;
    let role = &found.role;
    if is_required(extra) && table.insert_triggers.is_empty() {
        let problem = format!(
            "the table {sql} has a column {name:?} that is not in the view {:?}, is NOT NULL and has no default",
            table.view
        );
        let in_primary_key =
            |index: &catalog::Index| index.is_primary && index.columns.contains(name);
        // An ORM generates such ids itself. With missing columns, this may be one that needs `rename`.
        let is_random_id =
            name == "id" && matches!(&*extra.full_type, "uuid" | "text") && has_all_columns;
        let advice = if !found.indexes.iter().any(in_primary_key) {
            "add a default, or drop NOT NULL"
        } else if is_random_id {
            let fix = format!("ALTER TABLE {sql} ALTER COLUMN id SET DEFAULT gen_random_uuid()");
            return Some(Finding::misfit(problem).fixed_by(fix));
        } else {
            "add a default that differs for each row, or add the column to the view"
        };
        return Some(Finding::misfit(problem).advise(advice));
    }
    let mut denied = found.denied_sequences.iter();
    let (_, sequence) = denied.find(|(number, _)| *number == extra.number)?;
    let problem = format!("the role {role:?} may not fill the column {name:?} of the table {sql}");
    let grant = format!("GRANT USAGE ON SEQUENCE {sequence} TO {}", quoted(role));
    Some(Finding::error("missing-privilege", problem).fixed_by(grant))
}

/// Checks that the sink can write to a relation at all. `remedy` says how to choose another one.
pub(crate) fn check_relation(name: &str, found: &Relation, remedy: &str) -> Vec<Finding> {
    let kind = match found.kind {
        'r' | 'p' => None,
        'v' => Some("a view"),
        'm' => Some("a materialized view"),
        'f' => Some("a foreign table"),
        _ => Some("not a table"),
    };
    if let Some(kind) = kind {
        let message = format!("{name} is {kind}, and the sink needs a table");
        return vec![Finding::misfit(message).advise(remedy)];
    }
    let unlogged = found.is_unlogged.then(|| {
        let problem = format!("the table {name} is UNLOGGED, so a server crash would empty it");
        Finding::misfit(problem).fixed_by(format!("ALTER TABLE {name} SET LOGGED"))
    });
    let hidden = found.has_row_security.then(|| {
        Finding::misfit(format!(
            "row-level security of the table {name} applies to the role {:?}, so the sink would \
             not see all rows",
            found.role
        ))
        .advise("use the owner of the table, or a role with BYPASSRLS")
    });
    let denied = missing_grant("table-does-not-fit", name, found);
    Vec::from_iter([unlogged, denied, hidden].into_iter().flatten())
}

/// The error with this `code` for a table on which the role lacks a privilege.
pub(crate) fn missing_grant(code: &str, name: &str, found: &Relation) -> Option<Finding> {
    let missing = found.missing_privileges.join(", ");
    let role = &found.role;
    let problem = format!("the role {role:?} may not write to the table {name}");
    let grant = format!("GRANT {missing} ON {name} TO {}", quoted(role));
    (!missing.is_empty()).then(|| Finding::error(code, problem).fixed_by(grant))
}

fn check_column(
    table: &str,
    column: &mut Column,
    there: &catalog::Column,
    is_key: bool,
) -> Result<(), Finding> {
    let name = &column.name;
    let sql = &column.sql;
    if there.is_generated {
        return Err(Finding::misfit(format!(
            "the column {name:?} of the table {table} is computed (GENERATED ALWAYS)"
        ))
        .advise(format!(
            "leave it out of the view, choose another column with `rename`, or run ALTER TABLE \
             {table} ALTER COLUMN {sql} DROP EXPRESSION"
        )));
    }
    if there.is_always_identity && !is_key {
        let problem = format!(
            "the column {name:?} of the table {table} is GENERATED ALWAYS AS IDENTITY and not in the \
             key, so the sink cannot update it"
        );
        let fix = format!("ALTER TABLE {table} ALTER COLUMN {sql} SET GENERATED BY DEFAULT");
        return Err(Finding::misfit(problem).fixed_by(fix));
    }
    let natural = column.form.sql_type();
    let ty = &there.ty;
    column.sql_type = ty.sql();
    column.declared_type.clone_from(&there.full_type);
    column.is_domain = ty.is_domain;
    if !column.form.fits_in(&column.sql_type) || !keeps_digits(&column.form, ty) {
        let (conversion, form) = Conversion::new(&column.form, ty, is_key);
        let problem = if !matches!(column.source, Source::View(_)) {
            "but the sink uses it to count rows"
        } else if is_key && conversion.merges_values() {
            "in which different keys of the view can be equal"
        } else {
            column.conversion = Some(conversion);
            column.form = form;
            return Ok(());
        };
        return Err(Finding::misfit(format!(
            "the column {name:?} of the table {table} has the type {}, {problem}: it must be {natural}",
            there.full_type
        )));
    }
    column.most_characters = modifier(ty, "character varying(").and_then(|n| n.parse().ok());
    Ok(())
}

/// The text between the parentheses of a type that begins with `prefix`.
fn modifier<'a>(ty: &'a catalog::Type, prefix: &str) -> Option<&'a str> {
    ty.modified.strip_prefix(prefix)?.strip_suffix(')')
}

/// Whether the precision of a column changes no value. What is too long or too large is refused, but
/// digits after the point would be rounded without an error.
fn keeps_digits(form: &Form, ty: &catalog::Type) -> bool {
    let has_microseconds = ty.modified.replace("(6)", "") == ty.unmodified;
    if has_microseconds || ty.name == "varchar" {
        return true;
    }
    let digits = modifier(ty, "numeric(").and_then(|digits| digits.split_once(','));
    let scale = digits.and_then(|(_, scale)| scale.parse::<i32>().ok());
    match (form, scale) {
        (Form::Scalar(ColumnType::Numeric(None)) | Form::Array(_), _) | (_, None) => false,
        (Form::Scalar(ColumnType::Numeric(Some(needed))), Some(scale)) => scale >= (*needed).into(),
        (_, Some(scale)) => scale >= 0,
    }
}
