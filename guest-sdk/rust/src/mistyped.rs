//! Finds stored values that have the wrong JSON type. The `verify` command converts each value to
//! its column's type before comparing. Without this check it would accept `"1"` for the integer 1,
//! although the target's readers would not.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::json::MAX_EXACT;
use crate::text::Type;

/// The maximum nesting depth to check. The arrays, lists, maps and records of a view are not nested
/// this deeply.
const MAX_DEPTH: usize = 16;

/// Returns whether `json` has the wrong JSON type for a value of `ty`: a string where a number or
/// boolean is expected, or the reverse.
#[must_use]
pub fn is_mistyped(ty: &Type, json: &str) -> bool {
    check(ty, json, MAX_DEPTH)
}

/// Returns the string to report in place of a mistyped value, so that `verify` sees a difference
/// from the view.
#[must_use]
pub fn marked(json: &str) -> String {
    format!("{json} (wrong JSON type)")
}

fn check(ty: &Type, json: &str, depth: usize) -> bool {
    if json == "null" {
        return false;
    }
    let Some(depth) = depth.checked_sub(1) else {
        return false;
    };
    let string = json
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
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
            .and_then(|digits| digits.parse::<i64>().ok())
            .is_some_and(|number| number.unsigned_abs() <= MAX_EXACT),
        Type::Float32 | Type::Float64 => string
            .and_then(|digits| digits.parse::<f64>().ok())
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
        Type::Map(value) => members()
            .values()
            .any(|member| check(value, member.get(), depth)),
        Type::Record(fields) => {
            let members = members();
            fields.iter().any(|(name, ty)| {
                let member = members.get(name);
                member.is_some_and(|member| check(ty, member.get(), depth))
            })
        }
        _ => false,
    }
}
