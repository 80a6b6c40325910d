//! Checks that a document has the id of its key. The host sees only keys, so it would take a foreign
//! document for the row whose key it claims, or for a dead letter's.

use mz_sink_guest::convergent::TextKey;
use serde_json::{Value, json};

use super::{Cell, PageRow, exact, integer, key_part};
use crate::ids::{self, IdRule};
use crate::schema::Table;
use crate::types::Encoding;

const WRONG_KEY: &str = "(key attributes that do not match the id)";

/// The row of a document. If its key attributes do not match its id, the row has the key that the id
/// spells and is marked, so that it differs and a repair reaches it. `None` if the id spells no key.
pub(super) fn identified(table: &Table, id: &Value, mut row: PageRow) -> Option<PageRow> {
    let attribute = |column: &usize| {
        table
            .attributes
            .iter()
            .find(|attribute| attribute.column == *column)
    };
    let key = Vec::from_iter(table.key.iter().filter_map(attribute));
    if key.is_empty() {
        // Only the id stores the key.
        return Some(row);
    }
    let parts = (0..key.len()).map(|position| match row.values[table.key[position]].as_ref()? {
        Cell::Value(Value::Null) => None,
        Cell::Value(value) => Some(text_of(value)),
        Cell::Json(json) => Some(json.get().to_owned()),
    });
    let parts: Option<Vec<String>> = parts.collect();
    // Only these encodings are read back with the same spelling that they have in an id.
    let is_comparable = key.iter().all(|attribute| {
        !attribute.is_lossy()
            && matches!(
                attribute.encoding,
                Encoding::Text | Encoding::Integer | Encoding::Unsigned
            )
    });
    let id_text = text_of(id);
    if parts.is_some_and(|parts| !is_comparable || id_of(&parts) == id_text) {
        return Some(row);
    }
    row.extra.push(WRONG_KEY.to_owned());
    if !matches!(table.id, IdRule::Text(_)) {
        row.values[table.key[0]] = Some(Cell::Value(exact(id.clone())));
        return Some(row);
    }
    let parts =
        (0..key.len()).map(|position| key_part(&id_text, position, key.len()).map(str::to_owned));
    let parts = parts
        .collect::<Option<Vec<_>>>()
        .filter(|values| id_of(values) == id_text)?;
    for (position, part) in parts.iter().enumerate() {
        let value = match key[position].encoding {
            Encoding::Integer | Encoding::Unsigned => integer(part)?,
            Encoding::Bool => json!(part.parse::<bool>().ok()?),
            _ => json!(part),
        };
        row.values[table.key[position]] = Some(Cell::Value(value));
    }
    Some(row)
}

fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn id_of(parts: &[String]) -> String {
    let text = match parts {
        [only] => only.clone(),
        _ => String::from_iter(parts.iter().map(|part| format!("{}:{part}", part.len()))),
    };
    TextKey::bounded(&text, ids::MAX_LEN)
}
