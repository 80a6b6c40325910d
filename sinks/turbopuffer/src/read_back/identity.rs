//! Checks that a document has the id of its key. The host sees only keys, so it would take a foreign
//! document for the row whose key it claims, or for a dead letter's.

use mz_sink_guest::convergent::TextKey;
use serde_json::{Value, json};

use super::{Cell, Row, integer, key_part};
use crate::ids::{self, IdRule};
use crate::schema::Table;
use crate::types::Encoding;

/// The row of a document. If its key attributes do not match its id, the row has the key that the id
/// spells and no other values, so that it differs and a repair reaches it. `None` if no such row exists.
pub(super) fn identified<'a>(table: &'a Table, id: &Value, mut row: Row<'a>) -> Option<Row<'a>> {
    let (IdRule::Text(_), Some(id)) = (&table.id, id.as_str()) else {
        return Some(row);
    };
    let attribute = |column: &usize| table.attributes.iter().find(|it| it.column == *column);
    let key = Vec::from_iter(table.key.iter().filter_map(attribute));
    let name = |position: usize| table.columns[table.key[position]].as_str();
    let parts = (0..key.len()).map(|position| match row.get(name(position))? {
        Cell::Value(Value::Null) => None,
        Cell::Value(Value::String(text)) => Some(text.clone()),
        Cell::Value(other) => Some(other.to_string()),
        Cell::Json(json) => Some(json.get().to_owned()),
    });
    let parts: Option<Vec<String>> = parts.collect();
    // Only these are read back as they are spelled in an id.
    let is_comparable = key.iter().all(|it| {
        !it.is_lossy()
            && matches!(
                it.encoding,
                Encoding::Text | Encoding::Integer | Encoding::Unsigned
            )
    });
    if !is_comparable {
        return parts.map(|_| row);
    }
    if parts.is_some_and(|parts| id_of(&parts) == id) {
        return Some(row);
    }
    let parts = (0..key.len()).map(|position| key_part(id, position, key.len()).map(str::to_owned));
    let parts = parts
        .collect::<Option<Vec<_>>>()
        .filter(|it| id_of(it) == id)?;
    let mut has_values = false;
    for (column, cell) in &mut row {
        let is_key = (0..key.len()).any(|position| name(position) == *column);
        has_values |= !is_key && !matches!(cell, Cell::Value(Value::Null));
        *cell = Cell::Value(Value::Null);
    }
    for (position, part) in parts.iter().enumerate() {
        let value = match key[position].encoding {
            Encoding::Text => json!(part),
            _ => integer(part)?,
        };
        row.insert(name(position), Cell::Value(value));
    }
    has_values.then_some(row)
}

fn id_of(parts: &[String]) -> String {
    let text = match parts {
        [only] => only.clone(),
        _ => String::from_iter(parts.iter().map(|part| format!("{}:{part}", part.len()))),
    };
    TextKey::bounded(&text, ids::MAX_LEN)
}
