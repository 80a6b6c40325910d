//! Classifies the database's refusals, and words them as errors.
//!
//! No text here may have a row value. The server puts values only into the details, which the host
//! leaves out, but a trigger of the user's own may put anything into its message.

use mz_sink_guest::Error;
use mz_sink_guest::postgres::{PostgresError, Refusal};

use crate::config::OnViolation;
use crate::table::Table;
use crate::work::{Stop, Work};

/// The SQLSTATEs of a unique violation and an exclusion violation.
const COLLISIONS: [&str; 2] = ["23505", "23P01"];

/// A data exception that any new row would cause.
const SEQUENCE_EXHAUSTED: &str = "2200H";

/// A trigger has changed a row that its statement had yet to write. Smaller statements avoid that.
pub(crate) const CHANGED_BY_TRIGGER: &str = "27000";

/// Stands in for the SQLSTATE of an insert that a trigger has skipped without an error.
const SKIPPED: &str = "skipped";

/// The classes of the server's own errors (PostgreSQL documentation, appendix A), without that of
/// PL/pgSQL. A trigger or function of the user's own raises all others.
const OF_SERVER: [&str; 43] = [
    "00", "01", "02", "03", "08", "09", "0A", "0B", "0F", "0L", "0P", "0Z", "10", "20", "21", "22",
    "23", "24", "25", "26", "27", "28", "2B", "2D", "2F", "34", "38", "39", "3B", "3D", "3F", "40",
    "42", "44", "53", "54", "55", "57", "58", "72", "F0", "HV", "XX",
];

/// Whether a row is the cause, so that the others may be written.
pub(crate) fn is_about_rows(refusal: &Refusal) -> bool {
    // Values that do not fit, constraints, and values that are too long for an index.
    let mut classes = ["23", "54", CHANGED_BY_TRIGGER].into_iter();
    is_about_value(refusal)
        || classes.any(|class| refusal.code.starts_with(class))
        || is_raised(&refusal.code)
}

/// The classes in which no error [is about rows](is_about_rows).
pub(crate) fn classes_without_rows() -> Vec<&'static str> {
    let has_no_rows = |class: &&str| !["22", "23", "27", "54"].contains(class);
    Vec::from_iter(OF_SERVER.into_iter().filter(has_no_rows))
}

/// Whether a value is out of range, malformed or outside of the database's encoding.
pub(crate) fn is_about_value(refusal: &Refusal) -> bool {
    refusal.code.starts_with("22") && refusal.code != SEQUENCE_EXHAUSTED
}

/// Whether a cast has failed because of its value. Some types report that as a syntax error
/// (`tsvector`, `ltree`), an unsupported feature or an internal error (`hstore`).
pub(crate) fn is_invalid_input(refusal: &Refusal) -> bool {
    is_about_rows(refusal) || ["42601", "0A000", "XX000"].contains(&refusal.code.as_str())
}

/// [`is_invalid_input`] for a type such as `regclass`, whose value can name an unknown or ambiguous
/// object.
pub(crate) fn is_invalid_name(refusal: &Refusal) -> bool {
    is_invalid_input(refusal) || refusal.code.starts_with("42") || refusal.code == "3F000"
}

fn is_raised(code: &str) -> bool {
    !OF_SERVER.iter().any(|class| code.starts_with(class))
}

/// Whether two rows cannot be there together. Another order of the changes may help.
pub(crate) fn is_collision(refusal: &Refusal) -> bool {
    COLLISIONS.contains(&refusal.code.as_str())
}

/// Whether a foreign key is violated. PostgreSQL 18 has a SQLSTATE of its own for `RESTRICT`.
pub(crate) fn is_of_foreign_key(refusal: &Refusal) -> bool {
    ["23503", "23001"].contains(&refusal.code.as_str())
}

/// Whether no partition takes the row. Any other failed check has the name of a constraint.
fn lacks_partition(refusal: &Refusal) -> bool {
    refusal.code == "23514" && refusal.constraint.is_none() && refusal.table.is_some()
}

/// Handles rows of which a trigger has skipped one. A filter causes a comparison. A row that is moved to
/// another table is refused, because every snapshot would move it again.
pub(crate) fn skipped<T>(work: &mut Work<T>, table: &Table) -> Result<(), Stop> {
    if table.moves_rows {
        return Err(skipped_insert(table));
    }
    work.is_incomplete = true;
    Ok(())
}

/// The refusal of a row whose insert a trigger has skipped.
pub(crate) fn skipped_insert(table: &Table) -> Stop {
    let triggers = &table.insert_triggers;
    Stop::Refused(Refusal {
        code: SKIPPED.into(),
        message: format!("one of the triggers {triggers:?}, which has skipped its insert"),
        ..Refusal::default()
    })
}

/// Like [`reason`], with the column of `table` whose value is the cause.
pub(crate) fn reason_in(refusal: &Refusal, table: &Table, column: Option<usize>) -> String {
    let reason = reason(refusal);
    let Some(column) = column.map(|at| &table.columns[at]) else {
        return reason;
    };
    let name = &column.name;
    let ty = &column.declared_type;
    format!("{reason}, in the column {name:?} of the type {ty}")
}

