//! Large batches of changes, which go through a temporary table.

use serde_json::json;

use crate::rows::view;
use crate::world::World;

/// Records whether the last upsert into `items` had a temporary table.
const SCHEMA: &str = "
    CREATE TABLE items (id serial, sku int PRIMARY KEY, name text CHECK (name <> 'bad'));
    CREATE TABLE seen AS SELECT false AS is_staged;
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        UPDATE public.seen SET is_staged = to_regclass('pg_temp.mz_wasm_sink_0') IS NOT NULL;
        RETURN NULL;
    END $$;
    CREATE TRIGGER note AFTER INSERT ON items EXECUTE FUNCTION note()";

const FIRST_ROWS: &str = "SELECT id, sku, name FROM items WHERE sku < 10 ORDER BY sku";

fn items() -> World {
    let views = ["items", "others"].map(|name| view(name, "sku integer, name text", &["sku"]));
    let mut world = World::open(views.into(), json!({ "on_violation": "reject" }), SCHEMA);
    world.snapshot(&["0 + 1|tea", "0 + 2|coffee"]).unwrap();
    world
}

/// Writes `count` new items and then `last`. Returns whether they went through a temporary table.
fn write_many(world: &mut World, count: usize, last: &[&str]) -> bool {
    let new = Vec::from_iter(
        (10..10 + count)
            .rev()
            .map(|sku| format!("0 + {sku}|n{sku}")),
    );
    let changes = new.iter().map(String::as_str).chain(last.iter().copied());
    world.write(&Vec::from_iter(changes)).unwrap();
    let stored = world.query("SELECT count(*) FROM items WHERE name = 'n' || sku");
    assert_eq!(stored, [count.to_string()]);
    world.query("TABLE seen") == ["t"]
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_batch_of_several_upserts_inserts_updates_deletes_and_rejects() {
    let mut world = items();
    let last = ["0 + NULL|none", "0 + 1|NULL", "0 - 2|NULL", "1 + 7|other"];
    assert!(write_many(&mut world, 33_000, &last));
    assert_eq!(world.query(FIRST_ROWS), ["1|1|NULL"]);
    assert_eq!(
        world.query("SELECT last_value FROM items_id_seq"),
        ["33002"]
    );
    assert_eq!(world.query("TABLE others"), ["7|other"]);
    assert!(matches!(world.rejections()[..], [(33_000, _)]));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_the_database_refuses_is_isolated() {
    let mut world = items();
    write_many(&mut world, 20_000, &["0 + 3|bad", "0 + 1|mate"]);
    assert_eq!(world.query(FIRST_ROWS), ["1|1|mate", "2|2|coffee"]);
    assert_eq!(world.rejections(), [(20_000, "refused-by-database")]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn changes_need_no_privilege_for_temporary_tables() {
    let mut world = items();
    let name = world.database.name();
    world.run(&format!(
        "REVOKE TEMPORARY ON DATABASE {name} FROM PUBLIC, {name}"
    ));
    assert!(!write_many(&mut world, 20_000, &["0 - 2|NULL"]));
    assert_eq!(world.query(FIRST_ROWS), ["1|1|tea"]);
}
