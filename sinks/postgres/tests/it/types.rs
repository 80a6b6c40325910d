//! Every value that was recorded from a real Materialize, there and back.

use std::path::Path;

use mz_sink_core::catalog::column_type;
use mz_sink_core::types::{Column, View};
use serde_json::Value;

use crate::rows::{self, Row, view};
use crate::world::{World, defaults, permanent};

/// The recorded table, and its rows with a unique number in front.
fn recorded() -> (View, Vec<Row>) {
    let file = "../../conformance/fixtures/recordings/wire/type_formats.jsonl";
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    let mut found = view("types", "n0 integer", &["n0"]);
    let mut rows = Vec::new();
    for line in std::fs::read_to_string(file).unwrap().lines() {
        let message: Value = serde_json::from_str(line).unwrap();
        let row = serde_json::from_value::<Vec<Option<String>>>(message["DataRow"].clone());
        let Ok(row) = row else { continue };
        let text = |at: usize| row[at].clone().unwrap();
        match message["conn"].as_str() {
            // The columns are mz_timestamp, mz_progressed, mz_diff, then the values.
            Some("client") if text(1) == "f" => rows.push(Row {
                view: 0,
                time: 100,
                diff: 1,
                values: [Some(rows.len().to_string())]
                    .into_iter()
                    .chain(row[3..].iter().cloned())
                    .collect(),
            }),
            Some("setup") if row.len() == 4 => found.columns.push(Column {
                name: text(0),
                ty: column_type(&text(1), text(3).parse().unwrap()),
                nullable: true,
            }),
            _ => {}
        }
    }
    assert!(rows.len() > 50, "{} rows are recorded", rows.len());
    (found, rows)
}

fn check(views: &[View], rows: &[Row]) {
    // By COPY into the empty table, by ordinary changes, and through a temporary table.
    for way in 0..3 {
        let mut world = World::open(views.to_vec(), defaults(), "");
        if way > 0 {
            world.snapshot(&[]).unwrap();
            world.commit(rows, false).unwrap();
        }
        if way != 1 {
            world.commit(rows, true).unwrap();
        }
        for (at, view) in views.iter().enumerate() {
            let found = world.read_back(at, 7);
            let rows: Vec<_> = rows.iter().filter(|row| row.view == at).collect();
            assert_eq!(found.len(), rows.len());
            for (row, found) in rows.iter().zip(found) {
                assert_eq!(found, rows::json(view, row), "way {way}");
            }
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn every_recorded_value_comes_back_as_it_was() {
    let (view, rows) = recorded();
    check(&[view], &rows);
}

/// One column with a type that is only sent as text makes the whole table use text. So this test has
/// a table for each type.
#[test]
#[ignore = "needs PostgreSQL"]
fn every_recorded_value_comes_back_as_it_was_from_a_table_of_its_own() {
    let (recorded, rows) = recorded();
    let mut views = Vec::new();
    let mut all = Vec::new();
    for (at, column) in recorded.columns.iter().enumerate().skip(1) {
        let mut alone = view(&format!("of_{}", column.name), "n0 integer", &["n0"]);
        alone.columns.push(column.clone());
        all.extend(rows.iter().map(|row| Row {
            view: views.len(),
            values: vec![row.values[0].clone(), row.values[at].clone()],
            ..*row
        }));
        views.push(alone);
    }
    check(&views, &all);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn columns_have_the_natural_types() {
    let (view, _) = recorded();
    let world = World::open(vec![view], defaults(), "");
    let types = "SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute \
                 WHERE attrelid = 'types'::regclass AND attnum > 1 ORDER BY attnum";
    let expected = [
        "k|integer",
        "i2|smallint",
        "i4|integer",
        "i8|bigint",
        "u2|integer",
        "u4|bigint",
        "u8|numeric(20,0)",
        "f4|real",
        "f8|double precision",
        "n|numeric",
        "n2|numeric",
        "b|boolean",
        "t|text",
        "vc|text",
        "ch|text",
        "by|bytea",
        "d|date",
        "ti|time without time zone",
        "ts|timestamp without time zone",
        "tz|timestamp with time zone",
        "iv|interval",
        "j|jsonb",
        "u|uuid",
        "ia|integer[]",
        "ta|text[]",
        "il|jsonb",
        "tll|jsonb",
        "mp|jsonb",
        "r4|int4range",
        "rd|daterange",
        "mt|numeric(20,0)",
        "o|bigint",
        "tsp|timestamp without time zone",
    ];
    assert_eq!(world.query(types), expected);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn decimal_numbers_keep_every_digit() {
    let numbers = "0 1 -1 9999 10000 -10001 123456789 0.1 0.0001 0.00001 -0.12345 100000000.00000001 \
                   NaN 99999999999999999999999999999999999999 -0.000000000000000000000000000000000000001 \
                   1000000000000000000000000000000000000 5000.0005 120000";
    let view = view("numbers", "n0 integer, n numeric", &["n0"]);
    let rows: Vec<_> = numbers
        .split_whitespace()
        .enumerate()
        .map(|(at, number)| Row {
            view: 0,
            time: 100,
            diff: 1,
            values: vec![Some(at.to_string()), Some(number.into())],
        })
        .collect();
    check(&[view], &rows);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_number_in_an_unknown_form_is_refused_and_never_changed() {
    let mut world = World::open(
        vec![view("numbers", "n0 integer, n numeric", &["n0"])],
        defaults(),
        "",
    );
    let digits = "1".repeat(200);
    for number in ["1E5", "", "1,5", &digits] {
        let (code, _) = permanent(world.snapshot(&[&format!("0 + 1|{number}")]));
        assert_eq!(code, "row-refused");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn arrays_keep_texts_that_postgresql_would_read_as_null() {
    let view = view(
        "types",
        "n0 integer, a text[], b jsonb[], c double precision[]",
        &["n0"],
    );
    let row = |values: [&str; 4]| Row {
        view: 0,
        time: 100,
        diff: 1,
        values: values.map(|value| Some(value.into())).to_vec(),
    };
    let rows = [
        row(["0", "{null,NULL,\"NULL\",Null}", "{1}", "{1,-0,NaN,1e300}"]),
        row([
            "1",
            "{{a,b},{\"c d\",\"\"}}",
            r#"{"{\"a\":1,\"bb\":2}"}"#,
            "{}",
        ]),
    ];
    check(&[view], &rows);
}

/// With this setting, the server would read NULL in an array as a text of four letters.
#[test]
#[ignore = "needs PostgreSQL"]
fn null_is_no_text_in_a_database_without_array_nulls() {
    let views = vec![view("types", "n0 integer, a text, b text[]", &["n0"])];
    let mut world = World::new(views, defaults(), "");
    let name = world.database.name().to_owned();
    world.run(&format!("ALTER DATABASE {name} SET array_nulls = off"));
    world.start().unwrap();
    world.snapshot(&["0 + 1|NULL|{NULL}"]).unwrap();
    world.write(&["0 + 2|NULL|{NULL}"]).unwrap();
    let found = world.query("SELECT a IS NULL, b[1] IS NULL FROM types");
    assert_eq!(found, ["t|t", "t|t"]);
}
