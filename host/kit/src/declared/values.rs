//! Ordinary and hard values of each type, in Materialize's text form.
//!
//! Events are recognized by [words](crate::words) that only one row has. An ordinary text or key has
//! such a word. A hard text has none, because several columns share it, and a sink may omit some.

use mz_sink_core::typed::Type;
use serde_json::json;

pub(super) const TEXTS: &[&str] = &[
    "",
    " a  b ",
    "it's \"so\"",
    "a\\b\\n\nc\td",
    "Grüße, 東京 🍵",
    "<a b='?c&d=%20'>+</a>",
    "null",
    "{\"b\": null, \"a\": 1.0}",
];

/// A number that counts as a word. Fewer digits could appear in an idempotency key by chance.
pub(super) fn long_number(number: usize) -> String {
    (2_137_000_000 + number).to_string()
}

/// An unremarkable value. Different numbers give different values, as far as the type has them.
pub fn ordinary_value(column: &str, sql_type: &str, is_key: bool, number: usize) -> String {
    let bound = |ty| quoted(&of_type(&ty, "", number));
    match (Type::parse(sql_type), sql_type) {
        (Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Numeric, _) if is_key => {
            long_number(number)
        }
        (_, "int4range" | "int8range" | "numrange") => format!("[{number},)"),
        (_, "daterange") => format!("[{},)", bound(Type::Date)),
        (_, "tsrange") => format!("[{},)", bound(Type::Timestamp)),
        (_, "tstzrange") => format!("[{},)", bound(Type::TimestampTz)),
        (ty, _) => {
            let letters = column.chars().filter(char::is_ascii_alphanumeric).take(32);
            of_type(&ty, &letters.collect::<String>(), number)
        }
    }
}

fn of_type(ty: &Type, label: &str, number: usize) -> String {
    let date = format!(
        "{}-{:02}-{:02}",
        2026 + number / 336,
        1 + number / 28 % 12,
        1 + number % 28
    );
    let time = format!(
        "{:02}:{:02}:{:02}",
        number / 3600 % 24,
        number / 60 % 60,
        number % 60
    );
    match ty {
        Type::Boolean => ["f", "t"][number % 2].into(),
        Type::Int16 | Type::Uint16 => (number % 32_768).to_string(),
        Type::Float32 | Type::Float64 | Type::Numeric => format!("{number}.25"),
        // With both delimiters, no value is a part of another one, as `name` is of `nickname`.
        Type::Text => format!("x{number}{label}{number}x"),
        Type::Bytes => format!("\\x{number:08x}"),
        Type::Uuid => {
            let column: usize = label
                .bytes()
                .fold(0, |hash, byte| (hash * 31 + usize::from(byte)) % 100_000);
            format!("c0ffee00-0000-4000-8000-9{column:05}{number:06}")
        }
        Type::Json => format!("{{\"n\":{number}}}"),
        Type::Date => date,
        Type::Time | Type::Interval => time,
        Type::Timestamp => format!("{date} 12:34:56"),
        Type::TimestampTz => format!("{date} 12:34:56+00"),
        Type::Array(element) | Type::List(element) | Type::Map(element) => {
            collection(ty, element, &of_type(element, label, number))
        }
        Type::Record(fields) => {
            let fields = fields
                .iter()
                .map(|(_, ty)| quoted(&of_type(ty, label, number)));
            format!("({})", fields.collect::<Vec<_>>().join(","))
        }
        // Ranges are the only `Other` types that a sink can declare.
        Type::Other => "empty".into(),
        _ => number.to_string(),
    }
}

/// An array, a list or a map with one element.
fn collection(ty: &Type, element: &Type, value: &str) -> String {
    match (ty, element) {
        (Type::Map(_), Type::Map(_)) => format!("{{a=>{value}}}"),
        (Type::Map(_), _) => format!("{{a=>{}}}", quoted(value)),
        (Type::List(_), Type::List(_)) | (Type::Array(_), Type::Array(_)) => format!("{{{value}}}"),
        _ => format!("{{{}}}", quoted(value)),
    }
}

fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "+-.:".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) && !text.eq_ignore_ascii_case("null") {
        return text.into();
    }
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Numbers that a conversion to floating point, or a reformatting, would change.
pub(super) fn precise(ty: &Type) -> &'static [&'static str] {
    match ty {
        Type::Int64 => &["9007199254740993", "-9223372036854775808", "23456789", "0"],
        Type::Uint64 | Type::MzTimestamp => &["9007199254740995", "34567891", "0"],
        Type::Numeric => &["98765432109876543210.12345", "-0.000001", "56781234.5", "0"],
        Type::Float32 => &["0.1", "-0.3", "0"],
        Type::Float64 => &["0.1", "1e+100", "5e-324", "0"],
        Type::Int16 | Type::Int32 => &["0", "-1"],
        // The first number survives any rounding, and so shows that events have the column.
        Type::Json => &[
            r#"{"n":45678912}"#,
            r#"{"n":9007199254740997}"#,
            r#"{"a":[{"n":-12345678909876543210.54321}]}"#,
            "9007199254740999",
        ],
        _ => &[],
    }
}

