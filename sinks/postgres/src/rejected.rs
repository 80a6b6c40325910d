//! Rows that never reach the table.

use mz_sink_guest::{Batch, Chunk, Error, Level, Log};

use crate::changes::{Refused, Why};
use crate::config::OnViolation;
use crate::culprit::RowKey;
use crate::null_key::NullKey;
use crate::table::Table;
use crate::work::Stop;

/// The categories of the rows that stop the sink unless `on_violation` is `"reject"`.
const REQUESTED: &str = "refused-by-database still-referenced null-in-key does-not-fit too-long";

/// Tells the host which dead letters the operator has asked for.
pub(crate) fn report_requested(log: &impl Log, on_violation: OnViolation) {
    if on_violation == OnViolation::Reject {
        let fields = [("mz:requested-rejections", REQUESTED)];
        log.log(Level::Debug, "refused rows become dead letters", &fields);
    }
}

/// Adds to the message of a dead letter that the old row stays, if it does.
pub(crate) fn with_stale_note(table: &Table, mut message: String) -> String {
    if table.keeps_stale_rows {
        message += ". If the table has a row for this key, it is now stale: it is kept because \
                    other data may depend on it";
    }
    message
}

/// Rejects rows that the table can never have, or stops, as it is configured.
pub(crate) fn reject<B: Batch>(
    batch: &mut B,
    table: &Table,
    chunk: &Chunk,
    refused: &[Refused],
) -> Result<(), Stop> {
    for Refused { row, column, why } in refused {
        let is_key = table.is_key(*column);
        let ty = &table.columns[*column].declared_type;
        let column = &table.columns[*column].name;
        let code = match why {
            Why::NullInKey => "null-in-key",
            Why::Nul => "nul-character",
            Why::NegativeZero => "equal-keys",
            Why::DoesNotFit | Why::InvalidKey => "does-not-fit",
            Why::Spaces(_) => "too-long",
        };
        let mut message = match why {
            Why::NullInKey => {
                let Some(NullKey::Refused(objection)) = &table.null_key else {
                    return Err(Stop::NullKey(chunk.view()));
                };
                format!(
                    "the key column {column:?} is NULL, which the table {} does not allow: {objection}",
                    table.sql
                )
            }
            Why::Nul => format!(
                "the column {column:?} contains the character U+0000, which PostgreSQL cannot store"
            ),
            Why::NegativeZero => format!(
                "the key column {column:?} has a negative zero, which is the same key as zero in \
                 PostgreSQL but not in Materialize. Add 0 to the value before the view groups by \
                 it, or change the column to text"
            ),
            Why::DoesNotFit => format!(
                "the column {column:?} has the type {ty}, which cannot hold the value without \
                 changing it: change the type, or round or cast the value in the view"
            ),
            Why::InvalidKey => format!(
                "the key column {column:?} has a value that is out of range for the type {ty}, or \
                 a character that the database encoding lacks: filter or convert it in the view"
            ),
            Why::Spaces(most) => format!(
                "the column {column:?} is a varchar({most}), and PostgreSQL would truncate the \
                 trailing spaces of a longer string: change the column to text"
            ),
        };
        if !matches!(why, Why::Nul | Why::NegativeZero) && table.on_violation == OnViolation::Stop {
            let message = format!(
                "a row of the view {:?} cannot be stored in the table {}: {message}",
                table.view, table.sql
            );
            let key = RowKey::of_row(table, chunk, *row);
            let error = Error::permanent(code, message)
                .advise("To write all other rows, set `on_violation = \"reject\"` in [sink]");
            return Err(Stop::Row(error, Some(key)));
        }
        if !is_key {
            message = with_stale_note(table, message);
        }
        batch.reject(chunk.position(*row), code, &message)?;
    }
    Ok(())
}
