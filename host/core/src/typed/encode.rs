//! Converts JSON back to Materialize's text form.

use std::borrow::Cow;
use std::collections::BTreeMap;

use mz_sink_text::{Type, write_element, write_json_string};
use serde_json::value::RawValue;

use crate::types::ColumnType;

/// Bounds the recursion over JSON that comes from a component.
const MAX_DEPTH: usize = 128;

/// Applies `map` to the text of each scalar in a value. If `map` returns `None`, that scalar
/// becomes NULL. Returns `None` if the value is malformed.
pub fn map_elements(
    ty: &Type,
    text: &str,
    map: impl Fn(&ColumnType, &str) -> Option<String>,
) -> Option<String> {
    let mut json = Vec::new();
    ty.write_json_with(text, &mut json, &mut |ty, text, out| {
        match map(&ColumnType::of_element(ty), text) {
            Some(mapped) => write_json_string(mapped.as_bytes(), out),
            None => out.extend_from_slice(b"null"),
        }
        Some(())
    })?;
    to_text(ty, std::str::from_utf8(&json).ok()?, |_, json| {
        unquote(json).into()
    })
}

/// Returns the unescaped contents of a JSON string. Any other JSON is returned unchanged.
pub fn unquote(json: &str) -> Cow<'_, str> {
    match json
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
    {
        None => json.into(),
        Some(plain) if !plain.contains('\\') => plain.into(),
        Some(_) => serde_json::from_str(json).map_or(json.into(), Cow::Owned),
    }
}

/// Converts the JSON of a scalar to its text.
type ScalarText = fn(&Type, &str) -> String;

/// Converts typed JSON to text form. Returns `None` if the JSON does not have the shape of `ty`.
pub fn to_text(ty: &Type, json: &str, scalar: ScalarText) -> Option<String> {
    encode(ty, json, scalar, MAX_DEPTH)
}

fn encode(ty: &Type, json: &str, scalar: ScalarText, depth: usize) -> Option<String> {
    let depth = depth.checked_sub(1)?;
    let push = |element: &Type, json: &str, out: &mut String| {
        let in_record = matches!(ty, Type::Record(_));
        if json != "null" {
            let text = encode(element, json, scalar, depth)?;
            match element {
                Type::Array(_) | Type::List(_) | Type::Map(_) => out.push_str(&text),
                _ if in_record => write_field(&text, out),
                _ => write_element(&text, matches!(ty, Type::Map(_)), out),
            }
        } else if !in_record {
            out.push_str("NULL");
        }
        out.push(',');
        Some(())
    };
    let members = || serde_json::from_str::<BTreeMap<String, &RawValue>>(json).ok();
    let mut out = String::new();
    let (open, close) = match ty {
        Type::Array(element) | Type::List(element) => {
            let has_dimensions =
                matches!(ty, Type::Array(_)) && !matches!(**element, Type::Json | Type::List(_));
            for value in serde_json::from_str::<Vec<&RawValue>>(json).ok()? {
                let is_dimension = has_dimensions && value.get().starts_with('[');
                push(
                    if is_dimension { ty } else { element },
                    value.get(),
                    &mut out,
                )?;
            }
            ('{', '}')
        }
        Type::Map(element) => {
            for (key, value) in members()? {
                write_element(&key, true, &mut out);
                out.push_str("=>");
                push(element, value.get(), &mut out)?;
            }
            ('{', '}')
        }
        Type::Record(fields) => {
            let mut members = members()?;
            for (name, field) in fields {
                push(
                    field,
                    members.remove(name).map_or("null", RawValue::get),
                    &mut out,
                )?;
            }
            members.is_empty().then_some(('(', ')'))?
        }
        _ => return Some(scalar(ty, json)),
    };
    // Remove the trailing comma.
    out.pop();
    Some(format!("{open}{out}{close}"))
}

fn write_field(text: &str, out: &mut String) {
    if text.is_empty() || text.contains(|c: char| "(),\"\\".contains(c) || c.is_ascii_whitespace())
    {
        out.extend(["\"", &text.replace('\\', r"\\").replace('"', "\"\""), "\""]);
    } else {
        out.push_str(text);
    }
}
