//! Every type keeps its values, as readers see them and when they are read back.

use mz_sink_guest::{ColumnData, ColumnType, PackedBytes, ReadBack, Values};
use opensearch_sim::Product;
use serde_json::{Value, json};

use crate::support::{Search, Worker, chunk, columns, typed, view};

/// One value of each type: name, type, value, what readers see, and what is read back.
fn types() -> Vec<(&'static str, ColumnType, Values, Value, Value)> {
    use ColumnType as Ty;
    let texts = |text: &str| Values::texts([text]);
    let bytes = PackedBytes::new(vec![0, 2], vec![0, 255]).expect("bytes");
    let micros = 1_709_380_800_250_001;
    let big = 9_007_199_254_740_993_i64;
    vec![
        (
            "id",
            Ty::Int64,
            Values::Ints(vec![big]),
            json!(big),
            json!(big.to_string()),
        ),
        (
            "b",
            Ty::Boolean,
            Values::Booleans(vec![1]),
            json!(true),
            json!(true),
        ),
        ("i", Ty::Int16, Values::Ints(vec![-7]), json!(-7), json!(-7)),
        (
            "u",
            Ty::Uint64,
            Values::Uints(vec![u64::MAX]),
            json!(u64::MAX),
            json!(u64::MAX.to_string()),
        ),
        (
            "f",
            Ty::Float64,
            Values::Floats(vec![0.1]),
            json!(0.1),
            json!(0.1),
        ),
        (
            "n",
            Ty::Numeric(None),
            texts("169299987.353451120"),
            json!("169299987.353451120"),
            json!("169299987.353451120"),
        ),
        (
            "t",
            Ty::Text,
            texts("a \"b\"\n"),
            json!("a \"b\"\n"),
            json!("a \"b\"\n"),
        ),
        (
            "x",
            Ty::Bytes,
            Values::Bytes(bytes),
            json!("AP8="),
            json!("\\x00ff"),
        ),
        (
            "j",
            Ty::Json,
            texts(r#"{"a":1.50}"#),
            json!({ "a": 1.5 }),
            json!(r#"{"a":1.50}"#),
        ),
        (
            "d",
            Ty::Date,
            Values::Ints(vec![19_784]),
            json!("2024-03-02"),
            json!("2024-03-02"),
        ),
        (
            "ts",
            Ty::Timestamp,
            Values::Ints(vec![micros]),
            json!("2024-03-02T12:00:00.250001Z"),
            json!("2024-03-02 12:00:00.250001"),
        ),
        (
            "tz",
            Ty::TimestampTz,
            Values::Ints(vec![micros]),
            json!("2024-03-02T12:00:00.250001Z"),
            json!("2024-03-02 12:00:00.250001+00"),
        ),
        (
            "a",
            Ty::Other("text[]".into()),
            texts("{a,\"b c\",NULL}"),
            json!(["a", "b c", null]),
            json!("{a,\"b c\",NULL}"),
        ),
        ("empty", Ty::Text, texts(""), json!(""), json!("")),
    ]
}

#[test]
fn values_are_exact_for_readers_and_when_they_are_read_back() {
    for search in [Search::start(), Search::of(Product::Elasticsearch)] {
        let types = types();
        let of_view: Vec<_> = types
            .iter()
            .map(|(name, ty, ..)| (*name, ty.clone()))
            .collect();
        let mut worker = Worker::with(&search, &json!({}), &[typed("v", &of_view)]);
        let data = types
            .iter()
            .map(|(_, _, values, ..)| ColumnData::new(None, values.clone()));
        let chunk = columns(0, 99, vec![0], data.collect());
        worker.write(Some(100), &[0], [chunk]).expect("a snapshot");
        assert_eq!(worker.rejected, []);
        let seen = search.seen("docs");
        let row = &seen["9007199254740993"];
        for (name, _, _, expected, _) in &types {
            assert_eq!(row[name], *expected, "{name}");
        }
        let page = worker.sink.rows(0, None, 10).expect("a page");
        let rows: Value = serde_json::from_str(&page.rows).expect("JSON");
        for (name, _, _, _, expected) in &types {
            assert_eq!(rows[0][name], *expected, "{name}");
        }
        assert_eq!(page.next, None);
    }
}

#[test]
fn pages_have_every_row_once_although_rows_change_meanwhile() {
    for search in [Search::start(), Search::of(Product::Elasticsearch)] {
        let mut worker = Worker::start(&search, json!({}));
        let keys: Vec<_> = (0..25).map(|n| format!("{n:02}")).collect();
        let rows: Vec<_> = keys.iter().map(|key| (key.as_str(), Some("1"))).collect();
        worker.load(100, &rows);
        worker.change(200, &[("03", None)]).expect("deletes");
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let page = worker.sink.rows(0, after.as_deref(), 10).expect("a page");
            let rows: Vec<Value> = serde_json::from_str(&page.rows).expect("JSON");
            found.extend(rows.iter().map(|row| row["k"].as_str().map(str::to_owned)));
            worker
                .change(300, &[("04", None), ("99", Some("2"))])
                .expect("changes");
            worker.frontier = Some(200);
            match page.next {
                Some(next) => after = Some(next),
                None => break,
            }
        }
        found.sort();
        let expected = keys.iter().filter(|key| *key != "03").cloned().map(Some);
        assert_eq!(found, expected.collect::<Vec<_>>());
    }
}

#[test]
fn a_value_that_a_type_cannot_hold_is_rejected_or_kept_as_text() {
    let columns_of = [
        ("k", ColumnType::Text),
        ("f", ColumnType::Float64),
        ("t", ColumnType::Timestamp),
    ];
    let rows = || {
        let keys = Values::texts(["nan", "late", "good"]);
        let floats = Values::Floats(vec![f64::NAN, 1.0, 2.5]);
        // The year 15000.
        let times = Values::Ints(vec![0, 411_206_889_600_000_000, 0]);
        let data = [keys, floats, times].map(|values| ColumnData::new(None, values));
        columns(0, 99, vec![0; 3], data.into())
    };
    let search = Search::start();
    let view = typed("v", &columns_of);
    let mut worker = Worker::with(&search, &json!({}), std::slice::from_ref(&view));
    worker
        .write(Some(100), &[0], [rows()])
        .expect("the good row");
    let refused: Vec<_> = worker.rejected.iter().map(|r| r.message.as_str()).collect();
    assert!(
        refused[0].contains("field `f`") && refused[1].contains("field `t`"),
        "{refused:?}"
    );
    assert_eq!(
        search.seen("docs").into_keys().collect::<Vec<_>>(),
        ["good"]
    );

    let search = Search::start();
    let exact = json!({ "fields": { "f": { "type": "keyword" }, "t": { "type": "keyword" } } });
    let mut worker = Worker::with(&search, &exact, &[view]);
    worker.write(Some(100), &[0], [rows()]).expect("all rows");
    let seen = search.seen("docs");
    assert_eq!(
        (&seen["nan"]["f"], &seen["good"]["f"]),
        (&json!("NaN"), &json!("2.5"))
    );
    assert_eq!(
        seen["late"]["t"].as_str().map(|text| &text[..5]),
        Some("15000")
    );
}

#[test]
fn several_views_have_an_alias_each_and_one_frontier() {
    let search = Search::start();
    let views = [view("Orders"), view("items")];
    let settings = json!({ "routing": "items.k", "settings": { "number_of_shards": 4 } });
    let mut worker = Worker::with(&search, &settings, &views);
    let rows = [
        chunk(0, 99, &[("a", Some("1"))]),
        chunk(1, 99, &[("b", Some("2")), ("c", Some("3"))]),
    ];
    worker.write(Some(100), &[0, 1], rows).expect("snapshots");
    assert_eq!(search.seen("docs-orders").len(), 1);
    assert_eq!(search.seen("docs-items").len(), 2);
    // A deletion finds the shard of its document.
    worker
        .write(Some(200), &[], [chunk(1, 199, &[("b", None)])])
        .expect("deletes");
    assert_eq!(search.seen("docs-items").len(), 1);
    // One view is loaded again, and the other one stays where it is.
    let orders = search.index("docs-orders");
    worker.generation += 1;
    worker
        .write(Some(300), &[1], [chunk(1, 299, &[("d", Some("4"))])])
        .expect("a snapshot");
    assert_eq!(search.index("docs-orders"), orders);
    assert_eq!(
        search.seen("docs-items").into_keys().collect::<Vec<_>>(),
        ["d"]
    );
}
