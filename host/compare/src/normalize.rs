//! Normalizes values that a sink changes on purpose, for example by rounding them.
//!
//! The sink declares its normalizations in the pages that it reads back. They are applied to both
//! the view and the target before the comparison.

use std::collections::BTreeMap;

use mz_sink_core::text::map_time;
use mz_sink_core::typed::map_elements;
use mz_sink_core::types::ColumnType;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::geometry;

/// The nesting limit for normalizing JSON. More deeply nested values are compared verbatim.
const MAX_DEPTH: usize = 128;

/// A change to values that a sink can declare in `mz:normalize`. `wit/README.md` defines each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Normalization {
    ReplaceNul,
    TrimEnd,
    Decimal,
    Float16,
    Float32,
    Float64,
    Milliseconds,
    /// The column is read back in text form, although the sink gets typed values.
    Text,
    Json,
    Uuid,
    Geometry,
    Geography,
    /// A name that this host does not know, as from a newer sink. Values are left unchanged.
    #[serde(other)]
    Unknown,
}

impl Normalization {
    /// Returns the normal form of a value of type `ty`, or `None` if the value should stay
    /// unchanged.
    pub(super) fn apply(self, text: &str, ty: &ColumnType) -> Option<String> {
        match self {
            Self::ReplaceNul if *ty == ColumnType::Json => {
                let parts = text
                    .split(r"\\")
                    .map(|part| part.replace(r"\u0000", "\u{fffd}"));
                // Normalize the JSON again, because replacing NUL can change the sort order of
                // keys.
                json(&parts.collect::<Vec<_>>().join(r"\\"), decimal, MAX_DEPTH)
            }
            Self::ReplaceNul => {
                let replaced = text.replace('\0', "\u{fffd}");
                let has_maps =
                    matches!(ty, ColumnType::Other(name) if name.contains("map") || name == "list");
                Some(if has_maps && replaced.contains('\u{fffd}') {
                    sorted_maps(&replaced)?
                } else {
                    replaced
                })
            }
            Self::TrimEnd => Some(text.trim_end_matches(' ').into()),
            Self::Decimal => Some(numbers(text, decimal)),
            Self::Float16 => Some(numbers(text, |number| {
                Some(round_to_f16(number.parse().ok()?).to_string())
            })),
            Self::Float32 => Some(numbers(text, |number| {
                Some(number.parse::<f32>().ok()?.to_string())
            })),
            Self::Float64 => Some(numbers(text, |number| {
                Some(number.parse::<f64>().ok()?.to_string())
            })),
            Self::Milliseconds => {
                let floor = |ty: &ColumnType, text: &str| {
                    map_time(text, ty, |micros| {
                        micros.saturating_sub(micros.rem_euclid(1000))
                    })
                    .or_else(|| Some(text.into()))
                };
                match ty {
                    ColumnType::Other(_) => map_elements(&ty.value_type(), text, floor),
                    _ => floor(ty, text),
                }
            }
            Self::Json => json(text, decimal, MAX_DEPTH),
            Self::Uuid => Some(text.replace(['-', '{', '}'], "").to_ascii_lowercase()),
            Self::Geometry => geometry::normalize(text, false),
            Self::Geography => geometry::normalize(text, true),
            Self::Text | Self::Unknown => None,
        }
    }
}

/// Formats the elements of a float array as Materialize does, whichever library printed them:
/// `1e21` becomes `1e+21`. Returns `None` for other types.
pub(super) fn float_array(text: &[u8], ty: &ColumnType) -> Option<String> {
    let is_real = match ty {
        ColumnType::Other(name) if name == "real[]" => true,
        ColumnType::Other(name) if name == "double precision[]" => false,
        _ => return None,
    };
    Some(numbers(std::str::from_utf8(text).ok()?, |number| {
        float(number, is_real)
    }))
}

/// Formats a float as Materialize does inside an array. `is_real` selects 32-bit precision.
pub(super) fn float(number: &str, is_real: bool) -> Option<String> {
    let mut out = Vec::new();
    if is_real {
        mz_sink_text::write_float32(number.parse::<f32>().ok()?.into(), &mut out);
    } else {
        mz_sink_text::write_float64(number.parse().ok()?, &mut out);
    }
    let out = String::from_utf8(out).ok()?;
    Some(
        out.trim_end_matches(".0")
            .replace('e', "e+")
            .replace("+-", "-"),
    )
}

/// Rounds to the nearest IEEE 754 binary16 value, with ties to even. Negative zero becomes zero,
/// because `numeric` has no negative zero.
fn round_to_f16(number: f32) -> f32 {
    const MIN_NORMAL: f32 = 1.0 / 16_384.0;
    const OVERFLOW: f32 = 65_520.0;
    if number.abs() >= OVERFLOW {
        return f32::INFINITY.copysign(number);
    }
    let power_of_two = f32::from_bits(number.to_bits() & f32::INFINITY.to_bits());
    let step = power_of_two.max(MIN_NORMAL) / 1024.0;
    (number / step).round_ties_even() * step + 0.0
}

