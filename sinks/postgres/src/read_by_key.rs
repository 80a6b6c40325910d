//! Restricts `read-back` to the rows of one key, for `explain`.

use mz_sink_guest::postgres::Value;
use mz_sink_guest::{ColumnType, KeyLookup, View};

use crate::lookup::IS_NULL;
use crate::table::Table;

/// Returns ` AND CONDITION` for each key column that can be compared with its value in `lookup`, and
/// appends the parameters. The host ignores any further rows that this selects.
pub(crate) fn and_has_key(
    table: &Table,
    view: &View,
    lookup: &KeyLookup,
    params: &mut Vec<Value>,
) -> String {
    let mut sql = String::new();
    for at in &table.key {
        let column = &table.columns[*at];
        let Some(of_view) = view.columns.get(*at) else {
            continue;
        };
        if !has_same_text(&of_view.ty, column.conversion.is_some()) {
            continue;
        }
        let operand = column.operand();
        match lookup.text(&of_view.name) {
            None => sql += &format!(" AND {operand} {IS_NULL}"),
            Some(value) => {
                params.push(value.into());
                sql += &format!(" AND {operand} = ${}::{}", params.len(), column.sql_type);
            }
        }
    }
    sql
}

/// Returns whether the table's column reads Materialize's text as the value that the sink has stored.
fn has_same_text(ty: &ColumnType, is_converted: bool) -> bool {
    use ColumnType as T;
    match ty {
        T::Int16 | T::Int32 | T::Int64 | T::Uint16 | T::Uint32 | T::Uint64 | T::Text | T::Uuid => {
            true
        }
        T::Float32 | T::Float64 | T::Json | T::Interval | T::Other(_) => false,
        _ => !is_converted,
    }
}
