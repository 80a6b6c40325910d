//! Reads the JSON of a column as a template value.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::{MAX_DEPTH, Value};

/// Leaves room for the levels that a template adds.
const MAX_PARSED_DEPTH: usize = MAX_DEPTH / 2;

impl Value {
    pub fn from_json(json: &RawValue) -> Option<Self> {
        parse(json.get(), 0)
    }
}

fn parse(json: &str, depth: usize) -> Option<Value> {
    let inner = |json: &RawValue| parse(json.get(), depth + 1);
    Some(match json.bytes().next()? {
        b'n' => Value::Null,
        b't' => Value::Bool(true),
        b'f' => Value::Bool(false),
        b'"' => serde_json::from_str::<String>(json).ok()?.into(),
        b'[' | b'{' if depth == MAX_PARSED_DEPTH => Value::Verbatim(json.into()),
        b'[' => {
            let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            items.into_iter().map(inner).collect::<Option<_>>()?
        }
        b'{' => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
            let members = members
                .into_iter()
                .map(|(name, json)| Some((name, inner(json)?)));
            Value::object(members.collect::<Option<Vec<_>>>()?)
        }
        // JavaScript's JSON drops the sign.
        _ if depth > 0 && json == "-0.0" => Value::Verbatim(json.into()),
        _ => {
            let number = Value::Number(json.parse().ok()?);
            if json.len() <= f64::DIGITS as usize || digits(json) == digits(&number.text()) {
                number
            } else {
                Value::Verbatim(json.into())
            }
        }
    })
}

/// The significant digits of a number.
fn digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.replace(['-', '.'], "").trim_matches('0').into()
}
