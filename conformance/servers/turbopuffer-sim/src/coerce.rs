//! Converts JSON values to an attribute's type, and checks the limits of values.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::error::{Refusal, Result};
use crate::limits::Limits;
use crate::schema::{Attribute, Kind, Type};
use crate::value::{EPOCH, Id, Value, parse_uuid};
use crate::vector::decode_vector;

const MAX_SPARSE_TERMS: usize = 1024;

const MAX_ID_BYTES: usize = 64;

/// Coerces all values of a column in place. Returns the longest value in bytes.
pub(crate) fn coerce_column(
    values: &mut [Value],
    attribute: &Attribute,
    limits: &Limits,
) -> Result<usize> {
    let element_limit = if attribute.filterable {
        limits.filterable_bytes
    } else {
        limits.attribute_bytes
    };
    let mut longest = 0;
    for value in values {
        coerce(value, attribute.ty).map_err(|problem| {
            Refusal::bad(format_args!("attribute `{}`: {problem}", attribute.name))
        })?;
        let size = match value {
            Value::Text(text) => check_element(text.len(), element_limit, attribute)?,
            Value::Array(elements) => {
                let mut size = 0;
                for element in elements {
                    size += check_element(element.logical_bytes(), element_limit, attribute)?;
                }
                size
            }
            _ => continue,
        };
        if size > limits.attribute_bytes {
            return Err(too_long(size, limits.attribute_bytes, attribute));
        }
        longest = longest.max(size);
    }
    Ok(longest)
}

fn check_element(size: usize, limit: usize, attribute: &Attribute) -> Result<usize> {
    if size > limit {
        return Err(too_long(size, limit, attribute));
    }
    Ok(size)
}

fn too_long(size: usize, limit: usize, attribute: &Attribute) -> Refusal {
    let which = if attribute.filterable {
        "filterable "
    } else {
        ""
    };
    Refusal::bad(format_args!(
        "{which}attribute `{}` has a value of {size} bytes, the limit is {limit}",
        attribute.name
    ))
}

/// Coerces one value in place.
pub(crate) fn coerce(value: &mut Value, ty: Type) -> std::result::Result<(), String> {
    match ty {
        Type::Scalar(kind) => coerce_scalar(value, kind),
        Type::Array(kind) => match value {
            Value::Absent | Value::Null => Ok(()),
            Value::Array(elements) => elements.iter_mut().try_for_each(|element| {
                if element.is_null() {
                    return Err("arrays cannot contain null".to_owned());
                }
                coerce_scalar(element, kind)
            }),
            other => Err(mismatch(&ty.name(), other)),
        },
        Type::Vector { dims, half } => coerce_vector(value, dims, half),
        Type::Bytes | Type::Sparse => match value {
            Value::Absent | Value::Null => Ok(()),
            Value::Text(text) if ty == Type::Bytes => STANDARD
                .decode(text.as_bytes())
                .map(drop)
                .map_err(|_| "failed to parse as base64".to_owned()),
            Value::Sparse(weights) if ty == Type::Sparse => {
                if weights.len() > MAX_SPARSE_TERMS {
                    return Err(format!(
                        "a sparse vector can have at most {MAX_SPARSE_TERMS} dimensions"
                    ));
                }
                weights.iter_mut().try_for_each(|(_, weight)| {
                    *weight = round_to_f16(*weight);
                    weight
                        .is_finite()
                        .then_some(())
                        .ok_or_else(|| "vector elements must be finite".to_owned())
                })
            }
            other => Err(mismatch(&ty.name(), other)),
        },
    }
}

fn coerce_scalar(value: &mut Value, kind: Kind) -> std::result::Result<(), String> {
    let coerced = match (&*value, kind) {
        (Value::Absent | Value::Null, _)
        | (Value::Text(_), Kind::String)
        | (Value::Uint(_), Kind::Uint)
        | (Value::Float(_), Kind::Float)
        | (Value::Bool(_), Kind::Bool) => return Ok(()),
        (Value::Int(_), Kind::Int) => return Ok(()),
        (Value::Uint(number), Kind::Int) => i64::try_from(*number).ok().map(Value::Int),
        (Value::Uint(number), Kind::Float) => Some(Value::Float(*number as f64)),
        (Value::Int(number), Kind::Float) => Some(Value::Float(*number as f64)),
        (Value::Text(text), Kind::Uuid) => Some(Value::Uuid(
            parse_uuid(text.as_str()).ok_or("failed to parse as UUID")?,
        )),
        (Value::Text(text), Kind::Datetime) => {
            Some(Value::Datetime(parse_datetime(text.as_bytes())?))
        }
        _ => None,
    };
    *value = match (coerced, &*value, kind) {
        (Some(coerced), ..) => coerced,
        (None, Value::Float(_) | Value::Uint(_), Kind::Int) => {
            return Err("number cannot be represented as signed 64-bit integer".to_owned());
        }
        (None, Value::Float(_) | Value::Int(_), Kind::Uint) => {
            return Err("number cannot be represented as unsigned 64-bit integer".to_owned());
        }
        (None, other, _) => return Err(mismatch(kind.name(), other)),
    };
    Ok(())
}

