//! Normalizes typed values for comparison.
//!
//! Both sides are converted to Materialize's text form, because a repair needs keys in that form.
//! Distinctions that typed JSON cannot express, such as array bounds, are removed.

use mz_sink_core::chunk::Value;
use mz_sink_core::spelling::Spelling;
use mz_sink_core::text;
use mz_sink_core::typed::{Type, map_elements, to_text, unquote};
use mz_sink_core::types::{ColumnType, View};
use mz_sink_text::{parse_base64, parse_iso_date, parse_iso_timestamp};

use super::normalize::{Normalization, float, plain_decimal, plain_json};

/// Converts a typed JSON value from a page to its text form. JSON that does not have the shape of
/// `ty` is only unquoted.
pub(super) fn page_text(ty: &Type, json: &str) -> String {
    to_text(ty, json, scalar_text).unwrap_or_else(|| unquote(json).into())
}

fn scalar_text(ty: &Type, json: &str) -> String {
    let text = unquote(json);
    let bytes;
    let value = match ty {
        Type::Json => return json.into(),
        Type::Int16
        | Type::Int32
        | Type::Int64
        | Type::Uint16
        | Type::Uint32
        | Type::Uint64
        | Type::MzTimestamp
        | Type::Numeric
            if text.contains(['.', 'e', 'E']) =>
        {
            return plain_decimal(&text).unwrap_or_else(|| text.into());
        }
        Type::Boolean => text.parse().ok().map(Value::Boolean),
        Type::Date => {
            // A target without a date type returns a date as a timestamp at midnight.
            let (date, time) = text.split_once('T').unwrap_or((&text, ""));
            let is_midnight = time.chars().all(|c| "0:.+Z".contains(c));
            if is_midnight {
                parse_iso_date(date.as_bytes()).map(Value::Int)
            } else {
                None
            }
        }
        Type::Timestamp | Type::TimestampTz => parse_iso_timestamp(text.as_bytes()).map(Value::Int),
        Type::Bytes => {
            bytes = parse_base64(text.as_bytes());
            bytes.as_deref().map(Value::Bytes)
        }
        _ => None,
    };
    value.map_or_else(
        || text.into(),
        |value| text::to_string(value, &ColumnType::of_element(ty)),
    )
}

/// Returns the normal form of a container or `jsonb` value. Returns `None` for a JSON null, because
/// typed JSON cannot distinguish it from SQL NULL.
pub(super) fn normalize(ty: &Type, text: &str, declared: &[Normalization]) -> Option<String> {
    let element = |ty: &ColumnType, text: &str| {
        let normal = match ty {
            ColumnType::Json if text == "null" => return None,
            ColumnType::Json => plain_json(text),
            ColumnType::Numeric(_) => plain_decimal(text),
            ColumnType::Float32 | ColumnType::Float64 => float(text, *ty == ColumnType::Float32),
            _ => text::map_time(text, ty, |micros| micros),
        };
        let apply = |text: String, normalization: &Normalization| {
            normalization.apply(&text, ty).unwrap_or(text)
        };
        Some(
            declared
                .iter()
                .fold(normal.unwrap_or_else(|| text.into()), apply),
        )
    };
    let text = match ty {
        Type::Json => return element(&ColumnType::Json, text),
        // In JSON, the dimensions of a `jsonb[]` look like elements that are arrays. A round trip
        // through JSON makes both sides resolve that ambiguity in the same way.
        Type::Array(of) if **of == Type::Json => {
            let mut json = Vec::new();
            ty.write_json(text, &mut json);
            page_text(ty, &String::from_utf8_lossy(&json))
        }
        // Replace NUL in the whole text, because `map_elements` does not visit the keys of maps.
        _ if declared.contains(&Normalization::ReplaceNul) => text.replace('\0', "\u{fffd}"),
        _ => text.into(),
    };
    Some(map_elements(ty, &text, element).unwrap_or(text))
}

/// Returns the key in the normal form in which typed values are compared. Returns `None` if no key
/// column is a container or `jsonb`, because the typed form then loses no information.
pub fn normal_key(view: &View, key: Vec<Option<String>>) -> Option<Vec<Option<String>>> {
    let mut key = Spelling::New.of_key(view, key);
    let mut is_lossy = false;
    for (column, value) in view.key.iter().zip(&mut key) {
        let ty = view.columns[*column].ty.value_type();
        if ty.is_container() || ty == Type::Json {
            is_lossy = true;
            *value = value.as_ref().and_then(|text| normalize(&ty, text, &[]));
        }
    }
    is_lossy.then_some(key)
}

#[cfg(test)]
mod tests;
