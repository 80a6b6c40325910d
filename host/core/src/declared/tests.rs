use std::time::Duration;

use super::*;
use crate::types::Envelope;

fn parse(columns: &str) -> Result<DeclaredColumns, String> {
    let parsed = DeclaredColumns::parse(&format!(r#"{{"mz:columns": {columns}}}"#))?;
    Ok(parsed.expect("a declaration"))
}

/// Applies `declaration` to an object with `columns`, of which the first is the key. Returns the
/// columns that the checkpoint would record.
fn delivered(declaration: &str, columns: &str) -> Result<String, String> {
    let columns = columns.split(", ").map(|column| {
        let (name, sql) = column.split_once(' ').expect("a type");
        let column = Column {
            name: name.into(),
            ty: column_type(sql, -1),
            nullable: true,
        };
        (column, sql.to_owned())
    });
    let object = Object {
        id: "u1".into(),
        full_name: ["d", "s", "v"].map(String::from),
        shard: None,
        retention: Duration::ZERO,
        index: None,
        frontiers: None,
        has_own_timeline: false,
        columns: columns.collect(),
    };
    let key = [object.columns[0].0.name.clone()];
    let whole = object.view("v", &key, Envelope::Upsert).expect("a view");
    let view = parse(declaration)?.project(&object, &whole);
    let identity = object.identity(&view.map_err(|error| error.to_string())?, Envelope::Upsert);
    assert_eq!(identity.key, key);
    let columns = identity
        .columns
        .iter()
        .map(|(name, sql)| format!("{name} {sql}"));
    Ok(columns.collect::<Vec<_>>().join(", "))
}

#[test]
fn other_columns_their_order_and_narrower_types_do_not_change_the_view() {
    for columns in [
        "id uuid, total numeric, tags bigint[]",
        "id uuid, other text, tags integer[], total smallint",
    ] {
        let view = delivered(
            r#"{"total": "decimal not null", "tags": "int8[]"}"#,
            columns,
        );
        assert_eq!(view.as_deref(), Ok("id uuid, tags bigint[], total numeric"));
    }
}

#[test]
fn every_column_that_does_not_fit_is_named() {
    let declaration =
        r#"{"k": "float8", "a": "int", "b": "timestamp", "c": "text", "r": "numrange"}"#;
    let columns = "k real, a bigint, b date, r tsrange";
    let error = delivered(declaration, columns).expect_err("a mismatch");
    for expected in [
        r#""k" is real"#,
        r#""a" is bigint"#,
        r#""b" is date"#,
        r#""c" is missing"#,
        r#""r" is tsrange"#,
    ] {
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn each_view_needs_an_entry_of_its_own() {
    let declaration = parse(r#"{"b": {"id": "int"}, "a": {"id": "int"}}"#).expect("valid");
    let check = |names: [&str; 2]| declaration.check_names(&names.map(String::from));
    assert_eq!(check(["a", "b"]), Ok(()));
    assert_eq!(check(["dev1_a", "dev1_b"]), Ok(()));
    assert!(check(["a", "old_a"]).is_err());
    let expected = r#"the sink declares columns for the views "b", "a", but not for "c""#;
    assert_eq!(check(["a", "c"]), Err(expected.into()));
}

#[test]
fn malformed_declarations_are_refused() {
    assert_eq!(DeclaredColumns::parse("{}"), Ok(None));
    let deep = format!(r#"{{"a": "int{}"}}"#, "[]".repeat(100_000));
    for columns in [
        "true",
        "{}",
        r#"{"v": {}}"#,
        r#"{"": "text"}"#,
        r#"{"a": "txet[]"}"#,
        r#"{"a": "text", "v": {"b": "text"}}"#,
        &deep,
    ] {
        let error = parse(columns).expect_err(columns);
        assert!(
            error.contains("mz:columns is invalid") && error.len() < 300,
            "{error}"
        );
    }
}
