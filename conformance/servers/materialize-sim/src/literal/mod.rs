//! Converts a literal to the text that Materialize prints after it was stored in a column. A form
//! that is not understood is refused. Lists, maps and ranges are stored as written.

mod temporal;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::error::{SqlError, quoted};
use crate::row::Row;
use crate::types::{BOOL, Column, FLOAT8, INT4, INT8, MZ_TIMESTAMP, NUMERIC, element_type};

const FLOAT4: u32 = 700;

/// The digits of a numeric, and so its largest scale.
const PRECISION: i32 = 39;

/// # Errors
/// 22P02 for a literal that is not a value of the type, in a form that the simulator knows.
pub(crate) fn stored_text(column: &Column, literal: &str) -> Result<String, SqlError> {
    canonical(column.oid, column.typmod, literal).ok_or_else(|| {
        let text = format!("invalid input syntax for type {}", column.sql_type);
        SqlError::new("22P02", text).hint(
            "Check the value's range. The simulator knows only common forms, such as ISO 8601 with a numeric offset.",
        )
    })
}

fn canonical(oid: u32, typmod: i32, literal: &str) -> Option<String> {
    let text = literal.trim();
    match oid {
        BOOL => match text.to_ascii_lowercase().as_str() {
            "t" | "true" | "y" | "yes" | "on" | "1" => Some("t".to_owned()),
            "f" | "false" | "n" | "no" | "off" | "0" => Some("f".to_owned()),
            _ => None,
        },
        21 => integer::<i16>(text),
        INT4 => integer::<i32>(text),
        INT8 => integer::<i64>(text),
        16460 => integer::<u16>(text),
        26 | 16462 => integer::<u32>(text),
        16464 | MZ_TIMESTAMP => integer::<u64>(text),
        FLOAT4 | FLOAT8 => float(oid, text),
        NUMERIC if typmod < 4 => numeric(text, PRECISION),
        NUMERIC => numeric(text, (typmod - 4) & 0xffff),
        17 => bytes(literal),
        1042 => {
            let width = usize::try_from(typmod - 4).unwrap_or(1);
            Some(format!("{literal:width$}"))
        }
        1082 => temporal::date(text),
        1083 => temporal::time(text),
        1114 | 1184 => temporal::timestamp(text, oid == 1184, typmod),
        1186 => temporal::interval(text),
        2950 => uuid(text),
        // The first parse limits the depth.
        3802 => serde_json::from_str::<serde_json::Value>(text)
            .ok()
            .and_then(|_| json(text)),
        _ => element_type(oid).map_or(Some(literal.to_owned()), |element| array(element, text)),
    }
}

fn integer<T: std::str::FromStr + ToString>(text: &str) -> Option<String> {
    Some(text.parse::<T>().ok()?.to_string())
}

fn float(oid: u32, text: &str) -> Option<String> {
    let printed = if oid == FLOAT4 {
        format!("{:?}", text.parse::<f32>().ok()?)
    } else {
        format!("{:?}", text.parse::<f64>().ok()?)
    };
    let overflows = printed.ends_with("inf") && text.contains(|c: char| c.is_ascii_digit());
    let printed = printed.trim_end_matches(".0").replace('e', "e+");
    (!overflows).then(|| printed.replace("+-", "-").replace("inf", "Infinity"))
}

/// Applies an `extra_float_digits` of zero or less, as v26.40 does.
pub(crate) fn round_floats(row: &mut Row, oids: &[u32], extra_digits: i32) {
    for (value, oid) in row.iter_mut().zip(oids) {
        let digits = match *oid {
            FLOAT4 => f32::DIGITS,
            FLOAT8 => f64::DIGITS,
            _ => continue,
        };
        let decimals = (digits - 1).saturating_add_signed(extra_digits) as usize;
        if let Some(Ok(number)) = value.as_deref().map(str::parse::<f64>) {
            *value = float(*oid, &format!("{number:.decimals$e}")).or(value.take());
        }
    }
}