fn mismatch(expected: &str, got: &Value) -> String {
    format!(
        "type mismatch, expected {expected}, but got {}",
        got.json_kind()
    )
}

/// The date is required, but time and zone are optional. Fractions below a millisecond are cut off.
fn parse_datetime(text: &[u8]) -> std::result::Result<i64, String> {
    let pieces = jiff::fmt::temporal::Pieces::parse(text)
        .map_err(|_| "failed to parse as DateTime: not enough information")?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let elapsed = local.duration_since(EPOCH);
    let offset = pieces
        .to_numeric_offset()
        .map_or(0, |offset| offset.seconds());
    let millis = elapsed.subsec_nanos().div_euclid(1_000_000);
    Ok((elapsed.as_secs() - i64::from(offset)) * 1000 + i64::from(millis))
}

fn coerce_vector(value: &mut Value, dims: usize, half: bool) -> std::result::Result<(), String> {
    let mut vector: Vec<f32> = match &*value {
        Value::Vector(vector) => vector.to_vec(),
        Value::Absent | Value::Null => return Ok(()),
        Value::Text(text) => decode_vector(text.as_str()).map_err(|refusal| refusal.text)?,
        Value::Array(elements) => elements
            .iter()
            .map(|element| match element {
                Value::Uint(number) => Ok(*number as f32),
                Value::Int(number) => Ok(*number as f32),
                Value::Float(number) => Ok(*number as f32),
                other => Err(mismatch("a number", other)),
            })
            .collect::<std::result::Result<_, _>>()?,
        other => return Err(mismatch("a vector", other)),
    };
    if vector.len() != dims {
        return Err(format!("expected {dims} dimensions, got {}", vector.len()));
    }
    if half {
        vector = vector.into_iter().map(round_to_f16).collect();
    }
    if vector.iter().any(|number| !number.is_finite()) {
        return Err("vector elements must be finite".to_owned());
    }
    *value = Value::Vector(vector.into());
    Ok(())
}

/// Rounds to IEEE 754 binary16, by adding a number so large that the sum has no room for the other 13 bits.
fn round_to_f16(number: f32) -> f32 {
    let exponent = (number.abs().to_bits() >> 23).clamp(127 - 14, 127 + 16);
    let large = f32::from_bits((exponent + 13) << 23);
    let rounded = (number.abs() + large) - large;
    let limited = if rounded > 65_504.0 {
        f32::INFINITY
    } else {
        rounded
    };
    limited.copysign(number)
}

/// The kind of ids in a namespace without a declared one. Its first id decides this.
pub(crate) fn infer_id_kind(value: &Value) -> Kind {
    match value {
        Value::Text(_) => Kind::String,
        _ => Kind::Uint,
    }
}

/// Turns a parsed value into an id of the given kind.
pub(crate) fn coerce_id(value: Value, kind: Kind) -> Result<Id> {
    let kind_of_json = value.json_kind();
    match (value, kind) {
        (Value::Uint(number), Kind::Uint) => Ok(Id::Uint(number)),
        (Value::Int(_) | Value::Float(_), Kind::Uint) => Err(Refusal::bad(
            "id cannot be represented as unsigned 64-bit integer",
        )),
        (Value::Text(text), Kind::String) if text.len() > MAX_ID_BYTES => {
            Err(Refusal::bad(format_args!(
                "id of {} bytes is too long, the limit is {MAX_ID_BYTES}",
                text.len()
            )))
        }
        (Value::Text(text), Kind::String) => Ok(Id::Text(text)),
        (Value::Text(text), Kind::Uuid) => parse_uuid(text.as_str())
            .map(Id::Uuid)
            .ok_or_else(|| Refusal::bad("id is not a valid UUID")),
        _ => Err(Refusal::bad(format_args!(
            "id type mismatch: expected {}, but got {kind_of_json}",
            kind.name()
        ))),
    }
}
