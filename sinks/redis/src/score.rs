//! The score of a row in a sorted set: a number, or a time in milliseconds since 1970.

use mz_sink_guest::{ColumnType, ValueRef, text};

use crate::layout::Rejection;
use crate::time::{self, DAY_MS};

const NULL: Rejection = (
    "null-value",
    "the score is NULL; filter such rows or use coalesce in the view",
);
const NOT_A_NUMBER: Rejection = (
    "invalid-score",
    "the score is NaN, which a sorted set cannot hold",
);
const INEXACT: Rejection = (
    "invalid-score",
    "the score is an integer that a double cannot hold; cast it to double precision in the view \
     to round it",
);

/// Whether a column of this type can be a score.
pub(crate) fn accepts(ty: &ColumnType) -> bool {
    use ColumnType::{Float32, Float64, Numeric};
    ty.is_integer() || time::is_time(ty) || matches!(ty, Float32 | Float64 | Numeric(_))
}

/// Returns the score as an argument of ZADD.
pub(crate) fn encode(value: Option<ValueRef<'_>>, ty: &ColumnType) -> Result<Vec<u8>, Rejection> {
    let value = value.ok_or(NULL)?;
    if let Some(milliseconds) = time::unix_ms(value, ty) {
        return integer(milliseconds);
    }
    match value {
        ValueRef::Int(number) => integer(number.into()),
        ValueRef::Uint(number) => integer(number.into()),
        ValueRef::Float(number) => float(number, ty),
        ValueRef::Text(digits) => numeric(digits),
        _ => Err(NOT_A_NUMBER),
    }
}

fn integer(number: i128) -> Result<Vec<u8>, Rejection> {
    if number as f64 as i128 == number {
        Ok(itoa::Buffer::new().format(number).into())
    } else {
        Err(INEXACT)
    }
}

fn float(number: f64, ty: &ColumnType) -> Result<Vec<u8>, Rejection> {
    if number.is_nan() {
        return Err(NOT_A_NUMBER);
    }
    // A `real` gets the score that it prints as, and Rust's `inf` is Redis's too.
    let digits = if *ty == ColumnType::Float32 {
        format!("{:e}", number as f32)
    } else {
        format!("{number:e}")
    };
    Ok(digits.into())
}

fn numeric(digits: &str) -> Result<Vec<u8>, Rejection> {
    let number: f64 = digits.parse().map_err(|_| NOT_A_NUMBER)?;
    if !number.is_finite() {
        return float(number, &ColumnType::Float64);
    }
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_integer = fraction.bytes().all(|digit| digit == b'0');
    if is_integer && format!("{number:.0}") != whole {
        return Err(INEXACT);
    }
    Ok(digits.into())
}

/// Returns the text of the value that has this score, or the score itself if no value has it.
pub(crate) fn decode(score: &[u8], ty: &ColumnType) -> Vec<u8> {
    let Some(number) = parse(score) else {
        return score.into();
    };
    // Redis prints a large integer with an exponent.
    let whole = (number.fract() == 0.0).then_some(number as i128);
    let milliseconds = whole.and_then(|whole| i64::try_from(whole).ok());
    let milliseconds = milliseconds.filter(|milliseconds| milliseconds.abs() < i64::MAX / 1000);
    let mut out = Vec::new();
    match (ty, whole, milliseconds) {
        (ColumnType::Date, _, Some(milliseconds)) if milliseconds % DAY_MS == 0 => {
            text::write_date(milliseconds / DAY_MS, &mut out);
        }
        (ColumnType::Timestamp | ColumnType::TimestampTz, _, Some(milliseconds)) => {
            text::write_timestamp(
                milliseconds * 1000,
                *ty == ColumnType::TimestampTz,
                &mut out,
            );
        }
        (_, Some(whole), _) if ty.is_integer() => out.extend(whole.to_string().bytes()),
        (ColumnType::Float32, ..) => text::write_float32((number as f32).into(), &mut out),
        _ => text::write_float64(number, &mut out),
    }
    out
}

/// Whether `score` is that of the value whose text is `value`.
pub(crate) fn is_of(score: &[u8], value: &[u8], ty: &ColumnType) -> bool {
    let time = time::parse(value, ty).and_then(|time| time::unix_ms(time, ty));
    let expected = time.map(|milliseconds| milliseconds as f64);
    expected.or_else(|| parse(value)) == parse(score)
}

/// The entry of `mz:normalize` with which a column equals its decoded score.
pub(crate) fn normalizations(ty: &ColumnType) -> Option<&'static [&'static str]> {
    match ty {
        ColumnType::Timestamp | ColumnType::TimestampTz => Some(&["milliseconds"]),
        // `decimal` equates 0 and -0, as a sorted set does.
        ColumnType::Numeric(_) | ColumnType::Float32 | ColumnType::Float64 => {
            Some(&["float64", "decimal"])
        }
        _ => None,
    }
}

fn parse(number: &[u8]) -> Option<f64> {
    std::str::from_utf8(number).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NUMERIC: ColumnType = ColumnType::Numeric(None);

    #[test]
    fn a_score_is_exact_or_refused_unless_it_has_a_fraction() {
        for (value, ty, expected) in [
            (
                ValueRef::Int(1 << 60),
                ColumnType::Int64,
                Ok("1152921504606846976"),
            ),
            (
                ValueRef::Int((1 << 53) + 1),
                ColumnType::Int64,
                Err(INEXACT),
            ),
            (ValueRef::Int(i64::MAX), ColumnType::Int64, Err(INEXACT)),
            (ValueRef::Uint(u64::MAX), ColumnType::Uint64, Err(INEXACT)),
            (ValueRef::Text("9007199254740993.00"), NUMERIC, Err(INEXACT)),
            (ValueRef::Text("-12.10"), NUMERIC, Ok("-12.10")),
            (ValueRef::Text("NaN"), NUMERIC, Err(NOT_A_NUMBER)),
            (
                ValueRef::Float(f64::NAN),
                ColumnType::Float64,
                Err(NOT_A_NUMBER),
            ),
            (
                ValueRef::Float(f64::NEG_INFINITY),
                ColumnType::Float64,
                Ok("-inf"),
            ),
            (
                ValueRef::Float(0.1_f32.into()),
                ColumnType::Float32,
                Ok("1e-1"),
            ),
            (ValueRef::Int(-1), ColumnType::Timestamp, Ok("-1")),
            (ValueRef::Int(2), ColumnType::Date, Ok("172800000")),
        ] {
            assert_eq!(encode(Some(value), &ty), expected.map(Vec::from), "{ty:?}");
        }
    }

    #[test]
    fn a_score_is_read_back_as_a_value_of_its_column() {
        for (score, ty, expected) in [
            (
                "1.152921504606847e+18",
                ColumnType::Int64,
                "1152921504606846976",
            ),
            ("1.5", ColumnType::Int64, "1.5"),
            ("0.10000000000000001", ColumnType::Float32, "0.1"),
            ("inf", ColumnType::Float64, "Infinity"),
            ("172800000", ColumnType::Date, "1970-01-03"),
            ("1500", ColumnType::TimestampTz, "1970-01-01 00:00:01.5+00"),
        ] {
            assert_eq!(
                decode(score.as_bytes(), &ty),
                expected.as_bytes(),
                "{score}"
            );
            assert!(is_of(score.as_bytes(), expected.as_bytes(), &ty), "{score}");
        }
    }
}
