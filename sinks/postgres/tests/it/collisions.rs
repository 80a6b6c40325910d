//! Unique values in tables whose rows can be neither deleted nor set to NULL to make room.

use serde_json::json;

use crate::rows::view;
use crate::world::{World, permanent};

const ALL: &str = "SELECT string_agg(v::text, ' ' ORDER BY id) FROM t";

/// A table in which the rows 1 to 12 have their id as `v`.
fn numbers(on_violation: &str, constraint: &str) -> World {
    let table = format!(
        "CREATE TABLE t (id int PRIMARY KEY, v int CHECK (v > 0), mine text, {constraint})"
    );
    let views = vec![view("t", "id integer, v integer", &["id"])];
    let mut world = World::open(views, json!({ "on_violation": on_violation }), &table);
    set(&mut world, 1..=12, true);
    world
}

fn set(world: &mut World, values: impl IntoIterator<Item = i32>, is_snapshot: bool) {
    let rows = (1..)
        .zip(values)
        .flat_map(|(id, v)| world.rows(&[&format!("0 + {id}|{v}")]));
    let rows: Vec<_> = rows.collect();
    world.commit(&rows, is_snapshot).unwrap();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_needs_the_unique_value_of_a_stale_row_is_rejected() {
    for constraint in [
        "UNIQUE (v)",
        "UNIQUE (v) DEFERRABLE",
        "EXCLUDE (v WITH =) DEFERRABLE",
    ] {
        let mut world = numbers("reject", constraint);
        // Each rejected row blocks the next one.
        set(&mut world, 0..12, false);
        assert_eq!(world.rejected.len(), 12, "{constraint}");
        set(&mut world, [0, 1, 4, 40], true);
        assert_eq!(world.query(ALL), ["1 2 4 40"], "{constraint}");
        assert!(matches!(world.rejections()[..], [(0, _), (1, _)]));
        world.write(&["0 + 5|1", "0 + 6|6"]).unwrap();
        assert_eq!(world.query(ALL), ["1 2 4 40 6"], "{constraint}");
        assert_eq!(world.rejections(), [(0, "refused-by-database")]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_deferred_swap_succeeds_next_to_a_collision() {
    let mut world = numbers("reject", "UNIQUE (v) DEFERRABLE");
    set(&mut world, [4, 0, 2, 1], true);
    assert_eq!(world.query(ALL), ["4 2 3 1"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_waits_until_another_has_released_its_value() {
    let mut world = numbers("stop", "UNIQUE (v)");
    set(&mut world, 2..=13, false);
    assert_eq!(world.query(ALL), ["2 3 4 5 6 7 8 9 10 11 12 13"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_advice_for_a_swap_under_an_index_that_cannot_be_deferred_works() {
    for (index, advice, fix) in [
        (
            "CREATE UNIQUE INDEX u ON t (abs(v))",
            "EXCLUDE ((expression) WITH =)",
            "DROP INDEX u; ALTER TABLE t ADD EXCLUDE ((abs(v)) WITH =) WHERE (v > 0) DEFERRABLE",
        ),
        (
            "CREATE UNIQUE INDEX u ON t (v); CREATE TABLE app (v int REFERENCES t (v))",
            "must first be dropped",
            "DROP INDEX u CASCADE; ALTER TABLE t ADD UNIQUE (v) DEFERRABLE",
        ),
    ] {
        let mut world = numbers("stop", "CHECK (true)");
        let swap = ["0 + 1|2", "0 + 2|1"];
        world.run(index);
        let (_, text) = permanent(world.snapshot(&swap));
        assert!(text.contains(advice), "{text}");
        world.config = json!({ "on_violation": "reject" });
        world.start().unwrap();
        world.snapshot(&swap).unwrap();
        assert_eq!(world.rejected.len(), 2);
        assert_eq!(world.query(ALL), ["1 2"]);
        world.run(fix);
        world.write(&swap).unwrap();
        assert_eq!(world.query(ALL), ["2 1"]);
    }
}
