//! Faults that rounded, lost or misread values.

use e2e::{Host, Table, World, edited};
use materialize_sim::{Column, Control};
use serde_json::{Value, json};

/// A table with any columns, and the sink that reads it.
struct Case {
    world: World,
    control: Control,
    table: Table,
    host: Host,
}

type Row<'a> = &'a [Option<&'a str>];

fn changes(rows: &[Row<'_>], times: i64) -> Vec<materialize_sim::Change> {
    let owned = |row: &Row<'_>| row.iter().map(|value| value.map(str::to_owned)).collect();
    rows.iter().map(|row| (owned(row), times)).collect()
}

fn slices<'a>(rows: &'a [[Option<&'a str>; 2]]) -> Vec<Row<'a>> {
    rows.iter().map(<[_; 2]>::as_slice).collect()
}

impl Case {
    /// Starts a sink for a table with these columns and rows. `key` is a TOML list, and `settings`
    /// are lines of `[sink]`.
    async fn start(columns: &[(&str, &str)], key: &str, settings: &str, rows: &[Row<'_>]) -> Self {
        let world = World::simulated(materialize_sim::Options::default())
            .await
            .unwrap();
        let control = world.control().unwrap();
        let typed = columns
            .iter()
            .map(|(name, ty)| Column::new(*name, ty).unwrap());
        control
            .create_table("t", typed.collect(), Some(3_600_000))
            .unwrap();
        let time = control.apply("t", changes(rows, 1)).unwrap();
        let table = Table {
            name: "t".into(),
            columns: columns.iter().map(|(name, _)| (*name).into()).collect(),
        };
        let config = world.config(&table).unwrap();
        let first = format!("key = [\"{}\"]", columns[0].0);
        let config = edited(&config, &first, &format!("key = {key}"));
        let config = edited(&config, "[sink]", &format!("[sink]\n{settings}"));
        let mut host = world.host_with(&config).unwrap();
        world.committed(time, &mut host).await.unwrap();
        Self {
            world,
            control,
            table,
            host,
        }
    }

    /// Changes rows at one timestamp, and waits until this is committed.
    async fn apply(&mut self, deleted: &[Row<'_>], inserted: &[Row<'_>]) {
        let all = [changes(deleted, -1), changes(inserted, 1)].concat();
        let time = self.control.apply(&self.table.name, all).unwrap();
        self.world.committed(time, &mut self.host).await.unwrap();
    }

    /// Returns the values of these attributes in all live documents, ordered by id.
    async fn found<const N: usize>(&self, attributes: [&str; N]) -> Value {
        let committed = self.world.target.committed().await.unwrap().unwrap();
        let documents = self
            .world
            .target
            .documents(&committed.namespace, false)
            .await;
        let documents = documents.unwrap().into_iter();
        let values = |d: Value| json!(attributes.map(|name| d[name].clone()).to_vec());
        documents.map(values).collect()
    }
}

#[tokio::test]
async fn the_columns_of_a_key_are_found_by_name_and_not_by_position() {
    let columns = [("a", "int"), ("b", "text"), ("c", "int")];
    let first: Row<'_> = &[Some("1"), Some("x"), Some("2")];
    let second: Row<'_> = &[Some("2"), Some("x"), Some("1")];
    let key = "[\"c\", \"a\"]";
    let mut case = Case::start(&columns, key, "", &[first, second]).await;
    assert_eq!(
        case.found(["c", "a", "b"]).await,
        json!([[1, 2, "x"], [2, 1, "x"]])
    );
    case.apply(&[first], &[]).await;
    assert_eq!(case.found(["c", "a", "b"]).await, json!([[1, 2, "x"]]));
}

#[tokio::test]
async fn integers_beyond_2_to_the_53_are_not_rounded_as_key_or_as_value() {
    const LARGE: [u64; 3] = [
        9_007_199_254_740_992,
        9_007_199_254_740_993,
        9_007_199_254_740_994,
    ];
    let texts = LARGE.map(|n| n.to_string());
    let rows = texts.each_ref().map(|text| [Some(text.as_str()); 2]);
    let rows = slices(&rows);
    let expected = |numbers: &[u64]| -> Value { numbers.iter().map(|n| json!([n, n])).collect() };
    for settings in ["", "id_type = \"uint\""] {
        let columns = [("k", "bigint"), ("v", "uint8")];
        let mut case = Case::start(&columns, "[\"k\"]", settings, &rows).await;
        assert_eq!(case.found(["k", "v"]).await, expected(&LARGE));
        case.apply(&[rows[1]], &[]).await;
        assert_eq!(
            case.found(["k", "v"]).await,
            expected(&[LARGE[0], LARGE[2]])
        );
    }
}

#[tokio::test]
async fn nan_and_infinities_are_neither_null_nor_the_end_as_key_or_as_value() {
    let columns = [
        ("k", "numeric"),
        ("f", "double precision"),
        ("g", "double precision"),
    ];
    let nan: Row<'_> = &[Some("NaN"), Some("NaN"), Some("1")];
    let infinity: Row<'_> = &[Some("1.5"), Some("-Infinity"), Some("2")];
    // A JSON number cannot represent infinity, so only that row is rejected.
    let number: Row<'_> = &[Some("2"), Some("1"), Some("Infinity")];
    for key in ["[\"k\"]", "[\"f\"]"] {
        let types = "types = { k = 'string', f = 'string' }";
        let mut case = Case::start(&columns, key, types, &[nan, infinity, number]).await;
        let mut found = case.found(["k", "f", "g"]).await;
        found.as_array_mut().unwrap().sort_by_key(Value::to_string);
        assert_eq!(
            found,
            json!([["1.5", "-Infinity", 2.0], ["NaN", "NaN", 1.0]])
        );
        let letters = std::fs::read_to_string(case.world.file("dead-letters.jsonl")).unwrap();
        assert_eq!(letters.lines().count(), 1, "{letters}");
        case.apply(&[nan], &[]).await;
        assert_eq!(case.found(["k"]).await, json!([["1.5"]]));
    }
}

#[tokio::test]
async fn years_before_christ_and_beyond_9999_arrive_as_they_are() {
    let columns = [("k", "int"), ("d", "date"), ("t", "timestamp")];
    let early = "0044-03-15 BC";
    let late = "15000-12-31";
    let times = [
        format!("{late} 23:59:59.5"),
        "0044-03-15 10:00:00 BC".to_owned(),
    ];
    let rows: [Row<'_>; 2] = [
        &[Some("1"), Some(late), Some(&times[0])],
        &[Some("2"), Some(early), Some(&times[1])],
    ];
    let case = Case::start(&columns, "[\"k\"]", "", &rows).await;
    let expected = json!([[late, times[0]], [early, times[1]]]);
    assert_eq!(case.found(["d", "t"]).await, expected);
}

#[tokio::test]
async fn the_first_value_of_a_column_does_not_decide_its_type() {
    let columns = [("k", "int"), ("f", "double precision"), ("n", "numeric")];
    let first: Row<'_> = &[Some("1"), Some("5"), Some("5.00")];
    let second: Row<'_> = &[Some("2"), Some("9.99"), Some("9.99")];
    for (types, whole, cents) in [
        ("", json!(5.0), json!(9.99)),
        ("types = { n = 'string' }", json!("5.00"), json!("9.99")),
    ] {
        let mut case = Case::start(&columns, "[\"k\"]", types, &[first]).await;
        case.apply(&[], &[second]).await;
        let expected = json!([[5.0, whole], [9.99, cents]]);
        assert_eq!(case.found(["f", "n"]).await, expected);
    }
}

#[tokio::test]
async fn a_decimal_is_neither_an_exponent_nor_a_double() {
    const DECIMAL: &str = "169299987.35345112";
    let document = format!("{{\"n\":{DECIMAL}}}");
    let columns = [("k", "numeric"), ("n", "numeric"), ("j", "jsonb")];
    let small = "0.00000000000000000001000000000000000001";
    let rows: [Row<'_>; 2] = [
        &[Some(DECIMAL), Some(DECIMAL), Some(&document)],
        &[Some(small), Some(small), Some("[1e2]")],
    ];
    let case = Case::start(&columns, "[\"k\"]", "", &rows).await;
    let expected = json!([[small, small, "[1e2]"], [DECIMAL, DECIMAL, document]]);
    let exact = case.found(["mz_exact_k", "mz_exact_n", "j"]).await;
    assert_eq!(exact, expected);
}

#[tokio::test]
async fn a_null_in_a_key_is_told_and_is_not_the_text_null() {
    let columns = [("k", "text"), ("v", "text")];
    let none: Row<'_> = &[None, Some("x")];
    let text: Row<'_> = &[Some("null"), Some("y")];
    let mut case = Case::start(&columns, "[\"k\"]", "", &[none, text]).await;
    assert_eq!(case.found(["k", "v"]).await, json!([["null", "y"]]));
    let letters = std::fs::read_to_string(case.world.file("dead-letters.jsonl")).unwrap();
    assert!(letters.contains("\"null-key\""), "{letters}");
    case.apply(&[none], &[]).await;
    assert_eq!(case.found(["k", "v"]).await, json!([["null", "y"]]));
    case.apply(&[text], &[]).await;
    assert_eq!(case.found(["k", "v"]).await, json!([]));
}

#[tokio::test]
async fn neighbouring_keys_that_all_move_up_by_one_lose_no_row() {
    let columns = [("k", "int"), ("v", "text")];
    let texts: Vec<String> = (0..21).map(|k| k.to_string()).collect();
    let from = |first: usize| -> Vec<[Option<&str>; 2]> {
        let values = texts.iter().take(20);
        let keys = texts.iter().skip(first);
        keys.zip(values)
            .map(|(k, v)| [Some(k.as_str()), Some(v.as_str())])
            .collect()
    };
    let before = from(0);
    let after = from(1);
    let before = slices(&before);
    let after = slices(&after);
    let mut case = Case::start(&columns, "[\"k\"]", "id_type = \"uint\"", &before).await;
    case.apply(&before, &after).await;
    let expected: Value = (0..20).map(|v| json!([v + 1, v.to_string()])).collect();
    assert_eq!(case.found(["k", "v"]).await, expected);
}

#[tokio::test]
async fn names_with_quotes_spaces_and_letters_of_any_language_break_nothing() {
    let world = World::start().await.unwrap();
    let table = Table {
        name: format!("\"Odd \"\"Name\"\" é {}\"", std::process::id()),
        columns: ["select", "mz_timestamp", "mz_diff", "a b"]
            .map(Into::into)
            .into(),
    };
    let t = &table.name;
    let columns = "\"select\" int, \"mz_timestamp\" int, \"mz_diff\" text, \"a b\" text";
    let create = format!("CREATE TABLE {t} ({columns}) WITH (RETAIN HISTORY FOR '1h')");
    let insert = format!("INSERT INTO {t} VALUES (1, 2, 'x', 'é'), (2, 3, 'y', '\"')");
    world.sql(&[&create, &insert]).await.unwrap();
    let config = world.config(&table).unwrap();
    let rename = "[sink]\nrename = { mz_timestamp = \"time\" }";
    let config = edited(&config, "[sink]", rename);
    let mut host = world.host_with(&config).unwrap();
    let delete = format!("DELETE FROM {t} WHERE \"select\" = 1");
    for (statement, expected) in [
        (None, json!([[1, 2, "x", "é"], [2, 3, "y", "\""]])),
        (Some(&delete), json!([[2, 3, "y", "\""]])),
    ] {
        if let Some(statement) = statement {
            world.sql(&[statement]).await.unwrap();
        }
        let time = world.now(&table).await.unwrap();
        let committed = world.committed(time, &mut host).await.unwrap();
        let documents = world
            .target
            .documents(&committed.namespace, false)
            .await
            .unwrap();
        let read = ["select", "time", "mz_diff", "a b"];
        let found = documents
            .iter()
            .map(|d| json!(read.map(|name| d[name].clone()).to_vec()));
        assert_eq!(found.collect::<Value>(), expected);
    }
}
