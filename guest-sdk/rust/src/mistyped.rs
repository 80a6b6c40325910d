//! Finds stored values that have the wrong JSON type. `verify` compares values as the type of their
//! column, so it would accept `"1"` for the integer 1, although the target's readers would not.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::text::Type;

/// The largest integer that typed JSON has as a number.
const EXACT: u64 = 1 << 53;

/// More levels than the containers of a view have.
const MAX_DEPTH: usize = 16;

/// Whether `json` has a string where the typed JSON of `ty` has a number or boolean, or the reverse.
#[must_use]
pub fn is_mistyped(ty: &Type, json: &str) -> bool {
    check(ty, json, MAX_DEPTH)
}

/// The string to read back in place of such a value, so that it differs from the view's.
#[must_use]
pub fn marked(json: &str) -> String {
    format!("{json} (wrong JSON type)")
}

fn check(ty: &Type, json: &str, depth: usize) -> bool {
    let Some(depth) = depth.checked_sub(1).filter(|_| json != "null") else {
        return false;
    };
    let string = json.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let members = || serde_json::from_str::<BTreeMap<String, &RawValue>>(json).unwrap_or_default();
    match ty {
        Type::Boolean => !matches!(json, "true" | "false"),
        Type::Int16
        | Type::Int32
        | Type::Int64
        | Type::Uint16
        | Type::Uint32
        | Type::Uint64
        | Type::MzTimestamp => string
            .and_then(|it| it.parse::<i64>().ok())
            .is_some_and(|it| it.unsigned_abs() <= EXACT),
        Type::Float32 | Type::Float64 => string
            .and_then(|it| it.parse::<f64>().ok())
            .is_some_and(f64::is_finite),
        Type::Text | Type::Numeric => string.is_none(),
        Type::Array(element) | Type::List(element) => {
            let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
            items.iter().map(|item| item.get()).any(|item| {
                let is_dimension = matches!(ty, Type::Array(_))
                    && !element.is_container()
                    && item.starts_with('[');
                check(if is_dimension { ty } else { element }, item, depth)
            })
        }
        Type::Map(value) => members().values().any(|it| check(value, it.get(), depth)),
        Type::Record(fields) => {
            let members = members();
            fields.iter().any(|(name, ty)| {
                let member = members.get(name);
                member.is_some_and(|it| check(ty, it.get(), depth))
            })
        }
        _ => false,
    }
}
