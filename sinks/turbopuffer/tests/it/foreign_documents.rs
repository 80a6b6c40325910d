//! What another writer has stored is never read back as a row that the sink could have written.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use mz_sink_guest::testing::ChunkBatch;
use mz_sink_guest::{ColumnType, Error, ReadBack};
use serde_json::{Value, json};

use crate::support::world::*;
use crate::support::*;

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
    for key in [json!(7), json!(null)] {
        let row = read_back(ColumnType::Text, json!({"id": "9", "k": key, "v": "x"}));
        assert_eq!(
            row.unwrap(),
            json!({"k": 9, "v": null, "mz:rejected": "absent"})
        );
    }
    for document in [json!({"id": "stray", "k": 7, "v": "x"}), json!({"id": "9"})] {
        let result = read_back(ColumnType::Text, document);
        assert!(
            matches!(&result, Err(Error::Permanent(it)) if it.code == "misplaced-document"),
            "{result:?}"
        );
    }
}
