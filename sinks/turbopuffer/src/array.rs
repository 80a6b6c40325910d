//! Converts arrays and lists to turbopuffer's array types, which have one dimension and no nulls.

use mz_sink_guest::text::{self, Type};

use crate::scalar::{self, DATETIME_MICROS, MICROS_PER_DAY};
use crate::schema::MAX_VALUE_LEN;
use crate::screen::InvalidValue;
use crate::types::AttributeType;

/// Appends a value of type `ty` as a JSON array of `element`. `max_len` limits each element, in bytes.
pub(crate) fn push(
    ty: &Type,
    element: AttributeType,
    max_len: usize,
    value: &str,
    out: &mut Vec<u8>,
) -> Result<(), InvalidValue> {
    let start = out.len();
    let mut end = out.len();
    let mut error = InvalidValue::NotFlat;
    let written = ty.write_json_with(value, out, &mut |ty, value, out| {
        // More than one bracket or comma since the last element is a NULL or another dimension.
        if out.len() != end + 1 {
            return None;
        }
        let pushed = push_element(ty, element, max_len, value, out);
        end = out.len();
        pushed.map_err(|invalid| error = invalid).ok()
    });
    written.ok_or(error)?;
    if out.len() != end + 1 && &out[start..] != b"[]" {
        Err(InvalidValue::NotFlat)
    } else if out.len() - start > MAX_VALUE_LEN {
        Err(InvalidValue::TooLong(MAX_VALUE_LEN))
    } else {
        Ok(())
    }
}

fn push_element(
    ty: &Type,
    element: AttributeType,
    max_len: usize,
    value: &str,
    out: &mut Vec<u8>,
) -> Result<(), InvalidValue> {
    let bytes = value.as_bytes();
    match element {
        AttributeType::Uint if value.starts_with('-') => return Err(InvalidValue::Negative),
        // Typed JSON would quote large integers and every numeric.
        AttributeType::Int | AttributeType::Uint => text::append(bytes, out),
        AttributeType::Float if !scalar::is_finite(value) => return Err(InvalidValue::NotFinite),
        AttributeType::Float => scalar::push_decimal(value, out),
        AttributeType::Datetime => {
            let micros = match ty {
                Type::Date => {
                    text::parse_date(bytes).map(|days| days.saturating_mul(MICROS_PER_DAY))
                }
                _ => text::parse_timestamp(bytes, *ty == Type::TimestampTz),
            };
            let micros = micros.filter(|micros| DATETIME_MICROS.contains(micros));
            scalar::push_datetime(micros.ok_or(InvalidValue::YearOutOfRange)?, out);
        }
        _ if value.len() > max_len => return Err(InvalidValue::TooLong(max_len)),
        _ => ty.write_json(value, out),
    }
    Ok(())
}
