//! Splits and writes JSON text without allocating, for the built-in sinks that do so for every row.

use crate::text::needs_escapes;

/// Returns the names and values of an object's members, both as JSON text, in document order. Returns
/// `None` for any other value. The text is not validated, and the members of invalid JSON are arbitrary.
pub fn members(object: &str) -> Option<impl Iterator<Item = (&str, &str)>> {
    let mut rest = object.trim_ascii_start().strip_prefix('{')?;
    Some(std::iter::from_fn(move || {
        let (name, after_name) = split_value(rest)?;
        let (value, after_value) = split_value(after_name.strip_prefix(':')?)?;
        rest = after_value.strip_prefix(',').unwrap_or_default();
        Some((name, value))
    }))
}

/// Splits `json` after its first value, and removes the white space around that value.
fn split_value(json: &str) -> Option<(&str, &str)> {
    let json = json.trim_ascii_start();
    let bytes = json.as_bytes();
    let length = match bytes.first()? {
        b'"' => string_end(bytes, 0)?,
        b'[' | b'{' => container_end(bytes)?,
        _ => (bytes.iter()).position(|byte| matches!(byte, b',' | b'}' | ..=b' '))?,
    };
    let (value, rest) = json.split_at_checked(length)?;
    Some((value, rest.trim_ascii_start()))
}

/// Returns the index after the closing quote of the string that begins at `start`.
fn string_end(json: &[u8], start: usize) -> Option<usize> {
    let mut index = start + 1;
    loop {
        match json.get(index)? {
            b'"' => return Some(index + 1),
            b'\\' => index += 2,
            _ => index += 1,
        }
    }
}

/// Returns the index after the array or object with which `json` begins.
fn container_end(json: &[u8]) -> Option<usize> {
    let mut depth = 0usize;
    let mut index = 0;
    loop {
        match json.get(index)? {
            b'"' => index = string_end(json, index)? - 1,
            b'[' | b'{' => depth += 1,
            b']' | b'}' if depth == 1 => return Some(index + 1),
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        index += 1;
    }
}

/// Returns the content of a JSON string without escapes, and `None` for any other JSON.
pub fn plain_string(json: &str) -> Option<&str> {
    let content = json.strip_prefix('"')?.strip_suffix('"')?;
    (!needs_escapes(content.as_bytes())).then_some(content)
}

/// Appends `text` as a JSON string, with the escapes that `serde_json` uses.
pub fn push_quoted(text: &str, out: &mut String) {
    if needs_escapes(text.as_bytes()) {
        out.push_str(&serde_json::to_string(text).unwrap_or_default());
    } else {
        out.push('"');
        out.push_str(text);
        out.push('"');
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use serde_json::Value;
    use serde_json::value::RawValue;

    use super::*;

    const TEXT: &str = r#"[a"\\/{}\[\],: \n\x08\x7fé]{0,12}"#;

    fn value() -> impl Strategy<Value = Value> {
        let scalar = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<f64>().prop_map(Value::from),
            TEXT.prop_map(Value::from),
        ];
        scalar.prop_recursive(3, 12, 3, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
                prop::collection::btree_map(TEXT, inner, 0..3).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #[test]
        fn members_are_those_that_a_parser_finds(
            object in prop::collection::btree_map(TEXT, value(), 0..5),
        ) {
            let texts = [serde_json::to_string(&object)?, serde_json::to_string_pretty(&object)?];
            for json in texts {
                let parsed: BTreeMap<String, &RawValue> = serde_json::from_str(&json)?;
                let expected = parsed.into_iter().map(|(name, value)| (name, value.get()));
                let decoded = |(name, value)| (serde_json::from_str(name).unwrap(), value);
                prop_assert!(members(&json).unwrap().map(decoded).eq(expected));
            }
        }

        #[test]
        fn invalid_json_has_a_finite_number_of_members(rest in TEXT) {
            let json = format!("{{{rest}");
            prop_assert!(members(&json).unwrap().count() < json.len());
        }

        #[test]
        fn strings_are_written_and_read_as_by_serde(text in TEXT) {
            let mut json = String::new();
            push_quoted(&text, &mut json);
            prop_assert_eq!(&json, &serde_json::to_string(&text)?);
            prop_assert_eq!(plain_string(&json), (!json.contains('\\')).then_some(&*text));
        }
    }
}
