//! A `numeric` sorts as a number and keeps its digits, also without typed values.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use mz_sink_guest::testing::ChunkBatch;
use mz_sink_guest::{ColumnType, Context, Sink, Values};
use serde_json::{Value, json};
use turbopuffer_sink::Turbopuffer;

use crate::support::world::*;
use crate::support::*;

const LONG: &str = "9007199254740993";
const KEY: (&str, ColumnType) = ("id", ColumnType::Uint64);
const NUMERIC: (&str, ColumnType) = ("n", ColumnType::Numeric(None));

fn world() -> World {
    let mut world = World::new(json!({}));
    world.view = view("v", 1, &[KEY, NUMERIC]);
    world
}

fn numbers() -> ChunkBatch {
    let ids = Values::Uints(vec![1, 2, 3]);
    changes(vec![full(ids), full(Values::texts(["100", "25", LONG]))], 3)
}

fn sorted(world: &World) -> Vec<Value> {
    let query = json!({"rank_by": ["n", "asc"], "limit": 9, "include_attributes": true});
    let path = format!("/v2/namespaces/{}/query", world.active_name());
    let found = world.call("POST", &path, &query);
    let rows = found["rows"].as_array().unwrap().iter();
    rows.map(|row| row.get("mz_exact_n").unwrap_or(&row["n"]).clone())
        .collect()
}

#[test]
fn a_new_sink_stores_floats_and_exact_values() {
    let world = world();
    for batch in [as_snapshot(numbers()), numbers(), as_snapshot(numbers())] {
        world.write(batch).unwrap();
        assert_eq!(sorted(&world), [json!(25.0), json!(100.0), json!(LONG)]);
    }
}

#[test]
fn a_sink_that_began_with_strings_keeps_them_until_it_is_told_otherwise() {
    let mut world = world();
    world.settings["types"] = json!({"n": "string"});
    world.write(as_snapshot(numbers())).unwrap();
    let downgrade = json!({"patch_rows": [{"id": "sink-1", "float_numerics": null}]});
    world.call("POST", "/v2/namespaces/docs-control", &downgrade);
    world.settings["types"] = json!({});
    for batch in [numbers(), as_snapshot(numbers())] {
        world.write(batch).unwrap();
        assert_eq!(sorted(&world), ["100", "25", LONG]);
    }
    world.settings["types"] = json!({"n": "float"});
    world.write(as_snapshot(numbers())).unwrap();
    assert_eq!(sorted(&world), [json!(25.0), json!(100.0), json!(LONG)]);
}

#[test]
fn a_column_cannot_take_the_attribute_of_exact_values() {
    let mut world = world();
    let columns = [KEY, NUMERIC, ("mz_exact_n", ColumnType::Text)];
    let crowded = view("v", 1, &columns);
    let open = |world: &World| {
        let context = Context {
            sink_id: "sink-1".into(),
            config: config(world.settings.clone()),
            views: vec![crowded.clone()],
        };
        Turbopuffer::open(world, context).map(drop)
    };
    let error = open(&world).unwrap_err().to_string();
    let expected = "the exact values of column `n` of `v` need the attribute `mz_exact_n`, which is \
                    already in use: set `rename = { \"n\" = \"another_name\" }`";
    assert!(error.contains(expected), "{error}");
    world.settings["rename"] = json!({"n": "another_name"});
    open(&world).unwrap();
}

#[test]
fn a_deployed_view_with_such_a_column_continues_but_takes_no_snapshot() {
    let host = FakeHost::default();
    let checkpoint = json!({
        "nonce": "", "frontier": "50", "views": [{"name": "v", "key": ["id"], "columns": []}],
    });
    let checkpoint = checkpoint.to_string();
    let columns = [KEY, NUMERIC, ("mz_exact_n", ColumnType::Text)];
    let settings = json!({"types": {"n": "float"}});
    let mut sink = opened(&host, settings, view("v", 1, &columns), &checkpoint);
    let row = || {
        let values = [
            Values::Uints(vec![1]),
            Values::texts(["1"]),
            Values::texts(["x"]),
        ];
        changes(values.map(full).into(), 1)
    };
    host.answers(upserted(1)).answers(patched(1));
    sink.write(&mut row(), Some(&checkpoint), "B").unwrap();
    let refused = sink.write(&mut as_snapshot(row()), Some("B"), "C");
    assert!(refused.unwrap_err().to_string().contains("already in use"));
}
