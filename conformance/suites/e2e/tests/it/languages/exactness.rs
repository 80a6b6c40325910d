//! A sink stores exactly the values that Materialize prints, for every type.

use std::collections::BTreeMap;

use e2e::{Kv, Table, World};
use materialize_sim::Column;
use serde_json::value::RawValue;

use super::in_each_language;
use crate::types::{Row, recorded};

/// Values that programming languages often change, each with a column of the recorded table.
const EXTREMES: [(&str, &str); 43] = [
    ("i8", "9007199254740991"),
    ("i8", "9007199254740992"),
    ("i8", "9007199254740993"),
    ("i8", "-9007199254740993"),
    ("i8", "9223372036854775807"),
    ("i8", "-9223372036854775808"),
    ("u8", "9007199254740993"),
    ("u8", "18446744073709551615"),
    ("f8", "-0"),
    ("f8", "0.30000000000000004"),
    ("f8", "5e-324"),
    ("f8", "1.7976931348623157e308"),
    ("f8", "1e21"),
    ("f8", "123456789012345680"),
    ("f8", "0.0000001"),
    ("f8", "NaN"),
    ("f8", "Infinity"),
    ("f8", "-Infinity"),
    ("f4", "-0"),
    ("f4", "3.4028235e38"),
    ("f4", "1e-45"),
    ("f4", "16777216"),
    ("n", "999999999999999999999999999999999999999"),
    ("n", "-0.000000000000000000000000000000000000001"),
    ("n", "1.10"),
    ("n", "NaN"),
    ("t", ""),
    ("t", "null"),
    ("t", "😀 \u{1d4b3} e\u{301} é \u{fffd}"),
    ("t", "\u{1}\u{7f}\u{85}\u{2028}\u{2029}\u{feff}"),
    (
        "t",
        r#"\u0000 \ " ' </script> {{secret:turbopuffer_api_key}}"#,
    ),
    ("j", r#"{"a":"\u0000","b":12345678901234567890.10}"#),
    ("by", r"\x00"),
    ("d", "0044-03-15 BC"),
    ("d", "99999-12-31"),
    ("ts", "0044-03-15 12:00:00 BC"),
    ("ts", "10000-01-01 00:00:00.000001"),
    ("tz", "10000-01-01 00:00:00+00"),
    ("iv", "-1 years -2 months +3 days -04:05:06.000007"),
    ("ia", "{{1,2},{3,NULL}}"),
    ("ta", r#"{{"a b","\"",NULL},{"NULL","",x}}"#),
    ("mp", r#"{"a\"b"=>"{\"c\"=>1}"}"#),
    ("rec", r#"(1,"a ""b""",,"(2,)")"#),
];

in_each_language!(what_is_stored_is_what_materialize_prints);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn packed_columns_are_as_exact_as_json() {
    what_is_stored_is_what_materialize_prints("kv-columns").await;
}

async fn what_is_stored_is_what_materialize_prints(component: &str) {
    let world = World::simulated(materialize_sim::Options::default());
    let kv = Kv::with(world.await.unwrap(), component).await.unwrap();
    let (columns, rows) = table();
    let control = kv.world.control().unwrap();
    let hour = Some(3_600_000);
    control
        .create_table("types", columns.clone(), hour)
        .unwrap();
    let changes = rows.iter().map(|row| (row.clone(), 1)).collect();
    let time = control.apply("types", changes).unwrap();
    let table = Table {
        name: "types".into(),
        columns: columns.iter().map(|column| column.name.clone()).collect(),
    };
    let mut host = kv.host(&table).unwrap();
    let stored = kv.committed(time, &mut host).await.unwrap();

    let found: BTreeMap<_, _> = stored.texts("types").collect();
    assert_eq!(found.len(), rows.len());
    let mut wrong = Vec::new();
    for (number, row) in rows.iter().enumerate() {
        let text = found[&*format!("[\"{number}\"]")];
        let values: BTreeMap<String, &RawValue> = serde_json::from_str(text).unwrap();
        assert_eq!(values.len(), columns.len(), "{text}");
        for (column, expected) in columns.iter().zip(row) {
            let found = values[&column.name].get();
            if !is_same(&column.sql_type, found, expected.as_deref()) {
                wrong.push(format!("{}: {found}, not {expected:?}", column.sql_type));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The recorded rows, and one row for each of [`EXTREMES`], whose other columns are NULL.
fn table() -> (Vec<Column>, Vec<Row>) {
    let (mut columns, mut rows) = recorded();
    columns.push(Column::exact("rec", "record", 2249, -1));
    for row in &mut rows {
        row.push(None);
    }
    for (name, value) in EXTREMES {
        let value = |column: &Column| (column.name == name).then(|| value.to_owned());
        let mut row: Row = columns.iter().map(value).collect();
        assert!(row.iter().any(Option::is_some), "there is no column {name}");
        row[0] = Some(rows.len().to_string());
        rows.push(row);
    }
    (columns, rows)
}

/// Whether a JSON value is the same as the value that Materialize printed. The text of a float may
/// be different if it has the same bits.
fn is_same(sql_type: &str, json: &str, printed: Option<&str>) -> bool {
    let Some(printed) = printed else {
        return json == "null";
    };
    let text: Option<String> = serde_json::from_str(json).ok();
    let text = match json {
        "null" => return false,
        "true" => "t",
        "false" => "f",
        number => text.as_deref().unwrap_or(number),
    };
    match sql_type {
        "real" => bits(text, f32::to_bits) == bits(printed, f32::to_bits),
        "double precision" => bits(text, f64::to_bits) == bits(printed, f64::to_bits),
        _ => text == printed,
    }
}

fn bits<T: std::str::FromStr, B>(text: &str, bits: fn(T) -> B) -> B {
    let number = text.parse();
    bits(number.unwrap_or_else(|_| panic!("{text:?} is not a number")))
}

#[test]
#[ignore = "needs the test components and their compilers"]
fn a_value_that_is_only_close_is_not_the_same() {
    for (sql_type, json, printed, expected) in [
        ("bigint", "9007199254740993", "9007199254740993", true),
        ("bigint", "9007199254740992", "9007199254740993", false),
        ("numeric", "\"1.10\"", "1.10", true),
        ("numeric", "1.1", "1.10", false),
        ("double precision", "-0.0", "-0", true),
        ("double precision", "0", "-0", false),
        ("double precision", "1e+21", "1e21", true),
        ("double precision", "null", "NaN", false),
        ("boolean", "true", "t", true),
        ("text", "\"\\u00e9\"", "é", true),
        ("text", "\"e\\u0301\"", "é", false),
    ] {
        let found = is_same(sql_type, json, Some(printed));
        assert_eq!(found, expected, "{json} for {printed}");
    }
    assert!(is_same("text", "null", None) && !is_same("text", "\"\"", None));
}
