//! Tests that a `columns!` struct declares its SQL types and parses values exactly.

use mz_sink_guest::columns::Columns;
use mz_sink_guest::documents::Document;
use mz_sink_guest::{Result, columns};
use serde_json::json;

columns! {
    #[derive(Debug)]
    struct Order {
        id: i64,
        r#type: Option<String>,
        total as "Total Due": String = "numeric",
        rates: Vec<f64>,
    }
}

fn parse(row: &str) -> Result<Order> {
    let id = String::new();
    let columns = serde_json::from_str(row)?;
    Document { id, columns }.parse()
}

#[test]
fn fields_become_sql_types() {
    let expected = json!({
        "id": "bigint not null",
        "type": "text",
        "Total Due": "numeric not null",
        "rates": "double precision[] not null",
    });
    assert_eq!(json!(Order::declaration()), expected);
}

#[test]
fn values_are_exact_and_an_error_names_the_column() {
    let row =
        r#"{"id":"9007199254740993","type":null,"Total Due":"0.10","rates":[0.1,"-Infinity"]}"#;
    let order = parse(row).expect("an order");
    assert_eq!((order.id, order.r#type), (9_007_199_254_740_993, None));
    assert_eq!(
        (&*order.total, order.rates),
        ("0.10", vec![0.1, f64::NEG_INFINITY])
    );
    let error = parse(&row.replace("[0.1", "[null")).expect_err("a NULL element");
    assert!(error.to_string().contains("the column rates"), "{error}");
}