/// The limits of a type, which a target may refuse.
pub(super) fn extreme(ty: &Type) -> &'static [&'static str] {
    match ty {
        Type::Boolean => &["f", "t"],
        Type::Int16 => &["-32768", "32767"],
        Type::Int32 => &["-2147483648", "2147483647"],
        Type::Int64 => &["-9223372036854775808", "9223372036854775807"],
        Type::Uint16 => &["0", "65535"],
        Type::Uint32 => &["0", "4294967295"],
        Type::Uint64 | Type::MzTimestamp => &["0", "18446744073709551615"],
        Type::Float32 => &["-0.5", "100", "NaN"],
        Type::Float64 => &["-1e-10", "1e+100", "NaN"],
        Type::Numeric => &[
            "-99999999999999999999999999999.9999999999",
            "99999999999999999999999999999.9999999999",
        ],
        Type::Bytes => &["\\x", "\\x00ffdeadbeef"],
        Type::Uuid => &[
            "0000000a-0000-0000-0000-00000000000a",
            "ffffffff-ffff-ffff-ffff-ffffffffffff",
        ],
        Type::Json => &[
            "null",
            "\"a\"",
            "[1,null]",
            "[-99999999999999999999999999999.9999999999]",
            "[99999999999999999999999999999.9999999999]",
        ],
        Type::Date => &["1970-01-01", "9999-12-31", "2024-02-29"],
        Type::Time => &["00:00:00", "23:59:59.999999"],
        Type::Timestamp => &[
            "1970-01-01 00:00:00",
            "9999-12-31 23:59:59",
            "2024-02-29 02:30:00.000001",
        ],
        Type::TimestampTz => &[
            "1970-01-01 00:00:00+00",
            "9999-12-31 23:59:59+00",
            "2024-02-29 02:30:00.000001+00",
        ],
        Type::Interval => &["00:00:00", "-1 days +00:00:00.5"],
        Type::Other => &["empty"],
        _ => &[],
    }
}

/// Empty collections, NULL elements, and member names that need quotes or are special in JavaScript.
pub(super) fn nested(ty: &Type) -> &'static [&'static str] {
    match ty {
        Type::Array(element) | Type::List(element) if **element == Type::Text => {
            &["{}", "{NULL}", r#"{"NULL",NULL,"a, {b}"}"#]
        }
        Type::Array(_) | Type::List(_) => &["{}", "{NULL}"],
        // Two values have `__proto__`, so that it is no word of one row.
        Type::Map(_) => &[
            "{}",
            "{__proto__=>NULL}",
            r#"{__proto__=>NULL,"a, \"b\""=>NULL}"#,
        ],
        Type::Json => &[
            "{}",
            r#"{"a":[{},{"i":1,"row":2}]}"#,
            r#"{"__proto__":null}"#,
            r#"{"__proto__":null,"a, \"b\"":null}"#,
        ],
        _ => &[],
    }
}

/// Values of `ty` that each contain one of the values that `hard` returns for an element or a field.
pub(super) fn containing(ty: &Type, hard: &dyn Fn(&Type) -> Vec<String>) -> Vec<String> {
    match ty {
        // The dimensions of an array cannot be empty or NULL.
        Type::Array(element) if matches!(**element, Type::Array(_)) => containing(element, hard),
        Type::Array(element) | Type::List(element) | Type::Map(element) => {
            let values = hard(element).into_iter();
            values
                .map(|value| collection(ty, element, &value))
                .collect()
        }
        Type::Record(fields) => {
            let ordinary = fields.iter().map(|(_, ty)| quoted(&of_type(ty, "", 0)));
            let ordinary: Vec<_> = ordinary.collect();
            let mut records = Vec::new();
            for (at, (_, field)) in fields.iter().enumerate() {
                for value in hard(field) {
                    let mut values = ordinary.clone();
                    values[at] = quoted(&value);
                    records.push(format!("({})", values.join(",")));
                }
            }
            records
        }
        // The numbers of `jsonb` are among its own hard values.
        Type::Json => {
            let texts = hard(&Type::Text).into_iter();
            texts
                .map(|text| json!({ "a": [text] }).to_string())
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Keys that collide if they are rounded, trimmed, folded to one case, or put into a URL unescaped.
pub(super) fn similar_keys(ty: &Type) -> &'static [&'static str] {
    match ty {
        Type::Text => &[
            "a", "A", "a ", " a", "a/b", "a%2Fb", "a?b", "a#b", "a+b", "a b", "ö\"'\\",
        ],
        Type::Int64 | Type::Uint64 | Type::Numeric => {
            &["9007199254740993", "9007199254740992", "0"]
        }
        Type::Int16 | Type::Int32 => &["0", "-1"],
        Type::Json => &["[9007199254740993]", "[9007199254740992]"],
        Type::Timestamp => &["2026-01-31 12:00:00.000001", "2026-01-31 12:00:00.000002"],
        Type::TimestampTz => &[
            "2026-01-31 12:00:00.000001+00",
            "2026-01-31 12:00:00.000002+00",
        ],
        _ => &[],
    }
}
