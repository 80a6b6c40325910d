//! Stores the exact value beside an attribute that rounds it.
//!
//! turbopuffer has no type for a `numeric` or for microseconds. A document whose float or datetime differs
//! from its row therefore also has the attribute `mz_exact_<name>`, with the value as typed JSON has it.
//! Other documents lack that attribute, so a namespace needs no snapshot to gain it.

use mz_sink_guest::text::{self, Type};
use mz_sink_guest::{ColumnData, Error, ValueRef};
use serde_json::{Value, json};

use crate::config::invalid;
use crate::schema::{Attribute, MAX_NAME_LEN, Table};
use crate::types::{Encoding, Rounding};

/// The start of the name of each such attribute.
pub(crate) const PREFIX: &str = "mz_exact_";

/// The digits of a second's fraction that a datetime keeps.
const MILLISECOND_DIGITS: usize = 3;

/// The schema entry for an attribute's exact values; `None` if it needs none. Vectors and integers are
/// rounded only if a setting asks for that.
pub(crate) fn schema(attribute: &Attribute) -> Option<Value> {
    let (ty, scalar) = match (attribute.encoding, &attribute.value_type) {
        (Encoding::Array(_), Type::Array(element) | Type::List(element)) => {
            ("[]string", &**element)
        }
        (_, scalar) => ("string", scalar),
    };
    let is_rounded = matches!(
        (attribute.rounding?, scalar),
        (Rounding::Float64, Type::Numeric)
            | (Rounding::Milliseconds, Type::Timestamp | Type::TimestampTz)
    );
    is_rounded.then(|| json!({ "type": ty, "filterable": false }))
}

/// Fails if an attribute rounds values, and the namespace has no name or no room for the exact ones.
pub(crate) fn check(table: &Table) -> Result<(), Error> {
    let lacks_copy =
        |attribute: &&Attribute| attribute.exact_name.is_none() && schema(attribute).is_some();
    let Some(attribute) = table.attributes.iter().find(lacks_copy) else {
        return Ok(());
    };
    let name = format!("{PREFIX}{}", attribute.name);
    let column = &table.columns[attribute.column];
    // A JSON string is also a valid TOML string.
    let key = json!(column);
    let rename = format!("set `rename = {{ {key} = \"another_name\" }}`");
    let attributes: Value = serde_json::from_str(&table.schema)?;
    let problem = if attributes.get(&name).is_some() {
        format!("which is already in use: {rename}")
    } else if name.len() > MAX_NAME_LEN {
        format!("but names have at most {MAX_NAME_LEN} bytes: {rename}")
    } else {
        "but a namespace cannot have more attributes: remove columns from the view".into()
    };
    Err(invalid(format!(
        "the exact values of column `{column}` of `{}` need the attribute `{name}`, {problem}",
        table.view
    )))
}

/// Writes the exact value of a row, or null if the attribute holds it.
pub(crate) fn push(attribute: &Attribute, column: &ColumnData, row: usize, out: &mut Vec<u8>) {
    match column.get(row) {
        Some(ValueRef::Int(micros)) if micros % 1000 != 0 => {
            out.push(b'"');
            text::write_iso_timestamp(micros, attribute.value_type == Type::TimestampTz, out);
            out.push(b'"');
        }
        Some(ValueRef::Text(value)) if is_rounded(attribute, value) => {
            attribute.value_type.write_json(value, out);
        }
        _ => out.extend_from_slice(b"null"),
    }
}

/// Whether the attribute changes a numeric, or an element of an array, in Materialize's text form.
fn is_rounded(attribute: &Attribute, value: &str) -> bool {
    let mut elements = value.split(['{', '}', ',']);
    if attribute.rounding == Some(Rounding::Milliseconds) {
        return elements.any(|time| fraction(time).len() > MILLISECOND_DIGITS);
    }
    elements.any(|number| {
        number.len() > f64::DIGITS as usize
            && !number
                .parse::<f64>()
                .is_ok_and(|float| float.to_string() == number)
    })
}

/// The digits of a time's fraction of a second.
fn fraction(time: &str) -> &str {
    let (_, rest) = time.split_once('.').unwrap_or_default();
    rest.split(|c: char| !c.is_ascii_digit())
        .next()
        .unwrap_or_default()
}

/// Whether a stored attribute is what the sink writes beside this exact value.
pub(crate) fn rounds_to(exact: &Value, rounded: &Value) -> bool {
    match (exact, rounded) {
        (Value::String(exact), Value::Number(rounded)) => exact.parse().ok() == rounded.as_f64(),
        (Value::String(exact), Value::String(rounded)) => {
            milliseconds(exact) == milliseconds(rounded)
        }
        (Value::Array(exact), Value::Array(rounded)) => {
            let mut pairs = exact.iter().zip(rounded);
            exact.len() == rounded.len() && pairs.all(|(exact, rounded)| rounds_to(exact, rounded))
        }
        _ => false,
    }
}

/// A time in ISO 8601, with three digits of its fraction and without its zone.
fn milliseconds(time: &str) -> String {
    let seconds = time.split(['.', 'Z']).next().unwrap_or_default();
    format!("{seconds}.{:0<3.3}", fraction(time))
}
