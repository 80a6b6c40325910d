//! Reads the JSON of a column as a template value.

use std::collections::BTreeMap;
use std::rc::Rc;

use mz_sink_guest::json_text::plain_string;
use mz_sink_guest::text::Type;
use serde_json::value::RawValue;

use super::{MAX_DEPTH, Meaning, Value};

/// Leaves room for the levels that a template adds.
const MAX_PARSED_DEPTH: usize = MAX_DEPTH / 2;

impl Value {
    /// `ty` shows which strings are numbers or times, and which numbers are exact.
    pub fn from_json(json: &str, ty: &Type) -> Option<Self> {
        parse(json, ty, 0)
    }
}

fn parse(json: &str, ty: &Type, depth: usize) -> Option<Value> {
    Some(match json.bytes().next()? {
        b'n' => Value::Null,
        b't' => Value::Bool(true),
        b'f' => Value::Bool(false),
        b'"' => {
            let text: Rc<str> = match plain_string(json) {
                Some(text) => text.into(),
                None => serde_json::from_str::<String>(json).ok()?.into(),
            };
            if is_exact(ty) || matches!(ty, Type::Float32 | Type::Float64) {
                Value::Quoted(text)
            } else {
                Value::String(text, Meaning::of(ty))
            }
        }
        b'[' | b'{' if depth == MAX_PARSED_DEPTH => Value::Verbatim(json.into()),
        b'[' => {
            let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            let item = |json: &RawValue| match ty {
                // An array's type does not say how many dimensions it has.
                Type::Array(_) if json.get().starts_with('[') => parse(json.get(), ty, depth + 1),
                _ => parse(json.get(), member_type(ty, ""), depth + 1),
            };
            items.into_iter().map(item).collect::<Option<_>>()?
        }
        b'{' => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
            let members = members.into_iter().map(|(name, json)| {
                let value = parse(json.get(), member_type(ty, &name), depth + 1)?;
                Some((name, value))
            });
            Value::object(members.collect::<Option<Vec<_>>>()?)
        }
        // JavaScript's JSON drops the sign.
        _ if depth > 0 && json == "-0.0" => Value::Verbatim(json.into()),
        _ if is_exact(ty) => Value::Exact(json.into()),
        // The numbers in `jsonb` are decimals.
        _ if *ty == Type::Json => Value::Exact(Value::number_of(json)?.text().into()),
        _ => Value::number_of(json)?,
    })
}

fn is_exact(ty: &Type) -> bool {
    use Type::{Int16, Int32, Int64, MzTimestamp, Numeric, Uint16, Uint32, Uint64};
    matches!(
        ty,
        Int16 | Int32 | Int64 | Uint16 | Uint32 | Uint64 | MzTimestamp | Numeric
    )
}

/// The type of a container's elements, or of the field `name` of a record.
fn member_type<'a>(ty: &'a Type, name: &str) -> &'a Type {
    match ty {
        Type::Array(element) | Type::List(element) | Type::Map(element) => element,
        Type::Record(fields) => {
            let field = fields.iter().find(|(field, _)| field == name);
            field.map_or(&Type::Other, |(_, ty)| ty)
        }
        _ => ty,
    }
}
