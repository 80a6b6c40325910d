//! Random values in Materialize's text form.

use std::collections::BTreeMap;

use e2e::Random;
use materialize_sim::Column;
use serde_json::json;

/// A random value for a column of the recorded table, or an array of a scalar type.
pub fn value(column: &Column, random: &mut Random) -> String {
    match (column.sql_type.as_str(), column.name.as_str()) {
        ("character", _) => format!("{:5}", random.below(100_000)),
        ("list", "il") => list(random, |random| element("integer", random)),
        // Sinks cannot tell a nested list with `=>` from a map, and OpenSearch rejects such a row.
        ("list", _) => list(random, |random| {
            list(random, |random| element("text", random).replace("=>", "="))
        }),
        ("map", _) => {
            let entry = |_| (text(random), element("integer", random));
            let entries: BTreeMap<_, _> = (0..3).map(entry).collect();
            let entry = |(key, value)| format!("{}=>{value}", quoted(key, "=>"));
            let entries: Vec<_> = entries.into_iter().map(entry).collect();
            format!("{{{}}}", entries.join(","))
        }
        (ty, _) => match ty.strip_suffix("[]") {
            Some(ty) => list(random, |random| element(ty, random)),
            None => scalar(ty, random),
        },
    }
}

fn scalar(ty: &str, random: &mut Random) -> String {
    // Every magnitude is as likely as any other.
    let bits = random.below(1 << 32) << 32 | random.below(1 << 32);
    let shift = random.below(64);
    let signed = bits as i64 >> shift;
    let unsigned = bits >> shift;
    match ty {
        "boolean" => ["t", "f"][bits as usize % 2].into(),
        "smallint" => (signed as i16).to_string(),
        "integer" => (signed as i32).to_string(),
        "bigint" => signed.to_string(),
        "uint2" => (unsigned as u16).to_string(),
        "uint4" | "oid" => (unsigned as u32).to_string(),
        "uint8" | "mz_timestamp" => unsigned.to_string(),
        "real" | "double precision" => {
            let number = match shift % 8 {
                0 => -0.0,
                1 | 2 => signed as f64,
                3 | 4 => signed as f64 / 3.0,
                _ if ty == "real" => f32::from_bits(bits as u32).into(),
                _ => f64::from_bits(bits),
            };
            let number = if number.is_finite() { number } else { 0.0 };
            let text = if ty == "real" {
                format!("{:?}", number as f32)
            } else {
                format!("{number:?}")
            };
            let text = text.trim_end_matches(".0").replace('e', "e+");
            text.replace("+-", "-")
        }
        "numeric" => format!("{signed}{}", fraction(random)),
        "text" | "character varying" => text(random),
        "bytea" => format!("\\x{}", &format!("{bits:016x}")[..shift as usize % 9 * 2]),
        "uuid" => format!(
            "{:08x}-0000-4000-8000-{:012x}",
            bits >> 32,
            unsigned % (1 << 48)
        ),
        "jsonb" => json(random, 3),
        "date" => format!(
            "{:04}-{:02}-{:02}",
            1 + random.below(9999),
            1 + random.below(12),
            1 + random.below(28)
        ),
        "time" => time(random, 24),
        "timestamp without time zone" => format!("{} {}", scalar("date", random), time(random, 24)),
        "timestamp with time zone" => scalar("timestamp without time zone", random) + "+00",
        "interval" => interval(random),
        "int4range" => format!("[{},{})", signed as i16, 40_000 + unsigned as u16 as u32),
        "daterange" => format!("[{},)", scalar("date", random)),
        _ => panic!("there is no generator for the type {ty}"),
    }
}

fn text(random: &mut Random) -> String {
    let pieces: Vec<_> =
        "a|B|0|-0|1.50| |\t|\n|\"|'|\\|,|{|}|[|:|=>|é|😀|\u{1}|\u{2028}|NULL|null|true"
            .split('|')
            .collect();
    let piece = |random: &mut Random| pieces[random.below(pieces.len() as u64) as usize];
    (0..random.below(5)).map(|_| piece(random)).collect()
}

/// Up to six digits after a point, without trailing zeros.
fn fraction(random: &mut Random) -> String {
    let step = 10_u64.pow(random.below(7) as u32);
    let digits = format!(".{:06}", random.below(1_000_000) / step * step);
    digits.trim_end_matches('0').trim_end_matches('.').into()
}

fn time(random: &mut Random, hours: u64) -> String {
    let [hour, minute, second] = [hours, 60, 59].map(|end| random.below(end));
    format!(
        "{hour:02}:{minute:02}:{:02}{}",
        second + 1,
        fraction(random)
    )
}

fn interval(random: &mut Random) -> String {
    let [months, days] = [30, 3].map(|max: i64| random.below(2 * max as u64) as i64 - max);
    let mut text = String::new();
    let mut sign = "";
    for (count, unit) in [(months / 12, "year"), (months % 12, "month"), (days, "day")] {
        if count != 0 {
            let plus = if count > 0 { sign } else { "" };
            let plural = if count == 1 { "" } else { "s" };
            text += &format!("{plus}{count} {unit}{plural} ");
            sign = if count < 0 { "+" } else { "" };
        }
    }
    text + [sign, "-"][random.below(2) as usize] + &time(random, 1000)
}

fn json(random: &mut Random, depth: u64) -> String {
    match random.below(4 + depth.min(1) * 2) {
        0 => ["null", "true", "false"][random.below(3) as usize].into(),
        1 | 2 => scalar("numeric", random),
        3 => json!(text(random)).to_string(),
        4 => {
            let items = (0..random.below(3)).map(|_| json(random, depth - 1));
            format!("[{}]", items.collect::<Vec<_>>().join(","))
        }
        _ => {
            let entries = (0..random.below(3)).map(|_| (text(random), json(random, depth - 1)));
            let entries = entries.collect::<BTreeMap<_, _>>().into_iter();
            let entries = entries.map(|(key, value)| format!("{}:{value}", json!(key)));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(","))
        }
    }
}

fn list(random: &mut Random, item: impl Fn(&mut Random) -> String) -> String {
    let items: Vec<_> = (0..random.below(4)).map(|_| item(random)).collect();
    format!("{{{}}}", items.join(","))
}

fn element(ty: &str, random: &mut Random) -> String {
    if random.below(8) == 0 {
        "NULL".into()
    } else {
        quoted(scalar(ty, random), "")
    }
}

/// Quotes an element if it has a special character, or one of `more`.
fn quoted(text: String, more: &str) -> String {
    let is_special = |c: char| c.is_ascii_whitespace() || "{},\"\\".contains(c) || more.contains(c);
    if text.is_empty() || text == "NULL" || text.contains(is_special) {
        format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
    } else {
        text
    }
}