/// Describes the constraint, column or trigger that has refused a row.
pub(crate) fn reason(refusal: &Refusal) -> String {
    // The constraints of a domain have no table.
    let table =
        (refusal.table.as_ref()).map_or(String::new(), |table| format!(" of the table {table:?}"));
    let code = &refusal.code;
    let cause = if code == SKIPPED {
        return refusal.message.clone();
    } else if let Some(constraint) = &refusal.constraint {
        format!("the constraint {constraint:?}{table}")
    } else if let Some(column) = &refusal.column {
        format!("the column {column:?}{table}")
    } else if lacks_partition(refusal) {
        format!("the partitions{table}, none of which covers it")
    } else if ["22P05", "22021"].contains(&code.as_str()) {
        // The server's message has the bytes of the value, without quotes.
        "the database's encoding, which lacks one of its characters".into()
    } else if is_raised(code) || code.starts_with("23") {
        "a trigger or function in the database".into()
    } else {
        format!("the server: {}", refusal.message)
    };
    format!("{cause} (SQLSTATE {code})")
}

/// The error for a server that cannot be written to. The host reconnects before it retries.
pub(crate) fn read_only() -> Error {
    let message =
        "the server is read-only: it is a standby, or `default_transaction_read_only` is on";
    Error::retryable("read-only", message)
        .advise("Connect to the primary, or list all hosts in the URL")
}

/// The error of a write that the database refuses for good. `place` has the table and the column, if known.
pub(crate) fn of_write(
    refusal: Refusal,
    on_violation: OnViolation,
    place: Option<(&Table, Option<usize>)>,
) -> Error {
    if !is_about_rows(&refusal) {
        return error(refusal);
    }
    let (cause, remedy, limit) = if is_collision(&refusal) {
        (
            ", because another row has the same values",
            "If rows swap such values, make the constraint DEFERRABLE: for an expression or \
             partial index, use EXCLUDE ((expression) WITH =) WHERE (condition) DEFERRABLE. A \
             foreign key to these columns must first be dropped, or reference the primary key. \
             Otherwise, correct the rows and run `mz-wasm-sink resnapshot`",
            "the view has no key or the constraint is checked at commit",
        )
    } else if lacks_partition(&refusal) {
        (
            "",
            "Create a partition for it, and start the sink again",
            "the change is a delete",
        )
    } else if is_of_foreign_key(&refusal) {
        (
            ": its parent is missing, or it is still referenced",
            "Remove the rows that reference it, drop the foreign key, or correct the view and run \
             `mz-wasm-sink resnapshot` to skip this state",
            "the change is a delete or the foreign key is DEFERRABLE",
        )
    } else {
        (
            "",
            "Change the table to accept it, or correct the row and run `mz-wasm-sink resnapshot`",
            "the change is a delete or the rule is checked at commit",
        )
    };
    let setting = match on_violation {
        OnViolation::Stop => format!(
            "To write all other rows, set `on_violation = \"reject\"` in [sink], unless {limit}"
        ),
        OnViolation::Reject => format!("A row cannot become a dead letter if {limit}"),
    };
    let problem = match place {
        Some((table, column)) => format!(
            "a row of the table {} is refused by {}",
            table.sql,
            reason_in(&refusal, table, column)
        ),
        None => format!("a row is refused by {}", reason(&refusal)),
    };
    Error::permanent("row-refused", problem + cause)
        .advise(remedy)
        .advise(setting)
}

/// The error of any other statement that the database refuses.
pub(crate) fn error(refusal: Refusal) -> Error {
    let sqlstate = refusal.code.as_str();
    let message = &refusal.message;
    let stop = |text: String| {
        Error::permanent(format!("sqlstate-{}", sqlstate.to_ascii_lowercase()), text)
    };
    match sqlstate {
        _ if is_about_rows(&refusal) => {
            let text = format!("a statement is refused by {}", reason(&refusal));
            Error::permanent("row-refused", text)
        }
        "25006" => read_only(),
        SEQUENCE_EXHAUSTED => stop(format!("no row can be inserted: {message}")).advise(
            "Find it in pg_sequences by its last_value, widen it and its column to bigint, and \
             start the sink again",
        ),
        // The server names the cause only in the error's detail, which could quote rows.
        "42P10" if message.starts_with("cannot ") => stop(format!(
            "{message}, because the row filter or column list of a publication does not fit the \
             table's key"
        ))
        .advise(
            "alter the publication, whose filter may use only key columns and whose list must \
             include them all",
        ),
        "55000" if message.contains("replica identity") => stop(message.clone()).advise(
            "run ALTER TABLE with REPLICA IDENTITY FULL for that table, and start the sink again",
        ),
        "42P01" | "42703" | "42P10" | "42804" => {
            table_changed(&format!("{message} (SQLSTATE {sqlstate})"))
                .advise("Start the sink again to see what is missing")
        }
        "42883" if message.contains("pg_is_in_recovery") => {
            stop("the target lacks the function pg_is_in_recovery".into())
                .advise("check that its URL points to PostgreSQL")
        }
        "42501" => Error::permanent("missing-privilege", message)
            .advise("grant the privilege to the connection's role"),
        "21000" => {
            let text =
                "two rows of a view have keys that are equal in PostgreSQL but not in Materialize";
            Error::permanent("equal-keys", text).advise("cast the key to text in Materialize")
        }
        _ => PostgresError::Refused(refusal).into(),
    }
}

/// The error for a table that others have changed, so that the sink cannot continue.
pub(crate) fn table_changed(detail: &str) -> Error {
    let message = format!("a table was dropped or altered while the sink was running: {detail}");
    Error::permanent("table-changed", message)
}
