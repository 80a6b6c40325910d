//! Snapshots into empty tables and into tables with rows.

use serde_json::json;

use crate::rows::view;
use crate::server::RUNTIME;
use crate::world::{World, defaults, permanent};

const ALL: &str = "SELECT * FROM people ORDER BY id";

fn people() -> Vec<mz_sink_core::types::View> {
    vec![view("people", "id integer, name text", &["id"])]
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_new_snapshot_changes_only_the_rows_that_differ() {
    let mut world = World::open(people(), defaults(), "");
    world
        .snapshot(&["0 + 1|Ada", "0 + 2|Bob", "0 + 3|a\tb\n\\N"])
        .unwrap();
    assert_eq!(world.query(ALL), ["1|Ada", "2|Bob", "3|a\tb\n\\N"]);
    let versions = "SELECT id, xmin FROM people WHERE id = 3";
    let before = world.query(versions);
    world
        .snapshot(&["0 + 2|Bo", "0 + 3|a\tb\n\\N", "0 + 4|NULL"])
        .unwrap();
    assert_eq!(world.query(ALL), ["2|Bo", "3|a\tb\n\\N", "4|NULL"]);
    assert_eq!(world.query(versions), before);
    world.snapshot(&[]).unwrap();
    assert!(world.query(ALL).is_empty());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_new_snapshot_also_replaces_values_that_postgresql_calls_equal() {
    let columns = "id integer, x double precision, every interval";
    let views = vec![view("points", columns, &["id"])];
    let mut world = World::open(views, defaults(), "");
    world
        .snapshot(&["0 + 1|0|1 month", "0 + 2|1|1 day"])
        .unwrap();
    world
        .snapshot(&["0 + 1|-0|1 month", "0 + 2|1|24:00:00"])
        .unwrap();
    let found = world.query("SELECT x, every FROM points ORDER BY id");
    assert_eq!(found, ["-0|1 mon", "1|24:00:00"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn readers_are_never_in_the_way_of_a_snapshot() {
    let mut world = World::open(people(), defaults(), "");
    world.snapshot(&["0 + 1|Ada"]).unwrap();
    // A reader with an open transaction holds its lock, and goes on to see what it saw.
    let reader = RUNTIME.block_on(world.database.connect()).unwrap();
    let read = || {
        RUNTIME
            .block_on(reader.query_one("SELECT name FROM people", &[]))
            .unwrap()
    };
    let begin = reader.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ");
    RUNTIME.block_on(begin).unwrap();
    assert_eq!(read().get::<_, &str>(0), "Ada");
    world.snapshot(&["0 + 2|Bob"]).unwrap();
    assert_eq!(read().get::<_, &str>(0), "Ada");
    assert_eq!(world.query(ALL), ["2|Bob"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_with_rows_is_replaced_only_if_that_is_configured() {
    let before = "CREATE TABLE people (id int PRIMARY KEY, name text);
                  INSERT INTO people VALUES (1, 'old'), (2, 'old')";
    let mut world = World::new(people(), defaults(), before);
    let (code, text) = permanent(world.start());
    assert_eq!(code, "table-not-empty");
    assert!(text.contains("on_existing = \"replace\""), "{text}");
    world.config = json!({ "on_existing": "replace" });
    world.start().unwrap();
    assert_eq!(world.query(ALL), ["1|old", "2|old"]);
    world.snapshot(&["0 + 2|new"]).unwrap();
    assert_eq!(world.query(ALL), ["2|new"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_that_came_after_the_check_are_not_replaced_either() {
    let mut world = World::open(people(), defaults(), "");
    world.run("INSERT INTO people VALUES (1, 'of another program')");
    let (code, _) = permanent(world.snapshot(&["0 + 2|new"]));
    assert_eq!(code, "table-not-empty");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_refused_row_of_a_snapshot_is_found_and_all_others_are_there() {
    let mut world = World::open(people(), json!({ "on_violation": "reject" }), "");
    world.run("ALTER TABLE people ADD CHECK (name <> 'bad')");
    for _ in ["into the empty table", "into the table with rows"] {
        world
            .snapshot(&["0 + 1|Ada", "0 + 2|bad", "0 + 3|Cy"])
            .unwrap();
        assert_eq!(world.rejections(), [(1, "refused-by-database")]);
        assert_eq!(world.query(ALL), ["1|Ada", "3|Cy"]);
    }
}

/// A savepoint that is left open holds a lock, and some thousands of them fill the server's table.
#[test]
#[ignore = "needs PostgreSQL"]
fn a_snapshot_with_every_second_row_refused_takes_linear_work_and_few_locks() {
    let count: usize = std::env::var("POSTGRES_ROWS").map_or(2000, |rows| rows.parse().unwrap());
    let rows = (0..count).map(|id| format!("0 + {id}|{}", if id % 2 == 0 { id } else { 0 }));
    let rows: Vec<_> = rows.collect();
    for (key, rule) in [
        (&["id"][..], "CHECK (id % 2 = 0)"),
        (
            &["id"],
            "UNIQUE (name), ALTER name SET NOT NULL, ADD mine text",
        ),
        (&[], "CHECK (id % 2 = 0)"),
    ] {
        let views = vec![view("people", "id integer, name text", key)];
        let mut world = World::open(views, json!({ "on_violation": "reject" }), "");
        world.run(&format!(
            "ALTER TABLE people ADD {rule};
             CREATE TABLE locks (held bigint);
             CREATE FUNCTION count_locks() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               INSERT INTO locks SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid();
               RETURN NULL; END $$;
             CREATE TRIGGER t AFTER INSERT ON people FOR EACH ROW WHEN (NEW.id % 500 = 0)
               EXECUTE FUNCTION count_locks()"
        ));
        world.in_chunk = count;
        world
            .snapshot(&rows.iter().map(String::as_str).collect::<Vec<_>>())
            .unwrap();
        let rejected = world.rejected.iter().map(|(at, ..)| *at as usize);
        assert!(rejected.eq((1..count).step_by(2)), "{rule}");
        assert_eq!(world.query(ALL).len(), count / 2);
        assert_eq!(world.query("SELECT max(held) < 50 FROM locks"), ["t"]);
        assert!(world.server.calls.lock().unwrap().len() < 3 * count);
    }
}
