//! Tables that are altered or recreated under a running sink.

use mz_sink_guest::{Error, ReadBack};
use serde_json::json;

use crate::rows::view;
use crate::world::{World, defaults, permanent};

const CREATE: &str = "CREATE TABLE t (id int PRIMARY KEY, n numeric, v varchar(2))";

fn running() -> World {
    let views = vec![view("t", "id integer, n numeric, v text", &["id"])];
    let mut world = World::open(views, defaults(), CREATE);
    world.snapshot(&["0 + 1|1|a"]).unwrap();
    world
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_next_write_follows_an_altered_table() {
    let mut world = running();
    world.run("ALTER TABLE t ALTER n TYPE numeric(5, 1)");
    assert_eq!(permanent(world.write(&["0 + 1|1.25|a"])).0, "does-not-fit");
    world.run("ALTER TABLE t ALTER n TYPE numeric, ALTER v TYPE text, ALTER id TYPE bigint");
    world.snapshot(&["0 + 1|1.25|ab "]).unwrap();
    world.run(
        "CREATE TABLE app (id int REFERENCES t ON DELETE CASCADE); INSERT INTO app VALUES (1)",
    );
    world.write(&["0 + 1|2|\0"]).unwrap();
    assert_eq!(world.query("TABLE t; TABLE app"), ["1|1.25|ab ", "1"]);
    world.run("VACUUM FULL t");
    world.write(&["0 + 1|2|b"]).unwrap();
    world.run("ALTER TABLE t DROP CONSTRAINT t_pkey CASCADE");
    let (code, text) = permanent(world.write(&["0 + 1|3|c"]));
    assert_eq!(code, "table-changed");
    assert!(text.contains("ADD PRIMARY KEY"), "{text}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_recreated_table_stops_the_sink_across_restarts_until_a_snapshot_commits() {
    let recreate = format!("DROP TABLE t; {CREATE}");
    for (change, is_reopened) in [
        (recreate.as_str(), false),
        (&recreate, true),
        (
            "ALTER TABLE t RENAME TO old; CREATE TABLE t (LIKE old INCLUDING ALL)",
            false,
        ),
        ("ALTER TABLE t DROP n, ADD n numeric", false),
        ("TRUNCATE t", false),
        ("TRUNCATE t", true),
    ] {
        let mut world = running();
        world.run(change);
        if is_reopened {
            world.start().unwrap();
        }
        for _ in 0..2 {
            // A worker takes its epoch with such a write.
            world.commit_with(&[], Vec::new(), 0).unwrap();
            let (code, text) = permanent(world.write(&["0 + 2|2|b"]));
            assert_eq!(code, "table-changed");
            assert!(text.contains("resnapshot"), "{text}");
            permanent(world.snapshot(&["0 + 1|1|too long"]));
            world.start().unwrap();
        }
        world.snapshot(&["0 + 1|1|a"]).unwrap();
        world.write(&["0 + 2|2|b"]).unwrap();
        assert_eq!(world.query("SELECT sink_id FROM mz_wasm_sink"), ["test"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_operator_can_accept_a_complete_copy_of_the_table() {
    let mut world = running();
    world.run(&format!(
        "ALTER TABLE t RENAME TO old; {CREATE}; INSERT INTO t TABLE old"
    ));
    let (_, text) = permanent(world.write(&[]));
    world.run(text.split_once("run ").unwrap().1);
    world.start().unwrap();
    world.write(&["0 + 2|2|b"]).unwrap();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_operator_can_accept_a_truncated_table() {
    let mut world = running();
    world.run("TRUNCATE t");
    let (_, text) = permanent(world.write(&[]));
    world.run(text.split_once("run ").unwrap().1);
    world.start().unwrap();
    world.write(&["0 + 2|2|b"]).unwrap();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_fenced_worker_leaves_no_marker() {
    let mut world = running();
    world.run(&format!("DROP TABLE t; {CREATE}"));
    world.start().unwrap();
    world.run("UPDATE mz_wasm_sink SET checkpoint = 'of another'");
    assert!(matches!(world.snapshot(&[]), Err(Error::Conflict(_))));
    assert_eq!(world.query("SELECT sink_id FROM mz_wasm_sink"), ["test"]);
}

fn partitioned() -> World {
    let tables = "CREATE TABLE t (id int PRIMARY KEY, v text) PARTITION BY RANGE (id);
        CREATE TABLE t1 (v text NOT NULL, id int NOT NULL);
        ALTER TABLE t ATTACH PARTITION t1 FOR VALUES FROM (0) TO (10)";
    let views = vec![view("t", "id integer, v text", &["id"])];
    let mut world = World::open(views, json!({ "on_violation": "reject" }), tables);
    world.snapshot(&["0 + 1|a", "0 + 2|b"]).unwrap();
    world
}

#[test]
#[ignore = "needs PostgreSQL"]
fn values_change_places_under_a_unique_index_of_one_partition() {
    let mut world = partitioned();
    world.run("CREATE UNIQUE INDEX ON t1 (v)");
    world.write(&["0 + 1|b", "0 + 2|a"]).unwrap();
    assert_eq!(world.query("TABLE t ORDER BY id"), ["1|b", "2|a"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_recreated_partition_needs_a_snapshot_and_an_added_or_expired_one_does_not() {
    for (name, commits_between) in [("t1", false), ("other", true)] {
        let mut world = partitioned();
        world.run("DROP TABLE t1; CREATE TABLE t2 PARTITION OF t FOR VALUES FROM (10) TO (20)");
        if commits_between {
            world.write(&["0 + 10|c"]).unwrap();
        }
        world.run(&format!(
            "CREATE TABLE {name} PARTITION OF t FOR VALUES FROM (0) TO (10)"
        ));
        let (_, text) = permanent(world.write(&["0 + 3|c"]));
        assert!(text.contains("resnapshot"), "{text}");
        world.snapshot(&["0 + 1|a"]).unwrap();
        world.write(&["0 + 3|c"]).unwrap();
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_advice_for_a_dropped_table_works_with_several_views() {
    let views = ["a", "b"].map(|name| view(name, "id integer", &["id"]));
    let mut world = World::open(views.into(), defaults(), "");
    world.snapshot(&["0 + 1", "1 + 2"]).unwrap();
    world.run("DROP TABLE b");
    let (_, text) = permanent(world.start());
    assert!(text.contains("on_existing = \"replace\""), "{text}");
    world.config = json!({ "on_existing": "replace" });
    world.run(text.split_once("run ").unwrap().1);
    world.start().unwrap();
    world.snapshot(&["0 + 1", "1 + 2"]).unwrap();
    assert_eq!(world.query("TABLE a; TABLE b"), ["1", "2"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_rewrite_is_not_taken_for_a_truncation() {
    let mut world = running();
    for is_reopened in [false, true] {
        for change in ["0 + 1|1|a", "0 - 1"] {
            world.write(&[change]).unwrap();
            for rewrite in [
                "VACUUM FULL t",
                "CLUSTER t USING t_pkey",
                "ALTER TABLE t ALTER n TYPE numeric USING n + 0",
                "GRANT SELECT ON t TO PUBLIC",
                "REINDEX TABLE t",
            ] {
                world.run(rewrite);
                if is_reopened {
                    world.start().unwrap();
                }
                assert_eq!(world.write(&[]), Ok(()), "{rewrite} after {change}");
            }
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_migration_of_an_empty_table_is_not_taken_for_a_truncation() {
    for is_reopened in [false, true] {
        let mut world = running();
        world.write(&["0 - 1"]).unwrap();
        world.run("ALTER TABLE t ALTER n TYPE numeric USING n + 0");
        world.run("GRANT SELECT ON t TO PUBLIC");
        if is_reopened {
            world.start().unwrap();
        }
        assert_eq!(world.write(&["0 + 2|2|b"]), Ok(()));
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_truncated_partition_stops_the_sink_only_if_the_table_is_empty() {
    let mut world = partitioned();
    world.run("CREATE TABLE t2 PARTITION OF t FOR VALUES FROM (10) TO (20)");
    world.write(&["0 + 10|c"]).unwrap();
    world.run("TRUNCATE t1");
    world.write(&["0 + 11|d"]).unwrap();
    world.run("TRUNCATE t");
    assert!(
        permanent(world.write(&["0 + 12|e"]))
            .1
            .contains("was truncated")
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_missing_row_has_expired_if_no_partition_at_any_level_covers_its_key() {
    let tables = "CREATE TABLE t (place timestamptz, key text, PRIMARY KEY (place, key)) PARTITION BY RANGE (place);
        CREATE TABLE this_year PARTITION OF t FOR VALUES FROM ('2025-01-01 00:00+00') TO ('2026-01-01 00:00+00')
          PARTITION BY LIST (key);
        CREATE TABLE quoted PARTITION OF this_year FOR VALUES IN ('it''s $1');
        CREATE TABLE hashed PARTITION OF this_year FOR VALUES IN ('h') PARTITION BY HASH (place);
        CREATE TABLE whole PARTITION OF hashed FOR VALUES WITH (MODULUS 1, REMAINDER 0)";
    let views = vec![view("t", "place timestamptz, key text", &["place", "key"])];
    let mut world = World::open(views, defaults(), tables);
    let request = json!({ "mz:missing": [
        { "place": "2025-01-01 00:00:00+00", "key": "it's $1" },
        { "place": "2024-12-31 23:59:59.5+00", "key": "h" },
        { "place": "2025-06-01 00:00:00+00", "key": "h" },
        { "place": "2025-06-01 00:00:00+00", "key": "other" },
    ] });
    let sink = world.sink.as_mut().unwrap();
    let page = sink.rows(0, Some(request.to_string().as_bytes()), 4);
    assert_eq!(page.unwrap().rows, "[1, 3]");
}
