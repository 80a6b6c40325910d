//! Reading back rows that others have written.

use serde_json::json;

use crate::rows::view;
use crate::world::{World, defaults};

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_with_null_in_their_key_are_returned_once_at_any_page_size() {
    let views = vec![view("t", "a integer, b integer", &["a", "b"])];
    let mut world = World::open(
        views,
        defaults(),
        "CREATE TABLE t (a int, b int, UNIQUE (a, b))",
    );
    world.snapshot(&["0 + 1|1", "0 + 2|2"]).unwrap();
    world.run("INSERT INTO t VALUES (1, NULL), (NULL, 1), (NULL, 1)");
    let expected = json!([
        { "a": 1, "b": 1 }, { "a": 2, "b": 2 },
        { "a": 1, "b": null }, { "a": null, "b": 1 }, { "a": null, "b": 1 },
    ]);
    for size in 1..=6 {
        assert_eq!(json!(world.read_back(0, size)), expected, "{size}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_count_below_one_is_no_row_and_does_not_end_the_pages() {
    let mut world = World::open(vec![view("t", "a integer", &[])], defaults(), "");
    world.snapshot(&["0 + 1", "0 + 2", "0 + 3"]).unwrap();
    for kept in 1..=3 {
        world.run(&format!(
            "UPDATE t SET mz_count = CASE a WHEN {kept} THEN 2 ELSE -1 END"
        ));
        for size in 1..=4 {
            assert_eq!(
                world.read_back(0, size),
                vec![json!({ "a": kept }); 2],
                "{size}"
            );
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_value_that_the_view_cannot_have_is_returned_as_text() {
    let views = vec![view("t", "id integer, v integer[]", &["id"])];
    let mut world = World::open(views, defaults(), "");
    world.snapshot(&["0 + 1|{1,2}"]).unwrap();
    world.run("UPDATE t SET v = '[0:1]={1,2}'");
    assert_eq!(
        world.read_back(0, 10),
        [json!({ "id": 1, "v": "[0:1]={1,2}" })]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn binary_integers_and_timestamps_keep_their_extremes() {
    let columns = "id integer, n bigint, at timestamp with time zone";
    let mut world = World::open(vec![view("t", columns, &["id"])], defaults(), "");
    world.snapshot(&["0 + 1|0|2026-01-01 00:00:00+00"]).unwrap();
    for (n, at) in [
        (json!(-1), "0044-03-15 12:00:00.25+00 BC"),
        (json!(1_u64 << 53), "262142-12-31 23:59:59.999999+00"),
        (json!(i64::MAX.to_string()), "infinity"),
        (json!(i64::MIN.to_string()), "-infinity"),
    ] {
        world.run(&format!("UPDATE t SET n = {n}, at = '{at}'").replace('"', "'"));
        assert_eq!(
            world.read_back(0, 10),
            [json!({ "id": 1, "n": n, "at": at })]
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_is_too_large_for_a_page_is_named_and_the_others_follow() {
    let views = vec![view("t", "k integer, v text", &["k"])];
    let mut world = World::open(views, defaults(), "");
    world.snapshot(&["0 + 1|a", "0 + 2|b", "0 + 3|c"]).unwrap();
    // JSON needs six bytes for each of these characters.
    world.run("UPDATE t SET v = repeat(chr(1), 17 << 20) WHERE k = 2");
    let expected = json!([
        { "k": 1, "v": "a" },
        { "mz:extra": ["(too large to compare)"], "k": 2, "v": null },
        { "k": 3, "v": "c" },
    ]);
    assert!(json!(world.read_back(0, 2)) == expected);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_wide_row_among_narrow_ones_is_read_in_pages_of_any_size() {
    let views = vec![view("t", "k integer, v text", &["k"])];
    let mut world = World::open(views, defaults(), "");
    let text = |k| "x".repeat(if k == 4 { 3000 } else { k });
    let rows = Vec::from_iter((1..=6).rev().map(|k| format!("0 + {k}|{}", text(k))));
    world
        .snapshot(&Vec::from_iter(rows.iter().map(String::as_str)))
        .unwrap();
    let expected = Vec::from_iter((1..=6).map(|k| json!({ "k": k, "v": text(k) })));
    for page in 1..=7 {
        assert_eq!(world.read_back(0, page), expected, "{page}");
    }
}
