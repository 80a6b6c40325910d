//! How the stored `_source` of a document can differ from what was written.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

/// No double has a larger decimal exponent.
const MAX_EXPONENT: i32 = 324;

/// The `_source` parameter of a mapping.
#[derive(Debug, Default)]
pub(crate) struct SourceFilter(pub(crate) Value);

impl SourceFilter {
    /// Whether all of a top-level field is stored.
    pub(crate) fn keeps(&self, field: &str) -> bool {
        let is_disabled = self.0["enabled"] == false || self.0["enabled"] == "false";
        !is_disabled && self.selects(field)
    }

    /// Whether `includes` and `excludes` keep all of a top-level field, regardless of `enabled`.
    pub(crate) fn selects(&self, field: &str) -> bool {
        let includes = strings(&self.0["includes"]);
        let excludes = strings(&self.0["excludes"]);
        let below = format!("{field}.");
        (includes.is_empty() || includes.iter().any(|pattern| matches(pattern, field)))
            && !excludes
                .iter()
                .any(|pattern| matches(pattern, field) || pattern.starts_with(&below))
    }
}

/// The strings of a parameter that takes one or several.
pub(crate) fn strings(value: &Value) -> Vec<&str> {
    let values = value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice);
    values.iter().filter_map(Value::as_str).collect()
}

/// Whether a name matches a pattern with `*`.
pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    name.strip_prefix(start)
        .and_then(|name| name.strip_suffix(end))
        .and_then(|name| {
            middle
                .split('*')
                .try_fold(name, |left, part| Some(left.split_once(part)?.1))
        })
        .is_some()
}

/// Materialize's spelling of a number that the server has written as Java does, such as `1.0E-5`.
pub(crate) fn plain_number(number: &str) -> Option<String> {
    let (mantissa, exponent) = number.split_once('E')?;
    let exponent: i32 = exponent.parse().ok()?;
    let (whole, fraction) = mantissa.trim_start_matches('-').split_once('.')?;
    if whole.len() != 1 || !(-MAX_EXPONENT..=MAX_EXPONENT).contains(&exponent) {
        return None;
    }
    let sign = if mantissa.starts_with('-') { "-" } else { "" };
    let fraction = fraction.trim_end_matches('0');
    let shift = exponent.unsigned_abs() as usize;
    Some(if exponent < 0 {
        format!("{sign}0.{whole:0>shift$}{fraction}")
    } else if shift < fraction.len() {
        format!("{sign}{whole}{}.{}", &fraction[..shift], &fraction[shift..])
    } else {
        format!("{sign}{whole}{fraction:0<shift$}")
    })
}

/// Materialize's spelling of JSON that the server has serialized again: sorted keys and plain numbers.
/// The caller must bound its depth.
pub(crate) fn plain_json(json: &RawValue) -> serde_json::Result<Box<RawValue>> {
    let text = json.get();
    match text.bytes().next() {
        Some(b'{') => {
            let entries: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
            let entries = entries
                .into_iter()
                .map(|(key, value)| Ok((key, plain_json(value)?)));
            to_raw_value(&entries.collect::<serde_json::Result<BTreeMap<_, _>>>()?)
        }
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(text)?;
            let items = items.into_iter().map(plain_json);
            to_raw_value(&items.collect::<Result<Vec<_>, _>>()?)
        }
        Some(b'"') => to_raw_value(&serde_json::from_str::<String>(text)?),
        _ => RawValue::from_string(plain_number(text).unwrap_or_else(|| text.into())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rewritten_json_gets_its_spelling_back() {
        let stored = r#"{"b":[1.0E-5,-1.25E-4,1.23456785E7,1.0E10,1.5,1.0E999],"a":"1.0E1\u001F"}"#;
        let plain = plain_json(serde_json::from_str(stored).unwrap()).unwrap();
        assert_eq!(
            plain.get(),
            r#"{"a":"1.0E1\u001f","b":[0.00001,-0.000125,12345678.5,10000000000,1.5,1.0E999]}"#
        );
    }

    #[test]
    fn a_filter_keeps_only_whole_fields() {
        for (filter, is_kept) in [
            (json!(null), true),
            (json!({ "enabled": false }), false),
            (
                json!({ "includes": [], "excludes": ["title*e", "*.raw"] }),
                true,
            ),
            (json!({ "includes": "t*t*" }), true),
            (json!({ "includes": ["body"] }), false),
            (json!({ "excludes": ["*le"] }), false),
            (json!({ "excludes": ["title.en"] }), false),
        ] {
            assert_eq!(
                SourceFilter(filter.clone()).keeps("title"),
                is_kept,
                "{filter}"
            );
        }
    }
}
