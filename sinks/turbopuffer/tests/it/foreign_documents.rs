//! What another writer has stored is never read back as a row that the sink could have written.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use mz_sink_guest::testing::ChunkBatch;
use mz_sink_guest::{ColumnType, Error, ReadBack};
use serde_json::{Value, json};

use crate::support::world::*;
use crate::support::*;

const WRONG_KEY: &str = "(key attributes that do not match the id)";

/// Loads the rows 1 and 2, and reads them back after another writer's request.
fn page_after(world: &World, request: &Value) -> String {
    let mut sink = world.run(&mut snapshot(2)).unwrap();
    let path = format!("/v2/namespaces/{}", world.active_name());
    world.call("POST", &path, request);
    sink.rows(0, None, 10).unwrap().rows
}

/// Reads one document back, from a view with the key `k` and the column `v`, which is stored as a string.
fn read_back(ty: ColumnType, mut document: Value) -> Result<Value, Error> {
    let mut world = World::new(json!({"types": {"v": "string"}}));
    world.view = view("v", 1, &[("k", ColumnType::Int64), ("v", ty)]);
    let mut sink = world.run(&mut as_snapshot(ChunkBatch::new(puts(0).info, [])))?;
    document["deleted"] = json!(false);
    let path = format!("/v2/namespaces/{}", world.active_name());
    world.call("POST", &path, &json!({ "upsert_rows": [document] }));
    let rows: Value = serde_json::from_str(&sink.rows(0, None, 10)?.rows).unwrap();
    Ok(rows[0].clone())
}

#[test]
fn a_string_that_the_sink_would_not_write_is_not_converted() {
    for (ty, stored, expected) in [
        (ColumnType::Boolean, "false", json!(false)),
        (ColumnType::Boolean, "no", json!("\"no\"")),
        (ColumnType::Int64, "1", json!(1)),
        (ColumnType::Int64, "1.0", json!("\"1.0\"")),
        (ColumnType::Bytes, "AP8=", json!("\\x00ff")),
        (ColumnType::Bytes, "\\x00", json!("\"\\\\x00\"")),
    ] {
        let row = read_back(ty, json!({"id": "1", "k": 1, "v": stored})).unwrap();
        assert_eq!(row["v"], expected);
    }
}

#[test]
fn a_document_is_never_read_back_under_a_key_that_is_not_that_of_its_id() {
    for document in [
        json!({"id": "9", "k": 7}),
        json!({"id": "9", "k": null}),
        json!({"id": "9"}),
    ] {
        assert_eq!(
            read_back(ColumnType::Text, document).unwrap(),
            json!({"mz:extra": [WRONG_KEY], "k": 9, "v": null, "mz:rejected": "absent"})
        );
    }
    let result = read_back(ColumnType::Text, json!({"id": "stray", "k": 7, "v": "x"}));
    assert!(
        matches!(&result, Err(Error::Permanent(it)) if it.code == "misplaced-document"),
        "{result:?}"
    );
}

#[test]
fn a_numeric_id_is_the_key_of_a_document_without_attributes() {
    let mut world = World::new(json!({}));
    let columns = [("k", ColumnType::Uint64), ("title", ColumnType::Text)];
    world.view = view("v", 1, &columns);
    let page = page_after(
        &world,
        &json!({"upsert_rows": [{"id": 9, "deleted": false}]}),
    );
    let rows: Value = serde_json::from_str(&page).unwrap();
    assert_eq!(rows[0].get("mz:extra"), None);
    assert_eq!(
        rows[2],
        json!({"mz:extra": [WRONG_KEY], "k": 9, "title": null})
    );
}

#[test]
fn an_added_attribute_is_named_but_those_of_embeddings_are_not() {
    for world in [
        World::new(json!({})),
        World::embedding(SERVICE),
        World::embedding("turbopuffer"),
    ] {
        let page = page_after(&world, &json!({"patch_rows": [{"id": 1, "added": "x"}]}));
        assert!(page.starts_with(r#"[{"mz:extra":["added"],"#), "{page}");
        assert_eq!(page.matches("mz:extra").count(), 1, "{page}");
    }
}

#[test]
fn a_timestamp_far_in_the_future_is_reported_also_in_a_tombstone() {
    for deleted in [false, true] {
        for (lead_ms, reports) in [(60_000, 0), (86_400_000, 1)] {
            let patch = json!({"id": 1, "deleted": deleted, "mz_timestamp": NOW + lead_ms});
            let page = page_after(&World::new(json!({})), &json!({ "patch_rows": [patch] }));
            assert_eq!(page.matches("in the future").count(), reports, "{page}");
        }
    }
}