/// Rounds half away from zero. The result has no exponent, and no trailing zeros after the point.
fn numeric(text: &str, scale: i32) -> Option<String> {
    if text.eq_ignore_ascii_case("nan") {
        return Some("NaN".to_owned());
    }
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let written = [whole, fraction].concat();
    if written.is_empty() || !written.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    // The padding leaves room for any exponent, the scale and a carry.
    let zeros = "0".repeat(200);
    let exponent: i8 = exponent.parse().ok()?;
    let point = (zeros.len() + whole.len()).checked_add_signed(exponent.into())?;
    let end = point + scale.min(PRECISION) as usize;
    let mut digits = format!("{zeros}{written}{zeros}").into_bytes();
    if digits[end] >= b'5' {
        let last = digits[..end].iter().rposition(|digit| *digit != b'9')?;
        digits[last] += 1;
        digits[last + 1..].fill(b'0');
    }
    let (whole, fraction) = std::str::from_utf8(&digits[..end]).ok()?.split_at(point);
    let whole = whole.trim_start_matches('0');
    let fraction = fraction.trim_end_matches('0');
    let is_negative = text.starts_with('-') && (whole, fraction) != ("", "");
    let printed = format!(
        "{}{whole:0>1}.{fraction}",
        if is_negative { "-" } else { "" }
    );
    (whole.len() <= PRECISION as usize).then(|| printed.trim_end_matches('.').to_owned())
}

fn hexadecimal(text: &str, separator: char) -> Option<String> {
    let digits = text.replace(separator, "").to_ascii_lowercase();
    let is_valid =
        digits.len().is_multiple_of(2) && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_valid.then_some(digits)
}

fn bytes(text: &str) -> Option<String> {
    let digits = match text.strip_prefix("\\x") {
        Some(digits) => hexadecimal(digits, ' ')?,
        None if text.contains('\\') => return None,
        None => text.bytes().map(|byte| format!("{byte:02x}")).collect(),
    };
    Some(format!("\\x{digits}"))
}

fn uuid(text: &str) -> Option<String> {
    let digits =
        hexadecimal(text.trim_matches(['{', '}']), '-').filter(|digits| digits.len() == 32)?;
    Some(
        [0..8, 8..12, 12..16, 16..20, 20..32]
            .map(|group| &digits[group])
            .join("-"),
    )
}

/// Sorts keys and removes whitespace. Numbers stay exact.
fn json(text: &str) -> Option<String> {
    Some(match text.bytes().next()? {
        b'{' => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
            let field = |(key, value): (String, &RawValue)| {
                Some(format!(
                    "{}:{}",
                    serde_json::Value::String(key),
                    json(value.get())?
                ))
            };
            let fields: Option<Vec<_>> = fields.into_iter().map(field).collect();
            format!("{{{}}}", fields?.join(","))
        }
        b'[' => {
            let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            let items: Option<Vec<_>> = items.iter().map(|item| json(item.get())).collect();
            format!("[{}]", items?.join(","))
        }
        b'-' | b'0'..=b'9' => numeric(text, PRECISION)?,
        _ => serde_json::from_str::<serde_json::Value>(text)
            .ok()?
            .to_string(),
    })
}

fn array(element: u32, text: &str) -> Option<String> {
    let mut chars = text.strip_prefix('{')?.chars();
    let mut printed = String::from("{");
    let mut item = String::new();
    let mut depth = 1;
    let mut is_quoted = false;
    while depth > 0 {
        match chars.next()? {
            '"' => loop {
                is_quoted = true;
                match chars.next()? {
                    '"' => break,
                    '\\' => item.push(chars.next()?),
                    other => item.push(other),
                }
            },
            delimiter @ ('{' | ',' | '}') => {
                let value = if is_quoted { &item } else { item.trim_end() };
                if !is_quoted && value.eq_ignore_ascii_case("null") {
                    printed += "NULL";
                } else if is_quoted || !value.is_empty() {
                    printed += &array_element(canonical(element, -1, value)?);
                }
                printed.push(delimiter);
                depth += i32::from(delimiter == '{') - i32::from(delimiter == '}');
                item = String::new();
                is_quoted = false;
            }
            space if space.is_whitespace() && (is_quoted || item.is_empty()) => {}
            other => item.push(other),
        }
    }
    chars.next().is_none().then_some(printed)
}

pub(crate) fn array_element(text: String) -> String {
    let is_special = |c: char| c.is_ascii_whitespace() || "{},\"\\".contains(c);
    if text.is_empty() || text == "NULL" || text.contains(is_special) {
        quoted(&text.replace('\\', "\\\\"))
    } else {
        text
    }
}
