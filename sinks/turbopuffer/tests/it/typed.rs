//! Attributes of a view with typed values.

use mz_sink_guest::testing::set_value_types;
use mz_sink_guest::{ColumnType, ReadBack, Values, View};
use serde_json::{Value, json};

use crate::support::world::{World, as_snapshot, body, has_rows};
use crate::support::*;

fn typed_view(sql: &str) -> View {
    let ty = match sql {
        "numeric" => ColumnType::Numeric(None),
        "date" => ColumnType::Date,
        "timestamp with time zone" => ColumnType::TimestampTz,
        "jsonb" => ColumnType::Json,
        _ => ColumnType::Other(sql.into()),
    };
    let view = view("v", 1, &[("k", ColumnType::Text), ("c", ty)]);
    set_value_types(&view, &["text", sql]);
    view
}

/// Writes one value, which is a number for dates and times. `configured` is its entry in `types`, if any.
fn write(sql: &str, configured: &str, value: &str) -> (Value, Vec<(u64, String)>) {
    let view = typed_view(sql);
    let values = match view.columns[1].ty {
        ColumnType::Date | ColumnType::TimestampTz => {
            Values::Ints(vec![value.parse().expect("a number")])
        }
        _ => Values::texts([value]),
    };
    let settings = if configured.is_empty() {
        json!({})
    } else {
        json!({"types": {"c": configured}})
    };
    written(
        settings,
        view,
        vec![full(Values::texts(["key"])), full(values)],
        1,
    )
}

#[test]
fn columns_get_the_types_of_the_service() {
    #[rustfmt::skip]
    let cases = [
        ("numeric", "", "9.5", "float", true, json!(9.5)),
        ("numeric", "", "0.10000000000000000001", "float", true, json!(0.1)),
        ("numeric", "string", "9.5", "string", true, json!("9.5")),
        ("date", "", "1", "datetime", true, json!("1970-01-02T00:00:00Z")),
        ("timestamp with time zone", "", "1000", "datetime", true, json!("1970-01-01T00:00:00.001Z")),
        ("timestamp with time zone", "string", "1", "string", true, json!("1970-01-01T00:00:00.000001Z")),
        ("text[]", "", r#"{tea,"a \"b\"","NULL"}"#, "[]string", true, json!(["tea", "a \"b\"", "NULL"])),
        ("text[]", "string", "{a,NULL}", "string", false, json!(r#"["a",null]"#)),
        ("uuid[]", "", "{}", "[]uuid", true, json!([])),
        ("boolean list", "", "{t,f}", "[]bool", true, json!([true, false])),
        ("bigint[]", "", "[0:0]={9223372036854775807}", "[]int", true, json!([i64::MAX])),
        ("integer[]", "float", "{1}", "[]float", true, json!([1.0])),
        ("numeric[]", "", "{100,9.5}", "[]float", true, json!([100.0, 9.5])),
        ("date[]", "", "{2026-02-01}", "[]datetime", true, json!(["2026-02-01T00:00:00Z"])),
        ("bytea[]", "", r#"{"\\x00ff"}"#, "[]string", false, json!(["AP8="])),
        ("integer list list", "", "{{1},{}}", "string", false, json!("[[1],[]]")),
        ("map[text=>integer]", "", "{a=>1}", "string", false, json!(r#"{"a":1}"#)),
        ("jsonb", "", "null", "string", false, json!("null")),
    ];
    for (sql, configured, value, ty, filterable, expected) in cases {
        let (body, rejected) = write(sql, configured, value);
        assert_eq!(rejected, [], "{sql}");
        assert_eq!(
            body["schema"]["c"],
            json!({"type": ty, "filterable": filterable}),
            "{sql}"
        );
        assert_eq!(body["upsert_columns"]["c"][0], expected, "{sql}");
        assert_eq!(body["schema"]["k"]["filterable"], true);
    }
}

#[test]
fn a_value_that_does_not_fit_is_rejected_and_hides_its_document() {
    let long = format!("{{{}}}", "x".repeat(4097));
    for (sql, configured, value, category) in [
        ("text[]", "", "{NULL}", "not-a-flat-array"),
        ("text[]", "", "{a,NULL}", "not-a-flat-array"),
        ("text[]", "", "{a,NULL,b}", "not-a-flat-array"),
        ("integer[]", "", "{{1},{2}}", "not-a-flat-array"),
        ("integer[]", "uint", "{1,-1}", "negative-value"),
        ("text[]", "", &long, "value-too-long"),
        ("real[]", "", "{1,-Infinity}", "not-finite"),
        ("numeric", "", "NaN", "not-finite"),
        ("date[]", "", "{15000-12-31}", "year-out-of-range"),
        ("date", "", "-719163", "year-out-of-range"),
    ] {
        let (body, rejected) = write(sql, configured, value);
        assert_eq!(rejected, [(0, category.to_owned())], "{value}");
        assert_eq!(body["upsert_columns"]["deleted"], json!([true]));
    }
}

#[test]
fn only_narrower_types_are_reported() {
    let world = World::new(json!({}));
    let warnings = |sql| world.warnings(&mut world.open(typed_view(sql)).0);
    assert!(warnings("jsonb").is_empty());
    assert_eq!(
        warnings("numeric"),
        [
            "turbopuffer's type is narrower than `c` of `v`: a row with NaN or an infinity is a dead letter"
        ]
    );
}

#[test]
fn narrowing_settings_are_reported() {
    let half = json!({"vectors": {"c": {"dimensions": 2, "element": "f16"}}});
    for (settings, expected) in [
        (half, "rounded to 16-bit floats; a row with NULL"),
        (json!({"types": {"c": "uint"}}), "a negative value"),
    ] {
        let world = World::new(settings);
        let warnings = world.warnings(&mut world.open(typed_view("integer[]")).0);
        assert!(warnings[0].contains(expected), "{warnings:?}");
    }
}

#[test]
fn a_half_precision_vector_is_read_back_rounded() {
    for (sql, expected) in [
        ("real[]", json!([0.099_975_586, -2048.0])),
        ("named", json!("{0.099975586,-2048.0}")),
    ] {
        let mut world = World::new(json!({"vectors": {"c": {"dimensions": 2, "element": "f16"}}}));
        world.view = typed_view(sql);
        let columns = ["key", "{0.1,-2049}"].map(|text| full(Values::texts([text])));
        let mut sink = world
            .run(&mut as_snapshot(changes(columns.into(), 1)))
            .unwrap();
        let rows: Value = serde_json::from_str(&sink.rows(0, None, 9).unwrap().rows).unwrap();
        assert_eq!(
            rows,
            json!([{"k": "key", "c": expected, "mz:normalize": {"c": ["float16"]}, "mz:rejected": "absent"}])
        );
    }
}

#[test]
fn the_test_document_after_a_rejection_fits_an_array_attribute() {
    let mut world = World::new(json!({}));
    world.view = typed_view("text[]");
    let batch = |tags| {
        changes(
            vec![full(Values::texts(["key"])), full(Values::texts([tags]))],
            1,
        )
    };
    world.write(as_snapshot(batch("{good}"))).unwrap();
    world.intercept(|_, request| {
        let is_bad = has_rows(request) && body(request)["upsert_columns"]["c"] == json!([["bad"]]);
        is_bad.then(|| answer(400, json!({"status": "error", "error": "no"})))
    });
    let mut bad = batch("{bad}");
    world.run(&mut bad).unwrap();
    assert_eq!(bad.rejected.len(), 1);
}