/// Rewrites a number, or each number of an array or vector.
fn numbers(text: &str, normal: impl Fn(&str) -> Option<String>) -> String {
    const DELIMITERS: [char; 5] = ['{', '}', '[', ']', ','];
    let mut out = String::with_capacity(text.len());
    for part in text.split_inclusive(DELIMITERS) {
        let (number, delimiter) = part.split_at(part.trim_end_matches(DELIMITERS).len());
        let number = number.trim().trim_matches('"');
        out += normal(number).as_deref().unwrap_or(number);
        out += delimiter;
    }
    out
}

/// Returns the canonical form of a decimal number without rounding it: `1.50` becomes `15e-1`.
fn decimal(text: &str) -> Option<String> {
    let float: f64 = text.parse().ok()?;
    if !text.contains(|c: char| c.is_ascii_digit()) {
        return Some(float.to_string());
    }
    let sign = if text.starts_with('-') { "-" } else { "" };
    let text = text.trim_start_matches(['+', '-']);
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let digits = digits.trim_end_matches('0');
    let exponent =
        i64::from(exponent.parse::<i32>().ok()?) + whole.len() as i64 - digits.len() as i64;
    Some(match (digits.trim_start_matches('0'), exponent) {
        ("", _) => "0".into(),
        (digits, 0) => format!("{sign}{digits}"),
        (digits, _) => format!("{sign}{digits}e{exponent}"),
    })
}

/// Like [`decimal`], but without an exponent, which is how Materialize prints numbers.
pub(super) fn plain_decimal(text: &str) -> Option<String> {
    let normal = decimal(text)?;
    let parts = normal.split_once('e');
    let Some((mantissa, Ok(exponent))) = parts.map(|(digits, power)| (digits, power.parse::<i8>()))
    else {
        return Some(normal);
    };
    let (sign, digits) = mantissa.split_at(usize::from(mantissa.starts_with('-')));
    let places = usize::from(exponent.unsigned_abs());
    Some(if exponent > 0 {
        format!("{mantissa}{}", "0".repeat(places))
    } else {
        let (whole, fraction) = digits.split_at(digits.len().saturating_sub(places));
        format!("{sign}{whole:0>1}.{fraction:0>places$}")
    })
}

/// Formats JSON as Materialize prints it.
pub(super) fn plain_json(text: &str) -> Option<String> {
    json(text, plain_decimal, MAX_DEPTH)
}

/// Returns canonical JSON: no whitespace, sorted keys, uniform string escapes, and numbers
/// formatted by `number`.
fn json(text: &str, number: fn(&str) -> Option<String>, depth: usize) -> Option<String> {
    let Some(depth) = depth.checked_sub(1) else {
        return Some(text.into());
    };
    let nested = |value: &RawValue| RawValue::from_string(json(value.get(), number, depth)?).ok();
    let text = text.trim();
    match text.as_bytes().first()? {
        b'{' => {
            let entries: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
            let entries = entries
                .into_iter()
                .map(|(key, value)| Some((key, nested(value)?)));
            serde_json::to_string(&entries.collect::<Option<BTreeMap<_, _>>>()?).ok()
        }
        b'[' => {
            let values: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            serde_json::to_string(&values.into_iter().map(nested).collect::<Option<Vec<_>>>()?).ok()
        }
        b'"' => serde_json::to_string(&serde_json::from_str::<String>(text).ok()?).ok(),
        _ => number(text).or_else(|| Some(text.into())),
    }
}

/// Sorts the entries of each map in Materialize's text of a map or list.
fn sorted_maps(text: &str) -> Option<String> {
    // A stack with one entry for each open brace: the items read so far, and whether they are
    // entries of a map.
    let mut open = vec![(vec![String::new()], false)];
    let mut is_quoted = false;
    let mut is_escaped = false;
    for character in text.chars() {
        match (character, is_quoted) {
            ('{', false) => open.push((vec![String::new()], false)),
            (',', false) => open.last_mut()?.0.push(String::new()),
            ('}', false) => {
                let (mut items, is_map) = open.pop()?;
                if is_map {
                    items.sort_unstable();
                }
                *open.last_mut()?.0.last_mut()? += &format!("{{{}}}", items.join(","));
            }
            _ => {
                let (items, is_map) = open.last_mut()?;
                let item = items.last_mut()?;
                item.push(character);
                *is_map |= !is_quoted && item.ends_with("=>");
                is_quoted ^= character == '"' && !is_escaped;
                is_escaped = character == '\\' && !is_escaped;
            }
        }
    }
    let outermost = open.pop()?;
    open.is_empty().then(|| outermost.0.join(","))
}
