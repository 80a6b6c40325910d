//! Values of every type arrive exactly.

use futures::StreamExt;
use materialize_sim::Column;
use serde_json::Value;

use super::consumer::Language;
use super::in_time;

const RECORD_OID: u32 = 2249;

/// The type, the server's text, and the native value as a consumer prints it.
#[rustfmt::skip]
const VALUES: &[(&str, &str, &str)] = &[
    ("boolean", "t", "true"),
    ("smallint", "-32768", r#""-32768""#),
    ("integer", "2147483647", r#""2147483647""#),
    ("bigint", "-9223372036854775807", r#""-9223372036854775807""#),
    ("uint2", "65535", r#""65535""#),
    ("uint4", "4294967295", r#""4294967295""#),
    ("uint8", "18446744073709551615", r#""18446744073709551615""#),
    ("oid", "4294967295", r#""4294967295""#),
    ("mz_timestamp", "9007199254740993", r#""9007199254740993""#),
    ("real", "1.5", r#""1.5""#),
    ("real", "-Infinity", r#""-Infinity""#),
    ("double precision", "0.30000000000000004", r#""0.30000000000000004""#),
    ("double precision", "NaN", r#""NaN""#),
    ("numeric", "12345678901234567890.1234567890123456789", r#""12345678901234567890.1234567890123456789""#),
    ("text", "a\n\"\\\u{2028}é😀", r#""a\n\"\\\u2028é😀""#),
    ("text", "a\0b", r#""a\u0000b""#),
    ("varchar", "", r#""""#),
    ("bytea", r"\x00ff10", r#""AP8Q""#),
    ("uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", r#""a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11""#),
    ("date", "2024-02-29", r#""2024-02-29""#),
    ("date", "15000-12-31", r#""+015000-12-31""#),
    ("time", "23:59:59.999999", r#""23:59:59.999999""#),
    ("timestamp", "2024-02-29 12:34:56.789012", r#""2024-02-29T12:34:56.789012""#),
    ("timestamptz", "2024-07-01 04:00:00+00", r#""2024-07-01T04:00:00Z""#),
    ("interval", "1 year 3 days", r#""1 year 3 days""#),
    ("int4range", "[1,5)", r#""[1,5)""#),
    ("jsonb", r#"{"a":[9007199254740993,null,0.5]}"#, r#"{"a":["9007199254740993",null,"0.5"]}"#),
    ("text[]", r#"{{tea,"green leaf"},{NULL,"NULL"}}"#, r#"[["tea","green leaf"],[null,"NULL"]]"#),
    ("bigint[]", "{1,9007199254740993}", r#"["1","9007199254740993"]"#),
    ("date list", "{2024-02-29,NULL}", r#"["2024-02-29",null]"#),
    ("map[text=>boolean]", "{a=>t}", r#"{"a":true}"#),
    ("record(a: integer?,b: bytea?)", r#"(1,"\\x00")"#, r#"{"a":"1","b":"AA=="}"#),
];

pub async fn check(language: Language) {
    let (world, control) = e2e::World::controlled().await.unwrap();
    let columns = VALUES.iter().enumerate().map(|(at, (ty, ..))| {
        if ty.starts_with("record") {
            Column::exact(format!("c{at}"), ty, RECORD_OID, -1)
        } else {
            Column::declared(format!("c{at}"), ty).unwrap()
        }
    });
    control.create_table("t", columns.collect(), None).unwrap();
    let values = VALUES.iter().map(|value| Some(value.1.into())).collect();
    control
        .apply("t", vec![(values, 1), (vec![None; VALUES.len()], 2)])
        .unwrap();
    let snapshot = in_time(language.subscribe(world.url(), &["t"], None).next())
        .await
        .unwrap();
    let changes = snapshot["changes"].as_array().unwrap();
    let [values, nulls] = [1, 2].map(|diff| {
        &changes
            .iter()
            .find(|change| change["diff"] == diff)
            .unwrap()["row"]
    });
    for (at, (ty, _, expected)) in VALUES.iter().enumerate() {
        let name = format!("c{at}");
        let expected = expected.parse::<Value>().unwrap();
        assert_eq!(
            (&values[&name], nulls.get(&name)),
            (&expected, Some(&Value::Null)),
            "{ty}"
        );
    }
}

/// A key's name can contain a comma, and no two keys arrive as the same value.
pub async fn check_keys(language: Language) {
    let (world, control) = e2e::World::controlled().await.unwrap();
    let column = |ty| Column::declared("a,b", ty).unwrap();
    for (table, column, value, error) in [
        ("a", column("jsonb"), Some("null"), Some("ambiguous-key")),
        (
            "b",
            column("jsonb[]"),
            Some(r#"{"null"}"#),
            Some("ambiguous-key"),
        ),
        ("c", column("jsonb"), None, None),
        ("d", column("jsonb"), Some("[null]"), None),
        ("e", column("jsonb").not_null(), Some("null"), None),
    ] {
        control.create_table(table, vec![column], None).unwrap();
        control
            .apply(table, vec![(vec![value.map(Into::into)], 1)])
            .unwrap();
        let mut consumer = language.subscribe_by(&["a,b"], world.url(), &[table], None);
        let batch = in_time(consumer.next()).await.unwrap();
        assert_eq!(batch["error"].as_str(), error, "{table}");
        assert_eq!(batch["changes"][0]["diff"] == 1, error.is_none(), "{table}");
    }
}
