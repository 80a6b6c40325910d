//! What is stored as the `_source` of a document.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::error::Result;
use crate::names::matches;

/// Applies the `_source` parameter of a mapping. With such a filter, or if vectors are derived from the
/// index, the server parses the document and serializes it again.
pub(crate) fn stored(source: &str, filter: &Value, derives_vectors: bool) -> Result<Box<str>> {
    let [includes, excludes] = ["includes", "excludes"].map(|name| {
        let patterns = filter[name].as_array().into_iter().flatten();
        patterns.filter_map(Value::as_str).collect::<Vec<_>>()
    });
    let is_enabled = filter["enabled"] != false;
    if is_enabled && includes.is_empty() && excludes.is_empty() && !derives_vectors {
        return Ok(source.into());
    }
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(source)?;
    fields.retain(|name, _| {
        let is_in = |patterns: &[&str]| patterns.iter().any(|pattern| matches(pattern, name));
        is_enabled && (includes.is_empty() || is_in(&includes)) && !is_in(&excludes)
    });
    Ok(rewritten(&serde_json::to_string(&fields)?)?.into())
}

/// Keys lose their order, and fractions become Java's doubles.
fn rewritten(json: &str) -> Result<String> {
    Ok(match json.bytes().next() {
        Some(b'{') => {
            let entries: BTreeMap<String, &RawValue> = serde_json::from_str(json)?;
            let entries = entries
                .iter()
                .rev()
                .map(|(key, value)| Ok(format!("{}:{}", json!(key), rewritten(value.get())?)));
            format!("{{{}}}", entries.collect::<Result<Vec<_>>>()?.join(","))
        }
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(json)?;
            let items = items.iter().map(|item| rewritten(item.get()));
            format!("[{}]", items.collect::<Result<Vec<_>>>()?.join(","))
        }
        Some(b'-' | b'0'..=b'9') if json.contains(['.', 'e', 'E']) => {
            let number: f64 = serde_json::from_str(json)?;
            let scientific = format!("{number:E}");
            if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
                format!("{number:?}")
            } else if scientific.contains('.') {
                scientific
            } else {
                scientific.replace('E', ".0E")
            }
        }
        _ => json.into(),
    })
}
